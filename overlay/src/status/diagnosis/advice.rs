//! Findings for the user: what a NAT does, why a path is not direct, and how to get a direct one.
//!
//! All functions are pure and depend only on the facts about both ends. They follow the strategies
//! of hole punching (`nat::Escalation`): where these may fail, the user needs a port mapping, IPv6
//! or a relay.

use super::{PathView, Reach};
use component::PeerState;
use nat::Remote;
use problem::{PathAdvice, PathReason};
use wire::{Dependence, Name, NatProfile, Ports};

/// Two blocks of ports can be searched if the product of their sizes is at most this. With 6,000
/// datagrams from each side, 98 of 100 attempts then succeed.
const BLOCKS_PRODUCT_MAX: u64 = 8_000_000;

/// The facts about one end of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Side {
    /// The NAT or firewall in front of it; `None` if unknown.
    pub(super) profile: Option<NatProfile>,
    /// Whether UDP leaves its network.
    pub(super) udp: Reach,
    /// Whether it has a global IPv6 address.
    pub(super) has_ipv6: bool,
    /// Whether its router forwards a port to it.
    pub(super) has_port_mapping: bool,
}

/// All facts that the findings depend on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation<'a> {
    pub(super) peer: &'a Name,
    pub(super) path: &'a PathView,
    pub(super) state: PeerState,
    pub(super) ours: Side,
    pub(super) theirs: Side,
    /// Whether we know an anchor or are one.
    pub(super) has_anchor: bool,
    /// Whether a member accepts TLS on port 443, which even the most restrictive networks allow.
    pub(super) has_web_port: bool,
    /// Number of addresses at which the peer may be dialled.
    pub(super) addresses: usize,
    /// Whether a call through the DHT has had no answer. No NAT can be the cause of that.
    pub(super) is_called: bool,
}

/// Behaviour of a NAT or firewall towards a peer that wants to connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Unknown,
    /// Accepts datagrams from any sender.
    Open,
    /// One mapping for all peers. Accepts answers from any port of an address that was sent to.
    Lenient,
    /// One mapping for all peers. Accepts answers only from the exact address and port that was
    /// sent to.
    Steady,
    /// A different port for each peer, in sequence.
    Stepping,
    /// A different port for each peer, from a block of this size.
    Block(u64),
    /// A different port for each peer, at random.
    Scattered,
}

/// Prospects of a direct path between two classes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Prospects {
    Unknown,
    /// Works as soon as both ends send.
    Plain,
    /// Usually works after a search for the port.
    Search,
    /// No search is long enough.
    Hopeless,
}

fn class(profile: &NatProfile) -> Class {
    match (profile.filtering, profile.mapping, profile.ports) {
        (Dependence::EndpointIndependent, _, _) => Class::Open,
        (_, Dependence::Unknown, _) => Class::Unknown,
        (Dependence::AddressDependent, Dependence::EndpointIndependent, _) => Class::Lenient,
        (_, Dependence::EndpointIndependent, _) => Class::Steady,
        (_, _, Ports::Sequential { .. }) => Class::Stepping,
        (_, _, Ports::Block { first, last }) => Class::Block(u64::from(last.abs_diff(first)) + 1),
        (_, _, Ports::Unknown | Ports::Preserved | Ports::Fixed | Ports::Random) => {
            Class::Scattered
        }
    }
}

fn class_of(side: &Side) -> Class {
    if side.has_port_mapping {
        Class::Open
    } else {
        side.profile.as_ref().map_or(Class::Unknown, class)
    }
}

fn prospects(ours: &Side, theirs: &Side) -> Prospects {
    if ours.has_ipv6 && theirs.has_ipv6 {
        return Prospects::Plain;
    }
    match (class_of(ours), class_of(theirs)) {
        (Class::Open, _) | (_, Class::Open) => Prospects::Plain,
        (Class::Unknown, _) | (_, Class::Unknown) => Prospects::Unknown,
        (Class::Lenient, _) | (_, Class::Lenient) | (Class::Steady, Class::Steady) => {
            Prospects::Plain
        }
        (Class::Steady, _) | (_, Class::Steady) | (Class::Stepping, Class::Stepping) => {
            Prospects::Search
        }
        (Class::Block(a), Class::Block(b)) if a * b <= BLOCKS_PRODUCT_MAX => Prospects::Search,
        (
            Class::Stepping | Class::Block(_) | Class::Scattered,
            Class::Stepping | Class::Block(_) | Class::Scattered,
        ) => Prospects::Hopeless,
    }
}

impl Situation<'_> {
    fn prospects(&self) -> Prospects {
        if self.is_called {
            Prospects::Unknown
        } else {
            prospects(&self.ours, &self.theirs)
        }
    }
}

