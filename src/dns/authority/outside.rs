//! Recognises names that look like those of other networks.
//!
//! Guests and workloads have the zone itself as their search domain. If `example.com` does not resolve for them, or has
//! no IPv6 address, they ask for `example.com.home.internal`. A member that calls its service or machine `com` must not
//! receive these connections.
//!
//! | last label | not answered | still answered |
//! |---|---|---|
//! | `com`, `org`, `de`, `lan`, `internal`: [`Suffix::Common`] | every name below it | |
//! | `app`, `dev`, `wiki`: [`Suffix::Word`] | the wildcard | the names of instances and guests, such as `0.app` |

use std::collections::BTreeSet;
use std::sync::LazyLock;

use platform::host::SHORT_NAMES_LABEL;

/// The top-level domains in IANA's list of 2025, without the internationalised ones.
static DELEGATED: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| include_str!("top_level_domains.txt").split_ascii_whitespace().collect());
/// The original top-level domains (RFC 1591) and the first additions.
const ORIGINAL: [&str; 10] = ["com", "net", "org", "edu", "gov", "mil", "int", "arpa", "info", "biz"];
/// The domains of local networks, and those with a special use (RFC 6761, 6762 with its appendix G, 7686, 9476).
const LOCAL: [&str; 10] =
    ["lan", "local", "localdomain", "internal", "intranet", "corp", "home", "invalid", "onion", "alt"];
/// Words that are reserved for tests and documentation (RFC 6761), or that local networks use (RFC 6762 appendix G).
const LOCAL_WORDS: [&str; 3] = ["test", "example", "private"];
/// Length of the domain of a country, in letters.
const COUNTRY_LENGTH: usize = 2;

/// The last label of other networks' names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suffix {
    /// Hardly a name for a machine or a service.
    Common,
    /// An ordinary word. Machines and services have such names, so the names of their instances must keep working.
    Word,
}

impl Suffix {
    /// Classifies a label in lower case. Returns `None` if no other network's names end in it.
    pub(super) fn of(label: &str) -> Option<Self> {
        let is_delegated = DELEGATED.contains(label);
        let is_country = is_delegated && label.len() == COUNTRY_LENGTH;
        if is_country || ORIGINAL.contains(&label) || LOCAL.contains(&label) || label.starts_with("xn--") {
            return Some(Self::Common);
        }
        (is_delegated || LOCAL_WORDS.contains(&label)).then_some(Self::Word)
    }
}

/// Whether an admin's record may have this name, which is relative to the zone and in lower case.
#[must_use]
pub fn is_answerable(relative: &str) -> bool {
    let Some((_, last)) = relative.rsplit_once('.') else { return true };
    last != SHORT_NAMES_LABEL && Suffix::of(last) != Some(Suffix::Common)
}

/// Whether these labels are the guest of an etcd replica. Its cluster stores the name `db-etcd-0.MACHINE` for good,
/// whatever the machine is called.
pub(super) fn is_etcd_peer(labels: &[&str]) -> bool {
    matches!(labels, [guest] if guest.parse().is_ok_and(|guest| policy::is_etcd_member(&guest)))
}
