//! Traffic must not leak when a file is damaged, when the node is dead, or when another VPN starts.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};

use netns_tests::{
    DEADLINE, Guest, Internet, Lab, Machine, OwnEtc, RESOLVER, Underlay, Up, wait_until,
    without_nftables,
};
use rustix::process::Signal;

/// Whether the kernel sends a datagram. It reports an error if there is no route, or if a firewall
/// rule drops it.
fn sends(machine: &Machine, to: impl Into<SocketAddr>) -> bool {
    let to = to.into();
    let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    machine.enter(|| {
        UdpSocket::bind(any)
            .expect("binding a free port must succeed")
            .send_to(b"secret", to)
            .is_ok()
    })
}

/// Removes everything that a reboot would remove.
fn reboot(machine: &Machine) {
    machine.kill();
    machine.json(&["restore-host"]);
    machine.shell("nft flush ruleset");
    remove_blocking_routes(machine);
}

fn remove_blocking_routes(machine: &Machine) {
    machine
        .shell("for f in -4 -6; do while ip $f rule del pref 30001 2>/dev/null; do :; done; done");
}

fn use_exit(user: &Machine, words: &[&str]) {
    wait_until("the offer is known", DEADLINE, || {
        user.hopmesh(&[&["exit", "use"], words].concat())
            .code
            .filter(|code| *code == 0)
    });
}

#[test]
fn the_kill_switch_survives_damaged_state_and_a_flush_while_the_node_is_dead() {
    let internet = Internet::new();
    let [exit, user, site] =
        ["e", "u", "site"].map(|name| internet.public_on(name, Underlay::Dual, None));
    user.ip(
        "link add lan0 up type veth peer name lan1\nlink set lan1 up\naddress add 192.168.5.2/24 \
         dev lan0",
    );
    let printer = IpAddr::from([192, 168, 5, 9]);
    let leaks = || {
        site.underlay()
            .into_iter()
            .filter(|ip| sends(&user, (*ip, 9)))
            .count()
    };
    assert_eq!(leaks(), 2);
    let rules = user.shell("ip rule; ip -6 rule");
    let peer = exit.up();
    exit.json(&["exit", "offer"]);
    user.join(&exit.invite(&[]));

    // The kernel then answers ARP requests only from addresses to which it has a route.
    user.shell("echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter");
    use_exit(&user, &["e", "--allow-lan"]);
    internet.must_answer_arp(&user);
    user.kill();
    internet.must_answer_arp(&user);
    user.shell("nft flush ruleset");
    assert_eq!(leaks(), 0, "nothing may leak after a crash and a flush");
    assert!(sends(&user, (printer, 631)) && !sends(&user, (printer, 53)));
    user.up();
    user.stop();
    user.shell("nft flush ruleset");
    assert_eq!(leaks(), 0, "nothing may leak after a stop and a flush");
    let router = user.shell("ip route show default | cut -d ' ' -f 3");
    let gateway: IpAddr = router.trim().parse().unwrap();
    assert!(!sends(&user, (gateway, 5351)), "not even to the router");
    internet.must_answer_arp(&user);
    // A DHCP client must still be able to set a route.
    user.ip("route add 198.18.0.0/24 via 192.168.5.1\nroute del 198.18.0.0/24");

    let file = user.state_dir().join("exit.state");
    let intact = fs::read(&file).unwrap();
    reboot(&user);
    fs::remove_file(&file).unwrap();
    assert_eq!(user.json(&["close-exit"])["closed"], true);
    assert_eq!(leaks(), 0, "nothing may leak at boot without the file");
    fs::remove_file(file.with_extension("state.corrupt-1")).unwrap();
    fs::remove_file(file.with_extension("state.mirror")).unwrap();

    for length in [0, intact.len() / 2] {
        reboot(&user);
        assert_eq!(leaks(), 2);
        fs::write(&file, &intact[..length]).unwrap();
        assert_eq!(user.json(&["close-exit"])["closed"], true);
        assert_eq!(
            leaks(),
            0,
            "nothing may leak at boot with a file of {length} bytes"
        );
        remove_blocking_routes(&user);
        assert_eq!(leaks(), 0, "the nftables rules alone must prevent leaks");
    }

    // The node starts, so that its owner can reach the machine and choose again.
    let own = user.up();
    exit.await_ping(own.v4.into(), DEADLINE);
    assert!(
        user.status()["problems"]
            .to_string()
            .contains("exit.state is damaged")
    );
    use_exit(&user, &["e"]);
    user.await_ping(peer.v4.into(), DEADLINE);
    assert!(!user.status()["problems"].to_string().contains("exit.state"));

    // A node that cannot start closes the kill switch all the same.
    reboot(&user);
    for name in ["exit.state", "exit.state.mirror", "network.state"] {
        fs::write(user.state_dir().join(name), "").unwrap();
    }
    assert_eq!(user.hopmesh(&["up"]).code, Some(1));
    assert_eq!(leaks(), 0, "nothing may leak before the node starts");
    user.json(&["exit", "use", "none"]);
    assert_eq!((leaks(), file.exists()), (2, false));
    assert_eq!(user.shell("ip rule; ip -6 rule; nft list ruleset"), rules);
}

