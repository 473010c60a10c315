//! A node next to other programs on its machine, and in networks that others control.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use netns_tests::{
    DEADLINE, Lab, Machine, OwnEtc, Process, RESOLVER, cpu_seconds_exact, peak_anonymous_kib, peer,
    wait_until, without_nftables,
};

/// Within this time, the node must restore settings that another program has changed.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// A simulated public DNS server on another machine.
fn name_server(machine: &Machine) -> Process {
    let server = machine.start(&["python3", "-u", "-c", RESOLVER]);
    server
        .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
        .expect("the server must start");
    server
}

/// The output of a command that uses the machine's own `/etc`.
fn said(machine: &Machine, etc: &OwnEtc, words: &[&str]) -> String {
    machine.run(&[&etc.wrap()[..], words].concat()).stdout
}

#[test]
fn a_web_server_that_is_started_later_gets_its_port() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.up();
    for address in ["0.0.0.0:443", "[::]:443"] {
        let bound = a.enter(|| TcpListener::bind(address).map(drop));
        assert!(bound.is_ok(), "{address}: {bound:?}");
    }
    assert!(
        a.enter(|| TcpListener::bind(("0.0.0.0", up.port)).is_err()),
        "the node must listen for streams on its UDP port number"
    );
}

#[test]
fn programs_that_query_only_the_first_server_resolve_every_name() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let isp = lab.machine("isp");
    let _server = name_server(&isp);
    let etc = OwnEtc::new(
        &a,
        &format!("nameserver {}\n", isp.underlay4().expect("IPv4")),
    );
    a.adopt(a.launch(&etc.wrap(), &["up", "--machine-name", "a"], None));
    let own = a.status()["node"]["addresses"][0]
        .as_str()
        .expect("the node must have an address")
        .to_owned();
    for (name, address) in [
        ("example.org", "203.0.113.7"),
        ("intranet.internal", "203.0.113.7"),
        ("a.home.internal", &own),
    ] {
        let found = said(&a, &etc, &["dig", "+short", "+time=2", "+tries=1", name]);
        assert_eq!(found.trim(), address, "{name}");
    }
    assert!(said(&a, &etc, &["getent", "ahostsv4", "example.org"]).contains("203.0.113.7"));
}

/// Many home servers run Pi-hole, which is based on dnsmasq and listens on port 53 of all
/// addresses. It may be the reason why people use a mesh.
#[test]
fn the_machines_own_dns_server_gets_port_53_in_any_start_order() {
    // Binds to the wildcard address, as most DNS servers do.
    const PLAIN: &str = "--domain-needed";
    for (is_first, mode) in [
        (true, "--bind-dynamic"),
        (false, "--bind-interfaces"),
        (false, PLAIN),
        (true, PLAIN),
    ] {
        let lab = Lab::new();
        let a = lab.machine("a");
        let b = lab.machine("b");
        let dnsmasq = || {
            let rest = [
                "--conf-file=/dev/null",
                "--no-hosts",
                "--no-resolv",
                "--address=/printer.lan/192.0.2.9",
            ];
            a.start(
                &[
                    &[
                        "dnsmasq",
                        "--keep-in-foreground",
                        "--user=root",
                        "--pid-file=",
                        mode,
                    ],
                    &rest[..],
                ]
                .concat(),
            )
        };
        let answers = |from: &Machine, server: &str, name: &str, transport: &str| {
            let words = [
                "dig",
                "+short",
                "+time=1",
                "+tries=1",
                transport,
                &format!("@{server}"),
                name,
            ];
            from.run(&words).stdout.trim().to_owned()
        };
        let before = is_first.then(dnsmasq);
        let up = a.up();
        let own = up.v4.to_string();
        let underlay = a.underlay4().expect("IPv4").to_string();
        let after = (!is_first).then(dnsmasq);
        b.join(&a.invite(&[]));
        let mut server = before
            .or(after)
            .expect("the server was started before or after the node");
        for transport in ["+notcp", "+tcp"] {
            wait_until(
                &format!("dnsmasq {mode} answers {transport}"),
                DEADLINE,
                || {
                    assert!(server.runs(), "{}", server.stderr());
                    (answers(&a, "127.0.0.1", "printer.lan", transport) == "192.0.2.9")
                        .then_some(())
                },
            );
            assert_eq!(
                answers(&b, &underlay, "printer.lan", transport),
                "192.0.2.9",
                "{mode}"
            );
            assert_eq!(
                answers(&a, &own, "a.home.internal", transport),
                own,
                "{mode}"
            );
        }
        if mode == PLAIN {
            assert_eq!(
                answers(&b, &own, "printer.lan", "+notcp"),
                "192.0.2.9",
                "members must reach the machine's DNS server through the mesh"
            );
        }
        assert_eq!(a.status()["problems"], serde_json::json!([]));
    }
}

