//! Chooses the hole punching strategy from the NAT profiles of both sides.
//!
//! Each side calls the same function with the profiles swapped and gets the matching half. The
//! result must therefore depend only on information that both sides have.

use super::side::{Side, has_lan_or_ipv6_path};
use crate::limits::{
    BIRTHDAY_PORTS, BIRTHDAY_PORTS_WIDE, BLOCK_PRODUCT, BLOCK_PRODUCT_WEAK, PORT_MIN,
    REPEAT_INTERVAL, SEQUENCE_SOCKETS,
};
use std::fmt;
use std::time::Duration;
use wire::{Dependence, NatProfile, Ports};

/// A hole punching strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strategy {
    /// Both sides probe each other's candidates, and answer probes from unexpected addresses with
    /// probes in return.
    Plain,
    /// Both sides first open their own NAT with packets that never reach the other one.
    LowTtl,
    /// The NAT of one side assigns sequential ports: the other side tries the next ones.
    Sequential(Role),
    /// Both NATs assign sequential ports: each side aims many sockets at one future port.
    BothSequential,
    /// One NAT assigns unpredictable ports: that side opens many mappings, and the other tries many
    /// ports.
    Birthday {
        /// Our role.
        role: Role,
        /// Number of ports to try.
        ports: u16,
    },
    /// Both NATs assign ports from small blocks: both sides try many ports from several sockets.
    BlockBirthday {
        /// Number of probes that each side sends.
        probes: u16,
    },
    /// No direct path is possible; packets are relayed.
    Hopeless(Reason),
}

/// Our half of a strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Our ports are unpredictable: we open mappings towards the peer.
    Opens,
    /// We search for the peer's port.
    Sprays,
}

/// Why two sides cannot meet directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Both NATs assign random ports, or use blocks that are too large.
    BothRandom,
    /// One NAT assigns sequential ports, the other random ones or ones from a large block.
    SequentialAndRandom,
    /// Both NATs assign a port per remote address.
    BothByAddress,
}

impl Strategy {
    /// Whether it opens many sockets or sends hundreds of packets. A node runs only one such
    /// attempt at a time.
    #[must_use]
    pub fn is_hard(&self) -> bool {
        match self {
            Self::Plain | Self::LowTtl | Self::Sequential(_) | Self::Hopeless(_) => false,
            Self::BothSequential | Self::Birthday { .. } | Self::BlockBirthday { .. } => true,
        }
    }
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain => f.write_str("plain"),
            Self::LowTtl => f.write_str("low TTL first"),
            Self::Sequential(Role::Opens) => f.write_str("our port sequence"),
            Self::Sequential(Role::Sprays) => f.write_str("the peer's port sequence"),
            Self::BothSequential => write!(f, "both port sequences, {SEQUENCE_SOCKETS} sockets"),
            Self::Birthday {
                role: Role::Opens,
                ports,
            } => {
                write!(f, "birthday search by the peer, {ports} ports")
            }
            Self::Birthday {
                role: Role::Sprays,
                ports,
            } => write!(f, "birthday search, {ports} ports"),
            Self::BlockBirthday { probes } => {
                write!(f, "birthday search in blocks, {probes} probes")
            }
            Self::Hopeless(reason) => reason.fmt(f),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BothRandom => "both NATs use random ports",
            Self::SequentialAndRandom => "one NAT uses sequential ports, the other random ones",
            Self::BothByAddress => "both NATs use a different port for each address",
        })
    }
}

/// The strategy for two profiles. Unknown properties are assumed to be the most favourable.
pub(super) fn strategy(ours: &NatProfile, theirs: &NatProfile) -> Strategy {
    match (has_stable_port(ours), has_stable_port(theirs)) {
        (true, true) if admits_peer(ours) || admits_peer(theirs) => Strategy::Plain,
        (true, true) => Strategy::LowTtl,
        (false, true) => find_one(ours, theirs, Role::Opens),
        (true, false) => find_one(theirs, ours, Role::Sprays),
        (false, false) => find_both(ours, theirs),
    }
}