#[test]
fn no_search_for_upnp_passes_a_kill_switch_without_its_nftables_rules() {
    let internet = Internet::new();
    let user = internet.public_on("u", Underlay::Dual, None);
    user.up();
    user.stop();
    // A damaged choice of an exit closes the kill switch.
    fs::write(user.state_dir().join("exit.state"), "damaged").unwrap();
    user.shell(
        "nft 'add table ip test; add chain ip test out { type filter hook postrouting priority 0; }
        add rule ip test out udp dport 1900 counter'",
    );

    user.adopt(user.launch(&without_nftables(), &["up"], None));
    wait_until("the node gives up the port mapping", DEADLINE, || {
        let mapping = user.json(&["netcheck"])["port_mapping"].to_string();
        mapping.to_lowercase().find("upnp")
    });
    let counted = user.shell("nft list table ip test");
    assert!(counted.contains("packets 0 "), "{counted}");
}

#[test]
fn an_exit_on_the_default_gateway_works_with_a_loose_reverse_path_filter() {
    let lab = Lab::new();
    let [exit, user] = ["e", "u"].map(|name| lab.machine(name));
    let gateway = exit.underlay4().unwrap();
    user.ip(&format!("route replace default via {gateway}"));
    // This is the default of systemd.
    user.shell("echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter");
    user.shell("echo 1 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6");
    let peer = exit.up();
    exit.json(&["exit", "offer"]);
    user.join(&exit.invite(&[]));

    use_exit(&user, &["e"]);
    user.must_ping(peer.v4.into());
}

#[test]
fn the_direct_replies_of_a_second_network_do_not_pass_the_kill_switch() {
    let lab = Lab::new();
    let [exit, user, router, neighbour] = ["e", "u", "r", "n"].map(|name| lab.machine(name));
    let own = user.underlay4().unwrap();
    // A host of the office, which is also behind a router of the second network.
    user.ip("address add 192.168.5.2/24 dev eth0\nroute add 192.168.6.0/24 via 192.168.5.9");
    neighbour.ip("address add 192.168.5.9/24 dev eth0\naddress add 192.168.6.9/32 dev eth0");
    exit.up();
    exit.json(&["exit", "offer"]);
    user.join(&exit.invite(&[]));

    let (_, _founder) = router.run_node_in("office", &["up", "--machine-name", "r"]);
    let in_office = |words: &[&str]| router.launch_in("office", words).done(DEADLINE).ok();
    let invite: serde_json::Value = serde_json::from_str(&in_office(&["invite"])).unwrap();
    let join = [
        "join",
        invite["invite"].as_str().unwrap(),
        "--machine-name",
        "u",
    ];
    let _second = user.run_node_in("office", &join);
    in_office(&["route", "advertise", "192.168.4.0/22"]);
    in_office(&["route", "approve", "r", "192.168.4.0/22"]);
    wait_until("replies bypass the second network", DEADLINE, || {
        user.shell("nft list ruleset").find("chain returning")
    });

    let ping = format!("ping -c 1 -W 1 -I 192.168.6.9 {own}");
    let is_answered = || neighbour.run(&["sh", "-c", &ping]).code == Some(0);
    wait_until("the host is answered", DEADLINE, || {
        is_answered().then_some(())
    });
    use_exit(&user, &["e"]);
    assert!(!is_answered());
}

