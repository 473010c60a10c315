//! An application gets identity headers only while nobody can reach it past the proxy, unless its
//! owner asks for them.

use std::net::IpAddr;

use netns_tests::{DEADLINE, Lab, Machine, Process, wait_until, without_nftables};

use super::{await_output, patiently};

const APPLICATION_UID: u32 = 4001;
const OTHER_UID: u32 = 4002;

/// Tries port 3000 of an address every 10 ms.
const KNOCK: &str = "
import socket, sys
print('knocking', flush=True)
while True:
    with socket.socket() as client:
        client.settimeout(0.01)
        if client.connect_ex((sys.argv[1], 3000)) == 0:
            print('open', flush=True)
";

fn as_user(uid: u32, command: &str) -> String {
    format!("setpriv --reuid {uid} --regid {uid} --clear-groups {command}")
}

/// Runs the application on port 3000 of all IPv4 addresses.
fn start_application(machine: &Machine) -> Process {
    start_server(machine, APPLICATION_UID, "0.0.0.0")
}

fn start_server(machine: &Machine, uid: u32, address: &str) -> Process {
    let python = as_user(uid, &format!("env LISTEN={address} /usr/bin/python3 -c"));
    let mut words = Vec::from_iter(python.split(' '));
    words.extend([include_str!("application.py"), "3000"]);
    let process = machine.start(&words);
    await_output(&process, "listening");
    process
}

fn connects(from: &Machine, uid: u32, address: IpAddr, port: u16) -> bool {
    let curl = as_user(uid, &format!("curl -sm 1 http://{address}:{port}"));
    from.run(&Vec::from_iter(curl.split(' '))).code == Some(0)
}

fn page(server: &Machine, address: IpAddr) -> String {
    let resolve = format!("app.home.internal:443:{address}");
    let curl = ["curl", "-sk", "--resolve", &resolve, super::APP];
    server.run(&curl).stdout
}

/// Publishes the application. Returns whether it learns its callers, and whether `publish` warns.
fn publish(server: &Machine, address: IpAddr, options: &str) -> (bool, bool) {
    let reply = patiently(server, &format!("publish app --port 3000 --https{options}"));
    let page = wait_until("the proxy answers", DEADLINE, || {
        Some(page(server, address)).filter(|page| page.contains("port 3000"))
    });
    let warns = reply["warning_details"][0]["code"] == "no-identity-headers";
    (page.contains("Hopmesh-Caller: a\n"), warns)
}

#[test]
fn only_the_proxy_root_and_its_own_user_reach_an_application_behind_https() {
    let lab = Lab::new();
    let (server, up, member, _) = lab.pair();
    let neighbour = lab.machine("neighbour");
    let _application = start_application(&server);
    let (mesh, lan) = (IpAddr::from(up.v4), server.underlay()[0]);
    let loopback = IpAddr::from([127, 0, 0, 1]);
    member.await_ping(mesh, DEADLINE);

    let ways = [
        ("member", &member, 0, mesh),
        ("neighbour", &neighbour, 0, lan),
        ("user at loopback", &server, OTHER_UID, loopback),
        ("user in the mesh", &server, OTHER_UID, mesh),
        ("user in the LAN", &server, OTHER_UID, lan),
        ("application", &server, APPLICATION_UID, loopback),
        ("root", &server, 0, loopback),
    ];
    let open = || {
        let open = ways.iter().filter(|it| connects(it.1, it.2, it.3, 3000));
        Vec::from_iter(open.map(|it| it.0))
    };
    let (all, trusted) = (ways.map(|it| it.0), ["application", "root"]);
    assert_eq!(open(), all);

    assert_eq!(publish(&server, mesh, ""), (true, false));
    assert_eq!(open(), trusted);
    server.stop();
    assert_eq!(open(), trusted, "the application still believes headers");
    server.up();
    member.await_ping(mesh, DEADLINE);

    let plain = ["publish", "plain", "--port", "3000"];
    server.refused(&plain, &["--keep-port-open"]);
    let target = format!("{lan}:3000");
    let forwarded = ["publish", "plain", "--port", "4000", "--to", &target];
    server.refused(&forwarded, &["--keep-port-open"]);
    server.json(&[&plain[..], &["--keep-port-open"]].concat());
    assert_eq!(publish(&server, mesh, ""), (false, true));
    assert_eq!(open(), all);
    server.json(&["services", "remove", "plain"]);

    assert_eq!(publish(&server, mesh, " --keep-port-open"), (false, true));
    assert_eq!(open(), all);
    let both = " --keep-port-open --identity-headers";
    assert_eq!(publish(&server, mesh, both), (true, false));
}

#[test]
fn the_port_stays_closed_while_the_node_starts() {
    let lab = Lab::new();
    let [server, neighbour] = ["a", "neighbour"].map(|name| lab.machine(name));
    let (mesh, lan) = (server.up().v4.into(), server.underlay()[0]);
    let _application = start_application(&server);

    for options in [String::new(), format!(" --to {lan}:3000")] {
        assert_eq!(publish(&server, mesh, &options), (true, false));
        server.stop();
        let knocking = neighbour.start(&["/usr/bin/python3", "-c", KNOCK, &lan.to_string()]);
        await_output(&knocking, "knocking");
        server.up();
        wait_until("the proxy is back", DEADLINE, || {
            page(&server, mesh).contains("Hopmesh-Caller").then_some(())
        });
        assert!(!knocking.stdout().contains("open"), "with `{options}`");
    }
}

#[test]
fn a_port_that_the_firewall_forwards_to_a_container_is_closed_too() {
    let lab = Lab::new();
    let [server, neighbour] = ["a", "neighbour"].map(|name| lab.machine(name));
    server.up();
    let _application = start_application(&server);
    let forward = "tcp dport 8080 redirect to 3000";
    let _ = server.shell(&format!(
        "nft 'table ip engine {{ chain p {{ type nat hook prerouting priority dstnat; {forward}; }}; \
         chain o {{ type nat hook output priority -100; {forward}; }}; }}'"
    ));
    let lan = server.underlay()[0];
    let open = || [&neighbour, &server].map(|from| connects(from, OTHER_UID, lan, 8080));
    assert_eq!(open(), [true; 2]);

    patiently(&server, "publish app --port 8080 --https");
    assert_eq!(open(), [false; 2]);
    server.json(&["services", "remove", "app"]);
    assert_eq!(open(), [true; 2]);
}

#[test]
fn the_same_port_at_another_address_stays_open_only_for_another_users_server() {
    let lab = Lab::new();
    let [server, neighbour] = ["a", "neighbour"].map(|name| lab.machine(name));
    let mesh = server.up().v4.into();
    let lan = server.underlay()[0];
    let _application = start_server(&server, APPLICATION_UID, "127.0.0.1");
    for (uid, is_open) in [(OTHER_UID, true), (APPLICATION_UID, false)] {
        let _second = start_server(&server, uid, &lan.to_string());
        assert_eq!(publish(&server, mesh, ""), (true, false));
        assert_eq!(connects(&neighbour, 0, lan, 3000), is_open);
    }
}

#[test]
fn without_a_firewall_an_application_gets_identity_headers_only_on_request() {
    let lab = Lab::new();
    let server = lab.machine("a");
    let up = server.adopt(server.launch(&without_nftables(), &["up", "--machine-name", "a"], None));
    let _application = start_application(&server);
    let mesh = up.v4.into();
    assert_eq!(publish(&server, mesh, ""), (false, true));
    assert_eq!(publish(&server, mesh, " --identity-headers"), (true, false));
}
