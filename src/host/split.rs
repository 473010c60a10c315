//! Split tunnelling: only some destinations use the exit, or all except some.
//!
//! ```text
//! DNS response for a listed domain ──▶ save its addresses ──▶ kill switch, routes ──▶ the program gets the response
//! ```
//!
//! The addresses stay far longer than their TTL, because connections do.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use minicbor::{Decode, Encode};
use platform::host::{ExitScope, Zone};
use wire::address::is_internet;

use super::RequestError;
use crate::store::{StateDirectory, StateFile};

/// Programs keep their connections and their caches while the node restarts.
const LEARNED: StateFile = StateFile::rebuildable("exit-addresses");
/// Maximum number of prefixes and domains in a list.
const ENTRIES_MAX: usize = 1024;
/// Maximum number of addresses of the listed domains. The oldest gives way.
const ADDRESSES_MAX: usize = 4096;
/// An address is forgotten this many seconds after its latest response.
const ADDRESS_LIFE_S: u64 = 24 * 3600;
/// The time of that response is renewed at this interval, because each renewal writes the file.
const RENEWAL_S: u64 = 3600;

/// The destinations that use the exit. The default is all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Split {
    /// Whether only the entries use the exit. Otherwise all others do.
    #[n(0)]
    is_only: bool,
    /// Prefixes, and domains in lower case without a final dot.
    #[n(1)]
    entries: Vec<String>,
}

impl Split {
    /// Parses two lists of prefixes, addresses and domains, at most one of which may have any.
    ///
    /// # Errors
    /// [`RequestError::InvalidSplit`].
    pub fn parse(only: &[String], except: &[String]) -> Result<Self, RequestError> {
        let invalid = |reason: String| Err(RequestError::InvalidSplit(reason));
        if !only.is_empty() && !except.is_empty() {
            return invalid(
                "name the destinations that use the exit or those that do not, but not both"
                    .to_owned(),
            );
        }
        if only.len() + except.len() > ENTRIES_MAX {
            return invalid(format!(
                "there can be at most {ENTRIES_MAX} destinations: use wider prefixes or domains"
            ));
        }

        let is_only = !only.is_empty();
        let entries = only
            .iter()
            .chain(except)
            .map(|text| parse_entry(text, is_only));
        match entries.collect() {
            Ok(entries) => Ok(Self { is_only, entries }),
            Err(reason) => invalid(reason),
        }
    }

    /// The only destinations that use the exit; empty if there is no such limit.
    #[must_use]
    pub fn only(&self) -> &[String] {
        if self.is_only { &self.entries } else { &[] }
    }

    /// The destinations that bypass the exit.
    #[must_use]
    pub fn except(&self) -> &[String] {
        if self.is_only { &[] } else { &self.entries }
    }

    pub(super) fn is_only(&self) -> bool {
        self.is_only
    }

    pub(super) fn domains(&self) -> Vec<String> {
        let is_domain = |entry: &&String| entry.parse::<IpNet>().is_err();
        self.entries.iter().filter(is_domain).cloned().collect()
    }

    /// Whether the addresses of an earlier list may stay. Programs still use them, so they do unless
    /// they could bypass the exit against the owner's wish.
    pub(super) fn may_keep_addresses_of(&self, earlier: &Self) -> bool {
        let domains = self.domains();
        let is_listed = |domain: &String| domains.contains(domain);
        match (earlier.is_only, self.is_only) {
            (_, true) => earlier.domains().iter().any(is_listed),
            (false, false) => earlier.domains().iter().all(is_listed),
            (true, false) => false,
        }
    }

    /// The listed prefixes, and the addresses that the listed domains have had.
    pub(super) fn scope(&self, learned: &Learned) -> ExitScope {
        let listed = self.entries.iter().filter_map(|entry| entry.parse().ok());
        let prefixes = listed.chain(learned.addresses().map(IpNet::from)).collect();
        if self.is_only {
            ExitScope::Only(prefixes)
        } else {
            ExitScope::Except(prefixes)
        }
    }
}

