//! The sender and the receiver over simulated links, in virtual time. Rates include the outer
//! headers, and the delays of pings are one way.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

mod hostile;
mod link;
mod real_time;
mod tcp;
mod video;
mod world;

use link::{Conditions, uniform};
use tcp::Tcp;
use wire::SplitMix64;
use world::{Figures, World};

const CABLE: Conditions = Conditions::new(50.0, 15.0, 31.0);
const BLOATED: Conditions = Conditions::new(10.0, 15.0, 400.0);
const SHALLOW: Conditions = Conditions::new(100.0, 15.0, 3.0);
const LOSSY: Conditions = Conditions {
    loss: 1.0,
    ..Conditions::new(50.0, 30.0, 60.0)
};
const BAD: Conditions = Conditions {
    loss: 5.0,
    ..Conditions::new(20.0, 50.0, 100.0)
};

const WIFI: Conditions = Conditions {
    variation: Some((0.33, 200.0)),
    turn: 10.0,
    ..Conditions::new(40.0, 5.0, 100.0)
};
const LTE: Conditions = Conditions {
    variation: Some((0.25, 500.0)),
    turn: 8.0,
    ..Conditions::new(30.0, 25.0, 270.0)
};

/// One tunnel, alone for 15 s.
fn alone(conditions: Conditions) -> Figures {
    World::new(&[conditions], 1).run(15.0).tunnels[0]
}

#[test]
fn a_lossy_link_is_filled_and_its_segments_arrive_in_order() {
    let bursts = Conditions {
        loss: 0.3,
        burst: 8.0,
        ..LOSSY
    };
    let jitter = Conditions {
        jitter: 20.0,
        ..LOSSY
    };
    for (conditions, share) in [(LOSSY, 0.85), (BAD, 0.85), (bursts, 0.6), (jitter, 0.7)] {
        let figures = alone(conditions);
        assert!(
            figures.rate > share * conditions.rate && figures.reordered == 0,
            "{conditions:?}: {figures:?}"
        );
    }
}

#[test]
fn a_deep_queue_stays_short() {
    for conditions in [
        BLOATED,
        Conditions {
            jitter: 10.0,
            ..BLOATED
        },
        Conditions::new(2.0, 15.0, 2000.0),
    ] {
        let figures = alone(conditions);
        assert!(
            figures.rate > 0.9 * conditions.rate && figures.ping_p50 < 50.0,
            "{conditions:?}: {figures:?}"
        );
    }
}

#[test]
fn a_short_queue_rarely_overflows() {
    for (conditions, share) in [(CABLE, 0.95), (SHALLOW, 0.7)] {
        let figures = alone(conditions);
        assert!(
            figures.rate > share * conditions.rate && figures.ping_loss_percent < 1.0,
            "{figures:?}"
        );
    }
}

#[test]
fn reordering_causes_few_retransmissions() {
    for conditions in [
        Conditions {
            jitter: 10.0,
            ..CABLE
        },
        Conditions {
            shortcut: 2.0,
            ..CABLE
        },
    ] {
        let figures = alone(conditions);
        assert!(
            figures.rate > 35.0 && figures.repair_percent < 3.0 && figures.reordered == 0,
            "{figures:?}"
        );
    }
}

#[test]
fn the_tunnel_backs_off_at_a_policer() {
    for (rate, bucket) in [(10.0, 30e3), (10.0, 1e6), (2.0, 15e3), (40.0, 100e3)] {
        let mut world = World::new(
            &[Conditions {
                policer: Some((rate, bucket)),
                ..Conditions::new(200.0, 15.0, 20.0)
            }],
            1,
        );
        world.run(5.0);
        let results = world.run(20.0);
        assert!(
            results.tunnels[0].rate > 0.9 * rate && results.loss_percent < 4.0,
            "{rate} {bucket}: {results:?}"
        );
    }
}

#[test]
fn the_tunnel_and_tcp_share_a_link_and_the_queue_is_short_again_afterwards() {
    for conditions in [CABLE, SHALLOW, Conditions::new(10.0, 15.0, 120.0)] {
        let mut world = World::new(&[conditions], 1);
        world.run(2.0);
        world.tcp = Some(Tcp::new());
        let results = world.run(40.0);
        assert!(
            results.tunnels[0].rate.min(results.tcp_rate) > 0.3 * conditions.rate,
            "{conditions:?}: {results:?}"
        );
        world.tcp = None;
        world.run(6.0);
        let after = world.run(5.0).tunnels[0];
        assert!(after.ping_p50 < 40.0, "{conditions:?}: {after:?}");
    }
}

#[test]
fn tunnels_share_an_uplink_and_keep_its_queue_short() {
    for (conditions, count) in [
        (BLOATED, 5),
        (Conditions::new(20.0, 15.0, 60.0), 6),
        (CABLE, 2),
        (SHALLOW, 2),
    ] {
        let mut world = World::new(&[conditions], 1);
        for _ in 1..count {
            world.run(1.3);
            world.add_tunnel();
        }
        let results = world.run(20.0);
        let is_served = |tunnel: &Figures| {
            tunnel.rate > 0.5 * conditions.rate / f64::from(count)
                && tunnel.ping_p50 < conditions.delay + 35.0
        };
        assert!(
            results.tunnels.iter().all(is_served),
            "{conditions:?}: {results:?}"
        );
    }
}

