//! Membership: credentials, invites, revocations and network secrets.
//!
//! ```text
//! records, messages of peers and joiners, commands of the user ─▶ handle_*, invite, revoke, …
//! poll_output ─▶ records to publish, messages to send, files to write, events
//! ```
//!
//! * `status` determines which nodes are members, and whether this one still is. `selection` finds them by name.
//! * `invites` and `signing` carry out an admin's commands, and `credential_renewal` an admin's duties.
//! * `issuer` admits machines with an invite, and `enrolment_relay` helps those that cannot reach their admin.
//! * In an open network, `admission` admits machines with the link, `link_relay` helps them, and `lease` keeps them members.
//! * `epoch` replaces the network secret after a revocation.
//! * `rotation`, `renaming` and `recovery` replace a node's keys, its name, and a lost root key.
//! * `approval` and `policy` sign routes and tags; `counters` limits the numbers that admins share.
//!
//! Membership must not call the other components: `context` contains everything that it reads from them, and `output`
//! lists its effects.

mod admission;
mod approval;
mod context;
mod counters;
mod credential_renewal;
mod enrolment_relay;
mod epoch;
mod invites;
mod issuer;
mod lease;
mod link_relay;
mod output;
mod policy;
mod recovery;
mod renaming;
mod rotation;
mod selection;
mod signing;
mod status;

pub(super) use context::Context;
pub(super) use counters::is_ahead;
pub(super) use invites::{is_promised, taken};
pub(super) use output::{MembershipOutput, Step};

use super::WaitReason;
use crate::drops::DropReason;
use crate::limits::RENEWAL_CHECK_INTERVAL;
use crate::members::Members;
use crate::state::{IssuedInvite, Network, StateFile};
use enrolment_relay::EnrolmentRelay;
use epoch::Epochs;
use issuer::Issuing;
use renaming::WantedName;
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;
use wire::control::Message;
use wire::record::{Content, Key};
use wire::{InviteId, Name, NodeId};

/// The state of membership.
pub(super) struct Membership {
    members: Members,
    /// Whether this node was revoked.
    is_revoked: bool,
    /// When we last learned of another machine with our keys.
    duplicate: Option<Instant>,
    /// When we last signed our member record.
    announced: Option<Instant>,
    /// Invites that this node has issued.
    invites: Vec<IssuedInvite>,
    issuing: Issuing,
    relay: EnrolmentRelay,
    epochs: Epochs,
    admitting: admission::Admitting,
    link_relay: link_relay::LinkRelay,
    lease: lease::Lease,
    wanted_name: Option<WantedName>,
    /// Node names in the rules of the access policy.
    policy_names: BTreeSet<Name>,
    /// When to review credentials again.
    next_renewal: Instant,
    outputs: VecDeque<MembershipOutput>,
}

impl Membership {
    pub(super) fn new(network: Network, invites: Vec<IssuedInvite>, now: Instant) -> Self {
        Self {
            members: Members::new(network),
            is_revoked: false,
            duplicate: None,
            announced: None,
            invites,
            issuing: Issuing::default(),
            relay: EnrolmentRelay::default(),
            epochs: Epochs::default(),
            admitting: admission::Admitting::default(),
            link_relay: link_relay::LinkRelay::default(),
            lease: lease::Lease::default(),
            wanted_name: None,
            policy_names: BTreeSet::new(),
            next_renewal: now + RENEWAL_CHECK_INTERVAL,
            outputs: VecDeque::new(),
        }
    }

    /// All credentials and revocations.
    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    /// Whether this node was revoked.
    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked
    }

    /// Number of the latest epoch that has a record; 0 if there is none.
    pub(super) fn latest_epoch(&self) -> u32 {
        self.epochs.latest()
    }

    /// Invites that this node has issued.
    pub(super) fn invites(&self) -> &[IssuedInvite] {
        &self.invites
    }

    /// The MAC keys of all invites whose joiners may send us enrolments: our own invites, and those that we relay for.
    pub(super) fn invite_keys(&self) -> impl Iterator<Item = (InviteId, [u8; 32])> + '_ {
        let own = self.invites.iter().map(|issued| (issued.id, wire::invite::mac_key(&issued.secret)));
        let uses_link = self.is_entrance() || self.is_renewing();
        let link = uses_link.then(|| (wire::open::LINK_ID, self.link_key()));
        own.chain(self.relayed_invites()).chain(link)
    }

    /// Does what is due. It may be called at any time.
    pub(super) fn handle_timeout(&mut self, context: &mut Context<'_>, now: Instant) {
        self.run_epochs(context, now);
        self.run_renaming(context, now);
        self.issuing.forget(now);
        self.run_enrolment_relay(context, now);
        self.run_renewal(context, now);
        self.run_lease(context, now);
    }

    /// When to call [`Membership::handle_timeout`], and why.
    pub(super) fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let deadlines = [
            (self.epochs.deadline(), WaitReason::Epoch),
            (self.wanted_name.as_ref().map(WantedName::deadline), WaitReason::Rename),
            (self.issuing.deadline(), WaitReason::Enrolment),
            (self.relay.deadline(), WaitReason::Enrolment),
            (self.lease.deadline(), WaitReason::Enrolment),
            (Some(self.next_renewal), WaitReason::CredentialRenewal),
        ];
        deadlines.into_iter().filter_map(|(at, reason)| Some((at?, reason))).min_by_key(|(at, _)| *at)
    }

    /// Continues work that had to wait for the effects of earlier outputs.
    pub(super) fn handle_step(&mut self, step: Step, context: &mut Context<'_>, now: Instant) {
        match step {
            Step::FindLosers => self.find_losers(context),
            Step::Settle(node) => self.settle(&node, context),
            Step::FindExpiring => self.find_expiring(context),
            Step::Renew(node) => self.renew(&node, context),
            Step::BeginEpoch => self.begin_epoch_soon(now),
            Step::BroadcastSecret => self.broadcast_secret(context, now),
        }
    }

    /// Notes the ticket of [`MembershipOutput::WriteFirst`].
    pub(super) fn handle_ticket(&mut self, file: StateFile, ticket: u64) {
        if file == StateFile::Network {
            self.epochs.handle_ticket(ticket);
        } else {
            self.issuing.handle_ticket(ticket);
        }
    }

    /// Handles the result of a write. Enrolments and epochs that wait for it continue, or are rolled back. `is_latest`
    /// tells whether the network's state file has not been written again since.
    pub(super) fn handle_written(
        &mut self,
        ticket: u64,
        written: bool,
        is_latest: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.handle_epoch_written(ticket, written, is_latest, context, now);
        self.handle_invites_written(ticket, written, context, now);
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub(super) fn poll_output(&mut self) -> Option<MembershipOutput> {
        self.outputs.pop_front()
    }

    fn push(&mut self, output: MembershipOutput) {
        self.outputs.push_back(output);
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.push(MembershipOutput::Send { to, message });
    }

    fn publish(&mut self, content: Content, key: Key, with_root: bool) {
        self.push(MembershipOutput::Publish { content: Box::new(content), key, with_root });
    }

    fn count_drop(&mut self, reason: DropReason) {
        self.push(MembershipOutput::Dropped(reason));
    }
}

#[cfg(test)]
mod tests;
