//! The code for a phone works where it says that it does, behind every kind of home router.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use netns_tests::{
    Asked, DEADLINE, Guest, Implementation, Internet, Lab, Machine, NatKind, Plan, Router, ping,
    wait_until,
};
use serde_json::{Value, json};

/// The DHT reports our address twice a minute, and the router is asked at most once a minute.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(180);

const NO_DHT: &str = "[dht]\nenabled = false\n";

/// A server behind a router.
fn server(router: &Router, settings: &str) -> (Machine, IpAddr) {
    let nas = router.machine("nas");
    nas.configure(&format!("{NO_DHT}{settings}"));
    let address = nas.up().v4.into();
    (nas, address)
}

fn home(internet: &Internet, kind: NatKind) -> Router {
    internet.home(Plan::new(kind).subnet(1))
}

fn scan<'a>(phone: &'a Machine, code: &Value) -> Guest<'a> {
    Guest::up(phone, code.as_str().expect("there must be a configuration"))
}

/// Checks that a code leads a phone to the server.
fn assert_works(code: &Value, phone: &Machine, server: IpAddr) {
    let _tunnel = scan(phone, code);
    phone.await_ping(server, DEADLINE);
}

#[test]
fn without_an_open_port_the_code_works_at_home_and_follows_the_address() {
    let internet = Internet::new();
    let router = home(&internet, NatKind::PortRestricted);
    let (nas, address) = server(&router, "[port_mapping]\nenabled = false\n");

    let added = nas.json(&["guest", "add", "phone"]);
    assert!(added["warning"].to_string().contains("only at home"));
    assert_eq!(added["home_configuration"], Value::Null);
    let phone = router.machine("phone");
    let tunnel = scan(&phone, &added["configuration"]);
    phone.await_ping(address, DEADLINE);
    assert_eq!(tunnel.dns, [address, phone.router()]);
    assert_eq!(nas.problems(), Vec::<String>::new());

    nas.readdress();
    nas.stop();
    nas.up();
    nas.await_problem("The code of phone leads to 192.168.1.");
    let renewed = nas.json(&["guest", "renew", "phone", "--fallback-dns", "none"]);
    assert_eq!(nas.problems(), Vec::<String>::new());
    assert!(
        !renewed["configuration"]
            .to_string()
            .contains("192.168.1.1,")
    );
    assert_works(&renewed["configuration"], &router.machine("new"), address);
}

#[test]
fn a_mapped_port_gives_one_code_for_away_and_one_for_home() {
    let internet = Internet::new();
    let router = home(&internet, NatKind::PortRestricted);
    let mobile = internet.home(Plan::new(NatKind::PortRestricted).subnet(2));
    let _mapping = router.map_ports(Asked::ByUpnp);
    let (nas, address) = server(&router, "");

    let added = nas.json(&["guest", "add", "phone"]);
    assert_eq!(added["warning"], Value::Null);
    assert_works(&added["home_configuration"], &router.machine("in"), address);
    assert_eq!(nas.status()["outside"]["code"], "port-mapped");
    assert_works(&added["configuration"], &mobile.machine("out"), address);
    assert_eq!(nas.status()["outside"]["code"], "dialled");
    assert_eq!(nas.problems(), Vec::<String>::new());
}

#[test]
fn a_new_public_address_is_reported_and_gets_into_the_next_code() {
    let internet = Internet::new();
    let dht = internet.mainline();
    let router = home(&internet, NatKind::PortRestricted);
    let mapping = router.map_ports(Asked::ByPcp);
    let nas = router.machine("nas");
    let entries = dht.entries(Implementation::Libtorrent);
    nas.configure(&format!("[dht]\nbootstrap = {entries:?}\n"));
    nas.up();
    nas.json(&["guest", "add", "phone"]);

    let former = router.wan4();
    drop(mapping);
    router.renumber();
    let _mapping = router.map_ports(Asked::ByPcp);
    wait_until("the code is stale", NOTICE_TIMEOUT, || {
        nas.problems().concat().find(&format!("leads to {former}:"))
    });
    let endpoint = format!("{}:41820", router.wan4());
    wait_until("the mapping is renewed", NOTICE_TIMEOUT, || {
        let mapping = nas.json(&["netcheck"])["port_mapping"].to_string();
        mapping.find(&endpoint)
    });
    let renewed = nas.json(&["guest", "renew", "phone"]);
    assert_eq!(renewed["endpoints"][0], endpoint);
    assert_eq!(nas.problems(), Vec::<String>::new());
}

#[test]
fn a_router_with_nat_loopback_needs_only_one_code() {
    let internet = Internet::new();
    let router = home(&internet, NatKind::FullConeHairpin);
    let (nas, address) = server(&router, "");
    // This router forwards a port from which the server has sent, also from inside.
    let other = internet.public("other");
    nas.stop();
    let socket = nas.enter(|| UdpSocket::bind("0.0.0.0:41820")).unwrap();
    let outside = other.underlay4().unwrap();
    socket.send_to(b"a", (outside, 7)).unwrap();
    drop(socket);
    nas.up();

    let endpoint = format!("{}:41820", router.wan4());
    let added = nas.json(&["guest", "add", "phone", "--endpoint", &endpoint]);
    assert_eq!(added["endpoints"], json!([endpoint]));
    assert_eq!(added["home_configuration"], Value::Null);
    assert_works(&added["configuration"], &router.machine("in"), address);
}

#[test]
fn a_renewed_guest_keeps_its_address_and_its_tags_or_user_but_not_its_old_code() {
    let lab = Lab::new();
    let [nas, old, new] = ["nas", "old", "new"].map(|name| lab.machine(name));
    let address = nas.up().v4.into();
    nas.allow_everything();
    nas.json(&["user", "add", "ana"]);
    let added = nas.json(&["guest", "add", "phone", "--user", "ana"]);
    nas.json(&["guest", "add", "camera"]);
    nas.json(&["tag", "camera", "things"]);
    let _former = scan(&old, &added["configuration"]);
    old.await_ping(address, DEADLINE);

    let renew = |name| {
        let renewed = nas.json(&["guest", "renew", name]);
        let address = renewed["guest"]["addresses"][0].as_str().unwrap();
        (nas.json(&["whois", address]), renewed)
    };
    assert_eq!(renew("camera").0["tags"], json!(["things"]));
    let (identity, renewed) = renew("phone");
    assert_eq!(identity["user"], "ana");
    let ipv4 = |reply: &Value| reply["guest"]["addresses"][0].clone();
    assert_eq!(ipv4(&renewed), ipv4(&added));

    let _present = scan(&new, &renewed["configuration"]);
    new.await_ping(address, DEADLINE);
    assert_eq!(ping(&old, address, 1).received, 0);

    nas.json(&["user", "suspend", "ana"]);
    nas.refused(&["guest", "renew", "phone"], &["suspended"]);
    nas.refused(&["guest", "renew", "nobody"], &["guest list"]);
}

#[test]
fn a_closed_firewall_is_named_instead_of_a_code() {
    let lab = Lab::new();
    let nas = lab.machine("nas");
    nas.shell(
        "nft 'table inet mine {
            chain in { type filter hook input priority 0; udp dport 41820 drop; }
        }'",
    );
    nas.up();
    nas.await_problem("table inet mine");

    let added = nas.json(&["guest", "add", "phone"]);
    assert_eq!(added["warning_details"][0]["code"], "guest-blocked");
}
