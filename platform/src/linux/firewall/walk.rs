//! Follows a packet through the chains of a hook.
//!
//! If a rule that we cannot evaluate may accept the packet, nothing is reported. A rule for
//! exceptions, such as one source address, is skipped, unless it was written for our traffic: then
//! the owner has decided who may send it.

use serde_json::Value;

use super::packet::{Fit, Packet, fit, is_specific, text_of};
use super::ruleset::{Chain, Rule, Ruleset};

/// Maximum depth of nested jumps. The kernel allows 16.
const DEPTH_MAX: usize = 16;
/// Maximum number of rules evaluated per base chain. Chains that call each other repeatedly would
/// otherwise take very long.
const STEPS_MAX: usize = 20_000;
/// Statements that apply to every packet and do not affect the verdict.
const HARMLESS: [&str; 5] = ["counter", "log", "comment", "mangle", "notrack"];

/// A rule or policy that drops a packet.
#[derive(Debug)]
pub(super) struct Denial<'a> {
    /// The base chain through which the packet has entered.
    pub(super) base: &'a Chain,
    /// The chain of the rule.
    pub(super) chain: &'a Chain,
    /// The number of the rule; `None` for the policy.
    pub(super) rule: Option<u64>,
    /// Whether the rule was written for this traffic.
    pub(super) is_specific: bool,
    /// The names of the chains that the packet has jumped to.
    pub(super) trail: Vec<&'a str>,
}

/// The decision of a rule or a chain about a packet. Without one, the packet continues with the
/// next rule.
enum Verdict<'a> {
    /// The packet is accepted, or may be.
    Accept,
    Drop {
        chain: &'a Chain,
        rule: u64,
        is_specific: bool,
    },
    /// Return to the calling chain.
    Return,
}

/// The conditions of the jumps that lead to a rule, and then its own.
#[derive(Clone, Copy, Default)]
struct Conditions {
    depth: usize,
    are_rare: bool,
    are_specific: bool,
}

/// The evaluation of one packet in one base chain.
struct Walk<'a, 'p> {
    ruleset: &'a Ruleset,
    packet: &'p Packet<'p>,
    /// Number of rules evaluated so far.
    steps: usize,
    trail: Vec<&'a str>,
}

/// One entry for each base chain that drops `packet`. It must pass all of them.
pub(super) fn denials<'a>(ruleset: &'a Ruleset, packet: &Packet<'_>) -> Vec<Denial<'a>> {
    let mut found = vec![];
    for base in ruleset.base_chains(packet.family, packet.direction) {
        let mut walk = Walk {
            ruleset,
            packet,
            steps: 0,
            trail: vec![],
        };
        let (chain, rule, is_specific) = match walk.follow(base, Conditions::default()) {
            Some(Verdict::Drop {
                chain,
                rule,
                is_specific,
            }) => (chain, Some(rule), is_specific),
            Some(Verdict::Return) | None if base.drops_by_policy => (base, None, false),
            Some(Verdict::Accept | Verdict::Return) | None => continue,
        };

        found.push(Denial {
            base,
            chain,
            rule,
            is_specific,
            trail: walk.trail,
        });
    }
    found
}

impl<'a> Walk<'a, '_> {
    fn follow(&mut self, chain: &'a Chain, conditions: Conditions) -> Option<Verdict<'a>> {
        chain.rules.iter().find_map(|rule| {
            self.steps += 1;
            if conditions.depth > DEPTH_MAX || self.steps > STEPS_MAX {
                return Some(Verdict::Accept);
            }
            self.rule(chain, rule, conditions)
        })
    }

    fn rule(
        &mut self,
        chain: &'a Chain,
        rule: &Rule,
        mut conditions: Conditions,
    ) -> Option<Verdict<'a>> {
        let mut is_certain = true;
        for statement in &rule.statements {
            let is = |key: &str| statement.get(key).is_some();
            let verdict = if let Some(condition) = statement.get("match") {
                match fit(condition, self.packet) {
                    Fit::No => return None,
                    Fit::Rarely => conditions.are_rare = true,
                    Fit::Unknown => is_certain = false,
                    Fit::Yes => {}
                }
                conditions.are_specific |= is_specific(condition, self.packet);
                continue;
            } else if is("jump") || is("goto") {
                self.jump(chain, statement, conditions)?
            } else if is("drop") || is("reject") {
                Verdict::Drop {
                    chain,
                    rule: rule.number,
                    is_specific: conditions.are_specific,
                }
            } else if !["accept", "return", "vmap", "queue"].into_iter().any(is) {
                // A rate limit or an iptables extension may or may not match this packet.
                is_certain &= HARMLESS.into_iter().any(is);
                continue;
            } else if conditions.are_rare && !conditions.are_specific {
                return None;
            } else if is("return") {
                Verdict::Return
            } else {
                Verdict::Accept
            };

            if is_certain && !conditions.are_rare {
                return Some(verdict);
            }
            // An uncertain drop does not decide. A later rule may drop or accept the packet for
            // certain.
            return (!matches!(verdict, Verdict::Drop { .. })).then_some(Verdict::Accept);
        }
        None
    }

    fn jump(
        &mut self,
        from: &Chain,
        statement: &Value,
        conditions: Conditions,
    ) -> Option<Verdict<'a>> {
        let is_final = statement.get("goto").is_some();
        let target = text_of(&statement[if is_final { "goto" } else { "jump" }], "target");
        let Some(to) = self.ruleset.chain(&from.table, target) else {
            return Some(Verdict::Accept);
        };
        if !conditions.are_rare {
            self.trail.push(&to.name);
        }
        let verdict = self.follow(
            to,
            Conditions {
                depth: conditions.depth + 1,
                ..conditions
            },
        );
        let verdict = verdict.filter(|verdict| !matches!(verdict, Verdict::Return));
        verdict.or((is_final && !conditions.are_rare).then_some(Verdict::Return))
    }
}
