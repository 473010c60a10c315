//! Reads the rules of other programs, from nftables and from both variants of iptables.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::iptables::{self, Backend};
use super::packet::{Direction, Family, text_of};
use crate::subprocess;

/// Maximum number of named sets that are read, because each one runs a program.
const SETS_MAX: usize = 16;
/// The start of the names of our own tables.
const OWN_TABLES: &str = "hopmesh-";

#[derive(Debug, Default)]
pub(super) struct Ruleset {
    chains: BTreeMap<(Table, String), Chain>,
    /// The reasons why rules may be missing.
    pub(super) unread: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    /// A table of nftables: its family and name, such as `inet filter`.
    Nftables(String),
    /// The table `filter` of a program, such as `ip6tables-legacy`.
    Iptables(String),
}

#[derive(Debug)]
pub(super) struct Chain {
    pub(super) table: Table,
    pub(super) name: String,
    /// The address family, as in nftables.
    pub(super) family: String,
    /// Empty unless it is a base chain.
    pub(super) hook: String,
    pub(super) drops_by_policy: bool,
    pub(super) rules: Vec<Rule>,
}

#[derive(Debug)]
pub(super) struct Rule {
    /// Its handle in nftables, or its line number in iptables.
    pub(super) number: u64,
    /// In the format of libnftables-json(5).
    pub(super) statements: Vec<Value>,
}

impl Ruleset {
    /// Reads all rules that this process may see. Blocks the thread.
    pub(super) fn read() -> Self {
        let mut ruleset = Self::default();
        // Lists of blocked addresses can be huge, so the elements of sets are left out.
        let listed = nft(&["--terse", "list", "ruleset"]);
        match &listed {
            Ok(items) => ruleset.add_nftables(items, &named_sets(items)),
            Err(why) => ruleset.unread.push(why.clone()),
        }

        for family in Family::ALL {
            // nft shows only the names of the extensions in the rules of iptables-nft.
            let shown = Table::Nftables(format!("{} filter", family.table()));
            let builtin = iptables::BUILTIN_CHAINS.map(|name| (shown.clone(), name.to_owned()));
            if listed.is_err() || builtin.iter().any(|key| ruleset.chains.contains_key(key)) {
                let chains = iptables::read(family, Backend::Nftables).unwrap_or_default();
                if !chains.is_empty() {
                    ruleset.chains.retain(|key, _| !builtin.contains(key));
                }
                ruleset.add(chains);
            }

            if iptables::has_legacy_table(family) {
                match iptables::read(family, Backend::Legacy) {
                    Ok(chains) => ruleset.add(chains),
                    Err(why) => ruleset.unread.push(why),
                }
            }
        }
        ruleset
    }

    pub(super) fn add(&mut self, chains: impl IntoIterator<Item = Chain>) {
        self.chains.extend(
            chains
                .into_iter()
                .map(|it| ((it.table.clone(), it.name.clone()), it)),
        );
    }

    /// Adds the items in the output of `nft --json list ruleset`. `sets` replace the references to
    /// them.
    pub(super) fn add_nftables(&mut self, items: &[Value], sets: &[Value]) {
        let chains = items.iter().filter_map(|item| item.get("chain"));
        // Tables for NAT can be huge, and no walk enters them.
        let walked: BTreeSet<Table> = chains
            .clone()
            .filter(|json| is_foreign_filter(json))
            .map(table)
            .collect();
        self.add(
            chains
                .filter(|json| walked.contains(&table(json)))
                .map(|json| Chain {
                    table: table(json),
                    name: text_of(json, "name").to_owned(),
                    family: text_of(json, "family").to_owned(),
                    hook: text_of(json, "hook").to_owned(),
                    drops_by_policy: json["policy"] == "drop",
                    rules: vec![],
                }),
        );

        for rule in items.iter().filter_map(|item| item.get("rule")) {
            let key = (table(rule), text_of(rule, "chain").to_owned());
            let Some(chain) = self.chains.get_mut(&key) else {
                continue;
            };

            let mut statements = rule["expr"].as_array().cloned().unwrap_or_default();
            for right in statements
                .iter_mut()
                .filter_map(|statement| statement.pointer_mut("/match/right"))
            {
                let Some(name) = right.as_str().and_then(|text| text.strip_prefix('@')) else {
                    continue;
                };
                if let Some(set) = sets
                    .iter()
                    .find(|set| set["name"] == name && table(set) == chain.table)
                {
                    *right = set.get("elem").cloned().unwrap_or_else(|| json!([]));
                }
            }

            let number = rule["handle"].as_u64().unwrap_or(0);
            chain.rules.extend(
                expand_map(statements)
                    .into_iter()
                    .map(|statements| Rule { number, statements }),
            );
        }
    }

    pub(super) fn chain(&self, table: &Table, name: &str) -> Option<&Chain> {
        self.chains.get(&(table.clone(), name.to_owned()))
    }

    pub(super) fn base_chains(
        &self,
        family: Family,
        direction: Direction,
    ) -> impl Iterator<Item = &Chain> {
        self.chains.values().filter(move |chain| {
            chain.hook == direction.hook()
                && (chain.family == "inet" || chain.family == family.table())
        })
    }
}

/// Whether a chain is a base chain with which another program filters packets.
fn is_foreign_filter(chain: &Value) -> bool {
    let hooks = [Direction::Input, Direction::Output, Direction::Forward].map(Direction::hook);
    hooks.contains(&text_of(chain, "hook"))
        && chain["type"] != "nat"
        && !text_of(chain, "table").starts_with(OWN_TABLES)
}

/// Runs `nft`, and returns the items that it lists.
fn nft(arguments: &[&str]) -> Result<Vec<Value>, String> {
    let text = subprocess::run("nft", &[&["--json"], arguments].concat())?;
    let mut json: BTreeMap<String, Vec<Value>> = serde_json::from_str(&text)
        .map_err(|error| format!("cannot parse the output of nft: {error}"))?;
    Ok(json.remove("nftables").unwrap_or_default())
}

/// Reads the elements of the sets of ports and interfaces.
fn named_sets(items: &[Value]) -> Vec<Value> {
    let sets = items.iter().filter_map(|item| item.get("set"));
    let wanted = sets.filter(|set| {
        matches!(text_of(set, "type"), "inet_service" | "ifname")
            && !text_of(set, "table").starts_with(OWN_TABLES)
    });
    let read = |set: &Value| {
        let [family, table, name] = ["family", "table", "name"].map(|key| text_of(set, key));
        nft(&["list", "set", family, table, name])
            .ok()?
            .iter()
            .find_map(|item| item.get("set").cloned())
    };
    wanted.take(SETS_MAX).filter_map(read).collect()
}

/// Turns a rule that ends with a literal verdict map into one rule for each entry.
fn expand_map(statements: Vec<Value>) -> Vec<Vec<Value>> {
    let Some((last, before)) = statements.split_last() else {
        return vec![];
    };
    let Some(entries) = last["vmap"]["data"]["set"].as_array() else {
        return vec![statements];
    };
    let rule = |entry: &Value| {
        let condition =
            json!({ "match": { "op": "==", "left": last["vmap"]["key"], "right": entry[0] } });
        [before, &[condition, entry[1].clone()]].concat()
    };
    entries.iter().map(rule).collect()
}

fn table(json: &Value) -> Table {
    Table::Nftables(format!(
        "{} {}",
        text_of(json, "family"),
        text_of(json, "table")
    ))
}
