use super::*;
use std::time::Duration;

struct Fixture {
    seen: Observations,
    now: Instant,
}

const OURS: &str = "203.0.113.1:4000";

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

/// A member and its address, each in a separate network.
fn member(number: u8) -> (Observer, SocketAddr) {
    (
        Observer::Member(NodeId([number; 32])),
        address(&format!("198.{number}.0.1:7")),
    )
}

impl Fixture {
    fn new() -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        Self {
            seen: Observations::default(),
            now,
        }
    }

    fn observe(&mut self, (observer, asked): (Observer, SocketAddr), observed: &str) {
        self.seen
            .insert(observer, asked, SocketId::MAIN, address(observed), self.now);
        self.now += Duration::from_millis(1);
    }

    fn reflexive(&self) -> Vec<String> {
        self.seen
            .reflexive(self.now)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    fn profile(&self) -> NatProfile {
        self.seen.profile(&[address("192.168.1.2:4000")], self.now)
    }

    /// Observes `count` fresh sockets, whose mappings get these ports.
    fn samples(&mut self, count: u16, mut port: impl FnMut() -> u16) {
        for socket in 1..=count {
            for observer in [1, 2] {
                let (observer, asked) = member(observer);
                let observed = SocketAddr::new(address(OURS).ip(), port());
                self.seen
                    .insert(observer, asked, SocketId(socket), observed, self.now);
                self.now += Duration::from_millis(1);
            }
        }
    }
}

#[test]
fn an_address_is_ours_when_observers_in_two_networks_agree() {
    let mut f = Fixture::new();
    f.observe(member(1), OURS);
    assert_eq!(f.reflexive(), [""; 0]);
    assert_eq!(f.seen.tentative(f.now).len(), 1);
    f.observe(
        (Observer::Member(NodeId([2; 32])), address("198.1.9.9:7")),
        OURS,
    );
    assert_eq!(
        f.reflexive(),
        [""; 0],
        "observers in one network must count once"
    );
    f.observe((member(1).0, address("198.77.0.1:7")), OURS);
    f.observe((member(1).0, address("198.78.0.1:7")), OURS);
    assert_eq!(
        votes(&f.seen.v4, f.now).count(),
        2,
        "there must be one vote per observer and network"
    );
    assert_eq!(f.reflexive(), [OURS]);
    let mut f = Fixture::new();
    f.observe(member(3), "192.0.2.3:3");
    f.observe(member(4), "192.0.2.4:4");
    f.observe(member(1), OURS);
    f.observe(member(2), OURS);
    assert_eq!(
        f.reflexive(),
        [""; 0],
        "two of four votes must not be a majority"
    );
}

#[test]
fn an_address_stays_while_enough_disagreeing_observers_report_it() {
    let mut f = Fixture::new();
    f.observe(member(1), OURS);
    f.observe(member(2), OURS);
    // Another observer in the same network sees a different mapping, and both keep reporting.
    let neighbour = (Observer::Member(NodeId([3; 32])), address("198.1.9.9:7"));
    for _ in 0..3 {
        f.observe(neighbour, "203.0.113.1:5000");
        assert_eq!(f.reflexive(), [OURS]);
        f.observe(member(1), OURS);
        assert_eq!(f.reflexive(), [OURS]);
    }
    f.observe(neighbour, "203.0.113.1:5000");
    f.observe(member(1), "203.0.113.1:6000");
    assert_eq!(
        f.reflexive(),
        [""; 0],
        "a single observer must not confirm an address"
    );
}