#[test]
fn only_the_names_of_the_exit_and_of_the_owner_pass_the_kill_switch() {
    let lab = Lab::new();
    let [exit, user, member, resolver] = ["e", "u", "m", "dns"].map(|name| lab.machine(name));
    let asked = resolver.start(&["python3", "-u", "-c", RESOLVER]);
    exit.configure("[addresses]\nadvertise = ['exit.example.org:41820']\n");
    member.configure("[addresses]\nadvertise = ['member.example.org:41820']\n");
    exit.up();
    exit.json(&["exit", "offer"]);
    let address = member.join(&exit.invite(&[])).v4;

    let etc = OwnEtc::new(
        &user,
        &format!("nameserver {}\n", resolver.underlay4().unwrap()),
    );
    let join = ["join", &exit.invite(&[]), "--machine-name", "u"];
    user.adopt(user.launch(&etc.wrap(), &join, None));
    user.await_ping(address.into(), DEADLINE);
    use_exit(&user, &["e"]);
    for machine in [&user, &exit, &member] {
        machine.stop();
    }

    // An isolated node looks up all names in the same round.
    let before = asked.stdout().len();
    user.adopt(user.launch(&etc.wrap(), &["up"], None));
    let lookups = |name| asked.stdout()[before..].matches(name).count();
    wait_until("the exit's name is looked up again", 3 * DEADLINE, || {
        (lookups("exit.example.org") > 2).then_some(())
    });
    assert_eq!(lookups("member.example.org"), 0);
}

#[test]
fn exit_use_cuts_an_incoming_connection_only_when_forced() {
    let internet = Internet::new();
    let [exit, server, owner] = ["e", "s", "o"].map(|name| internet.public(name));
    exit.up();
    exit.json(&["exit", "offer"]);
    server.configure("[stream]\nlisten = 443\n");
    let own = server.join(&exit.invite(&[]));
    exit.await_ping(own.v4.into(), DEADLINE);
    let public = server.underlay4().unwrap();
    let _sshd = server.enter(|| TcpListener::bind("[::]:2222").unwrap());
    let _through_mesh = exit.enter(|| TcpStream::connect((own.v4, 2222)).unwrap());
    let stream = owner.enter(|| TcpStream::connect((public, 443)).unwrap());
    let login = owner.enter(|| TcpStream::connect((public, 2222)).unwrap());
    let warning = format!(
        "incoming connection from {} to port 2222",
        owner.underlay4().unwrap()
    );
    wait_until("the command warns", DEADLINE, || {
        let refused = server.hopmesh(&["exit", "use", "e"]);
        assert_ne!(refused.code, Some(0));
        refused.stdout.contains(&warning).then_some(())
    });
    owner.must_ping(public.into());
    server.json(&["exit", "use", "e", "--force"]);
    server.json(&["exit", "use", "none"]);

    // Connections through the mesh, and the streams that carry it, pass the kill switch.
    drop(login);
    use_exit(&server, &["e"]);
    drop(stream);
}

/// The configurations of a provider and of its client, which sends everything through the tunnel.
fn other_vpn(provider: &Machine) -> [String; 2] {
    let keys = || provider.shell("key=$(wg genkey); echo $key; echo $key | wg pubkey");
    let server = keys();
    let client = keys();
    let [server, client] = [&server, &client].map(|keys| {
        keys.trim()
            .split_once('\n')
            .expect("the output must have two keys")
    });
    let endpoint = provider
        .underlay4()
        .expect("the machine must have an IPv4 address");
    let interface = |key: &str, host: u8| {
        format!(
            "[Interface]\nPrivateKey = {key}\nAddress = 100.99.0.{host}/24\nMTU = \
             1420\nListenPort = 51820\n"
        )
    };
    [
        format!(
            "{}[Peer]\nPublicKey = {}\nAllowedIPs = 100.99.0.2/32\n",
            interface(server.0, 1),
            client.1
        ),
        format!(
            "{}[Peer]\nPublicKey = {}\nEndpoint = {endpoint}:51820\nAllowedIPs = 0.0.0.0/0\n",
            interface(client.0, 2),
            server.1
        ),
    ]
}

