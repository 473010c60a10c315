//! Exit budgets: divide the rate of this exit among its users, separately for each direction, in
//! bytes of packets.
//!
//! ```text
//! at rest  a small budget that is not refilled    ──a worker finds it used up──▶  shared
//! shared   takes part in the refills (`budgets`)  ──unused for a second──▶        at rest
//! ```
//!
//! Thus an unused exit needs no timer, and idle users take nothing from the others. The directions
//! are independent of each other: for outgoing packets, the worker notifies the Node and forwards
//! the packet; for incoming ones, it passes the packet to the Node as if there was no session.
//! Without a rate limit, or while we are not an exit, there are no budgets.

use super::Naming;
use crate::limits::EXIT_IDLE_BUDGET_DIVISOR;
use fastpath::limits::BUDGET_INTERVAL;
use fastpath::{Budget, Budgets, ExitShare, Routes};
use overlay::Peers;
use std::collections::BTreeMap;
use std::time::Instant;
use wire::NodeId;

/// The settings of this node as an exit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExitParams {
    /// Bytes per second for all users together, in each direction; `None` means unlimited.
    pub rate_max: Option<u64>,
}

/// The budgets of all nodes that may use this exit.
pub(super) struct ExitBudgets {
    params: ExitParams,
    users: BTreeMap<NodeId, ExitShare>,
    sent: Budgets,
    got: Budgets,
    pub(super) next_refill: Option<Instant>,
}

impl ExitBudgets {
    pub(super) fn new(params: ExitParams) -> Self {
        let [sent, got] = [(); 2].map(|()| Budgets::new(params.rate_max));
        Self {
            params,
            users: BTreeMap::new(),
            sent,
            got,
            next_refill: None,
        }
    }

    /// Adds the budgets of all users to the workers' routes, if we are an exit with a rate limit.
    pub(super) fn share(&mut self, routes: &mut Routes, peers: &Peers) {
        let is_exit = routes.is_exit.v4 || routes.is_exit.v6;
        let is_shared = is_exit && self.params.rate_max.is_some();
        let is_user = |node: &NodeId| is_shared && peers.contains_key(node);
        self.users.retain(|node, _| is_user(node));
        self.sent.retain(is_user);
        self.got.retain(is_user);
        if is_shared {
            let share = |node: &Option<NodeId>| node.map(|node| self.of(node));
            routes.shares = peers.positions().iter().map(share).collect();
        }
    }

    /// The budgets of a node. New ones are at rest.
    fn of(&mut self, node: NodeId) -> ExitShare {
        let bytes = self.at_rest();
        let new = || {
            let share = ExitShare::default();
            share.sent.refill(bytes);
            share.got.refill(bytes);
            share
        };
        self.users.entry(node).or_insert_with(new).clone()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.next_refill.is_none_or(|at| now < at) {
            return;
        }
        let bytes = self.at_rest();
        for budgets in [&mut self.sent, &mut self.got] {
            budgets.refill(Budget::top_up);
            budgets.take_quiet().for_each(|budget| budget.refill(bytes));
        }
        let is_used = !(self.sent.is_empty() && self.got.is_empty());
        self.next_refill = is_used.then_some(now + BUDGET_INTERVAL);
    }

    /// Size of a budget at rest, in bytes.
    fn at_rest(&self) -> i64 {
        self.sent.total() / EXIT_IDLE_BUDGET_DIVISOR
    }
}

impl Naming {
    /// Applies new limits for the traffic of this exit. A different rate replaces all budgets.
    pub fn handle_exit_params(&mut self, params: ExitParams) {
        if params != self.exit_budgets.params {
            self.exit_budgets = ExitBudgets::new(params);
            self.outdate_routes();
        }
    }

    /// Adds a node's exhausted budgets to the regular refills, after a worker's notice.
    pub fn handle_exhausted_budget(&mut self, node: NodeId, now: Instant) {
        let ExitBudgets {
            users,
            sent,
            got,
            next_refill,
            ..
        } = &mut self.exit_budgets;
        let Some(user) = users.get(&node) else { return };
        for (budgets, budget) in [(sent, &user.sent), (got, &user.got)] {
            if budget.left() <= 0 {
                budgets.enter(node, budget);
                next_refill.get_or_insert(now + BUDGET_INTERVAL);
            }
        }
    }

    /// Finds budgets that are used up although no notice arrived: a worker sends only one, and its
    /// channel may have been full.
    pub fn find_exhausted_budgets(&mut self, now: Instant) {
        let users: Vec<NodeId> = self.exit_budgets.users.keys().copied().collect();
        users
            .into_iter()
            .for_each(|node| self.handle_exhausted_budget(node, now));
    }
}
