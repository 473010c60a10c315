//! Datagrams from unauthenticated senders, and packets without a valid destination.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use netns_tests::{
    DEADLINE, Lab, Machine, Up, anonymous_kib, captured_udp, drops, peer, ping, receives,
    stop_ping, wait_until,
};
use wire::SplitMix64;

/// Maximum growth of memory in KiB, regardless of the input.
const GROWTH_KIB: u64 = 16 * 1024;
/// First bytes of the datagrams of Hopmesh, STUN and WireGuard, which share the port.
const FIRST_BYTES: [u8; 12] = [0xa1, 0xa2, 0xa3, 0xa4, 0xa5, 0xa6, 0, 1, 2, 3, 4, 0xff];
const LONGEST: usize = 65_507;

/// Unused addresses of the mesh.
fn unused_addresses(up: &Up) -> [IpAddr; 2] {
    let [a, b, c, d] = up.v4.octets();
    let v6 = u128::from(up.v6) ^ 0xffff;
    [
        Ipv4Addr::new(a, b, c, if d == 231 { 232 } else { 231 }).into(),
        Ipv6Addr::from(v6).into(),
    ]
}

#[test]
fn an_unassigned_address_is_unreachable_at_once() {
    let lab = Lab::new();
    let (a, founder, b, _joiner) = lab.pair();
    for from in [&a, &b] {
        for target in unused_addresses(&founder) {
            let result = ping(from, target, 1);
            assert_eq!(result.received, 0);
            assert!(
                result.text.to_lowercase().contains("unreachable"),
                "{} to {target}:\n{}",
                from.name(),
                result.text
            );
            let error = from.enter(|| {
                TcpStream::connect_timeout(&SocketAddr::new(target, 80), Duration::from_secs(5))
                    .expect_err("the connection must fail")
            });
            assert_ne!(
                error.kind(),
                std::io::ErrorKind::TimedOut,
                "TCP to {target} must fail instead of timing out"
            );
        }
    }
    // The same must apply to other destinations whose route leads into the mesh.
    b.ip("route add 203.0.113.9/32 dev hm-home");
    let result = ping(&b, "203.0.113.9".parse().unwrap(), 1);
    assert!(
        result.text.to_lowercase().contains("unreachable"),
        "{}",
        result.text
    );
}

#[test]
fn packets_with_a_spoofed_inner_source_are_dropped() {
    let lab = Lab::new();
    let (a, founder, b, joiner) = lab.pair();
    let c = lab.machine("c");
    let third = c.join(&a.invite(&[]));
    c.must_ping(joiner.v4.into());
    let [alien4, alien6] = unused_addresses(&founder);
    // An unused address, an address outside the mesh, and the address of another member.
    let sources = [
        alien4,
        alien6,
        "203.0.113.7".parse().unwrap(),
        "2001:db8:77::7".parse().unwrap(),
    ];
    for source in sources.into_iter().chain(third.addresses()) {
        let (length, honest, target) = if source.is_ipv4() {
            (32, IpAddr::from(joiner.v4), IpAddr::from(founder.v4))
        } else {
            (128, joiner.v6.into(), founder.v6.into())
        };
        let flags = if source.is_ipv6() { "nodad" } else { "" };
        b.ip(&format!("addr add {source}/{length} dev hm-home {flags}"));
        let before = drops(&a.status()) + drops(&b.status());
        let arrived = receives(&b, &a, source, honest, target);
        assert_eq!(
            arrived, [[0_u8; 0]; 0],
            "packets from {source} must be dropped"
        );
        let counted = drops(&a.status()) + drops(&b.status()) - before;
        assert!(
            counted >= 10,
            "only {counted} of 10 spoofed packets were counted"
        );
        b.ip(&format!("addr del {source}/{length} dev hm-home"));
    }
    a.must_ping(joiner.v4.into());
}

/// Sends each datagram from `from` to `target`, at a rate that a node can process.
fn pour(
    from: &Machine,
    target: SocketAddr,
    datagrams: impl Iterator<Item = Vec<u8>> + Send,
) -> usize {
    let any = if target.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };
    from.enter(|| {
        let socket = UdpSocket::bind(any).expect("binding a free port must succeed");
        let mut burst = 0;
        datagrams
            .inspect(|datagram| {
                // If the node had closed its port, there would be an ICMP error here, and the test
                // would fail later.
                let _refused = socket.send_to(datagram, target);
                // Half of the default receive buffer, so that most datagrams arrive.
                burst += datagram.len() + 500;
                if burst > 64 * 1024 {
                    burst = 0;
                    std::thread::sleep(Duration::from_millis(2));
                }
            })
            .count()
    })
}