#[test]
fn the_address_does_not_flap_between_two_groups_of_observers() {
    let mut f = Fixture::new();
    let other = "203.0.113.1:5000";
    let neighbour = |number: u8| {
        (
            Observer::Member(NodeId([10 + number; 32])),
            address(&format!("198.{number}.9.9:7")),
        )
    };
    // There are two observers in each of two networks: only the latest observation per network
    // counts.
    for round in 0..3 {
        [1, 2]
            .map(member)
            .into_iter()
            .for_each(|observer| f.observe(observer, OURS));
        assert_eq!(f.reflexive(), [if round == 0 { OURS } else { other }]);
        [1, 2]
            .map(neighbour)
            .into_iter()
            .for_each(|observer| f.observe(observer, other));
        assert_eq!(
            f.reflexive(),
            [other],
            "the address may change once, but must not change back"
        );
    }
    [1, 2]
        .map(neighbour)
        .into_iter()
        .for_each(|observer| f.observe(observer, OURS));
    assert_eq!(
        f.reflexive(),
        [OURS],
        "the address must return once no observer reports the other one"
    );
}

#[test]
fn no_single_member_sets_our_address_or_class() {
    let mut f = Fixture::new();
    for port in 1..=60 {
        f.observe(
            (member(9).0, address(&format!("198.{port}.0.1:7"))),
            "192.0.2.66:6666",
        );
    }
    assert_eq!(f.reflexive(), [""; 0]);
    assert_eq!(f.profile().mapping, Dependence::Unknown);
    f.observe(member(101), OURS);
    f.observe(member(102), OURS);
    f.observe(member(103), OURS);
    f.observe(member(9), "192.0.2.66:6666");
    assert_eq!(f.reflexive(), [OURS]);

    let mut f = Fixture::new();
    (1..=3).for_each(|number| f.observe(member(number), OURS));
    f.observe(member(4), "192.0.2.66:6666");
    assert_eq!(f.profile().mapping, Dependence::EndpointIndependent);
    assert!(f.profile().translates);
}

#[test]
fn two_ports_of_a_single_member_reveal_the_mapping_behaviour() {
    let (observer, main) = member(1);
    let other = SocketAddr::new(main.ip(), main.port() + 1);
    let mut f = Fixture::new();
    f.observe((observer, main), OURS);
    assert_eq!(
        (f.profile().mapping, f.profile().translates),
        (Dependence::Unknown, true)
    );
    f.observe((observer, other), OURS);
    assert_eq!(f.profile().mapping, Dependence::EndpointIndependent);
    assert_eq!(
        f.reflexive(),
        [""; 0],
        "an address with a single observer must not be advertised"
    );
    let mut f = Fixture::new();
    f.observe((observer, main), "203.0.113.1:6000");
    f.observe((observer, other), "203.0.113.1:5000");
    assert_eq!(f.profile().mapping, Dependence::AddressAndPortDependent);
    assert_eq!(f.seen.wants_samples(f.now), Some(SAMPLES_FEW));
    // Further observers count as soon as they report.
    (2..=4).for_each(|number| f.observe(member(number), OURS));
    assert_eq!(f.profile().mapping, Dependence::EndpointIndependent);
}

#[test]
fn a_linux_router_does_not_seem_symmetric_after_a_dial_back() {
    use Dependence::{EndpointIndependent, Unknown};
    for (observers, mapping) in [
        (1, Unknown),
        (2, EndpointIndependent),
        (3, EndpointIndependent),
    ] {
        let mut f = Fixture::new();
        for number in 1..=observers {
            let (observer, mut asked) = member(number);
            f.observe((observer, asked), OURS);
            asked.set_port(8);
            f.observe((observer, asked), &format!("203.0.113.1:5{number}000"));
        }
        assert_eq!(f.profile().mapping, mapping, "{observers} observers");
    }
}

#[test]
fn a_new_address_wins_as_soon_as_the_anchors_see_it() {
    let mut f = Fixture::new();
    (1..=20).for_each(|number| f.observe(member(number), OURS));
    let new = "203.0.113.99:4000";
    (1..=3).for_each(|number| f.observe(member(number), new));
    assert_eq!(f.reflexive(), [new]);
}

