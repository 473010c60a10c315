//! A network takes no addresses, names or ports of a machine without its owner's consent, and
//! learns nothing about the machine's other networks.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use std::net::IpAddr;

use netns_tests::{DEADLINE, Lab, Machine, OwnEtc, wait_until};
use serde_json::Value;
use share_netns_tests::Share;

/// `serve ADDRESS` answers on some ports; `ADDRESS TRAFFIC` prints the result of an attempt.
const PROBE: &str = include_str!("../policy/probe.py");
const FOUND_GARDEN: [&str; 6] = [
    "up",
    "--network",
    "garden",
    "--open",
    "--machine-name",
    "evil",
];

/// Whether a machine routes packets for an address to an interface.
fn routes_to(machine: &Machine, address: &str, interface: &str) -> bool {
    machine
        .run(&["ip", "route", "get", address])
        .stdout
        .contains(&format!("dev {interface} "))
}

fn await_route(machine: &Machine, address: &str, interface: &str) {
    wait_until(&format!("{address} leads to {interface}"), DEADLINE, || {
        routes_to(machine, address, interface).then_some(())
    });
}

/// Lets an admin become the router of a prefix.
fn take(admin: &Machine, prefix: &str) {
    admin.json(&["route", "advertise", prefix]);
    admin.json(&["route", "approve", admin.name(), prefix]);
}

/// Runs a command in the additional network `garden`.
fn in_garden(machine: &Machine, args: &[&str]) -> Value {
    serde_json::from_str(&machine.launch_in("garden", args).done(DEADLINE).ok()).unwrap()
}

/// Whether the base32 text after `prefix` contains an address.
fn contains(text: &str, prefix: &str, address: IpAddr) -> bool {
    let digit = |letter| "abcdefghijklmnopqrstuvwxyz234567".find(letter).unwrap();
    let digits = text.strip_prefix(prefix).unwrap().chars();
    let bits: String = digits
        .map(|letter| format!("{:05b}", digit(letter)))
        .collect();
    bits.contains(&match address {
        IpAddr::V4(ip) => format!("{:032b}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:0128b}", ip.to_bits()),
    })
}

#[test]
fn an_open_network_takes_no_public_local_or_private_address() {
    let lab = Lab::new();
    let [evil, home, laptop] = ["evil", "home", "laptop"].map(|name| lab.machine(name));
    evil.configure("[network]\nipv4_range = '192.168.0.0/16'\n");
    let admin = evil.run_node(&FOUND_GARDEN);
    for prefix in ["203.0.0.0/8", "172.20.9.0/24"] {
        take(&evil, prefix);
    }
    home.up();
    laptop.join(&home.invite(&[]));
    let (own, _garden) = laptop.run_node_in("garden", &["join", admin.invite.as_ref().unwrap()]);
    wait_until("both routes are rejected", DEADLINE, || {
        let routes = in_garden(&laptop, &["route", "list"]).to_string();
        (routes.matches("public link").count() == 2).then_some(())
    });
    let router = admin.v4.to_string();
    await_route(&laptop, &router, "hm-garden");
    assert!(routes_to(&laptop, "203.0.113.9", "eth0"));

    // The private network gets its subnets, also within the range of the open one.
    for (prefix, host) in [
        ("172.20.9.0/24", "172.20.9.1"),
        ("192.168.77.0/24", "192.168.77.1"),
    ] {
        take(&home, prefix);
        await_route(&laptop, host, "hm-home");
    }

    // The laptop moves to a LAN whose router has the admin's address.
    laptop.ip("addr add 192.168.0.50/24 dev eth0");
    await_route(&laptop, &router, "eth0");
    let name_server = format!("@{}", own.v6);
    let dig = |words: &[&str]| laptop.run(&[&["dig", &name_server], words].concat()).stdout;
    wait_until("DNS leaves the LAN alone", DEADLINE, || {
        dig(&["-x", &router]).contains("REFUSED").then_some(())
    });
    assert_eq!(dig(&["+short", "evil.garden.internal", "A"]), "");
    assert_eq!(
        dig(&["+short", "evil.garden.internal", "AAAA"]).trim(),
        admin.v6.to_string()
    );

    // In the next LAN, the address that the admin has given to the laptop is another machine's.
    laptop.ip("addr add 192.168.0.51/16 dev eth0");
    await_route(&laptop, &own.v4.to_string(), "eth0");
    assert!(
        in_garden(&laptop, &["status"])["problems"]
            .to_string()
            .contains("routes.accept")
    );
    laptop.ip("addr del 192.168.0.51/16 dev eth0\naddr del 192.168.0.50/24 dev eth0");
    await_route(&laptop, &own.v4.to_string(), "lo");
    await_route(&laptop, &router, "hm-garden");
}

