//! Packets for the mesh are encrypted or not sent at all, regardless of the routes that members
//! advertise, DHCP servers offer and other programs remove. Neighbours on the local network cannot
//! reach services at a mesh address.

use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use netns_tests::{Capture, DEADLINE, Lab, Machine, Up, wait_until};
use rustix::process::Signal;
use serde_json::Value;

/// Timeout for a connection between neighbours.
const PATIENCE: Duration = Duration::from_secs(2);

/// Captures all unencrypted traffic of a machine with mesh addresses.
fn in_the_open<'a>(machine: &'a Machine, up: &Up) -> Capture<'a> {
    let network = &up.json["network"];
    let range = |key: &str| {
        network[key]
            .as_str()
            .expect("a network has ranges")
            .to_owned()
    };
    machine.capture(&format!(
        "ip net {} or ip6 net {}",
        range("ipv4_range"),
        range("ipv6_prefix")
    ))
}

/// Checks that a capture contains only its end marker.
pub(super) fn is_empty(capture: Capture<'_>, machine: &Machine) {
    let path = machine.folder().join("open.pcap");
    fs::write(&path, capture.stop()).expect("the test's folder must be writable");
    let read = [
        "tcpdump",
        "-n",
        "-r",
        path.to_str().expect("the path must be UTF-8"),
        "not udp port 4",
    ];
    let leaks = machine.run(&read).stdout;
    assert!(
        leaks.is_empty(),
        "these packets must not leave unencrypted:\n{leaks}"
    );
}

/// Sends some packets to each address and ignores the replies.
fn send_to(machine: &Machine, addresses: &[IpAddr]) {
    for address in addresses {
        let _lost = machine.run(&[
            "ping",
            "-n",
            "-c",
            "5",
            "-i",
            "0.05",
            "-W",
            "1",
            &address.to_string(),
        ]);
    }
}

#[test]
fn packets_for_members_are_encrypted_or_not_sent() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let found = b.host_snapshot();
    let peer = a.up();
    let own = b.join(&a.invite(&[]));
    b.must_ping(peer.v4.into());
    b.must_ping(peer.v6.into());
    let capture = in_the_open(&b, &own);

    // A DHCP server or a router advertisement offers more specific routes.
    let [n1, n2, n3, _] = peer.v4.octets();
    let [s1, s2, s3, s4, ..] = peer.v6.segments();
    let half4 = format!("{n1}.{n2}.{}.0/17", n3 & 128);
    let half6 = format!("{s1:x}:{s2:x}:{s3:x}:{s4:x}::/64");
    let router4 = "192.0.2.254";
    let router6 = "2001:db8::fe";
    b.ip(&format!(
        "route add {half4} via {router4}\nroute add {}/32 via {router4}\n\
        route add {half6} via {router6}\nroute add {}/128 via {router6}",
        peer.v4, peer.v6
    ));
    b.must_ping(peer.v4.into());
    b.must_ping(peer.v6.into());

    // Another program removes our settings.
    let withstands = |change: &str| {
        let words: Vec<&str> = std::iter::once("ip").chain(change.split(' ')).collect();
        let _ = b.run(&words).ok();
        send_to(&b, &peer.addresses());
        b.await_ping(peer.v4.into(), DEADLINE);
        b.await_ping(peer.v6.into(), DEADLINE);
        a.must_ping(own.v6.into());
    };
    withstands("addr flush dev hm-home");
    withstands("link set hm-home down");

    // Neither a crash nor a restart may leak packets.
    b.kill();
    send_to(&b, &peer.addresses());
    b.up();
    b.must_ping(peer.v4.into());
    b.signal(Signal::USR1);
    assert_eq!(b.ended(DEADLINE).code, Some(0));
    send_to(&b, &peer.addresses());
    b.up();
    b.must_ping(peer.v6.into());

    b.ip(&format!(
        "route del {half4}\nroute del {}/32\nroute del {half6}\nroute del {}/128",
        peer.v4, peer.v6
    ));
    withstands("-4 rule del pref 30000");
    withstands("-6 rule del pref 30000");
    is_empty(capture, &b);

    // The original settings are restored, and only the fence remains.
    b.stop();
    b.remove_fence();
    assert_eq!(b.host_snapshot(), found);
    b.up();
    b.kill();
    assert_ne!(b.host_snapshot(), found);
    assert_eq!(b.json(&["restore-host"])["restored"], true);
    assert_eq!(b.host_snapshot(), found);
}

