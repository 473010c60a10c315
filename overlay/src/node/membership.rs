//! Membership: credentials, invites, revocations and network secrets.
//!
//! ```text
//! records, messages of peers and joiners, commands of the user ─▶ handle_*, invite, revoke, …
//! poll_output ─▶ records to publish, messages to send, files to write, events
//! ```
//!
//! * `status` determines which nodes are members, and whether this one still is. `selection` finds
//!   them by name.
//! * `invites` and `signing` carry out an admin's commands, and `credential_renewal` an admin's
//!   duties.
//! * `invite_records` replicates invites. `responders` chooses the node that answers a joiner, and
//!   `enrolment_relay` leads there.
//! * `issuer` runs the enrolment. An admin decides in `redemption`, any other member in
//!   `provisional`; `confirmation` reviews that.
//! * `reliance` undoes what an admin has signed on the word of a former admin.
//! * In an open network, `admission` admits machines with the link, `link_relay` helps them, and
//!   `lease` keeps them members.
//! * `epoch` replaces the network secret after a revocation.
//! * `keys` replaces a node's keys and recovers a lost root key, and `renaming` replaces a node's
//!   name.
//! * `roles` promotes members and demotes admins.
//! * `counters` limits the numbers that admins share.
//!
//! Membership must not call the other components: [`Context`] contains everything that it reads
//! from them.

mod admission;
mod confirmation;
mod counters;
mod credential_renewal;
mod enrolment_relay;
mod epoch;
mod invite_records;
mod invites;
mod issuer;
mod keys;
mod lease;
mod link_relay;
mod provisional;
mod redemption;
mod reliance;
mod renaming;
mod responders;
mod roles;
mod selection;
mod signing;
mod status;

pub(super) use counters::is_ahead;
pub(super) use invites::{is_promised, taken};

use super::naming::Naming;
use super::{Event, WaitReason};
use crate::drops::DropReason;
use crate::handshake_limiter::HandshakeLimiter;
use crate::identity::Identity;
use crate::limits::RENEWAL_CHECK_INTERVAL;
use crate::log::reliance::Reliance;
use crate::members::Members;
use crate::peers::Peers;
use crate::random::Random;
use crate::state::{IssuedInvite, Network, StateFile};
use enrolment_relay::EnrolmentRelay;
use epoch::Epochs;
use issuer::IssuerState;
use nat::{Remote, Topology};
use registry::Registry;
use renaming::WantedName;
use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Instant;
use wire::control::Message;
use wire::record::{Action, Content, Key};
use wire::{Candidate, InviteId, Name, NodeId, NoisePublicKey, Record};
use zeroize::Zeroizing;

/// The state of the other components, as far as membership reads it.
pub(super) struct Context<'a> {
    pub(super) identity: &'a Identity,
    pub(super) registry: &'a Registry,
    pub(super) naming: &'a Naming,
    pub(super) peers: &'a Peers,
    pub(super) topology: &'a Topology,
    /// Addresses that this node advertises.
    pub(super) candidates: &'a [Candidate],
    /// Protects against floods of enrolments.
    pub(super) limiter: &'a HandshakeLimiter,
    /// The network time, in seconds since 1970.
    pub(super) network_s: u64,
    /// This machine's own clock, in seconds since 1970.
    pub(super) system_s: u64,
    pub(super) random: &'a mut Random,
}

/// One action. Actions must be carried out in order, before the next input.
pub(super) enum MembershipOutput {
    /// Send a message to a peer, if there is a session.
    Send { to: NodeId, message: Message },
    /// Send this message with the network secret to a peer.
    SendSecret { to: NodeId, message: Message },
    /// Send a datagram to a joiner.
    Transmit { remote: Remote, bytes: Vec<u8> },
    /// Establish a session with an admin that we want to ask.
    NeedSession(NodeId),
    /// Sign a record with the next sequence and publish it. `with_root` uses the root key, if we
    /// have it.
    Publish {
        content: Box<Content>,
        key: Key,
        with_root: bool,
    },
    /// Sign a record with this sequence and publish it.
    Put {
        content: Box<Content>,
        sequence: u64,
    },
    /// Send a record to a peer.
    SendRecord { to: NodeId, record: Box<Record> },
    /// Write this state file now.
    Write(StateFile),
    /// Write this state file at the latest at this time.
    WriteBy(StateFile, Instant),
    /// This public member has a new lease.
    LeaseRenewed,
    /// Write the network's file or that of the invites now. Pass the ticket to
    /// [`Membership::handle_ticket`] and the result to [`Membership::handle_written`], because
    /// something waits for them.
    WriteFirst {
        file: StateFile,
        bytes: Zeroizing<Vec<u8>>,
    },
    /// Like [`MembershipOutput::WriteFirst`], for the file of the records.
    WriteRecordsFirst,
    /// Delete these records here, as all other nodes do.
    Forget(Vec<Key>),
    /// Provisional members were suspended, or no longer are.
    SuspensionsChanged,
    /// A machine was admitted: it may become a peer. `candidate` is its address, unless a member
    /// relayed its enrolment.
    Admitted {
        node: NodeId,
        noise_key: NoisePublicKey,
        candidate: Option<Candidate>,
    },
    /// This admin is about to be revoked or demoted: publish its other records as our own.
    TakeOver(NodeId),
    /// The invites that workers accept have changed.
    InvitesChanged,
    /// Members or their addresses have changed.
    RoutesChanged,
    /// The network secrets have changed.
    SecretsChanged,
    /// This node was revoked or reinstated.
    RevocationChanged,
    /// The mesh addresses of this node have changed.
    Addresses(Vec<IpAddr>),
    /// This node has a new credential.
    CredentialChanged,
    /// The regular review of names and credentials has begun.
    RenewalChecked { is_admin: bool },
    /// Pass this to [`Membership::handle_step`], after the effects of all earlier outputs.
    Continue(Step),
    /// Add this to our event log.
    Log(Action),
    /// Report this event.
    Event(Event),
    /// Count a dropped message.
    Dropped(DropReason),
}

