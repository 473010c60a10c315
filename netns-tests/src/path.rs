//! The path of a node's packets to a peer, according to `peers --json`.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;

use crate::{Machine, wait_for};

/// The path to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathKind {
    /// There is no path, or the peer is unknown.
    None,
    /// A direct path to this address.
    Direct(SocketAddr),
    /// A path through these relays, the nearest first.
    Via(Vec<String>),
}

impl PathKind {
    /// Whether the path is direct.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        matches!(self, Self::Direct(_))
    }

    /// Whether the path uses relays.
    #[must_use]
    pub fn is_via(&self) -> bool {
        matches!(self, Self::Via(_))
    }
}

/// The current path from the node on `machine` to `peer`.
///
/// # Panics
/// If the node does not answer, or if its answer is invalid.
#[must_use]
pub fn path_kind(machine: &Machine, peer: &str) -> PathKind {
    let told = machine.json(&["peers"]);
    let peers = told["peers"].as_array().expect("`peers --json` has peers");
    peers
        .iter()
        .find(|one| one["name"] == peer)
        .map_or(PathKind::None, |one| read(&one["path"]))
}

/// Waits until `fits` accepts the path from the node on `machine` to `peer`, and returns the path.
///
/// # Panics
/// If this takes longer than `patience`.
pub fn await_path(
    machine: &Machine,
    peer: &str,
    patience: Duration,
    fits: impl Fn(&PathKind) -> bool,
) -> PathKind {
    let what = format!("{} has the expected path to {peer}", machine.name());
    let mut last = PathKind::None;
    let found = wait_for(patience, || {
        last = path_kind(machine, peer);
        fits(&last).then(|| last.clone())
    });
    found.unwrap_or_else(|| {
        panic!("timed out after {patience:?} waiting until {what}; the last one was {last:?}")
    })
}

fn read(path: &Value) -> PathKind {
    if path.is_null() {
        return PathKind::None;
    }
    let kind = match path["kind"].as_str() {
        Some("none") => Some(PathKind::None),
        Some("direct") => path["remote"]
            .as_str()
            .and_then(|text| text.parse().ok())
            .map(PathKind::Direct),
        Some("via") => path["hops"].as_array().map(|hops| {
            PathKind::Via(
                hops.iter()
                    .filter_map(Value::as_str)
                    .map(str::to_owned)
                    .collect(),
            )
        }),
        _ => None,
    };
    kind.unwrap_or_else(|| panic!("invalid path: {path}"))
}

#[cfg(test)]
mod tests {
    use super::{PathKind, read};

    #[test]
    fn parses_the_paths_that_nodes_report() {
        let direct = serde_json::json!({"kind": "direct", "remote": "192.0.2.1:5", "rtt_ms": 1.5});
        assert_eq!(
            read(&direct),
            PathKind::Direct("192.0.2.1:5".parse().unwrap())
        );
        let via = serde_json::json!({"kind": "via", "hops": ["b", "c"]});
        assert_eq!(read(&via), PathKind::Via(vec!["b".into(), "c".into()]));
        assert_eq!(
            read(&serde_json::json!({"kind": "none", "rtt_ms": null})),
            PathKind::None
        );
        assert_eq!(read(&serde_json::Value::Null), PathKind::None);
    }
}