fn lengths() -> impl Iterator<Item = usize> {
    (0..=2000).chain((2001..LONGEST).step_by(509)).chain([
        8192,
        16_384,
        32_768,
        LONGEST - 1,
        LONGEST,
    ])
}

#[test]
fn garbage_of_every_length_is_dropped_and_counted() {
    let lab = Lab::new();
    let (a, founder, b, joiner) = lab.pair();
    let stranger = lab.machine("stranger");
    let pid = a.pid();
    let memory = anonymous_kib(a.pid());
    let before = drops(&a.status());
    let steady = b.ping_on(founder.v4.into(), 100);
    let mut poured = 0;
    for target in a.underlay() {
        let mut rng = SplitMix64::new(7);
        let rubbish = lengths().flat_map(move |length| {
            let mut plain = vec![0; length];
            rng.fill(&mut plain);
            let mut typed = plain.clone();
            if let [kind, version, ..] = typed.as_mut_slice() {
                *kind = FIRST_BYTES[rng.below(FIRST_BYTES.len())];
                *version = 1;
            }
            [plain, typed]
        });
        poured += pour(&stranger, SocketAddr::new(target, founder.port), rubbish);
    }
    assert!(poured > 8000);
    assert_unharmed(&a, pid, memory);
    let counted = drops(&a.status()) - before;
    assert!(
        counted > poured as u64 / 2,
        "{poured} were sent and {counted} counted as dropped"
    );
    assert_eq!(
        stop_ping(steady).lost(),
        [0; 0],
        "members must lose no ping"
    );
    a.must_ping(joiner.v6.into());
}

/// Checks that the node is still the same process, answers, and has not grown.
fn assert_unharmed(node: &Machine, pid: u32, memory_kib: u64) {
    assert!(
        node.runs() && node.pid() == pid,
        "{} must keep running",
        node.name()
    );
    assert!(node.status()["uptime_s"].is_u64());
    let grown = anonymous_kib(pid).saturating_sub(memory_kib);
    assert!(
        grown < GROWTH_KIB,
        "{} has grown by {grown} KiB",
        node.name()
    );
}

/// Variations of a datagram that an eavesdropper can create: complete, extended, truncated, and
/// with flipped bits.
fn variations(datagram: &[u8], rng: &mut SplitMix64) -> Vec<Vec<u8>> {
    let mut all = vec![datagram.to_vec(), [datagram, &[0]].concat()];
    let size = datagram.len();
    all.extend((0..size.min(80)).map(|end| datagram[..end].to_vec()));
    for _ in 0..80.min(size) {
        let mut flipped = datagram.to_vec();
        flipped[rng.below(size)] ^= 1 << rng.below(8);
        all.push(flipped);
    }
    for _ in 0..20.min(size) {
        all.push(datagram[..rng.below(size)].to_vec());
    }
    all
}

/// One datagram of each type and length, in the order of their arrival.
fn assorted(datagrams: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut seen = std::collections::BTreeSet::new();
    let fresh = |datagram: &Vec<u8>| seen.insert((datagram.first().copied(), datagram.len()));
    datagrams.into_iter().filter(fresh).take(60).collect()
}

