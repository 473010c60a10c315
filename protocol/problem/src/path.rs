//! The findings of `why`: the reason for the path to a peer, and the ways to a better one.
//!
//! The name of a variant is its code in a [`Notice`](crate::Notice): never rename it or its fields.

use std::fmt;

use serde::Serialize;

use crate::Problem;

/// What a metered link changes for a path.
const SAVING: &str = "so no packet is sent twice, and an unused session may end";

/// Why the path to a peer is as it is. Its `Display` is one sentence without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum PathReason {
    /// The path is direct.
    Direct,
    /// The path is a TCP connection, because UDP is blocked.
    Stream,
    /// The peer is no longer a member.
    PeerRemoved { peer: String },
    /// The peer has no protocol revision in common with this machine. `status` has the details.
    Incompatible {
        #[serde(skip)]
        problem: Problem,
    },
    /// No address of the peer is known.
    AddressUnknown { peer: String },
    /// The peer answers at none of its addresses, and perhaps to no call through the DHT.
    Unanswered {
        peer: String,
        addresses: usize,
        is_called: bool,
    },
    /// This machine's network blocks UDP.
    UdpBlockedHere,
    /// The peer's network blocks UDP.
    UdpBlockedThere { peer: String },
    /// The behaviour of the NATs is not known yet.
    NatsUnknown,
    /// The port of one NAT must be found by trying.
    PortSearch,
    /// Neither side can predict the other's port.
    HardNats,
    /// No obstacle is known.
    StillTrying,
    /// Packets take a detour, because the usual path loses probes.
    DetourForLoss { percent: u32 },
    /// Packets take a detour, because the usual path is slow.
    DetourForDelay { round_trip_ms: u64 },
    /// Packets take a detour, because the usual path has stopped answering.
    DetourForStall,
    /// Packets are spread over this many uplinks.
    CombinedUplinks { count: usize },
    /// The path is a TCP connection, because UDP has delivered less than half as much.
    UdpThrottled { udp_kbit_per_s: u64 },
    /// The same, as the peer has measured it.
    UdpThrottledFromPeer { peer: String },
    /// This machine has set `stream.force`.
    StreamForcedHere,
    /// The peer has set `stream.force`.
    StreamForcedThere { peer: String },
    /// The path leaves through an uplink that the system does not prefer.
    BackupUplink,
    /// This machine is on a metered link.
    MeteredHere,
    /// The peer is on a metered link.
    MeteredThere { peer: String },
}

/// A way to get a direct path, or any path at all. Its `Display` is one sentence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum PathAdvice {
    /// Let the peer join again.
    Readmit,
    /// Upgrade the side with the lower revision.
    Upgrade {
        #[serde(skip)]
        problem: Problem,
    },
    /// Check that the peer runs.
    CheckPeer { peer: String },
    /// Allow UDP on this machine's network.
    AllowUdpHere,
    /// Allow UDP on the peer's network.
    AllowUdpThere { peer: String },
    /// Allow UDP on both networks.
    AllowUdpOnBoth { peer: String },
    /// Map or forward a port on one router.
    ForwardPort,
    /// Enable IPv6 on this machine.
    EnableIpv6Here { peer: String },
    /// Enable IPv6 on the peer.
    EnableIpv6There { peer: String },
    /// Enable IPv6 on both machines.
    EnableIpv6OnBoth,
    /// Accept streams on a member.
    SetStreamUrl,
    /// Run a member that is reachable from outside.
    AddAnchor,
}

