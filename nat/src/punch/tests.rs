//! Two punches against each other, each behind a simulated NAT.

mod alone;
mod nat;
mod world;

use crate::limits::{BIRTHDAY_PORTS_WIDE, LINGER};
use crate::punch::{EscalationLevel, Reason, Role, Strategy};
use nat::Kind;
use std::time::Duration;
use wire::{Dependence, NatProfile};
use world::{Outcome, World};

const ALL: [Kind; 13] = [
    Kind::Open,
    Kind::Firewall,
    Kind::FullCone,
    Kind::AddressRestricted,
    Kind::PortRestricted,
    Kind::PortChanging,
    Kind::LinuxOpenInput,
    Kind::Sequential,
    Kind::Random,
    Kind::Block(512),
    Kind::Block(2048),
    Kind::ByAddress,
    Kind::RandomOpen,
];

fn meet(a: Kind, b: Kind, seed: u64) -> Outcome {
    World::new([a, b], seed).run(EscalationLevel::Likely)
}

fn strategy(a: Kind, b: Kind) -> Strategy {
    crate::punch::strategy::strategy(&a.profile(), &b.profile())
}

/// How many attempts succeed, out of this number of seeds.
fn successes(a: Kind, b: Kind, seeds: u64) -> u64 {
    (0..seeds)
        .filter(|seed| meet(a, b, *seed).is_connected())
        .count() as u64
}

#[test]
fn plain_low_ttl_and_sequential_strategies_always_succeed() {
    for a in ALL {
        for b in ALL {
            let is_sure = matches!(
                strategy(a, b),
                Strategy::Plain
                    | Strategy::LowTtl
                    | Strategy::Sequential(_)
                    | Strategy::BothSequential
            );
            if is_sure {
                assert_eq!(
                    successes(a, b, 20),
                    20,
                    "{a:?} and {b:?} by {:?}",
                    strategy(a, b)
                );
            }
        }
    }
}

#[test]
fn the_birthday_strategy_succeeds_nine_times_in_ten() {
    for a in ALL {
        for b in ALL {
            if let Strategy::Birthday { .. } = strategy(a, b) {
                let met = successes(a, b, 40);
                assert!(met >= 36, "{a:?} and {b:?}: {met} of 40");
            }
        }
    }
}

#[test]
fn the_block_strategy_succeeds_at_the_predicted_rate() {
    for (a, b, least) in [
        (Kind::Block(512), Kind::Block(512), 36),
        (Kind::Block(512), Kind::Block(2048), 36),
        (Kind::Block(2048), Kind::Block(2048), 36),
        (Kind::Sequential, Kind::Block(512), 36),
        (Kind::Random, Kind::Block(512), 17),
    ] {
        for (a, b) in [(a, b), (b, a)] {
            assert!(
                matches!(strategy(a, b), Strategy::BlockBirthday { .. }),
                "{a:?} and {b:?}"
            );
            let met = successes(a, b, 40);
            assert!(met >= least, "{a:?} and {b:?}: {met} of 40");
        }
    }
}

#[test]
fn a_host_with_an_open_input_chain_needs_the_low_ttl() {
    let by = |strategy| {
        let meets = |seed: &u64| {
            let mut world = World::new([Kind::LinuxOpenInput; 2], *seed);
            world.skew_ms = 100;
            world.run_by([strategy; 2]).is_connected()
        };
        (0..20).filter(meets).count()
    };
    assert_eq!(by(Strategy::LowTtl), 20);
    assert!(
        by(Strategy::Plain) < 10,
        "plain probes must usually fail against this NAT"
    );
}

#[test]
fn punching_tolerates_loss_and_clock_skew() {
    for (a, b) in [
        (Kind::PortRestricted, Kind::PortRestricted),
        (Kind::LinuxOpenInput, Kind::LinuxOpenInput),
        (Kind::FullCone, Kind::Random),
        (Kind::Sequential, Kind::PortRestricted),
        (Kind::Sequential, Kind::Sequential),
        (Kind::PortRestricted, Kind::Random),
    ] {
        for skew in [-100, 100] {
            let meets = |seed: &u64| {
                let mut world = World::new([a, b], *seed);
                (world.loses_percent, world.skew_ms) = (20, skew);
                world.run(EscalationLevel::Likely).is_connected()
            };
            let met = (0..40).filter(meets).count();
            assert!(met >= 36, "{a:?} and {b:?}, {skew} ms: {met} of 40");
        }
    }
}

#[test]
fn port_prediction_tolerates_other_traffic_through_the_nat() {
    for (a, b) in [
        (Kind::Sequential, Kind::Sequential),
        (Kind::Sequential, Kind::Firewall),
    ] {
        let meets = |seed: &u64| {
            let mut world = World::new([a, b], *seed);
            world.others = 12;
            world.run(EscalationLevel::Likely).is_connected()
        };
        assert_eq!((0..20).filter(meets).count(), 20, "{a:?} and {b:?}");
    }
}