#[test]
fn observations_are_bounded_and_expire() {
    let mut f = Fixture::new();
    for number in 0..200 {
        f.observe(member(number), OURS);
    }
    assert_eq!(f.seen.v4.main.len(), OBSERVATIONS_MAX);
    assert_eq!(f.reflexive(), [OURS]);
    f.now += OBSERVATION_LIFE;
    assert_eq!(f.reflexive(), [""; 0]);
    assert_eq!(f.profile(), NatProfile::default());
    f.observe(member(1), OURS);
    assert_eq!(f.seen.v4.main.len(), 1);
    f.seen.handle_local_change();
    assert!(f.seen.tentative(f.now).is_empty());
}

#[test]
fn ignores_invalid_observed_addresses() {
    let mut f = Fixture::new();
    for nonsense in [
        "0.0.0.0:5",
        "203.0.113.1:0",
        "224.0.0.1:5",
        "[2001:db8::1]:5",
    ] {
        f.observe(member(1), nonsense);
    }
    assert!(f.seen.tentative(f.now).is_empty());
}

#[test]
fn reports_reflexive_addresses_of_both_families() {
    let mut f = Fixture::new();
    for network in ["2001:db8", "2001:db9"] {
        let asked = address(&format!("[{network}::1]:7"));
        f.observe((Observer::Server(asked), asked), "[2001:db8:5::1]:7");
    }
    f.observe(member(1), OURS);
    f.observe(member(2), OURS);
    assert_eq!(f.reflexive(), ["[2001:db8:5::1]:7", OURS]);
}

#[test]
fn classifies_the_mapping_behaviour() {
    let mut f = Fixture::new();
    f.observe(member(1), OURS);
    f.observe(member(2), OURS);
    assert_eq!(
        f.profile().mapping,
        Dependence::Unknown,
        "two observers must not suffice: they may agree by chance"
    );
    f.observe(member(3), OURS);
    let profile = f.profile();
    assert_eq!(
        (profile.mapping, profile.ports),
        (Dependence::EndpointIndependent, Ports::Preserved)
    );
    assert!(profile.translates);
    let local = f.seen.profile(&[address(OURS)], f.now);
    assert!(
        !local.translates,
        "an unchanged address must not count as translated"
    );

    let mut f = Fixture::new();
    (1..=3).for_each(|number| f.observe(member(number), "203.0.113.1:777"));
    assert_eq!(f.profile().ports, Ports::Fixed);

    let mut f = Fixture::new();
    for number in 1..=3 {
        for port in [7, 8] {
            let (observer, mut asked) = member(number);
            asked.set_port(port);
            f.observe(
                (observer, asked),
                &format!("203.0.113.1:{}", 5000 + 77 * u16::from(number)),
            );
        }
    }
    assert_eq!(f.profile().mapping, Dependence::AddressDependent);

    let mut f = Fixture::new();
    for port in 7..10 {
        f.observe(
            (member(1).0, address(&format!("198.1.0.1:{port}"))),
            "203.0.113.1:5000",
        );
    }
    f.observe(member(2), "203.0.113.1:6000");
    assert_eq!(
        f.profile().mapping,
        Dependence::AddressDependent,
        "one observer on many ports must count once"
    );

    let mut f = Fixture::new();
    (1..=4).for_each(|number| {
        f.observe(
            member(number),
            &format!("203.0.113.1:{}", 9000 + 500 * u16::from(number)),
        )
    });
    assert_eq!(f.profile().mapping, Dependence::AddressAndPortDependent);
    assert_eq!(f.reflexive(), [""; 0]);
    assert_eq!(
        f.seen.public(f.now).unwrap().to_string(),
        "203.0.113.1:11000",
        "the latest observed port must be used"
    );
}

#[test]
fn observers_on_our_lan_do_not_affect_the_nat_profile() {
    let mut f = Fixture::new();
    for host in 10..20 {
        let asked = address(&format!("192.168.1.{host}:7"));
        f.observe(
            (Observer::Member(NodeId([host; 32])), asked),
            "192.168.1.2:4000",
        );
    }
    for number in 1..=3 {
        f.observe(
            member(number),
            &format!("203.0.113.1:{}", 9000 + 500 * u16::from(number)),
        );
    }
    let profile = f.profile();
    assert!(profile.translates);
    assert_eq!(profile.mapping, Dependence::AddressAndPortDependent);
}

