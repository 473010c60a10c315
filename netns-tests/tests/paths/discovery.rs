//! Nodes whose known addresses are all out of date: which methods of discovery let them connect
//! again.

use std::time::Duration;

use netns_tests::{
    Implementation, Internet, Lab, Machine, Mainline, NatKind, OwnDht, Up, peer, wait_until,
};

/// Beacons arrive immediately, but a debug build needs time to start on a busy machine.
const BY_LAN: Duration = Duration::from_secs(30);
/// A node looks up its peers after 5 s and again after 10 and 30 s. Each lookup takes some seconds.
const BY_DHT: Duration = Duration::from_secs(90);

const LAN_ONLY: &str = "[dht]\nenabled = false\n[port_mapping]\nenabled = false\n";

fn connected(machine: &Machine, to: &str) -> bool {
    let status = machine.status();
    let peers = status["peers"].as_array().expect("a status has peers");
    peers
        .iter()
        .any(|peer| peer["name"] == to && peer["state"] == "connected")
}

fn await_connected(machine: &Machine, to: &str, patience: Duration) {
    let what = format!("{} is connected to {to}", machine.name());
    wait_until(&what, patience, || connected(machine, to).then_some(()));
}

/// Gives a machine of a simple lab an address that no other node knows.
fn readdress(machine: &Machine, host: u32) {
    machine.ip(&format!(
        "addr flush dev eth0 scope global\naddr add 192.0.2.{host}/24 dev eth0\nroute replace \
         default via 192.0.2.254 dev eth0"
    ));
}

/// Creates a network with this configuration. The first machine is the founder.
fn network<'a>(machines: &[&'a Machine], toml: &str) -> Vec<(&'a Machine, Up)> {
    let mut ups: Vec<(&Machine, Up)> = vec![];
    for machine in machines {
        machine.configure(toml);
        let up = match ups.first() {
            None => machine.up(),
            Some((founder, _)) => machine.join(&founder.invite(&[])),
        };
        ups.push((*machine, up));
    }
    for (machine, _) in &ups {
        for (other, _) in ups
            .iter()
            .filter(|(other, _)| other.name() != machine.name())
        {
            await_connected(machine, other.name(), BY_LAN);
        }
    }
    ups
}

#[test]
fn nodes_with_stale_addresses_find_each_other_through_beacons() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    network(&[&a, &b], LAN_ONLY);
    a.stop();
    b.stop();
    readdress(&a, 101);
    readdress(&b, 102);
    a.up();
    let joined = b.up();
    await_connected(&a, "b", BY_LAN);
    a.must_ping(joined.v4.into());
}

#[test]
fn all_nodes_rebooted_at_once_with_new_addresses_form_their_network_again() {
    let lab = Lab::new();
    let machines = ["a", "b", "c", "d"].map(|name| lab.machine(name));
    let ups = network(&machines.each_ref(), LAN_ONLY);
    machines.iter().for_each(Machine::kill);
    for (machine, host) in machines.iter().zip(111..) {
        readdress(machine, host);
    }
    machines.iter().for_each(|machine| {
        machine.up();
    });
    for (machine, _) in &ups {
        for (other, up) in ups
            .iter()
            .filter(|(other, _)| other.name() != machine.name())
        {
            await_connected(machine, other.name(), BY_LAN);
            machine.must_ping(up.v6.into());
        }
    }
}

#[test]
fn a_machine_on_the_same_lan_joins_although_the_addresses_of_the_invite_are_dead() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.configure(LAN_ONLY);
    b.configure(LAN_ONLY);
    a.up();
    let invite = a.invite(&[]);
    a.stop();
    readdress(&a, 121);
    a.up();
    let joined = b.join(&invite);
    await_connected(&a, "b", BY_LAN);
    a.must_ping(joined.v4.into());
}

/// A configuration that uses only the DHT, with bootstrap nodes of one implementation.
fn dht_only(dht: &Mainline, by: Implementation) -> String {
    assert_eq!(dht.nodes(), 20);
    let entries = dht.entries(by);
    format!(
        "[lan]\nenabled = false\n[dht]\nbootstrap = {entries:?}\n[port_mapping]\nenabled = false\n"
    )
}