#[test]
fn a_sequence_does_not_probe_before_the_peer_has_started() {
    let meets = |seed: &u64| {
        let mut world = World::new([Kind::Sequential, Kind::LinuxOpenInput], *seed);
        (world.others, world.skew_ms) = (12, 100);
        world.run(EscalationLevel::Likely).is_connected()
    };
    assert_eq!((0..20).filter(meets).count(), 20);
}

#[test]
fn every_attempt_ends_within_its_budget_and_closes_its_sockets() {
    for a in ALL {
        for b in ALL {
            for level in EscalationLevel::ALL {
                let mut world = World::new([a, b], 1);
                let strategies = world.strategies(level);
                // No packet arrives: the worst case.
                world.loses_percent = 100;
                let outcome = world.run_by(strategies);
                for (side, strategy) in outcome.sides.iter().zip(strategies) {
                    assert_eq!(side.won, None);
                    assert!(
                        side.open.is_empty(),
                        "{a:?} and {b:?}: {strategy:?} must close all sockets"
                    );
                    let (probes, sockets, seconds) = bounds(strategy);
                    assert!(
                        side.probes <= probes,
                        "{strategy:?}: {} probes",
                        side.probes
                    );
                    assert!(
                        side.opened <= sockets,
                        "{strategy:?}: {} sockets",
                        side.opened
                    );
                    assert!(
                        side.lasted <= Duration::from_secs_f64(seconds) + LINGER,
                        "{strategy:?}"
                    );
                }
            }
        }
    }
}

/// Maximum number of probes, sockets and seconds from the start for a strategy against one address.
fn bounds(strategy: Strategy) -> (u32, u16, f64) {
    match strategy {
        Strategy::Plain => (30, 0, 3.5),
        Strategy::LowTtl => (32, 0, 3.5),
        Strategy::Sequential(Role::Opens) => (22, 1, 3.5),
        Strategy::Sequential(Role::Sprays) => (160, 0, 3.5),
        Strategy::BothSequential => (300, 25, 3.5),
        Strategy::Birthday {
            role: Role::Opens,
            ports,
        } => (512, 256, seconds(ports)),
        Strategy::Birthday {
            role: Role::Sprays,
            ports,
        } => {
            assert!(ports <= BIRTHDAY_PORTS_WIDE);
            (u32::from(ports), 0, seconds(ports))
        }
        Strategy::BlockBirthday { probes } => {
            assert!(probes <= 5657);
            (u32::from(probes), 12, seconds(probes))
        }
        Strategy::Hopeless(_) => (0, 0, 0.0),
    }
}

fn seconds(probes: u16) -> f64 {
    (f64::from(probes) / 400.0).max(3.5)
}

#[test]
fn the_winning_socket_stays_and_all_others_are_closed() {
    for seed in 0..20 {
        let outcome = meet(Kind::Random, Kind::PortRestricted, seed);
        let [opener, sprayer] = &outcome.sides;
        if outcome.is_connected() {
            let (socket, address) = opener.won.unwrap();
            assert_eq!(opener.open.iter().copied().collect::<Vec<_>>(), [socket]);
            assert!(sprayer.open.is_empty());
            assert!(opener.named.contains(&address.ip()));
        }
    }
}

#[test]
fn probes_go_to_the_peers_addresses_only() {
    for a in ALL {
        for b in ALL {
            for side in meet(a, b, 3).sides {
                assert!(
                    side.probed.iter().all(|ip| side.named.contains(ip)),
                    "{a:?} and {b:?}"
                );
            }
        }
    }
}

#[test]
fn sprayed_probes_are_paced() {
    let outcome = meet(Kind::Random, Kind::PortRestricted, 5);
    assert!(outcome.sides[1].probes > 20);
    let mut world = World::new([Kind::Random, Kind::PortRestricted], 5);
    world.loses_percent = 100;
    let outcome = world.run(EscalationLevel::Likely);
    let most = outcome.sides[1].most_in_a_second();
    assert!((200..=401).contains(&most), "{most} probes in one second");
}

#[test]
fn no_probes_are_sent_between_two_random_nats() {
    let outcome = meet(Kind::Random, Kind::Random, 0);
    assert_eq!(
        strategy(Kind::Random, Kind::Random),
        Strategy::Hopeless(Reason::BothRandom)
    );
    assert!(outcome.sides.iter().all(|side| side.probes == 0));
}

#[test]
fn an_unknown_nat_is_traversed_at_a_higher_level() {
    let mut world = World::new([Kind::Random, Kind::PortRestricted], 0);
    world.known = [NatProfile::default(), Kind::PortRestricted.profile()];
    assert_eq!(world.known[0].mapping, Dependence::Unknown);
    assert!(!world.run(EscalationLevel::Likely).is_connected());
    let meets = |seed: &u64| {
        let mut world = World::new([Kind::Random, Kind::PortRestricted], *seed);
        world.known[0] = NatProfile::default();
        world.run(EscalationLevel::Guarded).is_connected()
    };
    assert!((0..20).filter(meets).count() >= 18);
}