#[test]
fn the_dns_server_works_without_nftables() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.adopt(a.launch(&without_nftables(), &["up", "--machine-name", "a"], None));
    let own = a.status()["node"]["addresses"][0]
        .as_str()
        .expect("the node must have an address")
        .to_owned();
    let said = a
        .run(&[
            "dig",
            "+short",
            "+time=1",
            "+tries=1",
            &format!("@{own}"),
            "a.home.internal",
        ])
        .stdout;
    assert_eq!(said.trim(), own);
}

#[test]
fn names_resolve_as_soon_as_a_machine_is_up() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    // Allow only one attempt, because a second one would hide that the first failed.
    let before = "nameserver 192.0.2.53\noptions attempts:1\n";
    let etc = [&a, &b].map(|machine| OwnEtc::new(machine, before));
    let asked = |machine: &Machine, etc: &OwnEtc, name: &str| {
        let found = said(machine, etc, &["getent", "ahostsv4", name]);
        found.split_whitespace().next().map(str::to_owned)
    };
    a.adopt(a.launch(&etc[0].wrap(), &["up", "--machine-name", "a"], None));
    let own = asked(&a, &etc[0], "a.home.internal");
    assert!(own.is_some(), "the machine's own name must resolve");
    let invite = a.invite(&[]);
    b.adopt(b.launch(
        &etc[1].wrap(),
        &["join", &invite, "--machine-name", "b"],
        None,
    ));
    assert_eq!(
        asked(&b, &etc[1], "a.home.internal"),
        own,
        "the founder's name must resolve"
    );
    assert!(
        asked(&b, &etc[1], "b.home.internal").is_some(),
        "the machine's own name must resolve"
    );
}

#[test]
fn names_resolve_again_after_a_dhcp_client_has_overwritten_resolv_conf() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let etc = OwnEtc::new(&a, "nameserver 192.0.2.53\n");
    a.adopt(a.launch(&etc.wrap(), &["up", "--machine-name", "a"], None));
    let path = a.folder().join("etc/resolv.conf");
    let new = "domain example.org\nnameserver 192.0.2.54\n";
    for (way, is_in_place) in [("in place", true), ("by a rename", false)] {
        if is_in_place {
            std::fs::write(&path, new).expect("the test's folder must be writable");
        } else {
            let beside = path.with_extension("dhclient-new");
            std::fs::write(&beside, new).expect("the test's folder must be writable");
            std::fs::rename(&beside, &path).expect("the test's folder must be writable");
        }
        wait_until(
            &format!("our server is first again after a write {way}"),
            REPAIR_TIMEOUT,
            || etc.resolv_conf().contains("hopmesh").then_some(()),
        );
        let text = etc.resolv_conf();
        assert!(
            text.ends_with("search short-names.home.internal example.org\nnameserver 192.0.2.54\n"),
            "{text}"
        );
    }
    a.stop();
    assert_eq!(
        etc.resolv_conf(),
        new,
        "the other program's resolv.conf must be kept"
    );
}

#[test]
fn a_mounted_resolv_conf_is_written_in_place() {
    const BEFORE: &str = "nameserver 192.0.2.53\n";
    let lab = Lab::new();
    let a = lab.machine("a");
    let etc = OwnEtc::new(&a, BEFORE);
    let mounted = a.folder().join("mounted");
    std::fs::write(&mounted, BEFORE).expect("the test's folder must be writable");
    let mount = format!(
        "mount --bind {} /etc/resolv.conf && exec \"$@\"",
        mounted.display()
    );
    let wrap = [&etc.wrap()[..], &["sh", "-c", &mount, "sh"]].concat();
    a.adopt(a.launch(&wrap, &["up", "--machine-name", "a"], None));
    let text = std::fs::read_to_string(&mounted).expect("the file must be readable");
    assert!(text.contains("hopmesh") && text.ends_with(BEFORE), "{text}");
    a.stop();
    assert_eq!(
        std::fs::read_to_string(&mounted).expect("the file must be readable"),
        BEFORE
    );
}

