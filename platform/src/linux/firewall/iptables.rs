//! Reads the output of `iptables-save`, and translates its rules into the statements of nftables.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::packet::Family;
use super::ruleset::{Chain, Rule, Table};
use crate::subprocess;

/// The base chains of the table `filter`.
pub(super) const BUILTIN_CHAINS: [&str; 3] = ["INPUT", "FORWARD", "OUTPUT"];

/// The part of the kernel that holds the rules. A machine may use both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backend {
    Nftables,
    Legacy,
}

/// Whether iptables-legacy has rules here. Only root can see them, and the kernel does not report
/// their changes.
#[must_use]
pub fn has_legacy_rules() -> bool {
    Family::ALL.into_iter().any(has_legacy_table)
}

/// Listing a table that does not exist would create it.
pub(super) fn has_legacy_table(family: Family) -> bool {
    let names = std::fs::read_to_string(format!("/proc/net/{}_tables_names", family.table()));
    names.is_ok_and(|names| names.lines().any(|name| name == "filter"))
}

/// Reads the table `filter`. The error is a sentence for the user.
pub(super) fn read(family: Family, backend: Backend) -> Result<Vec<Chain>, String> {
    let usual = format!("{}tables", family.table());
    let usual_is_nftables = subprocess::run(&usual, &["--version"])?.contains("nf_tables");
    let program = match (backend, usual_is_nftables) {
        (Backend::Nftables, false) => format!("{usual}-nft"),
        (Backend::Legacy, true) => format!("{usual}-legacy"),
        (Backend::Nftables, true) | (Backend::Legacy, false) => usual,
    };
    let text = subprocess::run(&format!("{program}-save"), &["-t", "filter"])?;
    Ok(parse(&text, &program, family))
}

pub(super) fn parse(text: &str, program: &str, family: Family) -> Vec<Chain> {
    let mut chains = BTreeMap::new();
    for line in text.lines() {
        match words(line)[..] {
            // A chain is declared as `:INPUT DROP [0:0]`, before all rules.
            [declaration, policy, ..] if declaration.starts_with(':') => {
                let name = &declaration[1..];
                let chain = Chain {
                    table: Table::Iptables(program.to_owned()),
                    name: name.to_owned(),
                    family: family.table().to_owned(),
                    hook: if BUILTIN_CHAINS.contains(&name) {
                        name.to_lowercase()
                    } else {
                        String::new()
                    },
                    drops_by_policy: policy == "DROP",
                    rules: vec![],
                };
                chains.insert(name, chain);
            }
            ["-A", name, ref options @ ..] => {
                let statements = statements(options, family, |target| chains.contains_key(target));
                if let Some(Chain { rules, .. }) = chains.get_mut(name) {
                    rules.push(Rule {
                        // iptables numbers the rules of a chain from 1.
                        number: rules.len() as u64 + 1,
                        statements,
                    });
                }
            }
            _ => {}
        }
    }

    chains.into_values().collect()
}

/// Splits a line at the spaces outside quotes.
fn words(line: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let ends_word = |c: char| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        c == ' ' && !is_quoted
    };
    line.split(ends_word).collect()
}

fn statements(words: &[&str], family: Family, is_chain: impl Fn(&str) -> bool) -> Vec<Value> {
    let mut statements = vec![];
    let mut is_negated = false;
    for option in words.chunk_by(|_, next| !next.starts_with('-') && *next != "!") {
        let argument = option.get(1).copied().unwrap_or_default();
        let verdict = match (option[0], argument) {
            ("!", _) => {
                is_negated = true;
                continue;
            }
            ("-m" | "--comment", _) => continue,
            ("-j", "ACCEPT" | "DROP" | "REJECT" | "RETURN") => {
                json!({ argument.to_lowercase(): null })
            }
            ("-j", "QUEUE" | "NFQUEUE" | "SYNPROXY") => json!({ "queue": null }),
            ("-j", target) if is_chain(target) => json!({ "jump": { "target": target } }),
            ("-g", target) => json!({ "goto": { "target": target } }),
            // Other targets, such as LOG, decide nothing.
            ("-j", _) => return vec![],
            _ => {
                let op = if std::mem::take(&mut is_negated) {
                    "!="
                } else {
                    "=="
                };
                let (left, right) = operands(option, family).unwrap_or_default();
                statements.push(json!({ "match": { "op": op, "left": left, "right": right } }));
                continue;
            }
        };

        statements.push(verdict);
        break;
    }
    statements
}

/// The property that an option examines, and the values that it accepts. `None` for an unknown
/// option.
fn operands(option: &[&str], family: Family) -> Option<(Value, Value)> {
    let meta = |key| json!({ "meta": { "key": key } });
    let header = |protocol, field| json!({ "payload": { "protocol": protocol, "field": field } });
    let names = |list: &str| list.split(',').map(str::to_lowercase).collect::<Value>();
    let ports = |list: &str| list.split(',').map(port).collect::<Value>();

    Some(match *option {
        ["-p", protocol] => (meta("l4proto"), number(protocol)),
        ["-i", name] => (meta("iifname"), name.replace('+', "*").into()),
        ["-o", name] => (meta("oifname"), name.replace('+', "*").into()),
        ["-s" | "--src-range", from] | ["--match-set", from, "src"] => {
            (header(family.table(), "saddr"), from.into())
        }
        ["-d" | "--dst-range", to] => (header(family.table(), "daddr"), to.into()),
        ["--sport" | "--sports", list] => (header("th", "sport"), ports(list)),
        ["--dport" | "--dports", list] => (header("th", "dport"), ports(list)),
        ["--state" | "--ctstate", list] => (json!({ "ct": { "key": "state" } }), names(list)),
        ["--dst-type", list] => (
            json!({ "fib": { "result": "type", "flags": ["daddr"] } }),
            names(list),
        ),
        ["--pkt-type", name] => (meta("pkttype"), names(name)),
        ["--mark", masked] => (meta("mark"), number(masked.split('/').next()?)),
        _ => return None,
    })
}

fn port(text: &str) -> Value {
    match text.split_once(':') {
        Some((low, high)) => json!({ "range": [number(low), number(high)] }),
        None => number(text),
    }
}

/// A decimal or hexadecimal number, or else the text itself.
fn number(text: &str) -> Value {
    let parsed = text
        .strip_prefix("0x")
        .map_or(text.parse(), |digits| u64::from_str_radix(digits, 16));
    parsed.map_or_else(|_| text.into(), Value::from)
}