#[test]
fn an_open_network_does_not_take_the_range_of_a_stopped_private_one() {
    let lab = Lab::new();
    let [evil, laptop] = ["evil", "laptop"].map(|name| lab.machine(name));
    evil.configure("[network]\nipv4_range = '192.168.0.0/16'\n");
    let admin = evil.run_node(&FOUND_GARDEN);
    laptop.configure("[network]\nipv4_range = '192.168.77.0/24'\n");
    laptop.up();
    laptop.stop();
    let _garden = laptop.run_node_in("garden", &["join", admin.invite.as_ref().unwrap()]);
    await_route(&laptop, &admin.v4.to_string(), "hm-garden");
    assert!(!routes_to(&laptop, "192.168.77.2", "hm-garden"));
}

#[test]
fn the_admin_of_an_open_network_opens_no_port_of_a_joiner() {
    let lab = Lab::new();
    let [evil, laptop] = ["evil", "laptop"].map(|name| lab.machine(name));
    let admin = evil.run_node(&FOUND_GARDEN);
    let policy = evil.folder().join("policy.toml");
    std::fs::write(&policy, "default = 'allow'\n").unwrap();
    evil.json(&["policy", "set", policy.to_str().unwrap(), "--yes"]);
    let own = laptop.join(admin.invite.as_ref().unwrap());
    let _servers = [(&evil, &admin), (&laptop, &own)].map(|(machine, up)| {
        let server = machine.start(&["python3", "-u", "-c", PROBE, "serve", &up.v4.to_string()]);
        server
            .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
            .unwrap();
        server
    });
    let probe = |from: &Machine, to: String| {
        from.run(&[
            "python3", "-S", "-c", PROBE, &to, "tcp/22", "udp/443", "ping",
        ])
        .ok()
        .replace('\n', " ")
    };
    laptop.await_ping(admin.v4.into(), DEADLINE);
    assert_eq!(probe(&laptop, admin.v4.to_string()), "open open open ");
    assert_eq!(
        probe(&evil, own.v4.to_string()),
        "prohibited prohibited prohibited "
    );
    let answer = laptop.hopmesh(&["can", "evil", &format!("{}:22", own.name)]);
    assert!(answer.stdout.contains("inbound.allow"), "{answer:?}");

    laptop.configure("[inbound]\nallow = ['tcp/22']\n");
    laptop.json(&["reload"]);
    assert_eq!(
        probe(&evil, own.v4.to_string()),
        "open prohibited prohibited "
    );
}

#[test]
fn an_invite_is_no_consent_to_public_addresses_or_to_a_domain_in_use() {
    let lab = Lab::new();
    let [admin, laptop] = ["admin", "laptop"].map(|name| lab.machine(name));
    admin.configure("[network]\nipv4_range = '11.7.0.0/16'\n");
    let up = admin.up();
    let invite = admin.invite(&[]);
    let etc = OwnEtc::new(&laptop, "search eu.Home.internal\nnameserver 192.0.2.53\n");
    let refused = laptop
        .launch(&etc.wrap(), &["join", &invite], None)
        .done(DEADLINE);
    assert!(format!("{refused:?}").contains("dns.suffix"), "{refused:?}");

    laptop.configure("");
    let refused = laptop.hopmesh(&["join", &invite]);
    assert!(
        format!("{refused:?}").contains("contains public addresses"),
        "{refused:?}"
    );
    laptop.configure("[routes]\naccept = ['11.7.0.0/16']\n");
    laptop.join(&invite);
    laptop.must_ping(up.v4.into());
}

#[test]
fn links_and_records_contain_no_address_of_another_mesh() {
    let lab = Lab::new();
    let owner = lab.machine("owner");
    owner.configure("[network]\nipv4_range = '11.7.0.0/16'\n[interface]\nname = 'private0'\n");
    let private = owner.up();
    owner.configure("");
    let (garden, _garden) = owner.run_node_in("garden", &["up", "--open"]);
    let invite = in_garden(&owner, &["invite"])["invite"]
        .as_str()
        .unwrap()
        .to_owned();
    let advertised = in_garden(&owner, &["netcheck"]).to_string();
    let underlay = owner.underlay()[0];
    for text in [garden.invite.unwrap(), invite] {
        assert!(contains(&text, "hopmesh1", underlay));
        assert!(
            !private
                .addresses()
                .into_iter()
                .any(|address| contains(&text, "hopmesh1", address))
        );
    }
    assert!(advertised.contains(&underlay.to_string()), "{advertised}");
    assert!(
        !private
            .addresses()
            .iter()
            .any(|it| advertised.contains(&it.to_string())),
        "{advertised}"
    );

    // As with an exit, the mesh address is the source of traffic to the internet.
    owner.ip("route replace default dev private0");
    let link = Share::start(&owner, &[], &[]).create(&["web", "--port", "8000"]);
    assert!(contains(&link, "hopshare1", owner.underlay()[1]), "{link}");
    assert!(!contains(&link, "hopshare1", private.v4.into()), "{link}");
}
