//! Every dropped packet or message has a reason and is counted.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// Why a packet, datagram or message was dropped.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum DropReason {
            $($(#[$doc])* $name,)*
        }

        const TEXTS: &[&str] = &[$($text),*];

        impl DropReason {
            /// Name of the counter.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                TEXTS[self as usize]
            }
        }
    };
}

reasons! {
    /// A datagram of an unauthenticated sender, or of another protocol.
    Unknown = "unknown_datagram",
    /// A handshake message from a sender that does not know a network secret or an invite.
    BadMac1 = "bad_mac1",
    /// An encrypted datagram for an unknown session, which may have expired.
    NoSession = "no_session",
    /// An encrypted datagram with an invalid tag.
    Forged = "forged",
    /// An encrypted datagram that arrived before, or is too old.
    Replayed = "replayed",
    /// The inner packet is not a valid IP packet, or has an address that is not allowed.
    MalformedPacket = "malformed_packet",
    /// The inner source does not belong to the peer that sent the packet.
    SourceCheck = "source_check",
    /// The inner destination is not ours.
    Destination = "destination",
    /// The access policy does not allow the packet. Rules only allow, so the default of this
    /// document has decided.
    Policy = "policy:access.toml",
    /// The inbound filter of this machine does not allow the packet.
    InboundFilter = "inbound_filter",
    /// A multicast or broadcast packet that the mesh does not carry: the setting is off, or this
    /// kind never crosses.
    Multicast = "multicast",
    /// This node or a peer exceeded the rate for broadcast and multicast.
    BroadcastBudget = "broadcast_budget",
    /// A packet from this host or from a guest, with a source address that is not behind that port.
    ForeignSource = "foreign_source",
    /// No node owns the destination.
    NoRoute = "no_route",
    /// The peer did not respond while packets were staged for it.
    PeerOffline = "peer_offline",
    /// Too many packets are staged.
    StagedFull = "staged_full",
    /// A shaped packet has waited for too long, or its peer's memory is full. The drop tells its
    /// sender to slow down.
    Queue = "queue",
    /// The queue to the Node is full.
    SlowPathFull = "slow_path_full",
    /// Too many handshakes.
    HandshakeFlood = "handshake_flood",
    /// A handshake message that arrived before or too late, or whose contents are invalid.
    Handshake = "handshake",
    /// An invalid credential.
    Credential = "credential",
    /// A message of a revoked node, or one with an expired credential.
    Revoked = "revoked",
    /// A member that has no protocol revision in common with us.
    Revision = "revision",
    /// An invalid or unexpected control message.
    Control = "control_message",
    /// A record that is invalid or exceeds its owner's quota.
    Record = "record",
    /// A new credential that an admin signed for a node whose credential the root key has signed.
    Authority = "authority",
    /// An invalid enrolment message.
    Enrolment = "enrolment",
    /// An address record that is invalid, outdated, or an unsolicited reply.
    AddressRecord = "address_record",
    /// Too many address records.
    AddressRecordFlood = "address_record_flood",
    /// A datagram for an unknown circuit, which may have been closed.
    NoCircuit = "no_circuit",
    /// A member exceeded its budget for relayed traffic.
    HopBudget = "hop_budget",
    /// A member exceeded its budget for traffic to or from the internet through this exit.
    ExitBudget = "exit_budget",
    /// A duplicate of a datagram that we have already relayed.
    RelayDuplicate = "relay_duplicate",
    /// A packet that is too long for the path. Its sender received an ICMP error.
    TooBig = "too_big",
    /// A WireGuard message that belongs to no guest, is invalid, or exceeds the limit.
    Guest = "guest",
    /// A packet for a guest that is offline.
    GuestOffline = "guest_offline",
    /// A packet for a wire that has no end here for its sender, or whose end has no device.
    NoVwire = "no_wire",
    /// The operating system did not accept a datagram or a packet.
    SendError = "send_error",
}

/// Drop counters of a node, shared with the workers.
#[derive(Debug)]
pub struct Drops([AtomicU64; TEXTS.len()]);

impl Default for Drops {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; TEXTS.len()])
    }
}

impl Drops {
    pub fn count(&self, reason: DropReason) {
        self.0[reason as usize].fetch_add(1, Relaxed);
    }

    /// Number of drops for a reason.
    #[must_use]
    pub fn of(&self, reason: DropReason) -> u64 {
        self.0[reason as usize].load(Relaxed)
    }

    /// All counters, by name.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        TEXTS
            .iter()
            .zip(&self.0)
            .map(|(text, count)| (*text, count.load(Relaxed)))
    }

    /// All counters that are not zero, by name.
    pub fn counted(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.all().filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_counted_by_reason() {
        let drops = Drops::default();
        drops.count(DropReason::SendError);
        drops.count(DropReason::BadMac1);
        drops.count(DropReason::BadMac1);
        assert_eq!(
            drops.counted().collect::<Vec<_>>(),
            [("bad_mac1", 2), ("send_error", 1)]
        );
        assert_eq!(drops.of(DropReason::BadMac1), 2);
        assert_eq!(drops.all().count(), TEXTS.len());
    }
}
