use super::*;
use keys::Secrets;
use wire::datagram::{Datagram, write_initiation};
use wire::mac::MacKeys;
use wire::{NetworkSecret, NoisePublicKey};

const OWN: NoisePublicKey = NoisePublicKey([3; 32]);
const VICTIM: &str = "192.0.2.1:5";

struct Fixture {
    handshake_limiter: HandshakeLimiter,
    mac1_keys: Mac1Keys,
    random: Random,
    now: Instant,
    /// For the current network secret, and for the previous one.
    keys: [MacKeys; 2],
    made: u32,
    /// Address of a peer with a session.
    session: Option<&'static str>,
}

impl Fixture {
    fn new() -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "a test needs some instant to begin with"
        )]
        let now = Instant::now();
        let mut random = Random::new([1; 32]);
        let [earlier, latest] = [1, 2].map(|epoch| NetworkSecret::new(epoch, [epoch as u8; 32]));
        let keys = [&latest, &earlier].map(|secret| MacKeys::of_receiver(secret, &OWN));
        let mut secrets = Secrets::new(earlier);
        secrets.replace(latest, 0);
        let mac1_keys = Mac1Keys::new(&secrets, &OWN);
        Self {
            handshake_limiter: HandshakeLimiter::new(&mut random, now),
            mac1_keys,
            random,
            now,
            keys,
            made: 0,
            session: None,
        }
    }

    /// Creates an initiation that differs from all others.
    fn make(&mut self, place: usize, cookie: Option<&Cookie>) -> Vec<u8> {
        self.made += 1;
        write_initiation(self.made, b"", &self.keys[place], cookie)
    }

    fn judge(&self, bytes: &[u8], from: &str, long: bool) -> Verdict {
        // The Node runs often enough that this limit never applies.
        self.mac1_keys.make_room();
        let Some(Datagram::Initiation(initiation)) = Datagram::parse(bytes) else {
            panic!()
        };
        let remote = Remote::udp(from.parse().unwrap());
        self.handshake_limiter
            .admit(&self.mac1_keys, &initiation, remote, long, || {
                self.session == Some(from)
            })
    }

    fn attempt(&mut self, from: &str, cookie: Option<&Cookie>, long: bool) -> Verdict {
        let bytes = self.make(0, cookie);
        self.judge(&bytes, from, long)
    }

    /// Returns the cookie for an address.
    fn cookie(&mut self, from: &str, place: usize) -> Cookie {
        let bytes = self.make(place, None);
        let Verdict::Reply(reply) = self.judge(&bytes, from, true) else {
            panic!("expected a cookie reply")
        };
        assert!(reply.len() * 2 < bytes.len());
        let Some(Datagram::CookieReply(reply)) = Datagram::parse(&reply) else {
            panic!()
        };
        let Some(Datagram::Initiation(initiation)) = Datagram::parse(&bytes) else {
            panic!()
        };
        assert!(reply.passes(&self.keys[place]) && reply.receiver == initiation.sender);
        self.keys[place]
            .open_cookie(&reply.sealed, &reply.nonce, &initiation.macs.mac1)
            .unwrap()
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.handshake_limiter.renew(&mut self.random, self.now);
    }
}

const FLOOD: Verdict = Verdict::Refuse(DropReason::HandshakeFlood);
const COPY: Verdict = Verdict::Refuse(DropReason::Handshake);

#[test]
fn a_long_reply_needs_a_proved_address() {
    let mut f = Fixture::new();
    assert_eq!(f.attempt(VICTIM, None, false), Verdict::Admit);
    let cookie = f.cookie(VICTIM, 0);
    assert_eq!(f.attempt(VICTIM, Some(&cookie), true), Verdict::Admit);
    assert!(
        matches!(
            f.attempt("192.0.2.1:6", Some(&cookie), true),
            Verdict::Reply(_)
        ),
        "the cookie must not be valid for another port"
    );
    f.pass(COOKIE_LIFE);
    assert_eq!(
        f.attempt(VICTIM, Some(&cookie), true),
        Verdict::Admit,
        "the previous cookie must still be valid"
    );
    f.pass(COOKIE_LIFE);
    assert!(matches!(
        f.attempt(VICTIM, Some(&cookie), true),
        Verdict::Reply(_)
    ));
}

#[test]
fn under_load_cookies_are_required_and_budgets_apply() {
    let mut f = Fixture::new();
    for _ in 0..INITIATIONS_WITHOUT_COOKIE {
        assert_eq!(f.attempt(VICTIM, None, false), Verdict::Admit);
    }
    assert!(matches!(f.attempt(VICTIM, None, false), Verdict::Reply(_)));
    let cookie = f.cookie(VICTIM, 0);
    for _ in 0..INITIATIONS_PER_PREFIX {
        assert_eq!(f.attempt(VICTIM, Some(&cookie), false), Verdict::Admit);
    }
    assert_eq!(
        f.attempt(VICTIM, Some(&cookie), false),
        FLOOD,
        "the prefix's budget is used up"
    );
    assert_eq!(f.handshake_limiter.deadline(), Some(f.now + PERIOD));
    f.pass(PERIOD);
    assert_eq!(
        f.handshake_limiter.deadline(),
        None,
        "a refilled budget must need no timer"
    );
    assert_eq!(
        f.attempt(VICTIM, None, false),
        Verdict::Admit,
        "the budget must be refilled after a second"
    );
}