/// Returns the entry in its usual form, or what is wrong with it.
fn parse_entry(text: &str, is_only: bool) -> Result<String, String> {
    let address = text.parse::<IpAddr>().map(IpNet::from);
    let Ok(prefix) = address.or_else(|_| text.parse::<IpNet>()) else {
        let domain = text
            .trim_start_matches("*.")
            .trim_end_matches('.')
            .to_ascii_lowercase();
        let is_numeric = domain
            .rsplit('.')
            .next()
            .is_some_and(|last| last.parse::<u32>().is_ok());
        if is_numeric || Zone::new(&domain).is_none() {
            return Err(format!(
                "{text:?} is neither a prefix nor a domain: expected one like 203.0.113.0/24 or example.org"
            ));
        }
        return Ok(domain);
    };

    if prefix.trunc() != prefix {
        return Err(format!("{prefix} has host bits: use {}", prefix.trunc()));
    }
    if prefix.prefix_len() == 0 && !is_only {
        return Err(format!(
            "{prefix} would leave nothing of its family for the exit: use `--only` with the other family"
        ));
    }
    let is_local = !is_internet(prefix.network()) && !is_internet(prefix.broadcast());
    if is_only && is_local && prefix.prefix_len() > 0 {
        return Err(format!(
            "an exit forwards only to public addresses: see `hopmesh route --help` to reach {prefix}"
        ));
    }
    Ok(prefix.to_string())
}

/// The addresses of the listed domains, and the time of their latest response in seconds since
/// 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Learned(BTreeMap<IpAddr, u64>);

impl Learned {
    pub(super) fn load(directory: &StateDirectory) -> Self {
        let bytes = directory.read_or_set_aside(LEARNED).ok().flatten();
        Self(
            bytes
                .and_then(|it| minicbor::decode(&it).ok())
                .unwrap_or_default(),
        )
    }

    pub(super) fn save(&self, directory: &StateDirectory) {
        let saved = if self.0.is_empty() {
            directory.remove(LEARNED)
        } else {
            let bytes = minicbor::to_vec(&self.0).expect("writing to memory does not fail");
            directory.write_or_defer(LEARNED, &bytes)
        };
        if let Err(error) = saved {
            tracing::warn!("{error}");
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.0.keys().copied()
    }

    /// Notes the addresses in a response.
    pub(super) fn add(&mut self, addresses: &[IpAddr], unix_s: u64) {
        for address in addresses {
            let seen_s = self.0.entry(*address).or_insert(unix_s);
            if seen_s.abs_diff(unix_s) >= RENEWAL_S {
                *seen_s = unix_s;
            }
        }

        while self.0.len() > ADDRESSES_MAX
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, seen_s)| **seen_s)
        {
            self.0.remove(&oldest.clone());
        }
    }

    /// Forgets old addresses.
    pub(super) fn expire(&mut self, unix_s: u64) {
        self.0
            .retain(|_, seen_s| unix_s < *seen_s + RENEWAL_S + ADDRESS_LIFE_S);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only(entries: &[&str]) -> Result<Split, RequestError> {
        Split::parse(
            &entries.iter().map(ToString::to_string).collect::<Vec<_>>(),
            &[],
        )
    }

    #[test]
    fn entries_get_their_usual_form() {
        let split = only(&["8.8.8.8", "2a00::/16", "*.Example.ORG."]).unwrap();
        assert_eq!(split.only(), ["8.8.8.8/32", "2a00::/16", "example.org"]);
        assert_eq!(split.domains(), ["example.org"]);
    }

    #[test]
    fn entries_that_cannot_work_are_refused() {
        for entry in [
            "",
            "8.8.8.8/24",
            "8.8.8",
            "8.8.8.0/33",
            "10.0.0.0/8",
            "a b",
            "https://x.org",
        ] {
            assert!(only(&[entry]).is_err(), "{entry}");
        }
    }

    #[test]
    fn the_oldest_addresses_give_way_and_expire() {
        let address = |number: usize| IpAddr::from((0x0800_0000 + number as u32).to_be_bytes());
        let mut learned = Learned::default();
        for number in 0..ADDRESSES_MAX {
            learned.add(&[address(number)], number as u64);
        }
        learned.add(&[address(0)], 5000);
        learned.add(&[address(9999)], 5000);
        assert!(learned.0.contains_key(&address(0)) && !learned.0.contains_key(&address(1)));

        learned.expire(4999 + RENEWAL_S + ADDRESS_LIFE_S);
        assert_eq!(
            Vec::from_iter(learned.0.into_keys()),
            [address(0), address(9999)]
        );
    }
}