impl fmt::Display for PathReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct => f.write_str("the path is direct"),
            Self::Stream => f.write_str("UDP is blocked, so datagrams use a TCP connection"),
            Self::PeerRemoved { peer } => write!(f, "{peer} was removed from the network"),
            Self::Incompatible { problem } => {
                f.write_str(problem.describe().summary.trim_end_matches('.'))
            }
            Self::AddressUnknown { peer } => write!(f, "no address of {peer} is known yet"),
            Self::Unanswered {
                peer,
                is_called: true,
                ..
            } => {
                write!(
                    f,
                    "{peer} answers neither at a known address nor through the DHT"
                )
            }
            Self::Unanswered {
                peer, addresses: 1, ..
            } => {
                write!(f, "{peer} does not answer at its only known address")
            }
            Self::Unanswered {
                peer, addresses, ..
            } => {
                write!(
                    f,
                    "{peer} does not answer at any of its {addresses} known addresses"
                )
            }
            Self::UdpBlockedHere => f.write_str("this machine's network blocks UDP"),
            Self::UdpBlockedThere { peer } => write!(f, "{peer}'s network blocks UDP"),
            Self::NatsUnknown => {
                f.write_str("the behaviour of the NATs on both sides is not known yet")
            }
            Self::PortSearch => f.write_str(
                "one of the NATs uses a different port for every peer, which has to be found by \
                 trying",
            ),
            Self::HardNats => f.write_str(
                "the NATs on both sides use a different port for every peer, and neither side can \
                 predict the other's",
            ),
            Self::StillTrying => {
                f.write_str("no obstacle is known, and a direct path is still being tried")
            }
            Self::DetourForLoss { percent } => write!(
                f,
                "the usual path lost {percent} % of the probes, so packets take a detour"
            ),
            Self::DetourForDelay { round_trip_ms } => write!(
                f,
                "the usual path has a round trip of {round_trip_ms} ms, so packets take a shorter \
                 one"
            ),
            Self::DetourForStall => f.write_str("the usual path has stopped answering"),
            Self::CombinedUplinks { count } => {
                write!(f, "packets are spread over {count} combined uplinks")
            }
            Self::UdpThrottled { udp_kbit_per_s } => write!(
                f,
                "UDP delivered only {udp_kbit_per_s} kbit/s, so datagrams use a TCP connection \
                 that is at least twice as fast"
            ),
            Self::UdpThrottledFromPeer { peer } => write!(
                f,
                "UDP from {peer} is throttled, so datagrams use a TCP connection that is at least \
                 twice as fast"
            ),
            Self::StreamForcedHere => {
                f.write_str("`stream.force` is set on this machine, so it uses only TCP")
            }
            Self::StreamForcedThere { peer } => {
                write!(f, "`stream.force` is set on {peer}, so it uses only TCP")
            }
            Self::BackupUplink => f.write_str(
                "this machine's preferred route does not reach the peer, so packets use another \
                 uplink",
            ),
            Self::MeteredHere => write!(f, "this machine is on a metered link, {SAVING}"),
            Self::MeteredThere { peer } => write!(f, "{peer} is on a metered link, {SAVING}"),
        }
    }
}

impl fmt::Display for PathAdvice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Readmit => f.write_str(
                "To readmit it, run `hopmesh leave` there, then `hopmesh join` with a new invite.",
            ),
            Self::Upgrade { problem } => f.write_str(&problem.describe().remedy),
            Self::CheckPeer { peer } => write!(
                f,
                "Check that {peer} is up and connected to a network: run `hopmesh status` there."
            ),
            Self::AllowUdpHere => f.write_str("Allow outgoing UDP on this machine's network."),
            Self::AllowUdpThere { peer } => write!(f, "Allow outgoing UDP on {peer}'s network."),
            Self::AllowUdpOnBoth { peer } => {
                write!(
                    f,
                    "Allow UDP between this machine and {peer}, on both networks."
                )
            }
            Self::ForwardPort => f.write_str(
                "If one of the two stays in one place, turn on UPnP, PCP or NAT-PMP on its router, \
                 or forward a UDP port to it and add that to `addresses.advertise`.",
            ),
            Self::EnableIpv6Here { peer } => {
                write!(f, "Enable IPv6 on this machine; {peer} already has it.")
            }
            Self::EnableIpv6There { peer } => {
                write!(f, "Enable IPv6 on {peer}; this machine already has it.")
            }
            Self::EnableIpv6OnBoth => f.write_str("Enable IPv6 on both machines."),
            Self::SetStreamUrl => f.write_str(
                "If one of the two networks only allows web traffic, set `stream.url` on a \
                 machine that is reachable from outside.",
            ),
            Self::AddAnchor => f.write_str(
                "Keep one machine running that is reachable from outside, with a public address or a \
                 forwarded UDP port: it automatically becomes an anchor that helps the others to \
                 connect.",
            ),
        }
    }
}
