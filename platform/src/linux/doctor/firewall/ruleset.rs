//! Evaluates the rules of nftables for one packet.

use std::fmt;

use serde_json::Value;

use super::packet::{Direction, MatchResult, Packet, answer, text_of};

/// Maximum depth of nested jumps. The kernel allows 16.
const DEPTH_MAX: usize = 16;
/// Maximum number of rules evaluated per packet. Chains that call each other repeatedly would otherwise take very long.
const STEPS_MAX: usize = 20_000;
/// Statements that apply to every packet and do not affect the verdict.
const HARMLESS: [&str; 5] = ["counter", "log", "comment", "mangle", "notrack"];

/// The result for a packet on its hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HookResult {
    Passed,
    Dropped(RuleLocation),
    /// The result depends on unknown properties of the packet.
    Unknown,
}

/// The rule or policy that drops a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RuleLocation {
    table: String,
    chain: String,
    /// The handle of the rule; `None` for the policy of the chain.
    handle: Option<u64>,
}

/// The result of a rule or a chain for a packet.
enum Verdict {
    Accept,
    Drop(RuleLocation),
    /// Continue with the next rule of the chain.
    Continue,
    /// Return to the calling chain.
    Return,
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct Ruleset {
    chains: Vec<Chain>,
}

#[derive(Debug)]
struct Chain {
    /// Family and name, such as `inet filter`.
    table: String,
    family: String,
    name: String,
    hook: Option<String>,
    priority: i64,
    drops_by_policy: bool,
    /// Handle and statements of each rule.
    rules: Vec<(u64, Vec<Value>)>,
}

impl fmt::Display for RuleLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { table, chain, handle } = self;
        match handle {
            Some(handle) => write!(f, "rule {handle} of chain {chain} in table {table}"),
            None => write!(f, "the policy of chain {chain} in table {table}"),
        }
    }
}

impl Ruleset {
    /// Parses the output of `nft --json list ruleset`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let json: Value =
            serde_json::from_str(text).map_err(|error| format!("cannot parse the output of nft: {error}"))?;
        let items = json["nftables"].as_array().ok_or("cannot parse the output of nft")?;
        let mut chains: Vec<Chain> = items.iter().filter_map(|item| chain(item.get("chain")?)).collect();
        for rule in items.iter().filter_map(|item| item.get("rule")) {
            let table = table(rule);
            let name = text_of(rule, "chain");
            let chain = chains.iter_mut().find(|chain| chain.table == table && chain.name == name);
            if let (Some(chain), Some(statements)) = (chain, rule["expr"].as_array()) {
                chain.rules.push((rule["handle"].as_u64().unwrap_or(0), statements.clone()));
            }
        }
        chains.sort_by_key(|chain| chain.priority);
        Ok(Self { chains })
    }

    /// Whether this machine forwards traffic for `network`, according to our own rules.
    pub(super) fn forwards(&self, network: &str) -> bool {
        let table = format!("inet {}", crate::linux::forwarding::table_name(network));
        self.chains.iter().any(|chain| chain.table == table && chain.hook.as_deref() == Some("forward"))
    }

    /// Evaluates all base chains of the packet's hook. The packet is dropped if any of them drops it.
    pub(super) fn evaluate(&self, packet: &Packet<'_>) -> HookResult {
        let hook = match packet.direction {
            Direction::Input => "input",
            Direction::Output => "output",
            Direction::Forward => "forward",
        };
        let sees = |chain: &&Chain| {
            chain.hook.as_deref() == Some(hook)
                && (chain.family == "inet" || chain.family == packet.family.table())
        };
        let mut result = HookResult::Passed;
        let mut walk = Walk { ruleset: self, packet, steps: 0 };
        for chain in self.chains.iter().filter(sees) {
            match walk.follow(chain, 0) {
                Verdict::Drop(place) => return HookResult::Dropped(place),
                Verdict::Unknown => result = HookResult::Unknown,
                Verdict::Continue | Verdict::Return if chain.drops_by_policy => {
                    return HookResult::Dropped(chain.place(None));
                }
                Verdict::Accept | Verdict::Continue | Verdict::Return => {}
            }
        }
        result
    }
}