/// Describes a NAT or firewall.
#[must_use]
pub fn describe_nat(profile: &NatProfile) -> &'static str {
    match (class(profile), profile.translates) {
        (Class::Unknown, true) => "a NAT whose behaviour is not known yet",
        (Class::Unknown, false) => "not known yet",
        (Class::Open, true) => "a NAT that accepts packets from any sender",
        (Class::Open, false) => "none: any machine can connect directly",
        (Class::Lenient | Class::Steady, true) => {
            "a NAT with one port for all peers: direct paths are easy"
        }
        (Class::Lenient | Class::Steady, false) => {
            "peers see this machine's own address: direct paths are easy"
        }
        (Class::Stepping, _) => {
            "a NAT with a different port for every peer, in sequence: direct paths need some \
             guessing"
        }
        (Class::Block(_), _) => {
            "a NAT with a different port for every peer, from a block: direct paths need a long \
             search"
        }
        (Class::Scattered, _) => {
            "a NAT with a different random port for every peer: direct paths are only possible to \
             peers with an easier NAT"
        }
    }
}

/// Explains the current path.
pub(super) fn reason(situation: &Situation<'_>) -> PathReason {
    let Situation {
        peer,
        path,
        state,
        ours,
        theirs,
        addresses,
        is_called,
        ..
    } = *situation;
    let peer = peer.to_string();

    match path {
        _ if state == PeerState::Revoked => return PathReason::PeerRemoved { peer },
        PathView::Direct {
            remote: Remote::Stream(_),
        } => return PathReason::Stream,
        PathView::Direct { .. } => return PathReason::Direct,
        PathView::None if addresses == 0 => return PathReason::AddressUnknown { peer },
        PathView::None | PathView::Via { .. } => {}
    }

    if ours.udp == Reach::Blocked {
        return PathReason::UdpBlockedHere;
    }
    if theirs.udp == Reach::Blocked {
        return PathReason::UdpBlockedThere { peer };
    }

    match situation.prospects() {
        Prospects::Hopeless => PathReason::HardNats,
        Prospects::Unknown | Prospects::Plain | Prospects::Search if *path == PathView::None => {
            PathReason::Unanswered {
                peer,
                addresses,
                is_called,
            }
        }
        Prospects::Unknown => PathReason::NatsUnknown,
        Prospects::Search => PathReason::PortSearch,
        Prospects::Plain => PathReason::StillTrying,
    }
}

/// Ways to get a direct path, or any path at all. Each is sufficient. Empty if the path is direct
/// or will become direct without help.
pub(super) fn advise(situation: &Situation<'_>) -> Vec<PathAdvice> {
    let Situation {
        path,
        state,
        ours,
        theirs,
        has_anchor,
        has_web_port,
        ..
    } = *situation;
    let peer = || situation.peer.to_string();

    if state == PeerState::Revoked {
        return vec![PathAdvice::Readmit];
    }
    if matches!(
        path,
        PathView::Direct {
            remote: Remote::Udp { .. }
        }
    ) {
        return vec![];
    }

    let mut advice = vec![];
    let is_stream = matches!(path, PathView::Direct { .. });
    if ours.udp == Reach::Blocked {
        advice.push(PathAdvice::AllowUdpHere);
    }
    if theirs.udp == Reach::Blocked {
        advice.push(PathAdvice::AllowUdpThere { peer: peer() });
    }
    if is_stream && advice.is_empty() {
        advice.push(PathAdvice::AllowUdpOnBoth { peer: peer() });
    }
    if !advice.is_empty() {
        // Nothing else can help while UDP does not get out.
        return advice;
    }

    let prospects = situation.prospects();
    let is_unanswered = *path == PathView::None && prospects != Prospects::Hopeless;
    if is_unanswered {
        advice.push(PathAdvice::CheckPeer { peer: peer() });
    }
    if matches!(prospects, Prospects::Hopeless | Prospects::Search) {
        advice.push(PathAdvice::ForwardPort);
        advice.push(match (ours.has_ipv6, theirs.has_ipv6) {
            (true, _) => PathAdvice::EnableIpv6There { peer: peer() },
            (false, true) => PathAdvice::EnableIpv6Here { peer: peer() },
            (false, false) => PathAdvice::EnableIpv6OnBoth,
        });
    }
    if is_unanswered && !has_web_port {
        advice.push(PathAdvice::SetStreamUrl);
    }

    let needs_anchor = *path == PathView::None || prospects == Prospects::Unknown;
    if needs_anchor && !has_anchor {
        advice.push(PathAdvice::AddAnchor);
    }

    advice
}

#[cfg(test)]
mod tests;