#[test]
fn replayed_datagrams_are_harmless() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let stranger = lab.machine("stranger");
    let founder = a.up();
    // Capture an enrolment, handshakes in both directions, data, and a shutdown.
    let capture = a.capture("udp");
    let joiner = b.join(&a.invite(&[]));
    a.must_ping(joiner.v4.into());
    b.kill();
    b.up();
    b.must_ping(founder.v6.into());
    a.stop();
    a.up();
    a.must_ping(joiner.v4.into());
    let captured = assorted(captured_udp(&capture.stop()));
    assert!(
        captured.len() >= 5,
        "only {} kinds of datagrams were captured",
        captured.len()
    );

    let nodes = [(&a, founder.port), (&b, joiner.port)];
    let before =
        nodes.map(|(node, _)| (node.pid(), anonymous_kib(node.pid()), drops(&node.status())));
    let steady = b.ping_on(founder.v4.into(), 100);
    for (node, port) in nodes {
        for target in node.underlay() {
            let mut rng = SplitMix64::new(11);
            let replayed = captured
                .clone()
                .into_iter()
                .flat_map(move |datagram| variations(&datagram, &mut rng));
            pour(&stranger, SocketAddr::new(target, port), replayed);
        }
    }
    for ((node, _), (pid, memory, dropped)) in nodes.into_iter().zip(before) {
        assert_unharmed(node, pid, memory);
        assert!(
            drops(&node.status()) - dropped > 1000,
            "{} counted too few drops",
            node.name()
        );
    }
    assert_eq!(
        stop_ping(steady).lost(),
        [0; 0],
        "members must lose no ping"
    );
    // Datagrams that were replayed from another address must not have changed any path.
    for (from, to) in [(&a, &b), (&b, &a)] {
        let status = from.status();
        let remote: SocketAddr = peer(&status, to.name())["path"]["remote"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap();
        assert!(
            to.underlay().contains(&remote.ip()),
            "the path to {} leads to {remote}",
            to.name()
        );
    }
    replayed_from_its_own_address(&a, &founder, &b, &joiner, captured);
}

/// While b is offline, an attacker with its address and port replays its old datagrams. b must
/// still be able to reconnect.
fn replayed_from_its_own_address(
    a: &Machine,
    founder: &Up,
    b: &Machine,
    joiner: &Up,
    captured: Vec<Vec<u8>>,
) {
    b.kill();
    let target = SocketAddr::new(a.underlay()[0], founder.port);
    let port = joiner.port;
    b.enter(|| {
        let socket = UdpSocket::bind(("0.0.0.0", port)).expect("b gave it up");
        for datagram in &captured {
            socket
                .send_to(datagram, target)
                .expect("the destination must be routable");
        }
    });
    b.up();
    wait_until("b is back", Duration::from_secs(5), || {
        (peer(&a.status(), "b")["state"] == "connected").then_some(())
    });
    a.must_ping(joiner.v4.into());
}

/// The number of handshakes that a machine has completed, in either role, because one of two nodes
/// always starts the handshake.
fn sessions_made(machine: &Machine) -> u64 {
    let metrics = machine.json(&["metrics"]);
    let count = |line: &str| -> Option<u64> {
        let outcome = line.strip_prefix("hopmesh_handshakes_total{outcome=\"")?;
        let (outcome, count) = outcome.split_once("\"} ")?;
        ["initiated", "answered"]
            .contains(&outcome)
            .then(|| count.parse().ok())?
    };
    metrics["text"]
        .as_str()
        .expect("the field must be a string")
        .lines()
        .filter_map(count)
        .sum()
}

#[test]
fn a_replayed_initiation_does_not_block_rekeys_and_new_sessions() {
    let lab = Lab::new();
    let [a, b, c, stranger] = ["a", "b", "c", "stranger"].map(|name| lab.machine(name));
    [&a, &b, &c]
        .into_iter()
        .for_each(|machine| machine.configure("[session]\nrekey_after_s = 2\n"));
    let founder = a.up();
    [&b, &c]
        .into_iter()
        .for_each(|machine| _ = machine.join(&a.invite(&[])));
    let initiation = b.begin_again_with(&a);
    let steady = b.ping_on(founder.v4.into(), 100);
    let before = sessions_made(&a);
    let flood = stranger.flood(
        SocketAddr::new(a.underlay()[0], founder.port),
        initiation,
        20_000,
    );
    let rekeys = || (sessions_made(&a) >= before + 4).then_some(());
    wait_until("members get new keys", DEADLINE, rekeys);
    c.kill();
    c.up();
    c.await_ping(founder.v4.into(), DEADLINE);
    drop(flood);
    let lost = stop_ping(steady).lost();
    assert!(
        lost.len() <= 5,
        "the flood may cost only a few pings: {lost:?}"
    );
    let dropped = a.status()["drops"]["handshake"].as_u64();
    assert!(
        dropped.is_some_and(|copies| copies > 10_000),
        "the copies must pass the mac1 check: {dropped:?}"
    );
}