fn routes_check(machine: &Machine) -> String {
    let report: serde_json::Value =
        serde_json::from_str(&machine.hopmesh(&["doctor"]).stdout).expect("JSON");
    let mut checks = report["checks"]
        .as_array()
        .expect("the field must be a list")
        .iter();
    checks
        .find(|check| check["check"] == "routes")
        .expect("the check of routes")
        .to_string()
}

#[test]
fn a_full_tunnel_of_another_vpn_takes_neither_members_nor_subnets() {
    let internet = Internet::new();
    let [router, laptop, provider] = ["r", "l", "p"].map(|name| internet.public(name));
    let nas = IpAddr::from([192, 168, 9, 10]);
    router.ip(
        "link add lan0 up type veth peer name lan1\nlink set lan1 up\naddress add 192.168.9.10/24 \
         dev lan0",
    );
    let Up { v4: member, .. } = router.up();
    laptop.join(&router.invite(&[]));
    router.json(&["route", "advertise", "192.168.9.0/24"]);
    router.json(&["route", "approve", "r", "192.168.9.0/24"]);
    let works = || [member.into(), nas].map(|address| laptop.await_ping(address, DEADLINE));
    works();
    let [server, client] = other_vpn(&provider);
    let _server = Guest::up(&provider, &server);
    provider.shell(
        "echo 1 >/proc/sys/net/ipv4/ip_forward; nft 'add table ip nat; add chain ip \
        nat out { type nat hook postrouting priority srcnat; }; add rule ip nat out ip saddr \
        100.99.0.2 masquerade'",
    );

    // Nothing leaks before the node has noticed the new rules.
    laptop.signal(Signal::STOP);
    let _client = Guest::up(&laptop, &client);
    assert!(sends(&laptop, ([100, 99, 0, 1], 9)) && !sends(&laptop, (nas, 9)));
    laptop.signal(Signal::CONT);
    works();
    laptop.await_ping([100, 99, 0, 1].into(), DEADLINE);

    // Repeat the test in the opposite order.
    laptop.stop();
    laptop.up();
    works();
    assert!(routes_check(&laptop).contains("\"ok\""));
    laptop.ip("rule add pref 5 to 192.168.9.0/24 lookup 51820");
    let check = routes_check(&laptop);
    assert!(
        check.contains("\"failed\"") && check.contains("192.168.9.254"),
        "{check}"
    );
    assert!(!sends(&laptop, (nas, 9)));
    laptop.ip("rule del pref 5");

    // With an exit, the two tunnels must not form a routing loop.
    router.json(&["exit", "offer"]);
    use_exit(&laptop, &["r"]);
    works();
    laptop.await_ping(
        provider
            .underlay4()
            .expect("the machine must have an IPv4 address")
            .into(),
        DEADLINE,
    );
}

#[test]
fn the_nodes_rule_keeps_priority_over_a_vpn_that_reconnects_often() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let await_rule = |start: &str| {
        wait_until(start, DEADLINE, || {
            a.shell("ip rule")
                .lines()
                .nth(1)
                .filter(|rule| rule.starts_with(start))
                .map(drop)
        });
    };
    for _ in 0..6 {
        a.ip("rule add pref 20001 not fwmark 51820 table 51820");
        await_rule("20000:");
        a.ip("rule del pref 20001");
        await_rule("30000:");
    }
}

#[test]
fn no_user_can_take_the_redirected_dns_port_of_a_killed_node() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    a.kill();
    let rules = a.shell("nft list ruleset");
    let ports: Vec<&str> = rules
        .lines()
        .filter_map(|line| Some(line.split_once("dport set ")?.1))
        .collect();
    assert!(!ports.is_empty(), "{rules}");
    for port in ports {
        let bind =
            format!("import socket; socket.socket(type=socket.SOCK_DGRAM).bind(('', {port}))");
        let attempt = a.run(
            &[
                &netns_tests::as_nobody()[..],
                &["/usr/bin/python3", "-c", &bind],
            ]
            .concat(),
        );
        assert!(
            attempt.stderr.contains("PermissionError"),
            "{port}: {attempt:?}"
        );
    }
}
