//! The information that each side of a punch sends to the other: its NAT profile and its addresses.

use super::strategy::has_stable_port;
use crate::distinct;
use crate::limits::{PORT_MIN, TARGETS_MAX};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use wire::address::is_private;
use wire::{Candidate, NatProfile, Ports};

/// One side of a punch, as it describes itself in a punch request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Side {
    /// The behaviour of its NAT.
    pub profile: NatProfile,
    /// Addresses where it may be reached.
    pub candidates: Vec<Candidate>,
    /// Its public address with the latest observed port. If missing, the first public candidate is
    /// used.
    pub public: Option<Candidate>,
    /// The latest port that its NAT assigned, if the ports are sequential.
    pub predicted: Option<u16>,
}

impl Side {
    /// The target of strategies that search for ports: the public address, else the first public
    /// IPv4 candidate, else the first candidate.
    #[must_use]
    pub fn aim(&self) -> Option<SocketAddr> {
        let public = self.candidates.iter().find(|c| scope(c) == Scope::PublicV4);
        self.public
            .or(public.copied())
            .or(self.candidates.first().copied())
            .map(|c| c.socket_address())
    }

    /// Whether a punch would treat both descriptions alike. Behind a NAT with a port per
    /// destination, the latest port changes all the time.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        let outline = |side: &Self| {
            let public = side.public.map(|public| public.socket_address());
            let port = has_stable_port(&side.profile).then(|| public.map(|it| it.port()));
            (public.map(|it| it.ip()), port)
        };
        outline(self) == outline(other) && self.candidates == other.candidates
    }

    /// The range of ports that its NAT may assign.
    pub(crate) fn block(&self) -> RangeInclusive<u16> {
        if let Ports::Block { first, last } = self.profile.ports
            && first <= last
        {
            return first.max(1)..=last.max(1);
        }
        PORT_MIN..=u16::MAX
    }

    /// The step and the latest port of a sequential NAT.
    pub(crate) fn sequence(&self) -> (i16, u16) {
        let step = if let Ports::Sequential { step } = self.profile.ports {
            step
        } else {
            0
        };
        let last = self.predicted.or(self.aim().map(|aim| aim.port()));
        (if step == 0 { 1 } else { step }, last.unwrap_or(PORT_MIN))
    }

    fn has_ipv6(&self) -> bool {
        self.candidates
            .iter()
            .any(|candidate| scope(candidate) == Scope::PublicV6)
    }
}

/// Whether both sides have the same public address, and are therefore behind the same NAT.
fn same_nat(ours: &Side, theirs: &Side) -> bool {
    let public = |side: &Side| side.public.map(|public| public.socket_address().ip());
    public(ours).is_some() && public(ours) == public(theirs)
}

/// Whether a path exists that does not depend on the NATs: a common LAN, or IPv6.
pub(crate) fn has_lan_or_ipv6_path(ours: &Side, theirs: &Side) -> bool {
    same_nat(ours, theirs) || (ours.has_ipv6() && theirs.has_ipv6())
}

/// The peer's candidates without duplicates, best first; bounded. IPv6 comes first, but behind the
/// same NAT the LAN precedes it.
pub(crate) fn targets(ours: &Side, theirs: &Side) -> Vec<SocketAddr> {
    let same = same_nat(ours, theirs);
    let rank = |candidate: &Candidate| match scope(candidate) {
        Scope::Private if same => 0,
        Scope::PublicV6 => 1,
        Scope::PublicV4 => 2,
        Scope::Private => 3,
    };
    let mut candidates = distinct(
        theirs.public.iter().chain(&theirs.candidates).copied(),
        usize::MAX,
    );
    candidates.sort_by_key(rank);
    candidates
        .iter()
        .take(TARGETS_MAX)
        .map(Candidate::socket_address)
        .collect()
}

/// The targets that are left to plain probes while another strategy searches the ports of the
/// peer's main address.
pub(crate) fn targets_beside(ours: &Side, theirs: &Side) -> Vec<SocketAddr> {
    let aim = theirs.aim().map(|aim| aim.ip());
    targets(ours, theirs)
        .into_iter()
        .filter(|target| Some(target.ip()) != aim)
        .collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Private,
    PublicV4,
    PublicV6,
}

fn scope(candidate: &Candidate) -> Scope {
    match candidate.socket_address().ip() {
        ip if is_private(ip) => Scope::Private,
        IpAddr::V4(_) => Scope::PublicV4,
        IpAddr::V6(_) => Scope::PublicV6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(text: &str) -> Candidate {
        Candidate::new(text.parse().unwrap()).unwrap()
    }

    fn side(public: &str, candidates: &[&str]) -> Side {
        Side {
            candidates: candidates.iter().map(|text| candidate(text)).collect(),
            public: Some(candidate(public)),
            ..Side::default()
        }
    }

    fn order(ours: &Side, theirs: &Side) -> Vec<String> {
        targets(ours, theirs)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn behind_the_same_nat_the_lan_comes_first_and_the_hairpin_last() {
        let ours = side("203.0.113.1:1", &["192.168.1.2:7"]);
        let theirs = side(
            "203.0.113.1:2",
            &["[2001:db8::2]:7", "203.0.113.1:2", "192.168.1.3:7"],
        );
        assert!(same_nat(&ours, &theirs));
        assert_eq!(
            order(&ours, &theirs),
            ["192.168.1.3:7", "[2001:db8::2]:7", "203.0.113.1:2"]
        );
    }

    #[test]
    fn behind_different_nats_ipv6_comes_first_and_the_lan_last() {
        let ours = side("203.0.113.9:1", &["192.168.1.2:7"]);
        let theirs = side(
            "203.0.113.1:2",
            &["100.64.0.1:7", "[2001:db8::2]:7", "[fd00::1]:7"],
        );
        assert!(!same_nat(&ours, &theirs));
        assert_eq!(
            order(&ours, &theirs),
            [
                "[2001:db8::2]:7",
                "203.0.113.1:2",
                "100.64.0.1:7",
                "[fd00::1]:7"
            ]
        );
        assert_eq!(targets_beside(&ours, &theirs).len(), 3);
        assert!(
            !has_lan_or_ipv6_path(&ours, &theirs),
            "IPv6 must not count if only the peer has it"
        );
    }

    #[test]
    fn targets_are_bounded() {
        let many: Vec<String> = (1..100)
            .map(|host| format!("198.51.100.{host}:7"))
            .collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert_eq!(
            targets(&Side::default(), &side("203.0.113.1:2", &many)).len(),
            TARGETS_MAX
        );
    }

    #[test]
    fn aims_at_the_reflexive_address_or_else_a_public_candidate() {
        let mut theirs = side("10.0.0.1:5", &["192.168.1.2:7", "198.51.100.1:7"]);
        assert_eq!(theirs.aim(), Some("10.0.0.1:5".parse().unwrap()));
        theirs.public = None;
        assert_eq!(theirs.aim(), Some("198.51.100.1:7".parse().unwrap()));
    }
}