/// The escalation level of an attempt. Each level makes more pessimistic assumptions about the same
/// profiles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EscalationLevel {
    /// Trust the profiles, and assume the best of unknown properties. Try a common LAN or IPv6
    /// first if both sides have it.
    Likely,
    /// The same, but assume that unsolicited packets may disturb the mappings of any NAT.
    Opened,
    /// Assume the worst of unknown properties.
    Guarded,
    /// Also try more ports, and do not rely on port sequences.
    Wide,
}

impl EscalationLevel {
    /// All levels, lowest first.
    pub const ALL: [Self; 4] = [Self::Likely, Self::Opened, Self::Guarded, Self::Wide];

    /// Its number in a punch request.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The level with this number in a punch request; `None` if it is unknown.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }
}

#[must_use]
pub fn strategy_on(level: EscalationLevel, ours: &Side, theirs: &Side) -> Strategy {
    let likely = strategy(&ours.profile, &theirs.profile);
    let is_easy = |strategy: Strategy| matches!(strategy, Strategy::Plain | Strategy::LowTtl);
    let guarded = || match strategy(&harden(ours.profile), &harden(theirs.profile)) {
        easy if is_easy(easy) => Strategy::LowTtl,
        hard => hard,
    };
    match level {
        EscalationLevel::Likely if has_lan_or_ipv6_path(ours, theirs) && !is_easy(likely) => {
            Strategy::Plain
        }
        EscalationLevel::Likely => likely,
        EscalationLevel::Opened if has_lan_or_ipv6_path(ours, theirs) || is_easy(likely) => {
            Strategy::LowTtl
        }
        EscalationLevel::Opened => likely,
        EscalationLevel::Guarded => guarded(),
        EscalationLevel::Wide => widen(guarded(), ours, theirs),
    }
}

/// The search of two sides without a common start, and the time that plain probes get before it.
///
/// Two stable ports need a search too if an early datagram has made a NAT assign another one.
#[must_use]
pub fn search_without_start(ours: &Side, theirs: &Side) -> (Strategy, Duration) {
    let birthday = |opens| Strategy::Birthday {
        role: if opens { Role::Opens } else { Role::Sprays },
        ports: BIRTHDAY_PORTS,
    };
    let (strategy, is_needed) = match [ours, theirs].map(|side| has_stable_port(&side.profile)) {
        [true, true] => (birthday(false), false),
        [false, false] => (blocks(&ours.profile.ports, &theirs.profile.ports), true),
        [is_stable, _] => (birthday(!is_stable), true),
    };
    let is_urgent = is_needed && !has_lan_or_ipv6_path(ours, theirs);
    let delay = if is_urgent {
        Duration::ZERO
    } else {
        REPEAT_INTERVAL
    };
    (strategy, delay)
}

/// Whether the peer's NAT is expected to drop our first packets: our port is unpredictable, and the
/// peer's NAT has not been seen to accept unknown ports.
pub(crate) fn is_refused(ours: &NatProfile, theirs: &NatProfile) -> bool {
    let is_open = matches!(
        theirs.filtering,
        Dependence::EndpointIndependent | Dependence::AddressDependent
    );
    !has_stable_port(ours) && !is_open
}

/// Whether all remote endpoints see the same port.
pub(super) fn has_stable_port(profile: &NatProfile) -> bool {
    matches!(
        profile.mapping,
        Dependence::Unknown | Dependence::EndpointIndependent
    )
}

/// Whether the NAT accepts packets from any port of an address to which the node has sent.
fn admits_peer(profile: &NatProfile) -> bool {
    profile.filtering != Dependence::AddressAndPortDependent
}

/// Whether the NAT accepts packets from unknown addresses.
fn admits_unsolicited(profile: &NatProfile) -> bool {
    matches!(
        profile.filtering,
        Dependence::Unknown | Dependence::EndpointIndependent
    )
}

/// Whether the NAT uses one port per remote address and accepts all packets from that address.
fn is_address_dependent(profile: &NatProfile) -> bool {
    profile.mapping == Dependence::AddressDependent
        && profile.filtering == Dependence::AddressDependent
}

