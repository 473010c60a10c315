//! Makes packets to a guest fit its tunnel.

use super::Outbound;
use crate::drops::DropReason;
use crate::fit::{Form, fit};
use crate::session::PlaintextKind;
use nat::Mtu;
use wire::mss::{clamp_mss, is_syn};
use wire::offload::Offload;
use wire::packet::Packet;
use wire::transport::Transport;

/// Longest packet in a guest's tunnel, in bytes. This is the minimum MTU of IPv6 (RFC 8200 section
/// 5), so it works on any mobile network.
pub const GUEST_MTU: u16 = 1280;

const MTU: Mtu = Mtu {
    length: GUEST_MTU,
    is_measured: true,
    is_narrow: false,
};

/// Passes a packet for a guest to `each`, as packets that fit its tunnel and have checksums.
///
/// # Errors
/// The ICMP error for the sender, or the reason for dropping the packet.
pub fn for_guest(
    offload: Offload,
    packet: &mut [u8],
    mut each: impl FnMut(&[u8]),
) -> Result<(), Outbound> {
    let malformed = Outbound::Drop(DropReason::MalformedPacket);
    let Ok(parsed) = Packet::parse(packet) else {
        return Err(malformed);
    };

    // A lower MSS makes the guest send segments that fit the tunnel too.
    if is_syn(&parsed, packet) {
        clamp_mss(&parsed, packet, GUEST_MTU, offload.checksum.is_none());
    }

    // WireGuard cannot mark a checksum as left out, so the guest must get complete ones.
    match fit(offload, parsed, packet, MTU.into())? {
        Form::Whole(kind) => {
            if kind == PlaintextKind::ChecksumOffloaded {
                sum(packet);
            }
            each(packet);
        }
        Form::Segments(split) => {
            for number in 0..split.count() {
                let mut part = vec![0; split.length(number)];
                split.write(number, packet, &mut part);
                sum(&mut part);
                each(&part);
            }
        }
        Form::Fragments(fragments) => {
            for number in 0..fragments.count() {
                let mut part = vec![0; fragments.length(number)];
                fragments.write(number, packet, &mut part);
                each(&part);
            }
        }
    }
    Ok(())
}

/// Computes a TCP or UDP checksum that was left out.
pub fn sum(packet: &mut [u8]) {
    if let Ok(parsed) = Packet::parse(packet)
        && let Some(transport) = Transport::of(&parsed, packet)
    {
        transport.complete(&parsed, packet);
    }
}
