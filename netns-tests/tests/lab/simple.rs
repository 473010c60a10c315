//! Tests of the simple lab itself, without Hopmesh, on which the other tests rely.

use std::net::UdpSocket;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use netns_tests::{Lab, Machine, Underlay, captured_udp, hashed_transfer, iperf_tcp, ping};
use serde_json::Value;

#[test]
fn machines_reach_each_other_also_after_roaming() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let before = b.underlay();
    for &to in &before {
        a.must_ping(to);
    }
    b.roam();
    for to in b.underlay() {
        a.must_ping(to);
    }
    for to in before {
        assert_eq!(
            ping(&a, to, 1).received,
            0,
            "the old address {to} must not answer"
        );
    }
    hashed_transfer(&a, &b, b.underlay6().unwrap().into(), 1_000_000);
    let told = iperf_tcp(&a, &b, b.underlay4().unwrap().into(), &["-n", "1M"]);
    assert!(
        told["end"]["sum_received"]["bytes"].as_u64().unwrap() > 0,
        "{told}"
    );
}

#[test]
fn the_router_keeps_its_hardware_address_when_machines_come_and_go() {
    let lab = Lab::new();
    let seen_from = |machine: &Machine| {
        let router = machine.router();
        machine.must_ping(router);
        let neighbour = machine.shell(&format!("ip -json neighbour show {router}"));
        let neighbour: Value = neighbour.parse().unwrap();
        neighbour[0]["lladdr"].as_str().unwrap().to_owned()
    };
    let a = lab.machine("a");
    let before = seen_from(&a);

    let b = lab.machine("b");
    a.unplug();

    assert_eq!(seen_from(&b), before);
}

#[test]
fn a_machine_with_one_ip_family_has_no_other() {
    let lab = Lab::new();
    let a = lab.machine_on("a", Underlay::V4);
    let b = lab.machine_on("b", Underlay::V6);
    assert_eq!((a.underlay6(), b.underlay4()), (None, None));
    let routes = b.run(&["ip", "-4", "route", "show", "dev", "eth0"]).ok();
    assert_eq!(routes, "");
}

#[test]
fn a_capture_sees_datagrams() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let inbox = b.enter(|| UdpSocket::bind("[::]:7").unwrap());
    let capture = a.capture("udp port 7");
    for to in b.underlay() {
        a.enter(|| {
            let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
            UdpSocket::bind(any)
                .unwrap()
                .send_to(b"seen", (to, 7))
                .unwrap()
        });
        let mut buffer = [0; 8];
        assert_eq!(inbox.recv(&mut buffer).unwrap(), 4);
    }
    assert_eq!(captured_udp(&capture.stop()), [b"seen", b"seen"]);
}

#[test]
fn a_capture_misses_nothing_while_tcpdump_does_not_run() {
    const COUNT: usize = 5000;
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    let to = b.underlay4().unwrap();
    let socket = a.enter(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    // Until ARP has an answer, the kernel queues only a few datagrams.
    a.must_ping(to.into());
    let mut capture = a.capture("udp port 7");

    capture.suspend_during(|| {
        for _ in 0..COUNT {
            socket.send_to(&[0; 1400], (to, 7)).unwrap();
        }
    });

    assert_eq!(captured_udp(&capture.stop()).len(), COUNT);
}

#[test]
fn a_lab_leaves_nothing_behind_even_after_a_panic() {
    let mut namespace = String::new();
    let mut folder = String::new();
    let mut pid = 0;
    let result = catch_unwind(AssertUnwindSafe(|| {
        let lab = Lab::new();
        let a = lab.machine("a");
        let sleeper = a.start(&["sleep", "1000"]);
        namespace = a.namespace().to_owned();
        folder = a.folder().display().to_string();
        pid = sleeper.pid();
        assert!(Path::new("/run/netns").join(&namespace).exists());
        panic!("on purpose");
    }));
    assert!(result.is_err());
    assert!(
        !Path::new("/run/netns").join(&namespace).exists(),
        "{namespace} must be removed"
    );
    assert!(!Path::new(&folder).exists(), "{folder} must be removed");
    assert!(
        !Path::new(&format!("/proc/{pid}")).exists(),
        "process {pid} must have ended"
    );
}
