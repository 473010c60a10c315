//! Restarts, crashes, new addresses, unplugged cables, and rekeying.

use std::time::{Duration, Instant};

use netns_tests::{
    DEADLINE, Lab, Machine, Up, hashed_transfer, iperf_udp, peer, stop_ping, wait_until,
};

/// A restarted node with existing state must be reachable within this time.
const BACK: Duration = Duration::from_secs(5);

/// All host settings that a daemon may change.
fn host(machine: &Machine) -> String {
    let show = |what: &str| machine.run(&["sh", "-c", what]).ok();
    wait_until("addresses have settled", BACK, || {
        show("ip -6 addr show tentative").is_empty().then_some(())
    });
    // Exclude neighbours and the lifetimes of addresses, which change by themselves.
    show(
        "ip -o link; ip -o addr | sed 's/valid_lft.*//'; ip rule; ip -6 rule; ip route show table \
         all; ip -6 route show table all",
    )
}

/// The same, without the rules that prevent unencrypted mesh packets until the next start.
fn crashed_host(machine: &Machine) -> String {
    let (kept, other): (Vec<String>, Vec<String>) = host(machine)
        .split_inclusive('\n')
        .map(str::to_owned)
        .partition(|line| line.contains("unreachable") || line.starts_with("30000:"));
    assert!(
        !kept.is_empty(),
        "packets for the mesh must still be blocked"
    );
    other.concat()
}

/// Starts a node again, and checks that it has kept its identity and can reach the other node
/// quickly.
fn comes_back(node: &Machine, before: &Up, other: &Machine, reached: &Up) {
    let again = node.up();
    assert_eq!(
        (&again.id, again.addresses()),
        (&before.id, before.addresses()),
        "the node must keep its identity and addresses"
    );
    let start = Instant::now();
    for address in before.addresses() {
        other.await_ping(address, BACK.saturating_sub(start.elapsed()));
    }
    for address in reached.addresses() {
        node.await_ping(address, BACK.saturating_sub(start.elapsed()));
    }
}

#[test]
fn either_end_restarts_without_a_new_invite() {
    let lab = Lab::new();
    let (a, founder, b, joiner) = lab.pair();
    b.stop();
    comes_back(&b, &joiner, &a, &founder);
    a.stop();
    comes_back(&a, &founder, &b, &joiner);
}

#[test]
fn either_end_survives_kill_9_and_leaves_nothing_behind() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let clean = [host(&a), host(&b)];
    let founder = a.up();
    let joiner = b.join(&a.invite(&[]));
    a.must_ping(joiner.v4.into());
    assert!(
        host(&b).contains("hm-home"),
        "the snapshot must show the interface, or the comparison below proves nothing"
    );
    for _ in 0..3 {
        b.kill();
        assert_eq!(crashed_host(&b), clean[1]);
        comes_back(&b, &joiner, &a, &founder);
        a.kill();
        assert_eq!(crashed_host(&a), clean[0]);
        comes_back(&a, &founder, &b, &joiner);
    }
    a.stop();
    b.stop();
    assert_eq!([host(&a), host(&b)], clean);
}

#[test]
fn the_network_recovers_after_both_machines_reboot() {
    let lab = Lab::new();
    let (a, founder, b, joiner) = lab.pair();
    a.kill();
    b.kill();
    b.up();
    comes_back(&a, &founder, &b, &joiner);
}

#[test]
fn a_machine_with_traffic_roams() {
    let lab = Lab::new();
    let (a, founder, b, _joiner) = lab.pair();
    roams(&b, &a, b.ping_on(founder.v4.into(), 20));
}

#[test]
fn an_idle_machine_roams() {
    let lab = Lab::new();
    let (a, _founder, b, joiner) = lab.pair();
    roams(&b, &a, a.ping_on(joiner.v4.into(), 20));
}

#[test]
fn the_founder_roams() {
    let lab = Lab::new();
    let (a, founder, b, joiner) = lab.pair();
    roams(&a, &b, b.ping_on(founder.v6.into(), 20));
    a.must_ping(joiner.v6.into());
}

/// Moves `mover` to another subnet and back while `traffic` is running, and checks that it
/// continues. The simulator's `scenarios::recovery` checks how soon.
fn roams(mover: &Machine, other: &Machine, traffic: netns_tests::Process) {
    let flows = |traffic: &netns_tests::Process, more: usize| {
        let replies = |text: &str| text.matches("bytes from").count();
        let goal = replies(&traffic.stdout()) + more;
        let found = traffic.wait_stdout(DEADLINE, |text| (replies(text) >= goal).then_some(()));
        assert!(found.is_some(), "no traffic: {}", traffic.stdout());
    };
    for _ in 0..2 {
        flows(&traffic, 20);
        let pid = mover.pid();
        mover.roam();
        flows(&traffic, 20);
        assert_eq!(mover.pid(), pid);
        wait_until("the other end reports the new address", DEADLINE, || {
            let status = other.status();
            let remote = peer(&status, mover.name())["path"]["remote"]
                .as_str()?
                .to_owned();
            let remote: std::net::SocketAddr = remote.parse().expect("IP:PORT");
            mover.underlay().contains(&remote.ip()).then_some(())
        });
    }
}

