use super::*;
use crate::punch::Role;
use wire::{Candidate, Ports};

struct Fixture {
    escalation: Escalation,
    ours: Side,
    theirs: Side,
    now: Instant,
}

fn profile(mapping: Dependence, filtering: Dependence, ports: Ports) -> NatProfile {
    NatProfile {
        translates: true,
        mapping,
        filtering,
        ports,
    }
}

fn port_restricted() -> NatProfile {
    profile(
        Dependence::EndpointIndependent,
        Dependence::AddressAndPortDependent,
        Ports::Preserved,
    )
}

fn random() -> NatProfile {
    profile(
        Dependence::AddressAndPortDependent,
        Dependence::AddressAndPortDependent,
        Ports::Random,
    )
}

fn side(profile: NatProfile, address: &str) -> Side {
    let candidate = Candidate::new(address.parse().unwrap());
    Side {
        profile,
        candidates: candidate.into_iter().collect(),
        public: candidate,
        predicted: None,
    }
}

impl Fixture {
    fn new(ours: NatProfile, theirs: NatProfile) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let mut fixture = Self {
            escalation: Escalation::default(),
            ours: side(ours, "198.51.100.1:1"),
            theirs: side(theirs, "203.0.113.2:2"),
            now,
        };
        fixture.learn();
        fixture
    }

    fn learn(&mut self) {
        self.escalation
            .handle_sides(&self.ours, &self.theirs, self.now);
    }

    /// Waits for the next attempt and completes it with `result`. Returns the waiting time and the
    /// strategy.
    fn attempt(&mut self, result: PunchResult) -> (u64, Strategy) {
        let next = self.escalation.next_try().unwrap();
        let waited = next.saturating_duration_since(self.now).as_secs();
        self.now = self.now.max(next);
        let step = self.escalation.step().unwrap();
        self.over(step, result);
        (waited, step.strategy)
    }

    fn over(&mut self, step: Step, result: PunchResult) {
        let Step { level, strategy } = step;
        let begun = self.now;
        let attempt = Attempt {
            level,
            strategy,
            begun,
            lasted: Duration::ZERO,
            probes: 1,
            result,
        };
        self.escalation.handle_over(attempt, self.now);
    }
}

const WON: PunchResult = PunchResult::Won {
    socket: crate::SocketId::MAIN,
    address: SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7),
};

#[test]
fn easy_attempts_escalate_and_then_back_off() {
    let mut f = Fixture::new(NatProfile::default(), port_restricted());
    assert_eq!(f.attempt(PunchResult::Failed), (0, Strategy::Plain));
    assert_eq!(f.attempt(PunchResult::Failed), (5, Strategy::LowTtl));
    assert!(f.escalation.is_hard(), "an unknown NAT must count as hard");
    let birthday = |ports| Strategy::Birthday {
        role: Role::Opens,
        ports,
    };
    assert_eq!(f.attempt(PunchResult::Failed), (5, birthday(1024)));

    let mut f = Fixture::new(port_restricted(), port_restricted());
    for seconds in [0, 5, 15, 60, 300, 900, 3600, 3600] {
        assert_eq!(f.attempt(PunchResult::Failed), (seconds, Strategy::LowTtl));
        assert!(!f.escalation.is_hard());
    }
}

#[test]
fn hard_attempts_back_off() {
    let mut f = Fixture::new(port_restricted(), random());
    let birthday = |ports| Strategy::Birthday {
        role: Role::Sprays,
        ports,
    };
    assert_eq!(f.attempt(PunchResult::Failed), (0, birthday(1024)));
    for seconds in [60, 300, 900, 3600, 3600] {
        assert_eq!(f.attempt(PunchResult::Failed), (seconds, birthday(2048)));
    }
    assert_eq!(f.escalation.history().count(), 6);
}

#[test]
fn a_change_on_either_side_restarts_escalation_at_a_limited_rate() {
    let mut f = Fixture::new(port_restricted(), random());
    f.attempt(PunchResult::Failed);
    f.attempt(PunchResult::Failed);
    f.theirs.public = Candidate::new("203.0.113.2:99".parse().unwrap());
    f.theirs.predicted = Some(5);
    f.learn();
    assert_eq!(
        f.escalation.next_try(),
        Some(f.now + HARD_PAUSES[1]),
        "a new port of a random NAT must not restart the escalation"
    );
    f.ours.public = Candidate::new("198.51.100.1:2".parse().unwrap());
    f.learn();
    assert_eq!(
        f.escalation.step().map(|step| step.level),
        Some(EscalationLevel::Likely)
    );
    assert_eq!(f.escalation.next_try(), Some(f.now + HARD_PAUSES[0]));
    f.theirs.profile = port_restricted();
    f.learn();
    assert_eq!(f.attempt(PunchResult::Failed), (0, Strategy::LowTtl));
    f.escalation.restart(f.now);
    assert_eq!(f.escalation.next_try(), Some(f.now + EASY_PAUSE));
}

