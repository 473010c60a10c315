//! In every state of the node, the range and the approved subnets are reached through the mesh or
//! not at all, and the machine's own network keeps working.

use std::net::{IpAddr, UdpSocket};

use netns_tests::{DEADLINE, Lab, Machine, Up, await_output, wait_until, without_nftables};
use rustix::process::Signal;

use super::clear::is_empty;
use super::routes::{await_state, serve};

/// Subnets, each with a host in it, and its state on a member with default settings.
const SUBNETS: [(&str, &str, &str); 4] = [
    ("192.168.9.0/24", "192.168.9.9", "active"),
    ("fd09::/64", "fd09::9", "active"),
    ("203.0.113.0/24", "203.0.113.9", "rejected"),
    ("2001:db8:9::/64", "2001:db8:9::9", "rejected"),
];
/// Contains the subnet to which the machines of a lab roam.
const AROUND: &str = "198.51.0.0/16";

/// A founder that is the router for these prefixes, and a member.
fn network(lab: &Lab, prefixes: &[&str]) -> (Machine, Up, Machine) {
    let (router, up, member, _) = lab.pair();
    for prefix in prefixes {
        serve(&router, &router, &[(prefix, &[prefix])]);
    }
    (router, up, member)
}

/// Whether the machine lets a datagram leave.
fn sends(machine: &Machine, address: IpAddr, port: u16) -> bool {
    let send = || UdpSocket::bind("[::]:0")?.send_to(b"secret", (address, port));
    machine.enter(send).is_ok()
}

#[test]
fn no_packet_for_the_mesh_reaches_the_gateway_in_any_state_of_the_node() {
    let lab = Lab::new();
    let (_router, up, member) = network(&lab, &SUBNETS.map(|(prefix, ..)| prefix));
    let mut hosts = up.addresses().to_vec();
    for (prefix, host, state) in SUBNETS {
        await_state(&member, prefix, state);
        hosts.push(host.parse().unwrap());
    }
    wait_until("the host has the rules", DEADLINE, || {
        (!sends(&member, hosts[5], 9)).then_some(())
    });

    let reboot = || {
        let _ = member.shell("nft flush ruleset");
        member.json(&["close-exit"]);
    };
    let restart = || {
        member.signal(Signal::USR1);
        let _ = member.ended(DEADLINE);
    };
    let states: [(&str, &dyn Fn()); 8] = [
        ("running", &|| ()),
        ("down", &|| drop(member.stop())),
        ("down after a reboot", &reboot),
        ("up again", &|| drop(member.up())),
        ("restarting", &restart),
        ("restarted", &|| drop(member.up())),
        ("killed", &|| member.kill()),
        ("down after a kill", &|| {
            member.json(&["restore-host", "--keep-fence"]);
        }),
    ];
    let filter = Vec::from_iter(hosts.iter().map(|host| format!("host {host}")));
    let capture = member.capture(&filter.join(" or "));
    for (port, (state, enter)) in (1000..).zip(states) {
        enter();
        println!("port {port}: {state}");
        for host in &hosts {
            sends(&member, *host, port);
        }
    }
    assert!(!hosts.iter().any(|host| sends(&member, *host, 53)));
    is_empty(capture, &member);

    std::fs::write(member.state_dir().join("fence.state"), "damage").unwrap();
    member.json(&["leave"]);
    assert_eq!(member.shell("nft list ruleset"), "");
    assert!(hosts.iter().all(|host| sends(&member, *host, 9)));
}

#[test]
fn attached_networks_name_servers_and_replies_pass_the_fence() {
    let lab = Lab::new();
    let (_router, _, member) = network(&lab, &[AROUND]);
    let visitor = lab.machine("visitor");
    visitor.roam();
    let far = "198.51.7.7".parse().unwrap();
    wait_until("the subnet is blocked", DEADLINE, || {
        (!sends(&member, far, 9)).then_some(())
    });

    let check = |state: &str| {
        let address = |machine: &Machine| machine.underlay()[0];
        assert!(!sends(&member, address(&visitor), 9), "{state}");
        visitor.must_ping(address(&member));

        member.roam();
        member.must_ping(address(&visitor));
        member.must_ping(member.router());
        assert!(sends(&member, far, 53), "{state}");
        assert!(!sends(&member, far, 9), "{state}");
    };
    check("running");
    member.await_problem(&format!("overlaps with the subnet {AROUND}"));
    member.roam();
    member.stop();
    check("down");

    member.configure(&format!("[routes]\ndirect = ['{AROUND}']\n"));
    member.up();
    wait_until("the subnet is direct", DEADLINE, || {
        sends(&member, far, 9).then_some(())
    });
    member.stop();
    assert!(sends(&member, far, 9));
}

#[test]
fn a_gateway_at_the_address_of_a_member_answers_names_but_gets_no_other_packets() {
    let lab = Lab::new();
    let [founder, laptop, hotel] = ["a", "laptop", "hotel"].map(|name| lab.machine(name));
    founder.configure("[network]\nipv4_range = '10.66.0.0/16'\n");
    let gateway = IpAddr::from(founder.up().v4);
    laptop.join(&founder.invite(&[]));
    hotel.ip(&format!("addr add {gateway}/24 dev eth0"));
    laptop.ip(&format!(
        "addr add 10.66.0.200/24 dev eth0\nroute replace default via {gateway} dev eth0"
    ));
    laptop.await_problem("overlaps with");
    wait_until("the rules are in place", DEADLINE, || {
        (!sends(&laptop, gateway, 9) && sends(&laptop, gateway, 53)).then_some(())
    });

    let server = hotel.enter(|| UdpSocket::bind((gateway, 53))).unwrap();
    server.set_read_timeout(Some(DEADLINE)).unwrap();
    assert!(sends(&laptop, gateway, 53));
    server.recv(&mut [0; 8]).unwrap();
    laptop.must_ping(gateway);
}

#[test]
fn an_exit_does_not_open_the_ipv6_subnets_that_its_router_announces() {
    let lab = Lab::new();
    let (exit, _, user, _) = lab.pair();
    let gateway = lab.machine("gateway");
    let (inside, outside) = ("2a0f:1:0:3::1", "2a0f:2::1");
    gateway.ip(&format!(
        "addr add {inside} dev lo\naddr add {outside} dev lo"
    ));
    let via = gateway.underlay()[1];
    exit.ip(&format!("route replace default via {via}"));
    exit.json(&["exit", "offer"]);
    await_output(&user, "exit use a", "");
    let [inside, outside] = [inside, outside].map(|it| it.parse().unwrap());
    user.await_ping(inside, DEADLINE);

    exit.ip(&format!("route add 2a0f:1::/56 via {via} proto ra"));
    wait_until("the site is closed", DEADLINE, || {
        let ping = ["ping", "-c1", "-W1", &inside.to_string()];
        (user.run(&ping).code != Some(0)).then_some(())
    });
    user.must_ping(outside);
}

#[test]
fn without_nftables_the_routes_stay_after_down() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    let up = a.up();
    let join = ["join", &a.invite(&[]), "--machine-name", "b"];
    b.adopt(b.launch(&without_nftables(), &join, None));
    b.must_ping(up.v4.into());
    b.stop();
    assert!(!up.addresses().iter().any(|host| sends(&b, *host, 9)));
}
