//! Batches of datagrams (UDP_SEGMENT) and TCP superpackets arrive as separate, complete datagrams
//! and segments, whatever the wire does. The kernels at both ends verify how the nodes split and
//! join them.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use netns_tests::{Fault, Internet, Lab, LinkConditions, Machine, Underlay, hashed_transfer};
use platform::udp::{TEST, Udp};
use wire::SplitMix64;

/// Number of datagrams in a batch.
const TRAIN: usize = 20;
/// Number of batches in a test: some hundreds of kilobytes in total.
const TRAINS: u64 = 60;
/// How long a test waits for the next datagram before it counts the missing ones as lost.
const QUIET: Duration = Duration::from_millis(500);
/// Maximum UDP payload in bytes that fits into an IPv6 packet of the mesh.
const LONGEST: usize = 1372;

/// The content of a datagram: its number, followed by random data with that number as the seed.
fn content(number: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    SplitMix64::new(number).fill(&mut bytes);
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    bytes
}

/// Sends batches of datagrams with random lengths to each address in turn, and returns the numbers
/// of the datagrams that arrived.
fn send_segment_batches(from: &Machine, to: &Machine, addresses: &[IpAddr]) -> BTreeSet<u64> {
    let inboxes: Vec<UdpSocket> = addresses
        .iter()
        .map(|address| {
            to.enter(|| {
                UdpSocket::bind((*address, 0)).expect("binding the mesh address must succeed")
            })
        })
        .collect();
    // These sockets have the mark for outer datagrams, which makes them use the main routing table.
    for address in addresses {
        from.ip(&format!("route replace {address} dev hm-home"));
    }
    let outbox = from.enter(|| Udp::bind(0).expect("binding a free port must succeed"));
    let mut rng = SplitMix64::new(7);
    let mut arrived = BTreeSet::new();
    for segment_batch in 0..TRAINS {
        let inbox =
            &inboxes[usize::try_from(segment_batch).expect("the index fits usize") % inboxes.len()];
        let length = rng.below(LONGEST - 8) + 9;
        let numbers = segment_batch * TRAIN as u64..(segment_batch + 1) * TRAIN as u64;
        let bytes: Vec<u8> = numbers
            .clone()
            .flat_map(|number| content(number, length))
            .collect();
        // The last datagram of a batch is shorter.
        let bytes = &bytes[..bytes.len() - rng.below(length - 8)];
        let target = inbox.local_addr().expect("the socket has a local address");
        outbox
            .send_segments(TEST, target, bytes, length)
            .expect("the kernel takes it");
        inbox
            .set_read_timeout(Some(QUIET))
            .expect("the timeout is not zero");
        let mut buffer = vec![0; 65_536];
        for _ in 0..TRAIN {
            let Ok(got) = inbox.recv(&mut buffer) else {
                break;
            };
            let number =
                u64::from_le_bytes(buffer[..8].try_into().expect("the slice has eight bytes"));
            let is_last = number % TRAIN as u64 == TRAIN as u64 - 1;
            assert!(
                got == length || is_last,
                "datagram {number} must have {length} bytes, but has {got}"
            );
            assert!(
                buffer[..got] == content(number, length)[..got],
                "datagram {number} must arrive unchanged"
            );
            assert!(
                arrived.insert(number),
                "datagram {number} must arrive only once"
            );
        }
    }
    arrived
}

#[test]
fn batches_of_datagrams_arrive_as_separate_datagrams() {
    let lab = Lab::new();
    let (a, founder, b, joiner) = lab.pair();
    for (from, to, up) in [(&a, &b, &joiner), (&b, &a, &founder)] {
        let arrived = send_segment_batches(from, to, &up.addresses());
        assert_eq!(
            arrived.len() as u64,
            TRAINS * TRAIN as u64,
            "a lossless wire must deliver every datagram"
        );
    }
}

#[test]
fn flows_stay_intact_despite_loss_and_reordering() {
    let internet = Internet::new();
    let a = internet.public("a");
    let b = internet.public_on("b", Underlay::V4, Some(&LinkConditions::default()));
    a.up();
    let joiner = b.join(&a.invite(&[]));
    a.must_ping(joiner.v4.into());
    let late = Duration::from_millis(3);
    let fault = Fault {
        reordered: 0.1,
        late,
        duplicated: 0.05,
        dropped: 0.01,
        ..Fault::default()
    };
    b.on_wire(|wire| {
        wire.behave(LinkConditions {
            fault: Some(fault),
            ..LinkConditions::default()
        })
    });
    let arrived = send_segment_batches(&a, &b, &joiner.addresses());
    let sent = TRAINS * TRAIN as u64;
    assert!(
        arrived.len() as u64 > sent * 9 / 10,
        "too few datagrams arrived: {} of {sent}",
        arrived.len()
    );
    for address in joiner.addresses() {
        hashed_transfer(&a, &b, address, 3_000_000);
    }
    let tally = b.on_wire(netns_tests::Wire::tally);
    assert!(
        tally.reordered > 100 && tally.duplicated > 50 && tally.lost > 0,
        "{tally:?}"
    );
}
