//! Evaluates the rules of nftables for one packet.

use serde_json::Value;

use super::packet::{Direction, Packet, applies, text_of};

/// Maximum depth of nested jumps. The kernel allows 16.
const DEPTH_MAX: usize = 16;
/// Maximum number of rules evaluated per packet. Chains that call each other repeatedly would otherwise take very long.
const STEPS_MAX: usize = 20_000;
/// Statements that apply to every packet and do not affect the verdict.
const HARMLESS: [&str; 5] = ["counter", "log", "comment", "mangle", "notrack"];

/// The decision of a rule or a chain about a packet. Without one, the packet continues with the next rule.
enum Verdict {
    Accept,
    /// Names the rule that drops the packet.
    Drop(String),
    /// Return to the calling chain.
    Return,
    /// The decision depends on unknown properties of the packet.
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

    /// Evaluates all base chains of the packet's hook. Names the first rule or policy that certainly drops it.
    pub(super) fn dropping_rule(&self, packet: &Packet<'_>) -> Option<String> {
        let hook = match packet.direction {
            Direction::Input => "input",
            Direction::Output => "output",
            Direction::Forward => "forward",
        };
        let sees = |chain: &&Chain| {
            chain.hook.as_deref() == Some(hook)
                && (chain.family == "inet" || chain.family == packet.family.table())
        };
        let mut walk = Walk { ruleset: self, packet, steps: 0 };
        self.chains.iter().filter(sees).find_map(|chain| match walk.follow(chain, 0) {
            Some(Verdict::Drop(rule)) => Some(rule),
            Some(Verdict::Accept | Verdict::Unknown) => None,
            Some(Verdict::Return) | None => {
                chain.drops_by_policy.then(|| format!("the policy of {}", chain.place()))
            }
        })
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
    fn follow(&mut self, chain: &Chain, depth: usize) -> Option<Verdict> {
        chain.rules.iter().find_map(|(handle, statements)| {
            self.steps += 1;
            if depth > DEPTH_MAX || self.steps > STEPS_MAX {
                return Some(Verdict::Unknown);
            }
            self.rule(chain, *handle, statements, depth)
        })
    }

    fn rule(&mut self, chain: &Chain, handle: u64, statements: &[Value], depth: usize) -> Option<Verdict> {
        let mut is_certain = true;
        for statement in statements {
            let is = |key: &str| statement.get(key).is_some();
            let verdict = if let Some(condition) = statement.get("match") {
                match applies(condition, self.packet) {
                    Some(true) => {}
                    Some(false) => return None,
                    None => is_certain = false,
                }
                continue;
            } else if is("vmap") || is("queue") {
                Verdict::Unknown
            } else if is("accept") {
                Verdict::Accept
            } else if is("drop") || is("reject") {
                Verdict::Drop(format!("rule {handle} of {}", chain.place()))
            } else if is("return") {
                Verdict::Return
            } else if let Some(to) = statement.get("jump").or(statement.get("goto")) {
                self.jump(chain, text_of(to, "target"), is("goto"), depth)?
            } else {
                // A rate limit or an iptables extension may or may not match this packet.
                is_certain &= HARMLESS.iter().any(|key| is(key));
                continue;
            };
            if is_certain {
                return Some(verdict);
            }
            // An uncertain drop does not decide. A later rule may drop or accept the packet for certain.
            return (!matches!(verdict, Verdict::Drop(_))).then_some(Verdict::Unknown);
        }
        None
    }

    fn jump(&mut self, from: &Chain, target: &str, is_final: bool, depth: usize) -> Option<Verdict> {
        let mut chains = self.ruleset.chains.iter();
        let Some(to) = chains.find(|chain| chain.table == from.table && chain.name == target) else {
            return Some(Verdict::Unknown);
        };
        let verdict = self.follow(to, depth + 1).filter(|verdict| !matches!(verdict, Verdict::Return));
        verdict.or(is_final.then_some(Verdict::Return))
    }
}

impl Chain {
    fn place(&self) -> String {
        format!("chain {} in table {}", self.name, self.table)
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
