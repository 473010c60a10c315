//! Malicious members and admins, implemented in `netns-tests/hostile`. Unmodified nodes must
//! withstand them.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hostile::Hostile;
use netns_tests::{DEADLINE, Lab, Machine, captured_udp, wait_until};

/// Long enough for a record to reach every node of a small network.
const SPREAD: Duration = Duration::from_secs(3);

/// An attacker on a machine of the lab, with an invite from `issuer` and sessions with `count`
/// nodes.
fn hostile(machine: &Machine, issuer: &Machine, words: &[&str], count: usize) -> Hostile {
    let mut hostile = Hostile::join(&issuer.invite(words), "hostile", socket_on(machine));
    hostile.connect(count);
    hostile
}

fn socket_on(machine: &Machine) -> UdpSocket {
    machine.enter(|| UdpSocket::bind("0.0.0.0:41820").expect("the port must be free"))
}

/// Maximum number of datagrams that the whole mesh may send to one victim in the first minute.
const AIMED_MAX: usize = 120;
const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn a_member_cannot_direct_traffic_of_the_mesh_at_a_victim() {
    let lab = Lab::new();
    let nodes = ["a", "b", "c", "d", "e"].map(|name| lab.machine(name));
    nodes[0].up();
    for node in &nodes[1..] {
        node.join(&nodes[0].invite(&[]));
    }
    let victim = lab.machine("victim");
    let address = victim.underlay4().expect("a lab has IPv4");
    let wire = victim.capture(&format!("udp and dst host {address}"));
    let mut member = hostile(&lab.machine("x"), &nodes[0], &[], nodes.len());
    let begun = Instant::now();
    member.announce(
        &[1000, 2000, 3000, 4000, 5000, 6000].map(|port| SocketAddr::new(address.into(), port)),
    );
    member.run(SPREAD);
    drop(member);
    wait_until("a minute has passed", MINUTE * 2, || {
        (begun.elapsed() > MINUTE).then_some(())
    });
    let aimed = captured_udp(&wire.stop()).len();
    assert!(
        aimed <= AIMED_MAX,
        "too many datagrams were sent to a non-member: {aimed}"
    );
}

#[test]
fn a_used_invite_does_not_block_other_joins() {
    let lab = Lab::new();
    let [founder, member, joiner] = ["a", "b", "c"].map(|name| lab.machine(name));
    founder.up();
    let used = founder.invite(&[]);
    member.join(&used);
    let attacker = lab.machine("x");
    let socket = socket_on(&attacker);
    let is_over = AtomicBool::new(false);
    let end = Instant::now() + DEADLINE * 2;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) && Instant::now() < end {
                hostile::begin_enrolment(&used, &socket);
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        let up = joiner.join(&founder.invite(&[]));
        is_over.store(true, Relaxed);
        founder.must_ping(up.v4.into());
    });
}

#[test]
fn an_enrolment_reflects_less_than_it_receives() {
    let lab = Lab::new();
    let founder = lab.machine("a");
    let up = founder.up();
    let request = hostile(&lab.machine("x"), &founder, &[], 1).request;
    let invite = founder.invite(&[]);
    let socket = socket_on(&lab.machine("y"));
    socket
        .set_read_timeout(Some(SPREAD))
        .expect("the timeout is not zero");
    let received = || -> usize { std::iter::from_fn(|| socket.recv(&mut [0; 2048]).ok()).sum() };
    let begun = hostile::begin_enrolment(&invite, &socket);
    let answered = received();
    assert!(
        begun > 0 && answered * 2 <= begun,
        "replies must be at most half the size: {answered} bytes for the first {begun}"
    );
    // Replay a captured request, as an attacker would with the address of a victim.
    let to = (founder.underlay4().expect("a lab has IPv4"), up.port);
    socket
        .send_to(&request, to)
        .expect("the destination must be routable");
    let answered = received();
    assert!(
        answered * 2 <= request.len(),
        "replies must be at most half the size: {answered} bytes for a request of {}",
        request.len()
    );
}