/// Work that depends on the effects of earlier outputs: see [`Membership::handle_step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Decide(InviteId, NodeId),
    FindLosers,
    Settle(NodeId),
    FindExpiring,
    Renew(NodeId),
    BeginEpoch,
    BroadcastSecret,
}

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
    issuer_state: IssuerState,
    relay: EnrolmentRelay,
    responders: responders::Responders,
    offers: provisional::Offers,
    duties: confirmation::Duties,
    /// The oldest first.
    reliances: Vec<Reliance>,
    epochs: Epochs,
    admissions: admission::Admissions,
    /// The latest first.
    link_joiners: VecDeque<link_relay::Relayed>,
    lease: lease::Lease,
    wanted_name: Option<WantedName>,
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
            issuer_state: IssuerState::default(),
            relay: EnrolmentRelay::default(),
            responders: responders::Responders::default(),
            offers: provisional::Offers::default(),
            duties: confirmation::Duties::default(),
            reliances: vec![],
            epochs: Epochs::default(),
            admissions: admission::Admissions::default(),
            link_joiners: VecDeque::new(),
            lease: lease::Lease::default(),
            wanted_name: None,
            next_renewal: now + RENEWAL_CHECK_INTERVAL,
            outputs: VecDeque::new(),
        }
    }

    /// All credentials and revocations.
    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked
    }

    /// Number of the latest epoch that has a record; 0 if there is none.
    pub(super) fn latest_epoch(&self) -> u32 {
        self.epochs.latest.as_ref().map_or(0, |epoch| epoch.number)
    }

    pub(super) fn invites(&self) -> &[IssuedInvite] {
        &self.invites
    }

    pub(super) fn issued(&self, id: &InviteId) -> Option<&IssuedInvite> {
        self.invites.iter().find(|issued| issued.id == *id)
    }

    /// The MAC keys of all invites whose joiners may send us enrolments: our own, the replicated
    /// ones, and those that we relay for.
    pub(super) fn invite_keys(&self) -> impl Iterator<Item = (InviteId, [u8; 32])> + '_ {
        let own = self
            .invites
            .iter()
            .map(|issued| (issued.id, wire::invite::mac_key(&issued.secret)));
        let uses_link = self.is_entry_node() || self.is_renewing();
        let link_key = || wire::invite::mac_key(&wire::open::link_secret(&self.members.id()));
        let link = uses_link.then(|| (wire::open::LINK_ID, link_key()));
        let known = self.members.invites().filter(|_| self.may_admit());
        let known = known.filter_map(|invite| Some((invite.terms().id, invite.mac_key?)));
        own.chain(known).chain(self.relayed_invites()).chain(link)
    }

    /// Notes the number of the policy's latest version, and the node names in its rules. Returns
    /// whether the network's state file has changed.
    pub(crate) fn handle_policy(&mut self, number: Option<u64>, names: BTreeSet<Name>) -> bool {
        self.members.policy_names = names;
        self.members.needs_review = true;
        std::mem::replace(&mut self.members.network.policy_number, number) != number
    }

    /// Notes whether the policy allows provisional members; `None` if we lack it.
    pub(crate) fn handle_provisional_setting(&mut self, is_allowed: Option<bool>) {
        self.members.needs_review |=
            std::mem::replace(&mut self.members.allows_provisional, is_allowed) != is_allowed;
    }

    /// Does what is due. It may be called at any time.
    pub(super) fn handle_timeout(&mut self, context: &mut Context<'_>, now: Instant) {
        if std::mem::take(&mut self.members.needs_review) || now >= self.next_renewal {
            self.review_invites(context);
        }
        self.offers.forget(now);
        self.run_epochs(context, now);
        self.run_renaming(context, now);
        self.issuer_state.forget(now);
        self.notify_relaying_members(context, now);
        self.forget_relayed_invites(now);
        self.run_renewal(context, now);
        self.run_lease(context, now);
    }

    /// When to call [`Membership::handle_timeout`], and why.
    pub(super) fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let deadlines = [
            (self.epochs.deadline(), WaitReason::Epoch),
            (
                self.wanted_name.as_ref().map(|wanted| wanted.next),
                WaitReason::Rename,
            ),
            (self.issuer_state.deadline(), WaitReason::Enrolment),
            (self.relay.deadline(), WaitReason::Enrolment),
            (
                self.lease.attempt.as_ref().map(|(_, next)| *next),
                WaitReason::Enrolment,
            ),
            (Some(self.next_renewal), WaitReason::CredentialRenewal),
        ];
        deadlines
            .into_iter()
            .filter_map(|(at, reason)| Some((at?, reason)))
            .min_by_key(|(at, _)| *at)
    }

    /// Continues work that had to wait for the effects of earlier outputs.
    pub(super) fn handle_step(&mut self, step: Step, context: &mut Context<'_>, now: Instant) {
        match step {
            Step::Decide(invite, node) => self.decide(&invite, node, context),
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
            self.issuer_state.handle_ticket(ticket);
        }
    }

    /// Handles the result of a write. Enrolments and epochs that wait for it continue, or are
    /// rolled back. `is_latest` tells whether the network's state file has not been written again
    /// since.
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
        self.push(MembershipOutput::Publish {
            content: Box::new(content),
            key,
            with_root,
        });
    }

    fn count_drop(&mut self, reason: DropReason) {
        self.push(MembershipOutput::Dropped(reason));
    }
}

#[cfg(test)]
mod tests;
