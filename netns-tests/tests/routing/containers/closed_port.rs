//! Servers in containers that believe our proxy about their callers.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpStream};

use netns_tests::{DEADLINE, Lab, Machine, wait_until};

use super::{PATIENCE, WEB, docker, listen};

#[test]
fn a_container_behind_https_is_closed_on_its_other_ways_too() {
    let lab = Lab::new();
    let [host, neighbour] = ["a", "neighbour"].map(|name| lab.machine(name));
    host.up();
    host.json(&["publish", "app", "--port", "8080", "--https"]);
    let [web, database] = docker(&host);
    let _servers = [listen(&web, 80), listen(&web, 53), listen(&neighbour, 80)];
    let [lan, other] = [&host, &neighbour].map(|it| it.underlay4().expect("IPv4"));
    neighbour.ip(&format!("route add {WEB} via {lan}"));
    let _ = host.shell(&format!(
        "iptables -t nat -A DOCKER -p tcp --dport 8081 -j DNAT --to-destination {WEB}:80
        iptables -t nat -A PREROUTING -d 198.51.100.7 -p tcp --dport 8080 -j DNAT --to {other}:80"
    ));

    let ways = [
        ("neighbour", &neighbour, 0, WEB, 80),
        ("second port", &neighbour, 0, lan, 8081),
        ("local user", &host, 4002, WEB, 80),
        ("root", &host, 0, WEB, 80),
        ("same bridge", &database, 0, WEB, 80),
        ("other server", &neighbour, 0, lan, 5353),
        ("other host", &host, 4002, other, 80),
    ];
    let await_open = |expected: &[(&str, &Machine, u32, Ipv4Addr, u16)]| {
        let expected = Vec::from_iter(expected.iter().map(|way| way.0));
        wait_until(&format!("only {expected:?} connect"), DEADLINE, || {
            let open = ways.iter().filter(|(_, from, uid, ip, port)| {
                let connect = format!("setpriv --reuid {uid} bash -c ': </dev/tcp/{ip}/{port}'");
                from.run(&["timeout", "1", "sh", "-c", &connect]).code == Some(0)
            });
            open.map(|way| way.0).eq(expected.clone()).then_some(())
        });
    };
    await_open(&ways[3..]);
    host.stop();
    await_open(&ways[3..]);
    host.up();
    host.json(&["services", "remove", "app"]);
    await_open(&ways);
}

#[test]
fn an_engine_does_not_lead_members_past_the_proxy_protocol() {
    let lab = Lab::new();
    let (host, up, member, _) = lab.pair();
    let _containers = docker(&host);
    // Docker's own proxy has this port on the host.
    let server = listen(&host, 8080);
    server.set_nonblocking(true).unwrap();
    host.json(&["publish", "app", "--port", "8080", "--proxy-protocol"]);

    let header = wait_until("the proxy gets the client", DEADLINE, || {
        let connect = || TcpStream::connect_timeout(&(up.v4, 8080).into(), PATIENCE);
        let _client = member.enter(connect).ok()?;
        let (proxy, _) = netns_tests::wait_for(PATIENCE, || server.accept().ok())?;
        proxy.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut start = vec![];
        BufReader::new(proxy).read_until(b'T', &mut start).ok()?;
        Some(start).filter(|start| !start.is_empty())
    });
    assert_eq!(header, b"\r\n\r\n\0\r\nQUIT");
}