#[test]
fn a_subnet_router_keeps_forwarding_when_another_program_turns_it_off() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    b.ip("link add office type bridge\naddr add 203.0.113.1/24 dev office\nlink set office up");
    b.json(&["route", "advertise", "203.0.113.0/24"]);
    let is_offered = || {
        a.json(&["route", "list"])["routes"]
            .to_string()
            .contains("203.0.113.0/24")
    };
    wait_until("the offer is known", DEADLINE, || {
        is_offered().then_some(())
    });
    a.json(&["route", "approve", "b", "203.0.113.0/24"]);
    let forwards = || b.run(&["sysctl", "-n", "net.ipv4.ip_forward"]).ok().trim() == "1";
    wait_until("b forwards", DEADLINE, || forwards().then_some(()));
    let _ = b.run(&["sysctl", "-w", "net.ipv4.ip_forward=0"]).ok();
    wait_until("b forwards again", REPAIR_TIMEOUT, || {
        forwards().then_some(())
    });
}

#[test]
fn a_program_that_keeps_undoing_our_settings_is_reported() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let etc = OwnEtc::new(&a, "nameserver 192.0.2.53\n");
    a.adopt(a.launch(&etc.wrap(), &["up", "--machine-name", "a"], None));
    let path = a.folder().join("etc/resolv.conf");
    let problem = wait_until("status names the conflict", DEADLINE, || {
        if etc.resolv_conf().contains("hopmesh") {
            std::fs::write(&path, "nameserver 192.0.2.54\n")
                .expect("the test's folder must be writable");
        }
        let problems = a.status()["problems"].to_string();
        problems.contains("keeps changing").then_some(problems)
    });
    assert!(problem.contains("DNS"), "{problem}");
    std::fs::write(&path, "nameserver 192.0.2.54\n").expect("the test's folder must be writable");
    wait_until("the node has not given up", DEADLINE, || {
        etc.resolv_conf().contains("hopmesh").then_some(())
    });
}

#[test]
fn dns_omits_ipv6_addresses_that_a_machine_does_not_have() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    for scope in ["all", "default"] {
        let _ = b
            .run(&[
                "sysctl",
                "-w",
                &format!("net.ipv6.conf.{scope}.disable_ipv6=1"),
            ])
            .ok();
    }
    let up = a.up();
    let joined = b.join(&a.invite(&[]));
    a.await_ping(joined.v4.into(), DEADLINE);
    let server = format!("@{}", up.v4);
    let asked = |name: &str, kind: &str| {
        a.run(&["dig", "+short", "+time=1", "+tries=1", &server, name, kind])
            .stdout
            .trim()
            .to_owned()
    };
    wait_until("b has a name", DEADLINE, || {
        (asked("b.home.internal", "A") == joined.v4.to_string()).then_some(())
    });
    wait_until("it has no IPv6 address", DEADLINE, || {
        asked("b.home.internal", "AAAA").is_empty().then_some(())
    });
    assert_eq!(asked("a.home.internal", "AAAA"), up.v6.to_string());
    assert_eq!(b.status()["problems"], serde_json::json!([]));
}

#[test]
fn an_invite_lists_internet_addresses_before_container_networks() {
    let lab = Lab::new();
    let server = lab.machine("server");
    let far = lab.machine("far");
    // This subnet is out of reach of beacons.
    far.roam();
    let mut bridges = String::new();
    for n in 0..12 {
        writeln!(
            bridges,
            "link add br-{n} type bridge\naddr add 172.{}.0.1/16 dev br-{n}\nlink set br-{n} up",
            17 + n
        )
        .expect("writing to a String does not fail");
    }
    // The uplink has the highest interface index, like that of a modem.
    server.ip(&format!("{bridges}link set eth0 down\nlink set eth0 up"));
    server.flap(Duration::ZERO);
    server.up();
    let joined = far.join(&server.invite(&[]));
    server.must_ping(joined.v4.into());
}

