//! Finds the IP packet in a frame of a virtual wire. Wires carry anything; only offload needs to
//! know the content.

use crate::packet::Packet;

/// Length of an Ethernet header without VLAN tags, in bytes.
pub const ETHERNET_LENGTH: usize = 14;
/// Length of a VLAN tag, in bytes.
const VLAN_LENGTH: usize = 4;
/// Length of an Ethernet header with two VLAN tags (IEEE 802.1ad), in bytes.
pub const LINK_LENGTH_MAX: usize = ETHERNET_LENGTH + 2 * VLAN_LENGTH;

/// The length of the link header, and the IP packet after it. `None` unless one packet fills the
/// rest of the frame.
#[must_use]
pub fn ip_packet(frame: &[u8], is_ethernet: bool) -> Option<(usize, Packet)> {
    let link = if is_ethernet { link_length(frame)? } else { 0 };
    let packet = Packet::parse(&frame[link..]).ok()?;
    (link + packet.length == frame.len()).then_some((link, packet))
}

fn link_length(frame: &[u8]) -> Option<usize> {
    for length in (ETHERNET_LENGTH..=LINK_LENGTH_MAX).step_by(VLAN_LENGTH) {
        // The EtherType, and the byte with the IP version.
        match frame.get(length - 2..=length)? {
            [0x08, 0x00, 0x40..=0x4f] | [0x86, 0xdd, 0x60..=0x6f] => return Some(length),
            [0x81, 0x00, _] | [0x88, 0xa8, _] => {}
            _ => break,
        }
    }
    None
}

/// Like [`crate::icmp::too_big`], for a frame. The report seems to come from the frame's
/// destination.
#[must_use]
pub fn too_big(frame: &[u8], is_ethernet: bool, mtu: u16) -> Option<Vec<u8>> {
    let (link, packet) = ip_packet(frame, is_ethernet)?;
    let report = crate::icmp::too_big(&frame[link..], packet.destination, mtu)?;
    Some(if is_ethernet {
        [&frame[6..12], &frame[..6], &frame[12..link], &report].concat()
    } else {
        report
    })
}