#[test]
fn the_last_successful_strategy_is_tried_first() {
    let mut f = Fixture::new(NatProfile::default(), port_restricted());
    f.attempt(PunchResult::Failed);
    assert_eq!(f.attempt(WON), (5, Strategy::LowTtl));
    assert_eq!(f.attempt(PunchResult::Failed), (5, Strategy::LowTtl));
    assert!(f.escalation.is_hard());
    f.over(
        Step {
            level: EscalationLevel::Likely,
            strategy: Strategy::Plain,
        },
        WON,
    );
    assert_eq!(f.attempt(WON), (5, Strategy::Plain));
}

#[test]
fn two_random_nats_yield_a_reason_instead_of_an_attempt() {
    let f = Fixture::new(random(), random());
    assert_eq!(
        (
            f.escalation.step(),
            f.escalation.next_try(),
            f.escalation.is_hard()
        ),
        (None, None, false)
    );
    let reason = f
        .escalation
        .strategy(EscalationLevel::Likely)
        .unwrap()
        .to_string();
    assert_eq!(reason, "both NATs use random ports");
    assert_eq!(f.escalation.answer(EscalationLevel::Wide, f.now), None);
}

#[test]
fn ipv6_is_tried_even_if_ipv4_is_hopeless() {
    let mut f = Fixture::new(random(), random());
    for (side, address) in [
        (&mut f.ours, "[2001:db8::1]:7"),
        (&mut f.theirs, "[2001:db8::2]:7"),
    ] {
        side.candidates
            .push(Candidate::new(address.parse().unwrap()).unwrap());
    }
    f.learn();
    assert_eq!(f.attempt(PunchResult::Failed), (0, Strategy::Plain));
    assert_eq!(f.attempt(PunchResult::Failed), (5, Strategy::LowTtl));
    assert_eq!(f.attempt(PunchResult::Failed), (5, Strategy::LowTtl));
    assert_eq!(f.attempt(PunchResult::Failed), (15, Strategy::LowTtl));
}

#[test]
fn hard_punch_requests_are_rate_limited() {
    let mut f = Fixture::new(port_restricted(), random());
    let hard = f.escalation.answer(EscalationLevel::Likely, f.now).unwrap();
    assert_eq!(
        hard,
        Strategy::Birthday {
            role: Role::Sprays,
            ports: 1024
        }
    );
    f.over(
        Step {
            level: EscalationLevel::Likely,
            strategy: hard,
        },
        PunchResult::Failed,
    );
    assert_eq!(
        f.escalation
            .answer(EscalationLevel::Wide, f.now + Duration::from_secs(49)),
        None
    );
    assert!(
        f.escalation
            .answer(EscalationLevel::Wide, f.now + Duration::from_secs(50))
            .is_some()
    );

    let mut f = Fixture::new(NatProfile::default(), port_restricted());
    f.attempt(PunchResult::Failed);
    assert_eq!(f.escalation.answer(EscalationLevel::Opened, f.now), None);
    f.now += ANSWER_PAUSE;
    assert_eq!(
        f.escalation.answer(EscalationLevel::Opened, f.now),
        Some(Strategy::LowTtl)
    );
    f.over(
        Step {
            level: EscalationLevel::Opened,
            strategy: Strategy::LowTtl,
        },
        PunchResult::Failed,
    );
    assert_eq!(
        f.escalation.step().unwrap().level,
        EscalationLevel::Guarded,
        "a failed level must not be retried"
    );
    f.over(
        Step {
            level: EscalationLevel::Likely,
            strategy: Strategy::Plain,
        },
        PunchResult::Failed,
    );
    assert_eq!(
        f.escalation.step().unwrap().level,
        EscalationLevel::Guarded,
        "the peer's attempts must not lower our level"
    );
}

#[test]
fn history_is_bounded() {
    let mut f = Fixture::new(port_restricted(), port_restricted());
    for _ in 0..3 * HISTORY_MAX {
        f.attempt(PunchResult::Failed);
    }
    assert_eq!(f.escalation.history().count(), HISTORY_MAX);
}

#[test]
fn a_success_resets_the_backoff_of_easy_attempts() {
    let mut f = Fixture::new(port_restricted(), port_restricted());
    let pauses = |f: &mut Fixture, result, count| -> Vec<u64> {
        (0..count).map(|_| f.attempt(result).0).collect()
    };
    assert_eq!(pauses(&mut f, PunchResult::Failed, 5), [0, 5, 15, 60, 300]);
    f.attempt(WON);
    assert_eq!(pauses(&mut f, PunchResult::Failed, 4), [5, 5, 15, 60]);
}

#[test]
fn relayed_traffic_caps_the_backoff_at_one_minute() {
    let mut f = Fixture::new(port_restricted(), port_restricted());
    (0..7).for_each(|_| _ = f.attempt(PunchResult::Failed));
    f.escalation.handle_use();
    assert_eq!(f.attempt(PunchResult::Failed).0, 60);
    assert_eq!(
        f.attempt(PunchResult::Failed).0,
        3600,
        "the full backoff must apply without traffic"
    );
    let mut f = Fixture::new(port_restricted(), port_restricted());
    f.attempt(PunchResult::Failed);
    f.escalation.handle_use();
    assert_eq!(
        f.attempt(PunchResult::Failed).0,
        5,
        "traffic must not delay an earlier attempt"
    );
}
