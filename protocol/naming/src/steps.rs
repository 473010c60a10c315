//! The work of naming that has a deadline.
//!
//! Some decisions depend on the effects of earlier ones. For example, a node owns a new name only
//! when its claim has been published. The work is therefore divided into steps, and the Node
//! carries out the outputs of each step before the next.

use super::{Context, Naming, NamingInputs, NamingOutput};
use crate::services::NameStatus;
use component::WaitReason;
use keys::Random;
use std::time::Instant;
use wire::{Name, NodeId};

/// A part of the work.
pub(super) enum Step {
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
    /// Rebuild the zone, look for nearer routers, refill the exit's budgets, and begin to assign
    /// addresses.
    Upkeep,
    /// Assign addresses to one host, for its guests.
    Grant(NodeId),
    /// Find the hosts that still need addresses.
    Hosts,
}

impl Naming {
    /// Whether there is work. Comparing round trips has no deadline, so that it shares the wake-up
    /// of the regular review.
    pub fn is_due(&self, now: Instant) -> bool {
        self.deadline().is_some_and(|(at, _)| now >= at)
            || self.are_round_trips_due(now)
            || self.are_routers_due(now)
    }

    /// The next deadline and its reason.
    pub fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let deadlines = [
            (self.publishing.next, WaitReason::PublishedService),
            (self.attestations.next, WaitReason::Attestation),
            (self.zone_deadline(), WaitReason::Zone),
            (self.exit_budgets.next_refill, WaitReason::Exit),
            (
                self.hosting.reviews.values().min().copied(),
                WaitReason::Grant,
            ),
        ];
        deadlines
            .into_iter()
            .filter_map(|(at, reason)| Some((at?, reason)))
            .min_by_key(|(at, _)| *at)
    }

    /// Does the next step of the work that is due. Returns whether there is another one: carry out
    /// the outputs, then call this again.
    pub fn handle_timeout(
        &mut self,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        random: &mut Random,
        now: Instant,
    ) -> bool {
        match self.steps.pop_front() {
            None => {
                self.do_next([Step::Attestations, Step::Upkeep]);
                self.refresh_services(context, facts, now);
            }
            Some(Step::LookUp(name)) => self.outputs.push_back(NamingOutput::LookUp(name)),
            Some(Step::Claim(name)) => self.claim(name, context, facts, random, now),
            Some(Step::Offer(name, status)) => {
                self.offer_instances(&name, status, context, random, now)
            }
            Some(Step::WithdrawUnwanted) => self.withdraw_unwanted(context),
            Some(Step::ScheduleRefresh) => self.schedule_refresh(facts, now),
            Some(Step::Attestations) => self.refresh_attestations(context, facts, now),
            Some(Step::Attest) => self.attest_claims(context, facts, now),
            Some(Step::Upkeep) => {
                self.refresh_zone(context, facts, now);
                self.refresh_routers(context, now);
                self.exit_budgets.handle_timeout(now);
                self.begin_grants(now);
            }
            Some(Step::Grant(host)) => self.grant(host, context, now),
            Some(Step::Hosts) => self.refresh_guest_hosts(context, now),
        }

        !self.steps.is_empty()
    }

    /// Inserts steps before all others.
    pub(super) fn do_next(
        &mut self,
        steps: impl IntoIterator<Item = Step, IntoIter: DoubleEndedIterator>,
    ) {
        steps
            .into_iter()
            .rev()
            .for_each(|step| self.steps.push_front(step));
    }
}
