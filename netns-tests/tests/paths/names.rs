//! Members that only DNS leads to: one with a changing address, and one behind NAT64. dnsmasq and
//! tayga are real.

use std::time::Duration;

use netns_tests::{
    DEADLINE, Internet, Lab, Machine, NatKind, OwnEtc, Process, Underlay, Up, hashed_transfer,
    wait_until,
};

/// A node needs some seconds to notice a loss, and then resolves a name every 20 s.
const BY_NAME: Duration = Duration::from_secs(90);
/// No other way to find a member.
const ONLY_DNS: &str = "[listen]\nport = 41820\n[dht]\nenabled = false\n[lan]\nenabled = \
    false\n[port_mapping]\nenabled = false\n";

/// Starts a name server with one record, given as `name,address…`. It logs all queries.
fn dnsmasq(machine: &Machine, record: &str) -> Process {
    let command =
        format!("dnsmasq -d -u root -C /dev/null --no-hosts --no-resolv -q --host-record={record}");
    let server = machine.start(&command.split(' ').collect::<Vec<_>>());
    server
        .wait_stderr(DEADLINE, |text| text.contains("started").then_some(()))
        .expect("dnsmasq must start");
    server
}

fn join(machine: &Machine, etc: &OwnEtc, invite: &str) -> Up {
    machine.configure_resolver(ONLY_DNS);
    machine.adopt(machine.launch(
        &etc.wrap(),
        &["join", invite, "--machine-name", machine.name()],
        None,
    ))
}

#[test]
fn a_name_leads_to_a_moved_member_from_an_invite_and_through_the_kill_switch() {
    follow_a_moving_exit(
        NatKind::PortRestricted,
        "[addresses]\nadvertise = ['home.example:41820']\n",
    );
}

#[test]
fn a_url_leads_to_a_moved_member_through_the_kill_switch() {
    follow_a_moving_exit(
        NatKind::UdpBlocked,
        "[stream]\nurl = 'wss://home.example'\n",
    );
}

/// `settings` make the exit known as `home.example`.
fn follow_a_moving_exit(nat: NatKind, settings: &str) {
    let internet = Internet::new();
    let server = internet.public("server");
    let home = internet.home(nat);
    let has_udp = !matches!(nat, NatKind::UdpBlocked);
    let provider = if has_udp {
        internet.public("provider")
    } else {
        home.machine("provider")
    };
    let laptop = home.machine("laptop");
    let etc = OwnEtc::new(
        &laptop,
        &format!(
            "nameserver {}\n",
            provider.underlay4().expect("it has IPv4")
        ),
    );
    let move_server = || {
        server.readdress();
        dnsmasq(
            &provider,
            &format!("home.example,{}", server.underlay4().expect("it has IPv4")),
        )
    };
    server.configure(&format!("{ONLY_DNS}{settings}"));
    let up = server.up();
    if has_udp {
        assert_eq!(
            server.json(&["guest", "add", "phone"])["endpoints"][0],
            "home.example:41820"
        );
    }
    let invite = server.invite(&[]);
    let names = move_server();
    join(&laptop, &etc, &invite);
    server.json(&["exit", "offer"]);
    wait_until("the laptop uses the exit", DEADLINE, || {
        let _refused_until_offered = laptop.hopmesh(&["exit", "use", "server"]);
        (laptop.status()["exit"]["state"] == "reachable").then_some(())
    });

    drop(names);
    let names = move_server();
    let browse = "while :; do timeout 1 getent hosts secret.example; sleep 0.5; done";
    let _browser = laptop.start(&[&etc.wrap()[..], &["sh", "-c", browse]].concat());
    laptop.await_ping(up.v4.into(), BY_NAME);
    let log = names.stderr();
    assert!(
        log.contains("home.example from") && !log.contains("secret"),
        "{log}"
    );
}

/// Makes `gateway` a NAT64 for 2001:db8:64::/48. The package is only unpacked, because it would
/// start a service.
fn tayga(gateway: &Machine) -> Process {
    const SETUP: &str = r#"cd "$0"
        dpkg-deb --extract "$1"/tayga_*.deb .
        printf 'tun-device nat64\nipv4-addr 10.85.0.1\nprefix 2001:db8:64::/48\ndynamic-pool 10.85.0.0/24\n' > tayga.conf
        sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
        nft 'table ip nat { chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }; }'
        usr/sbin/tayga -c tayga.conf --mktun"#;
    let folder = gateway.folder().display().to_string();
    let packages = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/debian");
    let _ = gateway.run(&["sh", "-ec", SETUP, &folder, packages]).ok();
    gateway.ip(
        "link set nat64 up\nroute add 10.85.0.0/24 dev nat64\nroute add 2001:db8:64::/48 dev nat64",
    );
    gateway.start(&[
        &format!("{folder}/usr/sbin/tayga"),
        "-c",
        &format!("{folder}/tayga.conf"),
        "--nodetach",
    ])
}

#[test]
fn machines_with_only_ipv6_join_and_reach_an_ipv4_member_through_nat64() {
    let lab = Lab::new();
    let server = lab.machine_on("server", Underlay::V4);
    let gateway = lab.machine("gateway");
    let gateway_address = gateway.underlay6().unwrap();
    let _tayga = tayga(&gateway);
    let _names = dnsmasq(
        &gateway,
        "ipv4only.arpa,192.0.0.170,2001:db8:64:c000:0:aa00::",
    );
    server.configure(ONLY_DNS);
    let up = server.up();
    let arrive = |name| {
        let machine = lab.machine_on(name, Underlay::V6);
        machine.ip(&format!(
            "route replace default via {gateway_address} dev eth0"
        ));
        let etc = OwnEtc::new(&machine, &format!("nameserver {gateway_address}\n"));
        join(&machine, &etc, &server.invite(&[]));
        machine.await_ping(up.v4.into(), DEADLINE);
        machine
    };

    let laptop = arrive("laptop");
    hashed_transfer(&laptop, &server, up.v4.into(), 1 << 20);
    assert_eq!(
        laptop.json(&["netcheck"])["nat64_prefix"],
        "2001:db8:64::/48"
    );
    let status = laptop.status();
    assert_eq!(status["nat64_prefix"], "2001:db8:64::/48");
    assert!(
        !status["peers"].to_string().contains("2001:db8:64:"),
        "the node must see only IPv4: {status}"
    );

    let no_udp = "table inet block { chain across { type filter hook forward priority 0; meta \
        l4proto udp drop; }; }";
    let _ = gateway.run(&["nft", no_udp]).ok();
    laptop.ip("addr add 192.0.2.200/24 dev eth0\nroute add default via 192.0.2.254 dev eth0");
    wait_until("the laptop stops using NAT64", DEADLINE, || {
        laptop.status()["nat64_prefix"].is_null().then_some(())
    });
    laptop.await_ping(up.v4.into(), DEADLINE);
    arrive("tablet");
}
