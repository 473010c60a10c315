//! The events in the history of the policy: rules, tags of guests, DNS entries, and the settings of
//! the network.

use crate::log::verb::Verb;
use crate::members::PROVISIONAL_OFF;
use crate::open::{ADMISSION, LIMIT};
use ledger::Action;
use policy::files::{self, BROADCAST_FILE, BROADCAST_ON, RULES};
use policy::{Comparer, dns, sso};
use wire::ChunkId;

/// Number of characters of a version's id, as in `hopmesh policy log`.
const SHORT_ID_LENGTH: usize = 10;
/// A version that changes more files is shown as one event. Otherwise, a single version could fill
/// the log.
const FILE_EVENTS_MAX: usize = 8;
/// Characters of a DNS entry that an event shows: a few addresses, but not a whole key in a TXT
/// record.
const DNS_VALUES_LENGTH_MAX: usize = 200;

/// One action for each file that a version changes.
pub(super) fn actions(id: ChunkId, comparer: &mut Comparer<'_>) -> Vec<Action> {
    let changed_policy = || Verb::ChangedPolicy.of_network().with("version", short(id));
    let mut changes = comparer.changed_files(&id).unwrap_or_default();
    changes.retain(|name, _| !files::is_conflict(name));
    if !(1..=FILE_EVENTS_MAX).contains(&changes.len()) {
        return vec![changed_policy()];
    }

    let action = |(name, text): (&String, &String)| {
        if name == RULES {
            changed_policy()
        } else if files::is_rego(name) {
            changed_policy().with("document", name)
        } else {
            setting(name, text)
        }
    };
    changes.iter().map(action).collect()
}

pub(super) fn short(id: ChunkId) -> String {
    format!("{:.SHORT_ID_LENGTH$}", id.to_string())
}

/// The action that gives a file other than a document this text.
fn setting(name: &str, text: &str) -> Action {
    if let Some(guest) = files::guest_of(name) {
        let tags: Vec<&str> = text
            .lines()
            .take(component::limits::MACHINE_TAGS_MAX)
            .collect();
        return if tags.is_empty() {
            Verb::Untagged.of(guest)
        } else {
            Verb::Tagged.of(guest).with("tags", tags.join(","))
        };
    }

    let values = || {
        format!(
            "{:.DNS_VALUES_LENGTH_MAX$}",
            text.trim_end().replace('\n', ", ")
        )
    };
    match (dns::records_in(name), dns::servers_in(name)) {
        (Some(name), _) if text.is_empty() => return Verb::RemovedDnsRecords.of(name),
        (Some(name), _) => return Verb::SetDnsRecords.of(name).with("records", values()),
        (_, Some(domain)) if text.is_empty() => return Verb::UnforwardedDns.of(domain),
        (_, Some(domain)) => return Verb::ForwardedDns.of(domain).with("servers", values()),
        (None, None) => {}
    }

    match sso::workload_of(name) {
        Some(workload) if text.is_empty() => return Verb::RemovedWorkload.of(workload),
        Some(workload) => return Verb::SetWorkload.of(workload),
        None => {}
    }

    match name {
        sso::PROVIDER_FILE if text.is_empty() => Verb::RemovedProvider.of_network(),
        sso::PROVIDER_FILE => Verb::SetProvider.of_network(),
        ADMISSION if text == "open" => Verb::Opened.of_network(),
        ADMISSION => Verb::Closed.of_network(),
        LIMIT => Verb::Limited
            .of_network()
            .with("limit", text.parse::<u32>().unwrap_or(0)),
        PROVISIONAL_OFF if text.is_empty() => Verb::AllowedProvisional.of_network(),
        PROVISIONAL_OFF => Verb::ForbadeProvisional.of_network(),
        BROADCAST_FILE if text.trim() == BROADCAST_ON => Verb::AllowedBroadcast.of_network(),
        BROADCAST_FILE => Verb::ForbadeBroadcast.of_network(),
        _ => Verb::ChangedSetting.of(name),
    }
}