#[test]
fn nodes_with_stale_addresses_find_each_other_through_the_dht() {
    find_each_other_by(Implementation::Ours);
}

/// libtorrent nodes only return nodes of their own kind, so they must have stored and returned the
/// records.
#[test]
fn nodes_with_stale_addresses_find_each_other_through_another_dht_implementation() {
    find_each_other_by(Implementation::Libtorrent);
}

fn find_each_other_by(implementation: Implementation) {
    let internet = Internet::new();
    let dht = internet.mainline();
    let a = internet.public("a");
    let b = internet.public("b");
    network(&[&a, &b], &dht_only(&dht, implementation));
    a.stop();
    b.stop();
    for machine in [&a, &b] {
        let [first, second, ..] = machine.underlay4().expect("all of them have IPv4").octets();
        machine.ip(&format!(
            "addr flush dev eth0 scope global\naddr add {first}.{second}.0.99/16 dev eth0\nroute \
             replace default via {first}.{second}.0.1 dev eth0"
        ));
    }
    a.up();
    let joined = b.up();
    await_connected(&a, "b", BY_DHT);
    a.must_ping(joined.v4.into());
}

/// There is no anchor, no valid address, and no node that can be dialled: only a DHT and two NATs.
#[test]
fn two_nodes_behind_nats_connect_with_only_a_dht() {
    let internet = Internet::new();
    let dht = internet.mainline();
    let a = internet.public("a");
    let b = internet.public("b");
    network(&[&a, &b], &dht_only(&dht, Implementation::Ours));
    a.stop();
    b.stop();
    let homes = [NatKind::PortRestricted, NatKind::AddrRestricted].map(|kind| internet.home(kind));
    a.carry_to(&homes[0]);
    b.carry_to(&homes[1]);
    a.up();
    let joined = b.up();
    await_connected(&a, "b", BY_DHT);
    a.must_ping(joined.v4.into());
    assert_eq!(peer(&a.status(), "b")["path"]["kind"], "direct");
}

#[test]
fn the_dht_is_joined_again_when_the_first_bootstrap_nodes_are_gone() {
    let internet = Internet::new();
    let mut dht = OwnDht::new(&internet);
    let a = internet.public("a");
    let b = internet.public("b");
    network(&[&a, &b], &dht.toml());
    for machine in [&a, &b] {
        let what = format!("{} knows all nodes of the DHT", machine.name());
        wait_until(&what, BY_DHT, || {
            (machine.json(&["netcheck"])["dht"]["nodes"].as_u64() >= Some(3)).then_some(())
        });
        machine.stop();
    }
    dht.lose_entry();
    let homes = [NatKind::PortRestricted, NatKind::AddrRestricted].map(|kind| internet.home(kind));
    a.carry_to(&homes[0]);
    b.carry_to(&homes[1]);
    a.up();
    let joined = b.up();
    await_connected(&a, "b", BY_DHT);
    a.must_ping(joined.v4.into());
}

mod long {
    use super::*;

    /// A minute until the peer counts as absent, and the longest pause before the first knock.
    const UNTIL_KNOCKS: Duration = Duration::from_secs(100);

    #[test]
    fn an_absent_peer_that_lacks_our_address_is_found_by_a_knock() {
        let internet = Internet::new();
        let server = internet.public("server");
        let router = internet.home(NatKind::PortRestricted);
        let laptop = router.machine("laptop");
        network(
            &[&server, &laptop],
            &format!("{LAN_ONLY}[stream]\nenabled = false\n"),
        );
        await_connected(&laptop, "server", BY_LAN);

        let _stopped = server.stop().ok();
        router.renumber();
        std::thread::sleep(UNTIL_KNOCKS);
        server.up();
        // The next initiation without a knock is half an hour away.
        await_connected(&laptop, "server", BY_DHT);
    }
}
