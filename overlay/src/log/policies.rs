//! The events in the history of the policy: rules, tags of guests, DNS entries, and the settings of
//! the network.
//!
//! Versions are signed, numbered and kept, so they need no entries.

use super::{EventSource, Gap, GapReason, LogEvent, LogSources, Verb};
use crate::members::PROVISIONAL_OFF;
use crate::node::{BROADCAST_FILE, BROADCAST_ON};
use crate::open::{ADMISSION, LIMIT};
use policy::dns;
use policy::files::{self, RULES};
use std::collections::BTreeSet;
use wire::policy::PolicyVersion;
use wire::record::Action;

/// Number of characters of a version's id, as in `hopmesh policy log`.
const SHORT_ID_LENGTH: usize = 10;
/// A version that changes more files is shown as one event. Otherwise, a single version could fill
/// the log.
const FILE_EVENTS_MAX: usize = 8;
/// Characters of a DNS entry that an event shows: a few addresses, but not a whole key in a TXT
/// record.
const DNS_VALUES_LENGTH_MAX: usize = 200;

impl LogSources {
    pub(super) fn policy_events(&self) -> Vec<LogEvent> {
        let mut events = vec![];
        for version in self.policies.versions() {
            let author = Some(version.author.claims().node);
            let source = EventSource::Policy(version.header.number);
            let actions = self.actions_of(version).into_iter();
            events.extend(
                actions.map(|action| self.event(version.header.signed_s, author, action, source)),
            );
        }
        events
    }

    pub(super) fn policy_gap(&self) -> Option<Gap> {
        let versions = self.policies.versions();
        let numbers: BTreeSet<u64> = versions
            .iter()
            .map(|version| version.header.number)
            .collect();
        let skipped = numbers.last()?.saturating_sub(numbers.len() as u64);
        let orphans = versions
            .iter()
            .filter(|version| self.policies.follows_gap(version))
            .count();
        let count = skipped.max(orphans as u64);
        (count > 0).then_some(Gap {
            admin: None,
            reason: GapReason::PolicyVersions,
            count,
        })
    }

    /// One action for each file that a version changes.
    fn actions_of(&self, version: &PolicyVersion) -> Vec<Action> {
        let id = format!("{:.SHORT_ID_LENGTH$}", version.id.to_string());
        let changed_policy = || Verb::ChangedPolicy.of_network().with("version", &id);

        let (before, _conflicts) = self.policies.merged(&version.header.parents);
        let after = version.files().unwrap_or_default();
        let names = before.keys().chain(after.keys());
        let changed: BTreeSet<&String> = names
            .filter(|name| before.get(*name) != after.get(*name))
            .collect();
        if self.policies.follows_gap(version) || !(1..=FILE_EVENTS_MAX).contains(&changed.len()) {
            return vec![changed_policy()];
        }

        let action = |name: &String| {
            let text = after.get(name).map_or("", String::as_str);
            if name == RULES {
                changed_policy()
            } else if files::is_rego(name) {
                changed_policy().with("document", name)
            } else {
                setting(name, text)
            }
        };
        changed.into_iter().map(action).collect()
    }
}

/// The action that gives a file other than a document this text.
fn setting(name: &str, text: &str) -> Action {
    if let Some(guest) = files::guest_of(name) {
        let tags: Vec<&str> = text.lines().take(wire::credential::TAGS_MAX).collect();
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

    match name {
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
