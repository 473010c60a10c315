//! `[inbound]`: what other members may reach on this machine, whatever the access policy allows.

use serde::de::{Deserializer, Error};
use serde::{Deserialize, Serialize};

/// Maximum number of entries. One entry can list many ports.
const ENTRIES_MAX: usize = 64;

/// `[inbound]`: the local filter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Inbound {
    /// Each entry is [`Self::PUBLISHED`], [`Self::EVERYTHING`], or one protocol with ports as in the access policy. `None`:
    /// what is published on a public member, and everything on other members.
    #[serde(deserialize_with = "allow")]
    pub allow: Option<Vec<String>>,
}

impl Inbound {
    /// The entry for the services that this machine publishes.
    pub const PUBLISHED: &str = "published";
    /// The entry for all traffic.
    pub const EVERYTHING: &str = "everything";
}

fn allow<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<String>>, D::Error> {
    let list = Vec::<String>::deserialize(input)?;
    let is_valid = list.len() <= ENTRIES_MAX && list.iter().all(|entry| is_entry(entry));
    if is_valid { Ok(Some(list)) } else { Err(Error::custom("invalid entry")) }
}

fn is_entry(entry: &str) -> bool {
    match entry.split_once('/') {
        None => [Inbound::PUBLISHED, Inbound::EVERYTHING, "ping", "icmp", "tcp", "udp"].contains(&entry),
        Some(("proto", number)) => number.parse::<u8>().is_ok(),
        Some(("tcp" | "udp", list)) => list.split(',').all(is_port_range),
        Some(_) => false,
    }
}

fn is_port_range(text: &str) -> bool {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    matches!((first.parse::<u16>(), last.parse::<u16>()), (Ok(first), Ok(last)) if (1..=last).contains(&first))
}
