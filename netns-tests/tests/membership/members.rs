//! Malicious members and admins, implemented in `netns-tests/hostile`. Unmodified nodes must
//! withstand them.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hostile::Hostile;
use netns_tests::{DEADLINE, Lab, Machine, captured_udp, peer, wait_until};
use wire::Commitment;
use wire::record::{Content, Epoch};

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

fn epoch(on: &Machine) -> u64 {
    on.status()["network"]["epoch"]
        .as_u64()
        .expect("a node knows its epoch")
}

#[test]
fn an_admin_cannot_replace_the_credentials_of_the_founder() {
    let lab = Lab::new();
    let (founder, up, member, _) = lab.pair();
    let mut admin = hostile(&lab.machine("x"), &founder, &["--role", "admin"], 2);
    let real = admin.credentials_of(founder.name());
    let mut claims = real.claims().clone();
    claims.roles.admin = false;
    claims.serial += 1 << 20;
    let own = admin.network.chain.clone();
    let key = admin.identity.signing.clone();
    let chain = own
        .extend(claims, real.binding(), &key)
        .expect("an admin signs members");
    admin.publish(&Content::Reissue { chain }, 1);
    admin.run(SPREAD);
    assert!(
        founder.invite(&[]).starts_with("hopmesh1"),
        "the founder must still be an admin"
    );
    member.must_ping(up.v4.into());
}

#[test]
fn an_admin_cannot_end_the_rotation_of_the_network_key() {
    let lab = Lab::new();
    let [founder, member, leaver] = ["a", "m", "l"].map(|name| lab.machine(name));
    founder.up();
    member.join(&founder.invite(&[]));
    leaver.join(&founder.invite(&[]));
    let mut admin = hostile(&lab.machine("x"), &founder, &["--role", "admin"], 3);
    let epoch_of = |number| Epoch {
        number,
        commitment: Commitment([7; 32]),
        nodes: vec![],
        revocations: 0,
    };
    let by = Box::new(admin.network.chain.clone());
    admin.publish(
        &Content::Epoch {
            epoch: epoch_of(u32::MAX),
            by,
        },
        u64::from(u32::MAX),
    );
    admin.run(SPREAD);
    let before = epoch(&founder);
    founder.json(&["revoke", leaver.name()]);
    for node in [&founder, &member] {
        wait_until("a new network key is in use", DEADLINE, || {
            (epoch(node) > before).then_some(())
        });
    }
    assert_eq!(peer(&member.everybody(), leaver.name())["state"], "revoked");
}

#[test]
fn an_admin_cannot_take_the_traffic_of_another_node() {
    let lab = Lab::new();
    let (founder, _, member, up) = lab.pair();
    let mut admin = hostile(&lab.machine("x"), &founder, &["--role", "admin"], 2);
    let real = admin.credentials_of(member.name());
    let mut claims = real.claims().clone();
    claims.noise_key = admin.identity.noise_key();
    claims.serial += 1 << 20;
    let own = admin.network.chain.clone();
    let key = admin.identity.signing.clone();
    let chain = own
        .extend(claims, real.binding(), &key)
        .expect("the claims themselves are a member's");
    admin.publish(&Content::Reissue { chain }, 1);
    admin.run(SPREAD);
    // Sessions survive a change of keys, but a restarted node knows only the keys in its records.
    founder.kill();
    founder.up();
    founder.must_ping(up.v4.into());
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
