//! Packets to a guest must fit its tunnel and have checksums, and the MSS in a guest's SYN must be
//! lowered.

use super::*;
use crate::packets::mtu::{partial, size_of, syn};
use naming::GuestRequest;
use wire::GuestKey;
use wire::packet::Packet;
use wire::transport::Transport;

/// The MSS for packets of [`GUEST_MTU`] bytes, over IPv4 and IPv6.
const SIZES: [u16; 2] = [GUEST_MTU - 40, GUEST_MTU - 60];

fn verifies(packet: &[u8]) -> bool {
    let parsed = Packet::parse(packet).unwrap();
    Transport::of(&parsed, packet)
        .unwrap()
        .verifies(&parsed, packet)
}

fn given(offload: Offload, packet: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![];
    for_guest(offload, &mut packet.to_vec(), |part| {
        all.push(part.to_vec())
    })
    .unwrap();
    all
}

#[test]
fn a_superpacket_for_a_guest_is_segmented_and_checksummed() {
    let pair = Pair::new();
    for family in [0, 1] {
        let payload: Vec<u8> = (0..5000).map(|n| (n % 251) as u8).collect();
        let whole = tcp(pair.a[family], pair.b[family], &payload);
        let parts = given(left_out(&whole, Some(1400)), &partial(&whole));
        assert!(parts.len() >= 5 && parts.iter().all(|part| part.len() <= GUEST_MTU.into()));
        assert!(parts.iter().all(|part| verifies(part)));
        let headers = whole.len() - payload.len();
        let carried: Vec<u8> = parts
            .iter()
            .flat_map(|part| part[headers..].to_vec())
            .collect();
        assert_eq!(carried, payload);
        let one = tcp(pair.a[family], pair.b[family], b"x");
        assert_eq!(
            given(left_out(&one, None), &partial(&one)),
            [one],
            "an offloaded checksum must be computed"
        );
    }
}

#[test]
fn the_mss_is_clamped_to_the_guest_mtu_in_both_directions() {
    let mut lab = Lab::with(&["b"]);
    let phone = GuestRequest {
        name: "phone".parse().unwrap(),
        key: GuestKey([5; 32]),
        address: None,
    };
    lab.command(1, |node, now| node.naming_mut().add_guest(phone, now))
        .unwrap();
    lab.run(2 * SECOND);
    let guest = lab.node(1).naming().guests().remove(0).addresses();
    let tables = lab.tables(1).clone();
    let port = Port::Guest(0);
    for ((family, size), own) in SIZES.into_iter().enumerate().zip(lab.mesh(0)) {
        let mut from = syn(guest[family], own, 1460);
        let outcome = outbound(
            &tables,
            port,
            Offload::NONE,
            &mut from,
            &mut SegmentBatches::new(),
            &mut |_| {},
        );
        assert_eq!(outcome, Outbound::Sealed);
        let to = given(Offload::NONE, &syn(own, guest[family], 1460)).remove(0);
        let short = given(Offload::NONE, &syn(own, guest[family], 500)).remove(0);
        assert_eq!(
            [&from, &to, &short].map(|syn| size_of(syn)),
            [size, size, 500]
        );
        assert!([&from, &to, &short].iter().all(|syn| verifies(syn)));
    }
}
