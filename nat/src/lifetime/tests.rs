use super::*;

/// A measurement behind a NAT that drops mappings after a fixed time.
struct Fixture {
    lifetime: Lifetime,
    now: Instant,
    forgets: Duration,
    last: Option<Instant>,
    is_open: bool,
    asked: u32,
    /// One in this many pings and dial-backs is lost.
    loses: u32,
    sent: u32,
}

impl Fixture {
    fn new(forgets: u64) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        Self {
            lifetime: Lifetime::new(now),
            now,
            forgets: Duration::from_secs(forgets),
            last: None,
            is_open: false,
            asked: 0,
            loses: u32::MAX,
            sent: 0,
        }
    }

    fn arrives(&mut self) -> bool {
        self.sent += 1;
        !self.sent.is_multiple_of(self.loses)
    }

    /// Runs for this number of seconds.
    fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            match self.lifetime.poll_output(self.now) {
                LifetimeOutput::OpenSocket => {
                    assert!(
                        !std::mem::replace(&mut self.is_open, true),
                        "only one spare socket may be open"
                    );
                    self.last = None;
                }
                LifetimeOutput::CloseSocket => assert!(std::mem::take(&mut self.is_open)),
                LifetimeOutput::Prime => {
                    assert!(self.is_open);
                    self.last = Some(self.now);
                    if self.arrives() {
                        self.lifetime.handle_primed(self.now);
                    }
                }
                LifetimeOutput::AskDialBack => {
                    self.asked += 1;
                    let is_alive = self.last.is_some_and(|last| self.now < last + self.forgets);
                    if is_alive && self.arrives() {
                        self.lifetime.handle_dial_back(self.now);
                    }
                }
                LifetimeOutput::Wait(until) => {
                    assert!(until > self.now);
                    self.now = until.min(end);
                }
            }
        }
    }

    fn interval(&self) -> u64 {
        self.lifetime.interval().as_secs()
    }
}

#[test]
fn the_keepalive_interval_follows_the_mapping_lifetime() {
    for (forgets, interval) in [
        (5, 4),
        (11, 8),
        (20, 15),
        (30, 25),
        (60, 55),
        (120, 110),
        (1000, 110),
    ] {
        for loses in [u32::MAX, 3, 4] {
            let mut f = Fixture::new(forgets);
            f.loses = loses;
            assert_eq!(
                f.interval(),
                15,
                "the default interval must apply before a measurement"
            );
            f.run(600);
            assert_eq!(f.interval(), interval, "mapping lifetime: {forgets} s");
            assert!(
                !f.is_open,
                "the spare socket is closed between measurements"
            );
        }
    }
}

#[test]
fn a_nat_that_changed_is_noticed_at_the_next_measurement() {
    let mut f = Fixture::new(1000);
    f.run(600);
    assert_eq!(f.interval(), 110);
    f.forgets = Duration::from_secs(30);
    f.run(3600);
    assert_eq!(f.interval(), 25);
}

#[test]
fn keeps_the_default_interval_without_a_reachable_anchor() {
    let mut f = Fixture::new(120);
    f.loses = 1;
    f.run(10 * 67 + 20);
    assert_eq!((f.interval(), f.asked, f.is_open), (15, 0, false));
}

#[test]
fn a_new_network_is_measured_again() {
    let mut f = Fixture::new(1000);
    f.run(600);
    while !f.is_open {
        f.run(10);
    }
    f.forgets = Duration::from_secs(20);
    f.lifetime.handle_local_change(f.now);
    assert_eq!(f.interval(), 15);
    f.run(600);
    assert_eq!((f.interval(), f.is_open), (15, false));
}
