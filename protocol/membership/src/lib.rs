//! Membership: the ledger, enrolments, and the network key. The crate `ledger` has the rules.
//!
//! ```text
//! entries, records, messages of peers and joiners, commands ─▶ handle_*, invite, revoke, … ─▶ settle
//! poll_output ─▶ messages to send, records to publish, files to write, changes
//! ```
//!
//! * `members` is the result that all components read. `commands` has the public functions.
//! * `joiner` is a new machine's side of an enrolment, and `log` describes decisions to people.
//! * `entries` writes and exchanges entries, and `legacy` takes over the decisions from before the ledger.
//!   `doubt` recovers from entries that were lost on disk.
//! * `status` decides who gets a session, and `waiting` lists those that need an approval.
//!   `selection` finds machines by name.
//! * `machines`, `renaming`, `roles`, `setbacks`, `invites` and `invite_list` carry out an admin's
//!   commands, and `duties` what it does by itself.
//! * `issuer` runs an enrolment. `responders` chooses the node that answers, and `enrolment_relay`
//!   leads there. An admin decides in `redemption`, any other member in `provisional`.
//! * `signing` signs credentials, `epoch` replaces the network key, `successor` this machine's
//!   keys, and `root_key` has the root key.
//! * In an open network, `admission` admits machines with the link, `link_relay` helps them, and
//!   `lease` keeps them members. A `login` takes the same way.
//!
//! [`View`] contains everything that membership reads from the other components.

mod admission;
mod commands;
mod doubt;
mod duties;
mod enrolment_relay;
mod entries;
mod epoch;
#[doc(hidden)]
pub mod fixture;
mod invite_list;
mod invites;
mod issuer;
mod joiner;
mod lease;
mod legacy;
pub mod limits;
mod link_relay;
pub mod log;
mod login;
mod machines;
mod members;
pub mod open;
mod provisional;
mod redemption;
mod renaming;
mod request;
mod responders;
mod roles;
mod root_key;
mod selection;
mod setbacks;
mod signing;
pub mod state;
mod status;
mod successor;
mod view;
mod waiting;

pub use commands::AdmissionView;
pub use commands::Dependants;
pub use commands::MembershipCommands;
pub use commands::MembershipQueries;
pub use commands::RoleChange;
pub use commands::Usage;
pub use invite_list::InviteState;
pub use invite_list::InviteView;
pub use invites::is_promised;
pub use invites::taken;
pub use joiner::JoinError;
pub use joiner::JoinOutput;
pub use joiner::Joiner;
pub use joiner::LoginMethod;
pub use joiner::LoginPrompt;
pub use joiner::RendezvousParams;
pub use joiner::RendezvousStep;
pub use login::LoginApplicant;
pub use login::Origin;
pub use login::Renewal;
pub use members::Members;
pub use members::Objection;
pub use members::PROVISIONAL_OFF;
pub use members::Property;
pub use members::founding::found;
pub use members::founding::found_open;
pub use members::grant;
pub use members::has_lease_ended;
pub use members::scope_of;
pub use members::seconds_left;
pub use request::Dismissal;
pub use request::InviteRequest;
pub use view::Connections;
pub use view::Context;
pub use view::Names;
pub use view::View;

use crate::limits::REVIEW_INTERVAL;
use crate::state::{IssuedInvite, Network};
use component::state::StateFile;
use component::{Event, WaitReason};
use enrolment_relay::EnrolmentRelay;
use epoch::Epochs;
use fastpath::DropReason;
use issuer::IssuerState;
use keys::Random;
use ledger::{Changes, Legacy, StoredLedger};
use minicbor::bytes::ByteVec;
use nat::Remote;
use renaming::WantedName;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Instant;
use wire::control::Message;
use wire::login::LoginCall;
use wire::record::{Content, Key};
use wire::{Candidate, EntryId, InviteId, Name, NodeId, NoisePublicKey};

