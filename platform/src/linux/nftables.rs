//! Writes nftables rules, and applies them with the program `nft`. Errors are sentences for the
//! user.

use ipnet::IpNet;

use super::resolver::DNS_PORTS;
use crate::subprocess;
use crate::underlay::Bridge;

/// Applies a set of rules atomically.
pub(super) async fn apply(rules: &str) -> Result<(), String> {
    subprocess::feed("nft", &["-f", "-"], rules).await
}

/// Asks the kernel whether it would accept a set of rules. Changes nothing.
pub(super) async fn check(rules: &str) -> Result<(), String> {
    subprocess::feed("nft", &["-f", "-", "--check"], rules).await
}

/// The rules of an `inet` table, without counters and the elements of named sets. `None` if `nft`
/// cannot list it.
pub(super) async fn list(table: &str) -> Option<String> {
    subprocess::exchange(
        "nft",
        &["--stateless", "--terse", "list", "table", "inet", table],
        "",
    )
    .await
    .ok()
}

/// How `nft` has listed one of our tables while it was intact. `nft` rewords rules, so their text
/// cannot be compared with a listing. Start a new baseline whenever the rules change.
#[derive(Debug, Default)]
pub(super) struct Baseline(Option<String>);

impl Baseline {
    /// Applies `rules` again if another program has removed or changed their table. Returns whether
    /// it has.
    pub(super) async fn hold(&mut self, table: &str, rules: &str) -> Result<bool, String> {
        if list(table)
            .await
            .is_some_and(|listing| self.accepts(&listing, rules))
        {
            return Ok(false);
        }
        self.0 = None;
        apply(rules).await.map(|()| true)
    }

    /// The first listing becomes the baseline, unless rules were removed or added before it.
    fn accepts(&mut self, listing: &str, rules: &str) -> bool {
        chain_lengths(listing) == chain_lengths(rules)
            && self.0.get_or_insert_with(|| listing.to_owned()).as_str() == listing
    }
}

/// The number of lines in each chain.
fn chain_lengths(rules: &str) -> Vec<usize> {
    let mut lines = rules.lines().map(str::trim);
    let mut lengths = vec![];
    while lines.any(|line| line.starts_with("chain ")) {
        lengths.push(lines.by_ref().take_while(|line| *line != "}").count());
    }
    lengths
}

/// Rules that remove an `inet` table, whether it exists or not.
pub(super) fn removal(table: &str) -> String {
    format!("table inet {table}\ndelete table inet {table}\n")
}

/// Rules that replace an `inet` table as a whole, so that it is never partly in place.
pub(super) fn table(name: &str, chains: &[String]) -> String {
    format!(
        "{}table inet {name} {{\n{}}}\n",
        removal(name),
        chains.concat()
    )
}

/// A base chain that accepts by default. `kind` has the form `TYPE hook HOOK priority PRIORITY`.
pub(super) fn chain(name: &str, kind: &str, rules: impl IntoIterator<Item = String>) -> String {
    let hook = format!("type {kind}; policy accept;");
    regular_chain(name, [hook].into_iter().chain(rules))
}

/// A chain that only other chains lead to.
pub(super) fn regular_chain(name: &str, rules: impl IntoIterator<Item = String>) -> String {
    let rules: String = rules
        .into_iter()
        .map(|rule| format!("\t\t{rule}\n"))
        .collect();
    format!("\tchain {name} {{\n{rules}\t}}\n")
}

/// The match for DNS queries.
pub(super) fn is_dns() -> String {
    let ports = DNS_PORTS.map(|port| port.to_string()).join(", ");
    format!("meta l4proto {{ tcp, udp }} th dport {{ {ports} }}")
}

/// The set of the interfaces that lead only to containers. `None` if there are none, because a set
/// cannot be empty.
pub(super) fn container_interfaces(bridges: &[Bridge]) -> Option<String> {
    let with_containers = bridges
        .iter()
        .filter(|bridge| !bridge.containers.is_empty());
    let names: Vec<String> = with_containers
        .map(|bridge| format!("\"{}\"", bridge.name))
        .collect();
    (!names.is_empty()).then(|| format!("{{ {} }}", names.join(", ")))
}

/// Rules that accept packets which stay on a bridge. Once a container engine has loaded
/// `br_netfilter`, these pass the forward hook on every bridge, although nothing routes them.
pub(super) fn accept_bridged(bridges: &[Bridge]) -> impl Iterator<Item = String> {
    bridges
        .iter()
        .map(|Bridge { name, .. }| format!("iifname \"{name}\" oifname \"{name}\" accept"))
}

/// Rules with this verdict for packets to the prefixes: one for each address family among them.
pub(super) fn by_destination(prefixes: &[IpNet], verdict: &str) -> Vec<String> {
    // The elements of a set must not overlap.
    let prefixes = IpNet::aggregate(&prefixes.to_vec());
    let rule = |set: &[IpNet]| {
        let family = if set[0].addr().is_ipv4() { "ip" } else { "ip6" };
        let elements: Vec<String> = set.iter().map(ToString::to_string).collect();
        format!("{family} daddr {{ {} }} {verdict}", elements.join(", "))
    };
    let families = prefixes.chunk_by(|a, b| a.addr().is_ipv4() == b.addr().is_ipv4());
    families.map(rule).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_listing_becomes_the_baseline() {
        let of = |rules: &[&str]| {
            table(
                "t",
                &[chain(
                    "c",
                    "filter hook input priority 0",
                    rules.iter().map(ToString::to_string),
                )],
            )
        };
        let rules = of(&["meta mark 0x1 drop"]);
        let reworded = of(&["meta mark 0x00000001 drop"]);
        let mut baseline = Baseline::default();
        assert!(!baseline.accepts(&of(&[]), &rules) && !baseline.accepts(&table("t", &[]), &rules));
        assert!(baseline.accepts(&reworded, &rules) && baseline.accepts(&reworded, &rules));
        assert!(!baseline.accepts(&of(&["meta mark 0x00000001 accept"]), &rules));
    }
}
