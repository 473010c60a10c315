//! Finds the differences between two configurations, and when each takes effect.

use serde_json::Value;

use crate::key::{KEYS, Key};
use crate::settings::Settings;

/// When a changed key takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// As soon as the configuration is reloaded.
    AtOnce,
    /// When the node is restarted.
    AtStart,
    /// Only when a network is created or joined.
    AtJoining,
}

/// Tables that a running node can reload. The others affect sockets, threads and devices that are
/// created at the start.
const AT_ONCE: [&str; 20] = [
    "hop",
    "exit",
    "shaping",
    "uplinks",
    "speedtest",
    "addresses",
    "session",
    "routes",
    "inbound",
    "broadcast",
    "log",
    "dns",
    "https",
    "metrics",
    "proxy",
    "viewers",
    "desktop",
    "guests",
    "ssh",
    "service",
];
const AT_JOINING: [&str; 2] = ["node", "network"];

impl Key {
    /// When a change of this key takes effect.
    #[must_use]
    pub fn effect(&self) -> Effect {
        let is_stream_detail = self.table == "stream" && self.name != "enabled";
        if AT_ONCE.contains(&self.table) || is_stream_detail {
            Effect::AtOnce
        } else if AT_JOINING.contains(&self.table) {
            Effect::AtJoining
        } else {
            Effect::AtStart
        }
    }
}

/// The keys whose values differ, in the order of [`KEYS`]. A change of any service is reported
/// once, as a single key.
#[must_use]
pub fn changes(before: &Settings, after: &Settings) -> Vec<Key> {
    let values = |settings: &Settings| serde_json::to_value(settings).unwrap_or(Value::Null);
    let before = values(before);
    let after = values(after);
    let mut changed: Vec<Key> = Vec::new();
    for key in KEYS {
        let table = &before[key.table];
        let other = &after[key.table];
        // Arrays of tables are compared as a whole.
        let differs = if table.is_array() {
            table != other
        } else {
            table[key.name] != other[key.name]
        };
        let is_listed = table.is_array() && changed.iter().any(|listed| listed.table == key.table);
        if differs && !is_listed {
            changed.push(*key);
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between(before: &str, after: &str) -> Vec<(&'static str, &'static str)> {
        let [before, after] = [before, after].map(|text| crate::parse(text).unwrap());
        changes(&before, &after)
            .iter()
            .map(|key| (key.table, key.name))
            .collect()
    }

    #[test]
    fn changes_are_reported_in_file_order() {
        assert_eq!(
            between("", "[log]\nlevel = 'info'\n"),
            [],
            "spelling out a default must not count as a change"
        );
        let after = "[dns]\nhost = 'off'\n[listen]\nport = 7\n[interface]\nmtu = 1400\n";
        assert_eq!(
            between("", after),
            [("listen", "port"), ("interface", "mtu"), ("dns", "host")]
        );
        let [web, api] =
            ["web", "api"].map(|name| format!("[[service]]\nname = '{name}'\nport = 80\n"));
        assert_eq!(between(&web, &format!("{web}{api}")), [("service", "name")]);
        assert_eq!(between(&web, &web), []);
    }

    #[test]
    fn reload_rules_name_only_known_keys() {
        for table in AT_ONCE.iter().chain(&AT_JOINING) {
            assert!(KEYS.iter().any(|key| key.table == *table), "{table}");
        }
        let effect = |table, name| {
            KEYS.iter()
                .find(|key| (key.table, key.name) == (table, name))
                .map(Key::effect)
        };
        assert_eq!(effect("log", "level"), Some(Effect::AtOnce));
        assert_eq!(effect("exit", "max_rate"), Some(Effect::AtOnce));
        assert_eq!(effect("stream", "url"), Some(Effect::AtOnce));
        assert_eq!(effect("stream", "enabled"), Some(Effect::AtStart));
        assert_eq!(effect("listen", "port"), Some(Effect::AtStart));
        assert_eq!(effect("node", "name"), Some(Effect::AtJoining));
        assert_eq!(effect("interface", "name"), Some(Effect::AtStart));
    }
}
