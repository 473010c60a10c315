//! The verdict on reachability claims only what a machine has observed.

use netns_tests::{Asked, Implementation, Internet, Machine, NatKind, OwnEtc, Plan, wait_until};
use serde_json::Value;

use super::PATIENCE;
use super::first_hour::await_verdict;

fn await_outside(machine: &Machine, field: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    wait_until(&format!("{field} is {value}"), 2 * PATIENCE, || {
        let outside = machine.status()["outside"].take();
        (outside[field] == value).then_some(outside)
    })
}

fn says_forward(outside: &Value) -> bool {
    outside["next_step"].to_string().contains("forward")
}

#[test]
fn a_punched_hole_lets_machines_meet_but_no_phone_connect() {
    let internet = Internet::new();
    let dht = internet.mainline();
    let entries = dht.entries(Implementation::Libtorrent);
    let settings = format!("[dht]\nbootstrap = {entries:?}\n[port_mapping]\nenabled = false\n");
    // This NAT also passes a dial-back from a machine for which it has a hole.
    let home = internet.home(Plan::new(NatKind::AddrRestricted).subnet(1));
    let hotel = internet.home(Plan::new(NatKind::PortRestricted).subnet(2));
    let (nas, laptop) = (home.machine("nas"), hotel.machine("laptop"));
    nas.configure(&settings);
    laptop.configure(&settings);

    let address = nas.up().v4;
    let alone = await_outside(&nas, "verdict", "dht-only");
    assert!(says_forward(&alone), "{alone}");

    let invite = nas.invite(&[]);
    let joining = laptop.launch(&[], &["join", &invite], None);
    laptop.await_ping(address.into(), 3 * PATIENCE);
    laptop.adopt(joining);
    let away = await_verdict(&laptop, "maybe-punched");
    assert!(!says_forward(&away), "{away}");
    await_outside(&laptop, "can_meet", true);
    assert_eq!(await_verdict(&nas, "no-known-port")["verdict"], "dht-only");

    // The DHT has seen the public address, but it is closed.
    let added = nas.json(&["guest", "add", "phone"]);
    let lan = format!("{}:41820", nas.underlay4().unwrap());
    assert_eq!(added["endpoints"][0], lan);
}

#[test]
fn a_public_address_counts_only_while_somebody_uses_it() {
    let internet = Internet::new();
    let cafe = internet.home(NatKind::PortRestricted);
    let (vps, laptop) = (internet.public("vps"), cafe.machine("laptop"));
    vps.up();
    assert_ne!(
        await_verdict(&vps, "public-address")["verdict"],
        "reachable"
    );

    laptop.join(&vps.invite(&[]));
    assert_eq!(await_verdict(&vps, "dialled")["verdict"], "reachable");
    cafe.unplug();
    await_verdict(&vps, "public-address");

    let second = internet.public("second");
    second.join(&vps.invite(&[]));
    assert_eq!(await_verdict(&second, "connected")["verdict"], "reachable");
}

#[test]
fn the_nat_of_a_carrier_is_named_although_the_router_maps_no_port() {
    let internet = Internet::new();
    let carrier = internet.home(Plan::new(NatKind::PortRestricted).carrier());
    for (protocol, name) in [(Asked::ByUpnp, "upnp"), (Asked::ByPcp, "pcp")] {
        let router = carrier.home(Plan::new(NatKind::PortRestricted).subnet(1));
        let _mapping = router.map_ports(protocol);
        let nas = router.machine(name);
        nas.up();

        let outside = await_outside(&nas, "code", "second-nat");
        assert!(outside["next_step"].to_string().contains("provider"));
        let netcheck = nas.json(&["netcheck"]).to_string();
        assert!(!netcheck.contains('<'), "{netcheck}");
    }
}

#[test]
fn a_laptop_that_founds_a_network_is_not_told_to_forward_a_port() {
    let internet = Internet::new();
    let laptop = internet.home(NatKind::PortRestricted).machine("laptop");
    let etc = OwnEtc::new(&laptop, "");
    laptop.configure("[port_mapping]\nenabled = false\n");
    std::fs::write(laptop.folder().join("etc/machine-info"), "CHASSIS=laptop\n").unwrap();

    let up = laptop.adopt(laptop.launch(&etc.wrap(), &["up"], None));
    assert_eq!(up.json["outside"]["code"], "mobile");
    assert!(!says_forward(&up.json["outside"]));
    let added = laptop.json(&["guest", "add", "phone"]);
    assert!(!added["warning"].to_string().contains("forward"), "{added}");
}