#[test]
fn traffic_resumes_after_a_cable_is_pulled_and_put_back() {
    let lab = Lab::new();
    let (a, founder, b, joiner) = lab.pair();
    b.unplug();
    let gone = "a sees that b does not answer";
    wait_until(gone, Duration::from_secs(60), || {
        (peer(&a.status(), "b")["state"] != "connected").then_some(())
    });
    b.plug();
    for (from, to) in [(&a, &joiner), (&b, &founder)] {
        to.addresses()
            .into_iter()
            .for_each(|address| from.await_ping(address, BACK));
    }
}

#[test]
fn rekeys_under_load_lose_no_packet() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    for machine in [&a, &b] {
        machine.configure("[session]\nrekey_after_s = 2\n");
    }
    let founder = a.up();
    let joiner = b.join(&a.invite(&[]));
    for (from, to) in [(&a, &joiner), (&b, &founder)] {
        to.addresses()
            .into_iter()
            .for_each(|address| from.must_ping(address));
    }
    let running: Vec<_> = [(&a, &joiner), (&b, &founder)]
        .into_iter()
        .flat_map(|(from, to)| to.addresses().map(|address| from.ping_on(address, 10)))
        .collect();
    let mut rekeys = 0;
    let mut age = 0.0;
    let start = Instant::now();
    wait_until(
        "keys have changed five times",
        Duration::from_secs(30),
        || {
            let now = peer(&b.status(), "a")["last_handshake_s"]
                .as_f64()
                .expect("the peer must have a session");
            rekeys += u32::from(now < age);
            age = now;
            (rekeys >= 5).then_some(())
        },
    );
    let took = start.elapsed();
    assert!(
        took > Duration::from_secs(7),
        "five rekeys at an interval of 2 s must take longer than {took:?}"
    );
    for result in running.into_iter().map(stop_ping) {
        assert!(result.sent > 500, "only {} pings in {took:?}", result.sent);
        let counted = [&a, &b].map(|machine| machine.status()["drops"].clone());
        assert_eq!(
            result.lost(),
            [0; 0],
            "no ping may be lost; drops are {counted:?}"
        );
    }
    // 10 Mbit/s with 1200 bytes are a thousand packets per second, during two more rekeys.
    let told = iperf_udp(
        &a,
        &b,
        joiner.v4.into(),
        &["-b", "10M", "-l", "1200", "-t", "5", "-w", "1M"],
    );
    let sum = &told["end"]["sum"];
    assert!(
        sum["packets"].as_u64().expect("the field must be a number") > 4000,
        "{sum}"
    );
    assert_eq!(sum["lost_packets"], 0, "{sum}");
    // At eight thousand packets per second, kernel buffers may overflow on a busy machine. But no
    // datagram may arrive at a node that does not know its session.
    let _told = iperf_udp(
        &a,
        &b,
        joiner.v4.into(),
        &["-b", "40M", "-l", "600", "-t", "9", "-w", "4M"],
    );
    for machine in [&a, &b] {
        let drops = machine.status()["drops"].clone();
        assert_eq!(
            drops["no_session"].as_u64().unwrap_or(0),
            0,
            "{} must drop nothing for lack of a session: {drops}",
            machine.name()
        );
    }
}

/// Number of bytes in each direction of [`bulk_data_arrives_intact_during_rekeys`]. Set it to
/// 5000000000 before a release, for ten gigabytes in total.
const BULK_BYTES: &str = "HOPMESH_BULK_BYTES";

#[test]
fn bulk_data_arrives_intact_during_rekeys() {
    let size = std::env::var(BULK_BYTES).map_or(200_000_000, |bytes| {
        bytes
            .parse()
            .expect("the variable must be a number of bytes")
    });
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    [&a, &b]
        .into_iter()
        .for_each(|machine| machine.configure("[session]\nrekey_after_s = 2\n"));
    let founder = a.up();
    let joiner = b.join(&a.invite(&[]));
    a.must_ping(joiner.v4.into());
    hashed_transfer(&a, &b, joiner.v4.into(), size);
    hashed_transfer(&b, &a, founder.v6.into(), size);
    for machine in [&a, &b] {
        let drops = machine.status()["drops"].clone();
        assert_eq!(
            drops["no_session"].as_u64().unwrap_or(0),
            0,
            "{} must drop nothing for lack of a session: {drops}",
            machine.name()
        );
    }
}
