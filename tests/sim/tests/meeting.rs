//! Two machines meet through a DHT that is as bad as the public one may be. `cargo xtask bench
//! meeting` runs the same cases with many more seeds.

use node::PeerState;
use sim::meeting::{Access, CASES, Pair, percentile};
use sim::nat::Kind;
use sim::{Activity, Conditions, Realm, World, any_member};
use std::net::SocketAddr;
use std::time::Duration;

#[test]
fn every_situation_ends_well_within_its_longer_target() {
    for case in CASES {
        let times = case.times(5).unwrap();
        let limit = Duration::from_secs(case.target_s[1]);
        assert!(
            percentile(&times, 80) <= limit && percentile(&times, 100) < Duration::MAX,
            "{}: {times:?}",
            case.name
        );
    }
}

#[test]
fn listening_for_an_absent_peer_takes_less_than_25_megabytes_a_day() {
    let bytes = Pair::new(0).traffic_of_a_lonely_day().unwrap();
    assert!((5_000_000..25_000_000).contains(&bytes), "{bytes}");
}

#[test]
fn members_behind_firewalls_do_not_rely_on_each_other_to_be_found() {
    let mut pair = Pair::new(0);
    pair.found(Access::Ordinary).unwrap();
    pair.enrol_at_home().unwrap();
    let servers = [12, 13].map(|first| {
        let address = SocketAddr::from(([first, 0, 0, 1], 41820));
        let world = &mut pair.world;
        let realm = world.add_router(Kind::Firewall, Realm::INTERNET, address.ip());
        let server =
            world.add_machine_in(realm, format!("s{first}").parse().unwrap(), vec![address]);
        let invite = world.invite(Pair::HOME, &any_member()).unwrap();
        world.join(server, &invite);
        world.run_for(Duration::from_secs(120)).unwrap();
        server
    });
    pair.world.kill(Pair::HOME);
    pair.world.suspend(Pair::LAPTOP);
    pair.world.run_for(Duration::from_secs(3600)).unwrap();

    pair.move_laptop(Access::Hard);
    pair.world.resume(Pair::LAPTOP);
    let is_back = |world: &World| {
        let peers = world.view(servers[0]).unwrap().peers;
        peers
            .iter()
            .filter(|it| it.state == PeerState::Connected)
            .count()
            == 2
    };
    assert!(
        pair.world
            .run_until(Duration::from_secs(60), is_back)
            .unwrap()
    );
}

/// Lets a machine with an open port join, at an address with this first byte.
fn add_server(pair: &mut Pair, first: u8) {
    let (world, name) = (&mut pair.world, format!("server{first}"));
    let addresses = vec![SocketAddr::from(([first, 0, 0, 1], 41820))];
    let server = world.add_machine_in(Realm::INTERNET, name.parse().unwrap(), addresses);
    let invite = world.invite(Pair::HOME, &any_member()).unwrap();
    world.join(server, &invite);
}

/// The worlds of `battery` and `metered` have no DHT. Here, address records are written and read.
#[test]
fn beside_a_reachable_member_a_laptop_seldom_wakes_and_spares_a_metered_link() {
    const HOUR: Duration = Duration::from_secs(3600);
    for (is_metered, is_home_off) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut pair = Pair::new(0);
        pair.world.network.conditions = Conditions::GOOD;
        pair.found(Access::Ordinary).unwrap();
        pair.enrol_at_home().unwrap();
        add_server(&mut pair, 12);
        pair.world.run_for(HOUR / 12).unwrap();
        pair.move_laptop(Access::Ordinary);
        let world = &mut pair.world;
        world.command(Pair::LAPTOP, |node, now| {
            node.handle_metered(is_metered, now);
            Ok(())
        });
        world.run_for(HOUR / 12).unwrap();
        if is_home_off {
            world.kill(Pair::HOME);
        }
        world.run_for(HOUR / 4).unwrap();

        world.machine_mut(Pair::LAPTOP).activity = Activity::default();
        world.run_for(HOUR).unwrap();
        let hour = world.machines()[Pair::LAPTOP].activity;
        println!("metered: {is_metered}, home is off: {is_home_off}, {hour:?}");
        assert!((hour.wakes as f64) < 0.5 * HOUR.as_secs_f64());
        let expected = if is_metered { 0..1 } else { 1..200_000 };
        assert!(expected.contains(&hour.dht_bytes));
    }
}

/// The home's traffic with the DHT in ten minutes, once it has settled.
fn dht_bytes(pair: &mut Pair) -> u64 {
    let minutes = |count: u64| Duration::from_secs(60 * count);
    pair.world.run_for(minutes(5)).unwrap();
    let before = pair.world.machines()[Pair::HOME].activity.dht_bytes;
    pair.world.run_for(minutes(10)).unwrap();
    pair.world.machines()[Pair::HOME].activity.dht_bytes - before
}

#[test]
fn nobody_listens_while_all_are_at_home_or_reachable_members_are_connected() {
    let mut pair = Pair::new(0);
    pair.found(Access::Ordinary).unwrap();
    pair.enrol_at_home().unwrap();
    let together = dht_bytes(&mut pair);

    pair.move_laptop(Access::Ordinary);
    let apart = dht_bytes(&mut pair);
    assert!(apart > 4 * together, "{apart} and {together}");

    add_server(&mut pair, 12);
    add_server(&mut pair, 13);
    let introduced = dht_bytes(&mut pair);
    assert!(introduced <= together, "{introduced} and {together}");
}