#[test]
fn announcements_of_a_member_do_not_divert_packets_for_a_subnet() {
    let lab = Lab::new();
    let [founder, router, member, liar] = ["a", "r", "m", "l"].map(|name| lab.machine(name));
    let office = lab.office("office", [203, 0, 113]);
    let printer = office.machine("printer");
    office.plug(&router);
    let subnet = "203.0.113.0/24";
    founder.up();
    router.join(&founder.invite(&[]));
    member.configure(&format!("[routes]\naccept = ['{subnet}']\n"));
    member.join(&founder.invite(&[]));
    liar.configure("[addresses]\nadvertise = ['203.0.113.77:41820']\n");
    let lies = liar.join(&founder.invite(&[]));
    member.must_ping(lies.v4.into());
    router.json(&["route", "advertise", subnet]);
    let state = |on: &Machine| -> Value {
        let listed = on.json(&["route", "list"]);
        let routes = listed["routes"]
            .as_array()
            .expect("the field must be a list")
            .clone();
        routes
            .into_iter()
            .find(|route| route["prefix"] == subnet)
            .unwrap_or_default()["state"]
            .clone()
    };
    wait_until("the admin has received the offer", DEADLINE, || {
        (!state(&founder).is_null()).then_some(())
    });
    founder.json(&["route", "approve", "r", subnet]);
    let judged = wait_until("the subnet has a state", DEADLINE, || {
        Some(state(&member)).filter(|state| state == "active" || state == "rejected")
    });
    assert_eq!(judged, "active");
    // The node may probe the router's own address in the subnet at any time. These datagrams are
    // encrypted.
    let to_subnet = format!("ip net {subnet} and not udp src port 41820");
    let capture = member.capture(&to_subnet);
    let address = printer.underlay4().expect("IPv4").into();
    member.must_ping(address);
    send_to(&member, &[address; 4]);
    is_empty(capture, &member);

    // Without a router for the subnet, packets are not sent at all.
    let capture = member.capture(&to_subnet);
    router.json(&["route", "remove", subnet]);
    wait_until("the subnet has no router", DEADLINE, || {
        (state(&member) == "pending-approval").then_some(())
    });
    send_to(&member, &[address]);
    is_empty(capture, &member);
    founder.json(&["route", "remove", "r", subnet]);
}

/// Whether `from` can connect to a service at `address` and receive data.
fn reaches(from: &Machine, listener: &TcpListener, address: SocketAddr) -> bool {
    let Ok(mut stream) = from.enter(|| TcpStream::connect_timeout(&address, PATIENCE)) else {
        return false;
    };
    let (mut accepted, _) = listener.accept().expect("the client must connect");
    accepted.write_all(b"word").expect("the write must succeed");
    drop(accepted);
    let mut said = String::new();
    stream.read_to_string(&mut said).is_ok() && said == "word"
}

#[test]
fn neighbours_cannot_reach_services_at_a_mesh_address() {
    let lab = Lab::new();
    let [a, b, stranger] = ["a", "b", "stranger"].map(|name| lab.machine(name));
    a.up();
    let up = b.join(&a.invite(&[]));
    a.must_ping(up.v4.into());
    let underlay = b.underlay();
    stranger.ip(&format!(
        "route add {} via {}\nroute add {} via {}",
        up.v4, underlay[0], up.v6, underlay[1]
    ));
    stranger.must_ping(underlay[0]);
    stranger.must_ping(underlay[1]);
    let is_closed = |how: &str| {
        for address in up.addresses() {
            let listener = b.enter(|| {
                TcpListener::bind((address, 0))
                    .expect("binding the machine's own address must succeed")
            });
            let target = listener
                .local_addr()
                .expect("the socket has a local address");
            assert!(
                reaches(&a, &listener, target),
                "a member must reach {target}, {how}"
            );
            assert!(
                reaches(&b, &listener, target),
                "the machine itself must reach {target}, {how}"
            );
            assert!(
                !reaches(&stranger, &listener, target),
                "a stranger must not reach {target}, {how}"
            );
        }
    };
    is_closed("at first");
    let _ = b.run(&["nft", "flush", "ruleset"]).ok();
    wait_until("the rules are restored", DEADLINE, || {
        b.run(&["nft", "list", "tables"])
            .ok()
            .contains("hopmesh-home")
            .then_some(())
    });
    is_closed("after a firewall was loaded anew");
}
