//! Writes nftables rules, and applies them with the program `nft`. Errors are sentences for the user.

use super::subprocess;
use crate::underlay::Bridge;

/// Applies a set of rules atomically.
pub(super) async fn apply(rules: &str) -> Result<(), String> {
    subprocess::feed("nft", &["-f", "-"], rules).await
}

/// Applies `rules` again if the `inet` table with this name is missing. Returns whether it was. If `nft` cannot list
/// the table, it counts as missing.
pub(super) async fn reapply_if_missing(table: &str, rules: &str) -> Result<bool, String> {
    let is_there = subprocess::feed("nft", &["list", "table", "inet", table], "").await.is_ok();
    if is_there { Ok(false) } else { apply(rules).await.map(|()| true) }
}

/// Rules that remove an `inet` table, whether it exists or not.
pub(super) fn removal(table: &str) -> String {
    format!("table inet {table}\ndelete table inet {table}\n")
}

/// Rules that replace an `inet` table as a whole, so that it is never partly in place.
pub(super) fn table(name: &str, chains: &[String]) -> String {
    format!("{}table inet {name} {{\n{}}}\n", removal(name), chains.concat())
}

/// A base chain that accepts by default. `kind` has the form `TYPE hook HOOK priority PRIORITY`.
pub(super) fn chain(name: &str, kind: &str, rules: impl IntoIterator<Item = String>) -> String {
    let rules: String = rules.into_iter().map(|rule| format!("\t\t{rule}\n")).collect();
    format!("\tchain {name} {{\n\t\ttype {kind}; policy accept;\n{rules}\t}}\n")
}

/// The set of the interfaces that lead only to containers. `None` if there are none, because a set cannot be empty.
pub(super) fn container_interfaces(bridges: &[Bridge]) -> Option<String> {
    let with_containers = bridges.iter().filter(|bridge| !bridge.containers.is_empty());
    let names: Vec<String> = with_containers.map(|bridge| format!("\"{}\"", bridge.name)).collect();
    (!names.is_empty()).then(|| format!("{{ {} }}", names.join(", ")))
}

/// Rules that accept packets which stay on a bridge. Once a container engine has loaded `br_netfilter`, these pass the
/// forward hook on every bridge, although nothing routes them.
pub(super) fn accept_bridged(bridges: &[Bridge]) -> impl Iterator<Item = String> {
    bridges.iter().map(|Bridge { name, .. }| format!("iifname \"{name}\" oifname \"{name}\" accept"))
}
