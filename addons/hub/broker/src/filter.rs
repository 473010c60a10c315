//! Topics, topic filters (MQTT 5, sections 4.7 and 4.8), and the index of all subscriptions in the
//! mesh.

use std::collections::BTreeMap;

use hub_engine::{Action, Grants, covers};

use crate::frame::Interest;
use crate::limits::NAME_MAX;
use crate::peer::PeerId;
use crate::session::SessionId;
use crate::subscription::Subscription;

/// Subscribers by filter. Filters are grouped by their [`prefix`], so a topic needs one lookup for
/// each level.
#[derive(Default)]
pub(crate) struct Index(BTreeMap<String, BTreeMap<String, Subscribers>>);

#[derive(Default)]
pub(crate) struct Subscribers {
    pub sessions: BTreeMap<SessionId, Subscription>,
    pub peers: BTreeMap<PeerId, Interest>,
    /// The position of a shared subscription's round robin.
    pub turn: usize,
}

impl Index {
    pub(crate) fn get(&self, filter: &str) -> Option<&Subscribers> {
        self.0.get(prefix(filter))?.get(filter)
    }

    /// Changes the subscribers of a filter. The index drops filters without subscribers.
    pub(crate) fn update<T>(
        &mut self,
        filter: &str,
        change: impl FnOnce(&mut Subscribers) -> T,
    ) -> T {
        let filters = self.0.entry(prefix(filter).into()).or_default();
        let subscribers = filters.entry(filter.into()).or_default();
        let result = change(subscribers);
        if subscribers.sessions.is_empty() && subscribers.peers.is_empty() {
            filters.remove(filter);
        }
        if filters.is_empty() {
            self.0.remove(prefix(filter));
        }
        result
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Subscribers)> {
        self.0.values().flatten()
    }

    pub(crate) fn matching(&self, topic: &str) -> impl Iterator<Item = (&String, &Subscribers)> {
        let ends = topic
            .match_indices('/')
            .map(|(end, _)| end)
            .filter(|end| *end > 0)
            .chain([0, topic.len()]);
        ends.filter_map(|end| self.0.get(&topic[..end]))
            .flatten()
            .filter(|(filter, _)| matches(filter, topic))
    }
}

pub(crate) fn matches(filter: &str, topic: &str) -> bool {
    let pattern = pattern(filter);
    covers(pattern, topic) && !(topic.starts_with('$') && pattern.starts_with(['+', '#']))
}

/// Whether the action is allowed for any topic that the filter matches.
pub(crate) fn overlaps(grants: &Grants, action: Action, filter: &str) -> bool {
    !Grants(vec![(action, pattern(filter).into())])
        .within(grants)
        .0
        .is_empty()
}

/// The levels before the first wildcard. Every matching topic starts with them.
pub(crate) fn prefix(filter: &str) -> &str {
    let pattern = pattern(filter);
    pattern
        .find(['+', '#'])
        .and_then(|wildcard| pattern.get(..wildcard.saturating_sub(1)))
        .unwrap_or(pattern)
}

/// A filter without its `$share/GROUP/`.
pub(crate) fn pattern(filter: &str) -> &str {
    split_shared(filter).map_or(filter, |(_, pattern)| pattern)
}

pub(crate) fn is_shared(filter: &str) -> bool {
    filter.starts_with("$share/")
}

fn split_shared(filter: &str) -> Option<(&str, &str)> {
    filter.strip_prefix("$share/")?.split_once('/')
}

/// Whether the broker accepts this name in a PUBLISH.
#[must_use]
pub fn is_topic(topic: &str) -> bool {
    (1..=NAME_MAX).contains(&topic.len()) && !topic.contains(['+', '#']) && is_text(topic)
}

/// Whether the broker accepts this filter in a SUBSCRIBE.
#[must_use]
pub fn is_filter(filter: &str) -> bool {
    let is_level = |(from_end, level): (usize, &str)| {
        level.is_empty() || level == "+" || (level == "#" && from_end == 0) || is_topic(level)
    };
    filter.len() <= NAME_MAX
        && !pattern(filter).is_empty()
        && filter.rsplit('/').enumerate().all(is_level)
        && (!is_shared(filter) || split_shared(filter).is_some_and(|(group, _)| is_topic(group)))
}

/// Whether a string has no control characters or noncharacters. Subscribers may disconnect when
/// they receive one.
pub(crate) fn is_text(text: &str) -> bool {
    !text.chars().any(|c| {
        c.is_control() || ('\u{fdd0}'..='\u{fdef}').contains(&c) || u32::from(c) & 0xfffe == 0xfffe
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_finds_each_matching_filter_once() {
        let filters = [
            "#",
            "+",
            "/",
            "/#",
            "/+",
            "//+",
            "a",
            "a/",
            "a/#",
            "a//#",
            "+/b",
            "$a/#",
            "$share/g/a/+",
        ];
        let mut index = Index::default();
        for filter in filters {
            assert!(is_filter(filter), "{filter}");
            index.update(filter, |subscribers| {
                subscribers.peers.insert(0, Interest::default())
            });
        }
        for topic in ["a", "/", "/b", "//b", "a/", "a/b", "a//b", "ab", "$a/b"] {
            let expected = filters
                .iter()
                .filter(|filter| matches(filter, topic))
                .count();
            assert_eq!(index.matching(topic).count(), expected, "{topic}");
        }
    }

    #[test]
    fn malformed_filters_are_rejected() {
        for filter in [
            "",
            "a#",
            "#/a",
            "a/+b",
            "a\0",
            "$share/g",
            "$share/g/",
            "$share//a",
            "$share/+/a",
        ] {
            assert!(!is_filter(filter), "{filter}");
        }
    }
}