#[test]
fn a_flood_without_cookies_does_not_block_senders_with_cookies() {
    let mut f = Fixture::new();
    let cookie = f.cookie(VICTIM, 0);
    for n in 0..COOKIE_REPLIES_MAX + 1000 {
        let from = format!("198.51.{}.{}:9", n / 250 % 250, n % 250);
        assert_ne!(
            f.attempt(&from, None, false),
            Verdict::Refuse(DropReason::BadMac1)
        );
    }
    assert_eq!(f.attempt("192.0.2.9:9", None, false), FLOOD);
    for _ in 0..INITIATIONS_PER_PREFIX {
        assert_eq!(f.attempt(VICTIM, Some(&cookie), false), Verdict::Admit);
    }
}

#[test]
fn a_flood_with_cookies_does_not_block_rekeys() {
    let mut f = Fixture::new();
    let neighbour = "192.0.2.1:6";
    let victim = f.cookie(VICTIM, 0);
    let cookie = f.cookie(neighbour, 0);
    for _ in 0..1000 {
        f.attempt(neighbour, Some(&cookie), false);
    }
    assert_eq!(
        f.attempt(VICTIM, Some(&victim), false),
        FLOOD,
        "senders behind one address must share a budget"
    );
    f.session = Some(VICTIM);
    assert_eq!(f.attempt(VICTIM, Some(&victim), false), Verdict::Admit);
    assert_eq!(f.attempt(neighbour, Some(&cookie), false), FLOOD);
    assert!(
        matches!(f.attempt(VICTIM, None, true), Verdict::Reply(_)),
        "a session's address must still need a cookie"
    );
}

#[test]
fn initiations_under_an_earlier_secret_have_smaller_budgets_of_their_own() {
    let mut f = Fixture::new();
    for _ in 0..EARLIER_WITHOUT_COOKIE {
        let bytes = f.make(1, None);
        assert_eq!(f.judge(&bytes, VICTIM, false), Verdict::Admit);
    }
    let cookie = f.cookie(VICTIM, 1);
    assert_eq!(
        f.attempt("192.0.2.2:5", None, false),
        Verdict::Admit,
        "the latest secret must not need a cookie"
    );
    for n in 0..EARLIER_WITH_COOKIE {
        let bytes = f.make(1, Some(&cookie));
        assert_eq!(f.judge(&bytes, VICTIM, false), Verdict::Admit, "{n}");
    }
    let bytes = f.make(1, Some(&cookie));
    assert_eq!(f.judge(&bytes, VICTIM, false), FLOOD);
    assert_eq!(f.attempt("192.0.2.2:5", None, false), Verdict::Admit);
}

#[test]
fn replayed_initiations_are_rate_limited_and_dropped_once_processed() {
    let mut f = Fixture::new();
    let old = f.make(0, None);
    let Some(Datagram::Initiation(initiation)) = Datagram::parse(&old) else {
        panic!()
    };
    let mac1 = initiation.macs.mac1;
    let admitted = |f: &Fixture| {
        let from = |n| format!("198.51.100.{}:{}", n % 250, 1000 + n);
        (0..20_000)
            .filter(|n| f.judge(&old, &from(*n), false) != COPY)
            .count() as u64
    };
    assert_eq!(admitted(&f), COPIES_PER_SECOND);
    assert_eq!(
        f.attempt(VICTIM, None, false),
        Verdict::Admit,
        "replays must not force cookies on other senders"
    );
    f.pass(PERIOD);
    assert_eq!(admitted(&f), COPIES_PER_SECOND);
    f.handshake_limiter.note_processed(&mac1);
    for _ in 0..3 {
        f.pass(PERIOD);
        assert_eq!(admitted(&f), 0);
    }
    // The same applies if the cookie MAC is random, which would have to be verified.
    let mut altered = old.clone();
    *altered.last_mut().unwrap() ^= 1;
    assert_eq!(f.judge(&altered, VICTIM, false), COPY);
}

#[test]
fn a_thousand_processed_initiations_are_recognized_as_replays() {
    let mut f = Fixture::new();
    let all: Vec<_> = (0..1000).map(|_| f.make(0, None)).collect();
    for bytes in &all {
        let Some(Datagram::Initiation(initiation)) = Datagram::parse(bytes) else {
            panic!()
        };
        f.handshake_limiter.note_processed(&initiation.macs.mac1);
    }
    let forgotten = all
        .iter()
        .filter(|bytes| f.judge(bytes, VICTIM, false) != COPY)
        .count();
    assert!(forgotten <= 10, "{forgotten}");
}