/// The evaluation of one packet.
struct Walk<'a> {
    ruleset: &'a Ruleset,
    packet: &'a Packet<'a>,
    /// Number of rules evaluated so far.
    steps: usize,
}

impl Walk<'_> {
    fn follow(&mut self, chain: &Chain, depth: usize) -> Verdict {
        for (handle, statements) in &chain.rules {
            self.steps += 1;
            if depth > DEPTH_MAX || self.steps > STEPS_MAX {
                return Verdict::Unknown;
            }
            match self.rule(chain, *handle, statements, depth) {
                Verdict::Continue => {}
                verdict @ (Verdict::Accept | Verdict::Drop(_) | Verdict::Return | Verdict::Unknown) => {
                    return verdict;
                }
            }
        }
        Verdict::Continue
    }

    fn rule(&mut self, chain: &Chain, handle: u64, statements: &[Value], depth: usize) -> Verdict {
        let mut is_certain = true;
        for statement in statements {
            let is = |key: &str| statement.get(key).is_some();
            if let Some(asked) = statement.get("match") {
                match answer(asked, self.packet) {
                    MatchResult::Yes => {}
                    MatchResult::No => return Verdict::Continue,
                    MatchResult::Unknown => is_certain = false,
                }
            } else if is("vmap") || is("queue") {
                return Verdict::Unknown;
            } else if let Some(verdict) = self.verdict(chain, handle, statement, depth) {
                return match verdict {
                    // An uncertain drop does not decide. A later rule may drop or accept the packet for certain.
                    Verdict::Drop(_) if !is_certain => Verdict::Continue,
                    Verdict::Accept | Verdict::Return | Verdict::Unknown if !is_certain => Verdict::Unknown,
                    verdict @ (Verdict::Accept
                    | Verdict::Drop(_)
                    | Verdict::Continue
                    | Verdict::Return
                    | Verdict::Unknown) => verdict,
                };
            } else if !HARMLESS.iter().any(|key| is(key)) {
                // A rate limit or an iptables extension may or may not match this packet.
                is_certain = false;
            }
        }
        Verdict::Continue
    }

    /// The verdict of a terminal statement; `None` for all other statements.
    fn verdict(&mut self, chain: &Chain, handle: u64, statement: &Value, depth: usize) -> Option<Verdict> {
        let is = |key: &str| statement.get(key).is_some();
        if is("accept") {
            Some(Verdict::Accept)
        } else if is("drop") || is("reject") {
            Some(Verdict::Drop(chain.place(Some(handle))))
        } else if is("return") {
            Some(Verdict::Return)
        } else {
            let to = statement.get("jump").or_else(|| statement.get("goto"))?;
            Some(self.jump(chain, text_of(to, "target"), is("goto"), depth))
        }
    }

    fn jump(&mut self, from: &Chain, target: &str, is_final: bool, depth: usize) -> Verdict {
        let mut chains = self.ruleset.chains.iter();
        let Some(to) = chains.find(|chain| chain.table == from.table && chain.name == target) else {
            return Verdict::Unknown;
        };
        match self.follow(to, depth + 1) {
            Verdict::Continue | Verdict::Return if is_final => Verdict::Return,
            Verdict::Continue | Verdict::Return => Verdict::Continue,
            verdict @ (Verdict::Accept | Verdict::Drop(_) | Verdict::Unknown) => verdict,
        }
    }
}

impl Chain {
    fn place(&self, handle: Option<u64>) -> RuleLocation {
        RuleLocation { table: self.table.clone(), chain: self.name.clone(), handle }
    }
}

fn chain(json: &Value) -> Option<Chain> {
    Some(Chain {
        table: table(json),
        family: json["family"].as_str()?.to_owned(),
        name: json["name"].as_str()?.to_owned(),
        hook: json["hook"].as_str().map(str::to_owned),
        priority: json["prio"].as_i64().unwrap_or(0),
        drops_by_policy: json["policy"] == "drop",
        rules: vec![],
    })
}

fn table(json: &Value) -> String {
    format!("{} {}", text_of(json, "family"), text_of(json, "table"))
}
