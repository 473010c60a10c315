//! Budgets: a rate shared by several nodes. It is divided again several times a second, so that
//! heavy users never slow down light ones. Hops use budgets for the datagrams that they relay,
//! exits for the packets that they forward.
//!
//! This module only decides how many bytes each budget gets; workers take bytes from it
//! (`forwarding::Budget`). It **must never** be involved in a single packet.

use crate::forwarding::Budget;
use crate::limits::{BUDGET_IDLE_INTERVALS, BUDGET_INTERVAL};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use wire::NodeId;

/// One node's part of the rate.
struct NodeBudget {
    budget: Arc<Budget>,
    /// Bytes given at the last refill.
    given: i64,
    /// Refills since the node last used any bytes.
    quiet_intervals: u32,
}

impl NodeBudget {
    fn is_quiet(&self) -> bool {
        self.quiet_intervals >= BUDGET_IDLE_INTERVALS
    }
}

/// The budgets of all nodes that share one rate.
pub struct Budgets {
    /// Bytes per second; `None` means unlimited.
    rate_max: Option<u64>,
    shares: BTreeMap<NodeId, NodeBudget>,
}

impl Budgets {
    /// Budgets that share this rate, or that are unlimited.
    pub fn new(rate_max: Option<u64>) -> Self {
        Self {
            rate_max,
            shares: BTreeMap::new(),
        }
    }

    /// Sets the rate. It applies from the next refill.
    pub fn set_rate(&mut self, rate_max: Option<u64>) {
        self.rate_max = rate_max;
    }

    /// Bytes for all nodes together in one interval.
    pub fn total(&self) -> i64 {
        const UNLIMITED: u64 = 10_000_000_000 / 8;
        let rate = self.rate_max.unwrap_or(UNLIMITED);
        i64::try_from(rate / (1000 / BUDGET_INTERVAL.as_millis() as u64)).unwrap_or(i64::MAX)
    }

    /// Returns a node's budget; a new one starts full. The next refill assumes that the node may
    /// need the full rate.
    pub fn of(&mut self, node: NodeId) -> Arc<Budget> {
        let total = self.total();
        let share = self.shares.entry(node).or_insert_with(|| {
            let budget = Arc::<Budget>::default();
            budget.refill(total);
            NodeBudget {
                budget,
                given: total,
                quiet_intervals: 0,
            }
        });
        share.given = total;
        share.budget.clone()
    }

    /// Adds a node's budget. Until the next refill it gets an equal part of the rate, in addition
    /// to the other nodes' parts.
    pub fn enter(&mut self, node: NodeId, budget: &Arc<Budget>) {
        let given = self.total() / (self.shares.len() as i64 + 1);
        self.shares.entry(node).or_insert_with(|| {
            budget.top_up(given);
            NodeBudget {
                budget: budget.clone(),
                given,
                quiet_intervals: 0,
            }
        });
    }