/// One action. Actions must be carried out in order, before the next input.
pub enum MembershipOutput {
    /// Send a message to a peer, if there is a session.
    Send { to: NodeId, message: Message },
    /// Send this message with the network secret to a peer.
    SendSecret { to: NodeId, message: Message },
    /// Send a datagram to a joiner.
    Transmit { remote: Remote, bytes: Vec<u8> },
    /// Establish a session with an admin that we want to ask.
    NeedSession(NodeId),
    /// Sign a record with the next sequence and publish it.
    Publish { content: Box<Content>, key: Key },
    /// Verify these proofs; see `Output::Proofs`.
    Proofs(Vec<ByteVec>),
    /// Write this state file now.
    Write(StateFile),
    /// Write this state file at the latest at this time.
    WriteBy(StateFile, Instant),
    /// Decide about this step of a login.
    Login(Box<LoginApplicant>, LoginCall),
    /// This public member has a new lease.
    LeaseRenewed,
    /// Delete these records here, as all other nodes do.
    Forget(Vec<Key>),
    /// A machine was admitted: it may become a peer. `candidate` is its address, unless a member
    /// relayed its enrolment.
    Admitted {
        node: NodeId,
        noise_key: NoisePublicKey,
        candidate: Option<Candidate>,
    },
    /// The invites that workers accept have changed.
    InvitesChanged,
    /// Members or their addresses have changed.
    RoutesChanged,
    /// The network secrets have changed.
    SecretsChanged,
    /// This node was revoked or reinstated.
    RevocationChanged,
    /// This node has made a member an admin.
    Promoted,
    /// The root key was copied, restored or erased.
    RootKeyChanged,
    /// The mesh addresses of this node have changed.
    Addresses(Vec<IpAddr>),
    /// Our own name, addresses, role or items have changed.
    ClaimsChanged,
    /// These parts of the ledger's verdict, or these other nodes, have changed.
    Changed(Box<Changes>),
    /// The regular review has begun.
    Review,
    /// Report this event.
    Event(Event),
    /// Count a dropped message.
    Dropped(DropReason),
}

/// The state of membership.
pub struct Membership {
    members: Members,
    /// Whether this node was revoked.
    is_revoked: bool,
    /// Our mesh addresses, as last reported.
    addresses: [IpAddr; 2],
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
    /// The MAC keys of the invites of all admins.
    mac_keys: BTreeMap<EntryId, [u8; 32]>,
    /// The network time at which no note about an invite was obsolete, in seconds since 1970. `None`
    /// after a change of the notes or the ledger.
    notes_reviewed_s: Option<u64>,
    refused: waiting::RefusedCredentials,
    duties: duties::Duties,
    entries: entries::Entries,
    loans: root_key::Loans,
    /// The changes that wait for their entries to be saved.
    root_key_changes: Vec<root_key::RootKeyChange>,
    proofs: legacy::ProofExchange,
    epochs: Epochs,
    admissions: admission::Admissions,
    /// The latest first.
    link_joiners: VecDeque<link_relay::Relayed>,
    lease: lease::Lease,
    /// Whether the policy has an identity provider or a workload.
    accepts_logins: bool,
    own_login: Option<Box<login::OwnLogin>>,
    wanted_name: Option<WantedName>,
    /// When the next regular review is due.
    next_review: Instant,
    outputs: VecDeque<MembershipOutput>,
}

impl Membership {
    /// Restores the membership from its state files.
    pub fn new(
        network: Network,
        ledger: &StoredLedger,
        legacy: Legacy,
        invites: Vec<IssuedInvite>,
        random: &mut Random,
        now: Instant,
    ) -> Self {
        let members = Members::new(network, ledger, legacy);
        Self {
            addresses: status::addresses_of(members.own()),
            members,
            is_revoked: false,
            duplicate: None,
            announced: None,
            invites,
            issuer_state: IssuerState::default(),
            relay: EnrolmentRelay::default(),
            responders: responders::Responders::default(),
            offers: provisional::Offers::default(),
            mac_keys: BTreeMap::new(),
            notes_reviewed_s: None,
            refused: waiting::RefusedCredentials::default(),
            duties: duties::Duties::default(),
            entries: entries::Entries::new(random.u32()),
            loans: root_key::Loans::default(),
            root_key_changes: vec![],
            proofs: legacy::ProofExchange::default(),
            epochs: Epochs::default(),
            admissions: admission::Admissions::default(),
            link_joiners: VecDeque::new(),
            lease: lease::Lease::default(),
            accepts_logins: false,
            own_login: None,
            wanted_name: None,
            next_review: now + REVIEW_INTERVAL,
            outputs: VecDeque::new(),
        }
    }

    /// All present and former members.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Whether this node was revoked.
    pub fn is_revoked(&self) -> bool {
        self.is_revoked
    }

    /// The invites that this node has issued, with their secrets.
    pub fn issued_invites(&self) -> &[IssuedInvite] {
        &self.invites
    }

