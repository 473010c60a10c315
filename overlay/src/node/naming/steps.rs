//! The work of naming that has a deadline.
//!
//! Some decisions depend on the effects of earlier ones. For example, a node owns a new name only when its claim has been
//! published. The work is therefore divided into steps, and the Node carries out the outputs of each step before the next.

use super::services::NameStatus;
use super::{Facts, Naming, NamingContext};
use crate::node::WaitReason;
use crate::random::Random;
use std::time::Instant;
use wire::{Name, NodeId};

/// A part of the work.
pub(super) enum Step {
    /// Review the names that this node publishes under or claims: the next five steps.
    Services,
    /// Look up a name before deciding who owns it.
    LookUp(Name),
    /// Claim a name, if this node may.
    Claim(Name),
    /// Publish the instances under a name, whose status is known unless this node claims it.
    Offer(Name, Option<NameStatus>),
    /// Withdraw services and claims that no longer apply.
    WithdrawUnwanted,
    /// Decide when to review the names again.
    ScheduleRefresh,
    /// Withdraw attestations that no longer apply.
    Attestations,
    /// Attest the claims of other nodes.
    Attest,
    /// Rebuild the zone.
    Zone,
    /// Look for nearer routers.
    Routers,
    /// Refill the budgets of this exit's users.
    ExitBudgets,
    /// Assign addresses to hosts that need them for their guests: the next two steps.
    Grants,
    /// Assign addresses to one host.
    Grant(NodeId),
    /// Find the hosts that still need addresses.
    Hosts,
}

impl Naming {
    /// The next deadline and its reason.
    pub(crate) fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let deadlines = [
            (self.publishing.deadline(), WaitReason::PublishedService),
            (self.attestations.deadline(), WaitReason::Attestation),
            (self.zone_deadline(), WaitReason::Zone),
            (self.subnets.deadline(), WaitReason::Routers),
            (self.exit_budgets.deadline(), WaitReason::Exit),
            (self.hosting.deadline(), WaitReason::Grant),
        ];
        deadlines.into_iter().filter_map(|(at, reason)| Some((at?, reason))).min_by_key(|(at, _)| *at)
    }

    /// Does the next step of the work that is due. Returns whether there is another one: carry out the outputs, then call
    /// this again.
    pub(crate) fn handle_timeout(
        &mut self,
        around: NamingContext<'_>,
        facts: Facts<'_>,
        random: &mut Random,
        now: Instant,
    ) -> bool {
        if self.steps.is_empty() {
            self.do_next([
                Step::Services,
                Step::Attestations,
                Step::Zone,
                Step::Routers,
                Step::ExitBudgets,
                Step::Grants,
            ]);
        }
        match self.steps.pop_front() {
            Some(Step::Services) => self.refresh_services(around, facts, now),
            Some(Step::LookUp(name)) => self.look_up(name),
            Some(Step::Claim(name)) => self.claim(name, around, facts, random, now),
            Some(Step::Offer(name, status)) => self.offer_instances(&name, status, around, random, now),
            Some(Step::WithdrawUnwanted) => self.withdraw_unwanted(around),
            Some(Step::ScheduleRefresh) => self.schedule_refresh(facts, now),
            Some(Step::Attestations) => self.refresh_attestations(around, facts, now),
            Some(Step::Attest) => self.attest_claims(around, facts, now),
            Some(Step::Zone) => self.refresh_zone(around, facts, now),
            Some(Step::Routers) => self.refresh_routers(around, now),
            Some(Step::ExitBudgets) => self.exit_budgets.handle_timeout(now),
            Some(Step::Grants) => self.begin_grants(now),
            Some(Step::Grant(host)) => self.grant(host, around, now),
            Some(Step::Hosts) => self.refresh_guest_hosts(around, now),
            None => {}
        }
        !self.steps.is_empty()
    }

    /// Inserts steps before all others.
    pub(super) fn do_next(&mut self, steps: impl IntoIterator<Item = Step, IntoIter: DoubleEndedIterator>) {
        steps.into_iter().rev().for_each(|step| self.steps.push_front(step));
    }
}