    /// Removes and returns the budgets that have not been used for [`BUDGET_IDLE_INTERVALS`].
    pub fn take_quiet(&mut self) -> impl Iterator<Item = Arc<Budget>> + '_ {
        self.shares
            .extract_if(.., |_, share| share.is_quiet())
            .map(|(_, share)| share.budget)
    }

    /// Forgets the budgets of the nodes that are no longer in use.
    pub fn retain(&mut self, is_used: impl Fn(&NodeId) -> bool) {
        self.shares.retain(|node, _| is_used(node));
    }

    /// Whether no node has a budget.
    pub fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    /// Whether no node has used its budget for [`BUDGET_IDLE_INTERVALS`].
    pub fn is_quiet(&self) -> bool {
        self.shares.values().all(NodeBudget::is_quiet)
    }

    /// Marks all budgets as used, because a node has started to send again.
    pub fn wake(&mut self) {
        self.shares
            .values_mut()
            .for_each(|share| share.quiet_intervals = 0);
    }

    /// Gives each node its bytes for the next interval, with [`Budget::refill`] or
    /// [`Budget::top_up`]. Nodes that need little get what they need; the others share the rest
    /// equally.
    pub fn refill(&mut self, give: impl Fn(&Budget, i64)) {
        let want = |(node, share): (&NodeId, &mut NodeBudget)| {
            let left = share.budget.left();
            // A node that has used up its bytes may need any amount.
            let want = if left <= 0 {
                i64::MAX
            } else {
                share.given.saturating_sub(left)
            };
            share.quiet_intervals = if want > 0 {
                0
            } else {
                share.quiet_intervals.saturating_add(1)
            };
            (want, *node)
        };
        let mut wants: Vec<(i64, NodeId)> = self.shares.iter_mut().map(want).collect();
        wants.sort_unstable();

        let mut rest = self.total();
        let mut others = wants.len() as i64;
        let mut parts = Vec::with_capacity(wants.len());
        for (want, node) in wants {
            let fair = rest / others.max(1);
            // Leave room to grow: twice the bytes used, and at least an eighth of an equal part.
            let part = want.saturating_mul(2).max(fair / 8).min(fair);
            parts.push((node, part));
            rest -= part;
            others -= 1;
        }

        // Divide the remaining bytes, so that any node can start to send.
        let spare = if parts.is_empty() {
            0
        } else {
            rest / parts.len() as i64
        };
        for (node, part) in parts {
            if let Some(share) = self.shares.get_mut(&node) {
                share.given = part + spare;
                give(&share.budget, share.given);
            }
        }
    }
}

/// The interval must divide a second exactly, or the refills would not add up to the rate.
const _: () = assert!(
    Duration::from_secs(1)
        .as_millis()
        .is_multiple_of(BUDGET_INTERVAL.as_millis())
);

#[cfg(test)]
mod tests {
    use super::*;

    const TOTAL: i64 = 9000;

    /// Simulates some intervals with these demands, in bytes per interval. Returns the budgets and
    /// the bytes that each node received.
    fn taken(wants: &[i64]) -> (Budgets, Vec<i64>) {
        let mut budgets = Budgets::new(Some(TOTAL as u64 * 20));
        let mine: Vec<_> = (0..wants.len())
            .map(|n| budgets.of(NodeId([n as u8; 32])))
            .collect();
        let mut taken = vec![];
        for _ in 0..10 {
            taken = mine
                .iter()
                .zip(wants)
                .map(|(budget, want)| {
                    (0..want / 10).filter(|_| budget.take(10)).count() as i64 * 10
                })
                .collect();
            budgets.refill(Budget::top_up);
        }
        (budgets, taken)
    }

    #[test]
    fn light_users_get_their_demand_and_the_others_share_the_rest() {
        assert_eq!(taken(&[90, 50_000, 50_000]).1[0], 90);
        let (_, all) = taken(&[900, 5000, 50_000]);
        assert_eq!(all[0], 900);
        assert!((all[1] - all[2]).abs() <= 10, "{all:?}");
        assert!(all.iter().sum::<i64>() <= TOTAL + 30, "{all:?}");
        // The light user's headroom is not given to the others.
        assert!(all.iter().sum::<i64>() >= TOTAL - 900, "{all:?}");
        assert_eq!(taken(&[50_000]).1, [TOTAL]);
    }

    #[test]
    fn an_idle_user_is_removed_after_a_while() {
        let (mut budgets, _) = taken(&[0, 500]);
        for _ in 0..BUDGET_IDLE_INTERVALS {
            assert!(!budgets.is_quiet());
            let busy = budgets.of(NodeId([1; 32]));
            budgets.refill(Budget::refill);
            assert!(busy.take(10));
        }
        budgets.refill(Budget::refill);
        assert_eq!((budgets.take_quiet().count(), budgets.shares.len()), (1, 1));
        assert_eq!(budgets.shares.keys().next(), Some(&NodeId([1; 32])));
    }
}