#[test]
fn filtering_classes_follow_from_dial_backs() {
    let mut f = Fixture::new();
    let filtering = |f: &Fixture| f.profile().filtering;
    assert_eq!(filtering(&f), Dependence::Unknown);
    f.seen.handle_dial_back(false, f.now);
    assert_eq!(filtering(&f), Dependence::AddressAndPortDependent);
    f.seen.handle_dial_back(true, f.now);
    assert_eq!(filtering(&f), Dependence::AddressDependent);
    f.seen.handle_dial_back(false, f.now);
    assert_eq!(
        filtering(&f),
        Dependence::AddressDependent,
        "a lost second dial-back must not change the class"
    );
    f.now += DIAL_BACK_LIFE;
    f.seen.handle_dial_back(false, f.now);
    assert_eq!(filtering(&f), Dependence::AddressAndPortDependent);
}

#[test]
fn samples_varying_ports_to_distinguish_sequences_from_blocks() {
    let mut f = Fixture::new();
    (1..=3).for_each(|number| f.observe(member(number), OURS));
    assert_eq!(f.seen.wants_samples(f.now), None);

    let mut f = Fixture::new();
    let mut port = 20_000;
    let mut sequence = || {
        port += 1;
        port
    };
    (1..=3).for_each(|number| f.observe(member(number), &format!("203.0.113.1:{}", sequence())));
    assert_eq!(f.seen.wants_samples(f.now), Some(SAMPLES_FEW));
    assert_eq!(
        f.seen.wants_samples(f.now),
        None,
        "samples must be requested only once"
    );
    f.samples(SAMPLES_FEW, &mut sequence);
    assert_eq!(f.profile().ports, Ports::Sequential { step: 1 });
    assert_eq!(f.seen.predicted(f.now), Some(port));
    assert_eq!(f.seen.wants_samples(f.now), None);
    f.now += SEQUENCE_FRESH;
    (1..=3).for_each(|number| {
        f.observe(
            member(number),
            &format!("203.0.113.1:{}", 20_000 + u16::from(number)),
        )
    });
    assert_eq!(
        f.seen.predicted(f.now),
        Some(port),
        "a reused mapping must not change the prediction"
    );
    assert_eq!(
        f.seen.wants_samples(f.now),
        Some(SAMPLES_FEW),
        "stale samples must be refreshed"
    );
    let mut answers = [
        port + 30,
        port + 32,
        port + 31,
        port + 33,
        port + 36,
        port + 37,
        port + 35,
        port + 34,
    ]
    .into_iter();
    f.samples(SAMPLES_FEW, || answers.next().unwrap());
    assert_eq!(
        f.seen.predicted(f.now),
        Some(port + 37),
        "the prediction must tolerate reordered answers"
    );

    let mut f = Fixture::new();
    let mut shuffle = wire::SplitMix64::new(3);
    let mut block = || 10_240 + u16::try_from(shuffle.below(512)).unwrap();
    (1..=3).for_each(|number| f.observe(member(number), &format!("203.0.113.1:{}", block())));
    assert_eq!(f.seen.wants_samples(f.now), Some(SAMPLES_FEW));
    f.samples(SAMPLES_FEW, &mut block);
    assert_eq!(f.seen.wants_samples(f.now), Some(SAMPLES_MANY));
    f.samples(SAMPLES_MANY, &mut block);
    assert_eq!(
        f.profile().ports,
        Ports::Block {
            first: 10_240,
            last: 10_751
        }
    );
    assert_eq!(
        (f.seen.wants_samples(f.now), f.seen.predicted(f.now)),
        (None, None)
    );
}

#[test]
fn liars_who_report_early_do_not_outlast_a_majority() {
    let mut fixture = Fixture::new();
    let lie = "99.9.9.9:9";
    for (number, observed) in (1..).zip([OURS, lie, lie, OURS, OURS]) {
        fixture.observe(member(number), observed);
    }
    assert_eq!(fixture.reflexive(), [OURS]);
}