    /// An invite that this node has issued.
    pub fn issued(&self, id: &InviteId) -> Option<&IssuedInvite> {
        self.invites.iter().find(|issued| issued.id == *id)
    }

    /// The MAC keys of all invites whose joiners may send us enrolments: our own, and the
    /// replicated ones.
    pub fn invite_keys(&self) -> impl Iterator<Item = (InviteId, [u8; 32])> + '_ {
        // Each snapshot needs all keys, so they are derived only until their note is published.
        let own = self.invites.iter().map(|issued| {
            let noted = issued.entry.and_then(|entry| self.mac_keys.get(&entry));
            let derive = || wire::invite::mac_key(&issued.secret);
            (issued.id, noted.copied().unwrap_or_else(derive))
        });
        let uses_link = self.is_entry_node() || self.is_renewing() || self.own_login.is_some();
        let link_key = || wire::invite::mac_key(&wire::open::link_secret(&self.members.id()));
        let link = uses_link.then(|| (wire::open::LINK_ID, link_key()));
        let invites = &self.members.ledger.verdict().invites;
        let known = self
            .may_admit()
            .then_some(&self.mac_keys)
            .into_iter()
            .flatten();
        let known = known.filter_map(|(entry, key)| Some((invites.get(entry)?.terms().id, *key)));
        own.chain(known).chain(link)
    }

    /// Notes the node names in the rules of the policy.
    pub fn handle_policy_names(&mut self, names: BTreeSet<Name>) {
        self.members.policy_names = names;
        self.members.needs_review = true;
    }

    /// Notes the number of the policy's latest version.
    pub fn handle_policy_number(&mut self, number: Option<u64>) {
        self.members.network.policy_number = number;
    }

    /// Notes whether the policy allows provisional members; `None` if we lack it.
    pub fn handle_provisional_setting(&mut self, is_allowed: Option<bool>) {
        self.members.needs_review |=
            std::mem::replace(&mut self.members.allows_provisional, is_allowed) != is_allowed;
    }

    /// Does what is due. It may be called at any time.
    pub fn handle_timeout(&mut self, context: &mut Context<'_>, now: Instant) {
        self.offers.forget(now);
        self.loans.forget(now);
        self.refused.forget(now);
        self.issuer_state.forget(now);
        self.run_exchange(context);
        self.run_epochs(context);
        self.run_renaming(context, now);
        self.relay.forget(now);
        if now >= self.next_review {
            self.next_review = now + REVIEW_INTERVAL;
            self.review(context);
        }
        self.run_lease(context, now);
        self.run_own_login(context, now);
    }

    /// When the next regular review is due.
    pub fn next_review(&self) -> Instant {
        self.next_review
    }

    /// Does the regular upkeep.
    fn review(&mut self, context: &mut Context<'_>) {
        if self.duplicate.is_some() {
            self.announce(context);
        }
        self.store_first_entries(context);
        self.ask_for_credential(context);
        self.publish_notes(context);
        self.forget_notes(context);
        self.find_stand_ins(context, context.now);
        self.review_network_key(context);
        if self.is_admin() {
            self.review_duties(context);
        }
        self.push(MembershipOutput::Review);
    }

    /// When to call [`Membership::handle_timeout`], and why.
    pub fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let deadlines = [
            (self.entries.deadline(), WaitReason::Ledger),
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
            (
                self.own_login.as_ref().and_then(|login| login.next),
                WaitReason::Enrolment,
            ),
            (Some(self.next_review), WaitReason::CredentialRenewal),
        ];
        deadlines
            .into_iter()
            .filter_map(|(at, reason)| Some((at?, reason)))
            .min_by_key(|(at, _)| *at)
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub fn poll_output(&mut self) -> Option<MembershipOutput> {
        self.outputs.pop_front()
    }

    fn push(&mut self, output: MembershipOutput) {
        self.outputs.push_back(output);
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.push(MembershipOutput::Send { to, message });
    }

    fn publish(&mut self, content: Content, key: Key) {
        let content = Box::new(content);
        self.push(MembershipOutput::Publish { content, key });
    }

    fn forget_records(&mut self, keys: Vec<Key>) {
        if !keys.is_empty() {
            self.push(MembershipOutput::Forget(keys));
        }
    }

    fn count_drop(&mut self, reason: DropReason) {
        self.push(MembershipOutput::Dropped(reason));
    }
}
