//! Recognises names that look like those of other networks.
//!
//! Guests have the zone itself as their search domain. If `example.com` does not resolve for them,
//! or has no IPv6 address, they ask for `example.com.home.internal`. A member that calls its
//! service or machine `com` must not receive these connections. Such a query looks like one for a
//! full name, so these clients lack some full names:
//!
//! | last label | not answered | still answered |
//! |---|---|---|
//! | `com`, `org`, `de`, `lan`, `internal` | every name below it | |
//! | an ordinary word: `app`, `dev`, `wiki` | the wildcard | the names of instances and guests, such as `0.app` |
//!
//! Replicas search even before they try the name itself. Below an ordinary word, they only resolve
//! ordinals.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use hickory_proto::rr::Name;
use node::Instance;
use platform::host::SHORT_NAMES_LABEL;

use super::Authority;
use super::entry::{ENDPOINT_LABEL, host_name, version_label};

/// The top-level domains in IANA's list of 2025, without the internationalised ones.
static DELEGATED: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    include_str!("top_level_domains.txt")
        .split_ascii_whitespace()
        .collect()
});
/// The original top-level domains (RFC 1591) and the first additions.
const ORIGINAL: [&str; 10] = [
    "com", "net", "org", "edu", "gov", "mil", "int", "arpa", "info", "biz",
];
/// The domains of local networks, and those with a special use (RFC 6761, 6762 with its appendix G,
/// 7686, 9476).
const LOCAL: [&str; 10] = [
    "lan",
    "local",
    "localdomain",
    "internal",
    "intranet",
    "corp",
    "home",
    "invalid",
    "onion",
    "alt",
];
/// Words that are reserved for tests and documentation (RFC 6761), or that local networks use (RFC
/// 6762 appendix G).
const LOCAL_WORDS: [&str; 3] = ["test", "example", "private"];
/// Length of the domain of a country, in letters.
const COUNTRY_LENGTH: usize = 2;

/// When a client appends the zone to a name with dots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::dns) enum Search {
    /// After the name itself has failed.
    AfterFailure,
    /// Before it tries the name itself, as with `ndots:5`.
    First,
}

impl Authority {
    /// Whether `name` may be a name of another network, to which a client has appended the zone.
    pub(in crate::dns) fn may_capture(&self, name: &Name, search: Search) -> bool {
        let labels = self.relative(name).unwrap_or_default();
        let [below @ .., last] = &labels[..] else {
            return false;
        };
        let last = last.as_str();
        if below.is_empty() || is_private_replica(below) {
            return false;
        }

        let is_delegated = DELEGATED.contains(last);
        let is_country = is_delegated && last.len() == COUNTRY_LENGTH;
        if is_country
            || ORIGINAL.contains(&last)
            || LOCAL.contains(&last)
            || last.starts_with("xn--")
        {
            return true;
        }

        let is_ordinal = matches!(below, [label] if label.parse::<u32>().is_ok());
        if search == Search::First
            && !is_ordinal
            && (is_delegated || self.is_missing_replica(below, last))
        {
            return true;
        }

        (is_delegated || LOCAL_WORDS.contains(&last)) && self.is_wildcard(below, last)
    }

    /// Whether `parent` leads to selected replicas, so that it has no wildcard, and these labels
    /// name none of them.
    fn is_missing_replica(&self, below: &[String], parent: &str) -> bool {
        let service = parent
            .parse()
            .ok()
            .and_then(|name| self.zone.services.get(&name));
        let instances = || service.into_iter().flat_map(|service| &service.instances);
        instances().any(|instance| instance.labels.contains_key(ENDPOINT_LABEL))
            && !instances()
                .any(|instance| matches!(below, [label] if host_name(instance) == Some(label)))
            && self.is_wildcard(below, parent)
    }

    /// Whether `parent` is a service, and these labels name none of its instances.
    fn is_wildcard(&self, below: &[String], parent: &str) -> bool {
        let name = parent
            .parse()
            .ok()
            .filter(|name| self.zone.node(name).is_none());
        let Some(service) = name.and_then(|name| self.zone.services.get(&name)) else {
            return false;
        };
        let [label] = below else { return true };
        let is_named = |instance: &Instance| {
            instance.node_name.as_str() == label || version_label(instance).as_ref() == Some(label)
        };
        let is_replica =
            label.parse::<u32>().is_ok() && service.instances.iter().any(|it| it.guest().is_some());
        !is_replica && !service.instances.iter().any(is_named)
    }
}

/// Whether an admin's record may have this name, which is relative to the zone and in lower case.
#[must_use]
pub fn is_answerable(relative: &str) -> bool {
    relative
        .rsplit_once('.')
        .is_none_or(|(_, last)| last != SHORT_NAMES_LABEL)
}

/// Whether these labels are a private replica. Its peers may store the name `REPLICA.MACHINE` for
/// good, whatever the machine is called.
pub(super) fn is_private_replica(labels: &[String]) -> bool {
    matches!(labels, [guest] if guest.parse().is_ok_and(|guest| policy::is_private_replica(&guest)))
}