#[test]
fn a_node_replies_from_the_address_that_received_the_request() {
    let lab = Lab::new();
    let server = lab.machine("server");
    let far = lab.machine("far");
    far.roam();
    let first = server.underlay4().expect("IPv4");
    let second = Ipv4Addr::new(192, 0, 2, 200);
    server.ip(&format!("addr add {second}/24 dev eth0"));
    // The firewall accepts traffic for the second address, and drops everything that leaves from
    // the first.
    let rules = format!(
        "table inet fw {{\nchain out {{\ntype filter hook output priority 0\noifname eth0 ip \
         saddr {first} drop\noifname eth0 meta nfproto ipv6 drop\n}}\n}}\n"
    );
    let file = server.folder().join("fw.nft");
    std::fs::write(&file, rules).expect("the test's folder must be writable");
    let _ = server
        .run(&["nft", "-f", file.to_str().expect("the path must be UTF-8")])
        .ok();
    server.configure(&format!(
        "[listen]\nport = 41820\n[addresses]\nadvertise = ['{second}:41820']\n[stream]\nenabled = \
         false\n"
    ));
    server.up();
    let joined = far.join(&server.invite(&[]));
    far.await_ping(
        server.status()["node"]["addresses"][0]
            .as_str()
            .expect("the node must have an address")
            .parse()
            .expect("the text must be an IP address"),
        DEADLINE,
    );
    let remote = peer(&far.status(), "server")["path"]["remote"].to_string();
    assert!(remote.contains(&second.to_string()), "{remote}");
    server.must_ping(joined.v4.into());
}

#[test]
fn the_mtu_recovers_after_a_temporarily_narrow_cable() {
    let lab = Lab::new();
    let [a, b] = lab.crossover(["a", "b"]);
    let up = a.up();
    b.join(&a.invite(&[]));
    let flow = || b.ping_on(up.v4.into(), 50);
    let ping = flow();
    let mtu = || peer(&b.status(), "a")["path"]["mtu"].as_u64();
    let wide = wait_until("the path is measured", DEADLINE, mtu);
    for machine in [&a, &b] {
        machine.ip("link set eth0 mtu 1300");
    }
    wait_until("the path is found to be narrow", DEADLINE, || {
        mtu().filter(|now| *now < wide)
    });
    for machine in [&a, &b] {
        machine.ip("link set eth0 mtu 1500");
    }
    wait_until("the path is wide again", Duration::from_secs(10), || {
        mtu().filter(|now| *now == wide)
    });
    drop(ping);
}

#[test]
fn route_changes_of_other_programs_cost_almost_no_cpu_time() {
    const ROUTES: u32 = 50_000;
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let router = b.underlay4().expect("IPv4");
    let mut routes = String::new();
    for n in 0..ROUTES {
        writeln!(
            routes,
            "route add {}.{}.{}.0/24 via {router}",
            20 + (n >> 16),
            n >> 8 & 255,
            n & 255
        )
        .expect("writing to a String does not fail");
    }
    let pid = a.pid();
    let memory_kib = peak_anonymous_kib(pid);
    a.ip(&routes);
    // A new address makes the node list the routes.
    a.ip("address add 192.0.2.200/24 dev eth0");
    wait_until("the node has read all routes", DEADLINE, || {
        let before = cpu_seconds_exact(pid);
        std::thread::sleep(Duration::from_secs(1));
        (cpu_seconds_exact(pid) - before < 0.01).then_some(())
    });
    let before = cpu_seconds_exact(pid);
    let began = std::time::Instant::now();
    for n in 0..50 {
        a.ip(&format!("route replace 198.18.{n}.0/24 via {router}"));
        std::thread::sleep(Duration::from_millis(100));
    }
    let share = (cpu_seconds_exact(pid) - before) / began.elapsed().as_secs_f64();
    assert!(
        share < 0.05,
        "foreign route changes must be cheap, but used {share} of a core"
    );
    let grown_kib = peak_anonymous_kib(pid).saturating_sub(memory_kib);
    assert!(
        grown_kib < 8000,
        "foreign routes must use little memory, but took {grown_kib} KiB"
    );
}
