//! Two machines meet through a DHT that is as bad as the public one may be. `cargo xtask bench
//! meeting` runs the same cases with many more seeds.

use overlay::PeerState;
use sim::meeting::{Access, CASES, Pair, percentile};
use sim::nat::Kind;
use sim::{Realm, World, any_member};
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

    for address in ["12.0.0.1:41820", "13.0.0.1:41820"] {
        let name = format!("server{}", pair.world.machines().len());
        let addresses = vec![address.parse().unwrap()];
        let server = pair
            .world
            .add_machine_in(Realm::INTERNET, name.parse().unwrap(), addresses);
        let invite = pair.world.invite(Pair::HOME, &any_member()).unwrap();
        pair.world.join(server, &invite);
    }
    let introduced = dht_bytes(&mut pair);
    assert!(introduced <= together, "{introduced} and {together}");
}