#[test]
fn the_rate_follows_a_change_by_a_factor_of_ten() {
    let mut world = World::new(&[Conditions::new(50.0, 15.0, 80.0)], 1);
    world.run(4.0);
    for conditions in [
        Conditions::new(5.0, 15.0, 800.0),
        Conditions::new(50.0, 15.0, 80.0),
    ] {
        world.set_conditions(0, conditions);
        world.run(2.0);
        let figures = world.run(3.0).tunnels[0];
        assert!(
            figures.rate > 0.9 * conditions.rate && figures.ping_p99 < 70.0,
            "{conditions:?}: {figures:?}"
        );
    }
}

#[test]
fn a_link_whose_rate_varies_is_used_almost_as_well_as_by_a_tcp_that_fills_its_queue() {
    let restless = Conditions {
        variation: Some((0.2, 100.0)),
        turn: 0.0,
        ..LTE
    };
    let scanning = Conditions {
        pauses: Some((1000.0, 150.0)),
        ..WIFI
    };
    for conditions in [LTE, WIFI, restless, scanning] {
        let mut shares = [0, 1, 2].map(|seed| {
            let mut bare = World::bare(&[conditions], seed);
            bare.tcp = Some(Tcp::new());
            World::new(&[conditions], seed).run(20.0).tunnels[0].rate / bare.run(20.0).tcp_rate
        });
        shares.sort_by(f64::total_cmp);
        assert!(shares[1] > 0.85, "{conditions:?}: {shares:?}");
    }
}

#[test]
fn a_slow_and_lossy_link_is_filled_from_the_start() {
    for (rate, delay, loss) in [(1.0, 40.0, 2.0), (2.0, 50.0, 5.0), (4.0, 75.0, 1.0)] {
        let conditions = Conditions {
            loss,
            ..Conditions::new(rate, delay, 200.0)
        };
        for seed in 0..5 {
            let figures = World::new(&[conditions], seed).run(15.0).tunnels[0];
            assert!(
                figures.rate > 0.7 * rate,
                "seed {seed}, {conditions:?}: {figures:?}"
            );
        }
    }
}

#[test]
fn a_second_tunnel_gets_its_share_of_a_lossy_link() {
    for conditions in [LOSSY, BAD] {
        // The share of any ten seconds is partly chance.
        let mut shares = [0, 1, 2, 3, 4].map(|seed| {
            let mut world = World::new(&[conditions], seed);
            world.run(5.3);
            world.add_tunnel();
            world.run(10.0);
            world.run(10.0).tunnels[1].rate / conditions.rate
        });
        shares.sort_by(f64::total_cmp);
        assert!(shares[0] > 0.15, "{conditions:?}: {shares:?}");
        assert!(shares[2] > 0.4, "{conditions:?}: {shares:?}");
    }
}

#[test]
fn the_rate_returns_after_an_outage() {
    let mut world = World::new(&[CABLE], 1);
    world.run(3.0);
    for seconds in [0.3, 4.0] {
        world.set_conditions(
            0,
            Conditions {
                loss: 100.0,
                ..CABLE
            },
        );
        world.run(seconds);
        world.set_conditions(0, CABLE);
        let figures = world.run(3.0).tunnels[0];
        assert!(figures.rate > 35.0, "{seconds} s: {figures:?}");
    }
}

#[test]
fn two_uplinks_add_up_in_order_and_either_may_fail() {
    let uplinks = [
        Conditions::new(20.0, 10.0, 140.0),
        Conditions::new(20.0, 25.0, 50.0),
    ];
    let mut world = World::new(&uplinks, 1);
    for (path, conditions) in uplinks.into_iter().enumerate() {
        let both = world.run(6.0).tunnels[0];
        assert!(both.rate > 33.0 && both.reordered == 0, "{both:?}");
        world.set_conditions(
            path,
            Conditions {
                loss: 100.0,
                ..conditions
            },
        );
        let one = world.run(5.0).tunnels[0];
        assert!(
            one.rate > 17.0 && one.reordered == 0 && one.ping_loss_percent < 6.0,
            "{one:?}"
        );
        world.set_conditions(path, conditions);
    }
}

/// Each seed gives a link with a random rate, delay, queue, loss and jitter.
#[test]
fn random_links_are_used_well_and_not_flooded() {
    for seed in 0..60 {
        let mut random = SplitMix64::new(seed);
        let mut between = |least: f64, most: f64| least * (most / least).powf(uniform(&mut random));
        let conditions = Conditions {
            loss: if seed % 2 == 0 {
                between(0.5, 8.0)
            } else {
                0.0
            },
            jitter: if seed % 3 == 0 {
                between(0.5, 10.0)
            } else {
                0.0
            },
            ..Conditions::new(between(2.0, 40.0), between(3.0, 80.0), between(30.0, 500.0))
        };
        let mut world = World::new(&[conditions], seed);
        // A slow link needs this long for enough losses to tell that they are random.
        world.run(20.0);
        let results = world.run(10.0);
        let figures = results.tunnels[0];
        let is_good = figures.rate > 0.6 * conditions.rate
            && figures.reordered == 0
            && figures.ping_p50 < conditions.delay + conditions.jitter + 50.0
            && results.loss_percent < conditions.loss * 1.5 + 4.0;
        assert!(is_good, "seed {seed}, {conditions:?}: {results:?}");
    }
}