/// Only one side's port is unpredictable, so the other side must find it.
fn find_one(hidden: &NatProfile, steady: &NatProfile, role: Role) -> Strategy {
    if admits_peer(steady) || admits_unsolicited(hidden) {
        return Strategy::Plain;
    }
    let is_sequential = matches!(hidden.ports, Ports::Sequential { .. });
    if is_sequential {
        Strategy::Sequential(role)
    } else {
        birthday(hidden, role, BIRTHDAY_PORTS)
    }
}

/// Both sides' ports are unpredictable.
fn find_both(ours: &NatProfile, theirs: &NatProfile) -> Strategy {
    if admits_unsolicited(ours) || admits_unsolicited(theirs) {
        return Strategy::Plain;
    }
    match (is_address_dependent(ours), is_address_dependent(theirs)) {
        // The port from which the other side sends does not matter.
        (true, false) => return birthday(ours, Role::Opens, BIRTHDAY_PORTS),
        (false, true) => return birthday(theirs, Role::Sprays, BIRTHDAY_PORTS),
        (true, true) => return Strategy::Hopeless(Reason::BothByAddress),
        (false, false) => {}
    }
    match (&ours.ports, &theirs.ports) {
        (Ports::Sequential { .. }, Ports::Sequential { .. }) => Strategy::BothSequential,
        (Ports::Sequential { .. }, other) | (other, Ports::Sequential { .. }) => {
            sequence_and_block(other)
        }
        (ours, theirs) => blocks(ours, theirs),
    }
}

fn birthday(hidden: &NatProfile, role: Role, ports: u16) -> Strategy {
    let all = u16::try_from(block_size(&hidden.ports)).unwrap_or(u16::MAX);
    Strategy::Birthday {
        role,
        ports: ports.min(all),
    }
}

/// With `ceil(2·sqrt(a·b))` probes from each side, 98 % of attempts succeed.
fn blocks(ours: &Ports, theirs: &Ports) -> Strategy {
    let product = block_size(ours) * block_size(theirs);
    if product > BLOCK_PRODUCT_WEAK {
        return Strategy::Hopeless(Reason::BothRandom);
    }
    Strategy::BlockBirthday {
        probes: block_probes(product),
    }
}

/// Treats the next `n` ports of the sequential side as its block. With `n` probes from each side
/// into `n` and `b` ports, 63 % of attempts succeed if `n` equals `b`, and 98 % if it is four times
/// `b`.
fn sequence_and_block(block: &Ports) -> Strategy {
    let size = block_size(block);
    if size > u64::from(block_probes(BLOCK_PRODUCT)) {
        return Strategy::Hopeless(Reason::SequentialAndRandom);
    }
    Strategy::BlockBirthday {
        probes: block_probes(4 * size * size),
    }
}

fn block_probes(product: u64) -> u16 {
    let quadruple = 4 * product.min(BLOCK_PRODUCT);
    let root = quadruple.isqrt();
    let root = if root * root < quadruple {
        root + 1
    } else {
        root
    };
    u16::try_from(root).expect("the square root of 32 million fits in a u16")
}

fn block_size(ports: &Ports) -> u64 {
    let Ports::Block { first, last } = ports else {
        return u64::from(u16::MAX - PORT_MIN) + 1;
    };
    u64::from(last.saturating_sub(*first)) + 1
}

fn harden(mut profile: NatProfile) -> NatProfile {
    for class in [&mut profile.mapping, &mut profile.filtering] {
        if *class == Dependence::Unknown {
            *class = Dependence::AddressAndPortDependent;
        }
    }
    profile
}

fn widen(strategy: Strategy, ours: &Side, theirs: &Side) -> Strategy {
    let (Strategy::Sequential(role) | Strategy::Birthday { role, .. }) = strategy else {
        return strategy;
    };
    let hidden = if role == Role::Opens { ours } else { theirs };
    birthday(&hidden.profile, role, BIRTHDAY_PORTS_WIDE)
}

#[cfg(test)]
mod tests;
