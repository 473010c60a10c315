//! Certificates for HTTPS: requests and renews those of this node, and issues those of others.
//!
//! ```text
//! root key ──derives──▶ CA ─┬─▶ the root key's intermediate    ──▶ certificates for a year
//!                           └─▶ a short one for each admin     ──▶ certificates that end with it
//! ```
//!
//! Browsers know no revocation, so a key can certify until its intermediate ends. That is why only
//! the root key makes long certificates. An admin's short one is used until a long one arrives.
//!
//! `requesting` asks for what is missing or old, `issuing` answers, `store` verifies and keeps the
//! answers, and `status` explains what is missing. Only public keys are ever sent.

mod issuing;
pub mod limits;
mod queries;
mod requesting;
mod status;
mod store;
pub mod x509;

pub(crate) use problem::CertificateError;
pub use queries::CertificatesQueries;
pub use store::Certificate;
pub use store::SavedCertificates;
pub(crate) use store::Store;

use crate::limits::{CERTIFICATE_MESSAGE_RATE, CERTIFICATE_RETRY};
use directory::Directory;
use ed25519_dalek::SigningKey;
use ledger::AuthorityTerms;
use membership::limits::ADMIN_DAYS_MAX;
use membership::{Members, MembershipQueries};
use naming::Naming;
use overlay::Peers;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;
use store::Leaf;
use wire::certificate::{CertificateMessage, Refusal, Subject};
use wire::limiter::TokenBucket;
use wire::{Claims, Name, NodeId};

/// The state of the other components, as far as certificates read it.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The members, and the root key.
    pub membership: MembershipQueries<'a>,
    /// The owners of names.
    pub naming: &'a Naming,
    /// The names that have been looked up.
    pub directory: &'a Directory,
    pub peers: &'a Peers,
}

/// The [`View`] at the time of one input.
pub struct Context<'a> {
    members: &'a Members,
    is_revoked: bool,
    /// The root key, if it is stored or lent.
    root: Option<&'a SigningKey>,
    naming: &'a Naming,
    peers: &'a Peers,
    directory: &'a Directory,
    now: Instant,
    /// Which CA applies, and how long admins may certify.
    terms: AuthorityTerms,
    /// This machine's own clock, in days since 1970.
    today: u32,
}

impl<'a> View<'a> {
    /// The context of an input at `now`.
    #[must_use]
    pub fn context(self, now: Instant) -> Context<'a> {
        let (membership, members) = (self.membership.state(), self.membership.members());
        let day = self.membership.clock().system_s(now) / x509::DAY_S;
        Context {
            members,
            is_revoked: membership.is_revoked(),
            root: membership.root_key_for_duties(now),
            naming: self.naming,
            peers: self.peers,
            directory: self.directory,
            now,
            terms: members.authority_terms(),
            // No certificate begins after day 65535, so later days need not be told apart.
            today: u16::try_from(day).unwrap_or(u16::MAX).into(),
        }
    }
}

/// One action.
pub enum CertificatesOutput {
    /// Send a message to a peer, if there is a session.
    Send(NodeId, Box<CertificateMessage>),
    /// Establish a session with an admin.
    NeedSession(NodeId),
    /// Look up a name, in case it is in another shard.
    LookUp(Name),
    /// Write the state file.
    Write,
    /// This name has a new certificate.
    Certified(Name),
    /// This admin has signed the certificate of a name for a node.
    Signed(NodeId, Name),
}

/// The certificates of this node, and its requests.
pub struct Certificates {
    store: Store,
    /// When the next round is due.
    next_round: Instant,
    /// Rounds since the last progress.
    failed_rounds: u32,
    /// Counts all rounds, so that each round asks different nodes.
    round: usize,
    /// Whether a user has asked for the CA. Otherwise no session is started for it.
    is_authority_wanted: bool,
    /// The time of the first round for each wanted name.
    wanted_since: BTreeMap<Name, Instant>,
    /// The latest refusal for each requested name, and for the CA.
    refusals: BTreeMap<Option<Name>, Refusal>,
    /// The budgets of the peers that have sent messages recently.
    budgets: BTreeMap<NodeId, TokenBucket>,
    signatures: TokenBucket,
    /// Whether this admin has signed a certificate under its own intermediate.
    has_signed: bool,
    outputs: VecDeque<CertificatesOutput>,
}

impl Certificates {
    /// The certificates for a zone. `root` is the network's public key, and `own` this node's key.
    pub fn new(
        zone: String,
        saved: SavedCertificates,
        root: [u8; 32],
        own: SigningKey,
        now: Instant,
    ) -> Self {
        Self {
            store: Store::new(zone, saved, root, own),
            next_round: now,
            failed_rounds: 0,
            round: 0,
            is_authority_wanted: false,
            wanted_since: BTreeMap::new(),
            refusals: BTreeMap::new(),
            budgets: BTreeMap::new(),
            signatures: TokenBucket::default(),
            has_signed: false,
            outputs: VecDeque::new(),
        }
    }

    /// Requests the certificate of a name, and renews it for as long as this node has the name.
    pub fn request(
        &mut self,
        name: &Name,
        context: &Context<'_>,
        now: Instant,
    ) -> Result<(), CertificateError> {
        context.check_request(name)?;
        if !self.store.saved.names.contains_key(name) {
            self.store.saved.names.insert(name.clone(), None);
            self.outputs.push_back(CertificatesOutput::Write);
        }
        self.restart(now);
        Ok(())
    }

    /// Requests the CA's certificate, and connects to admins if necessary.
    pub fn request_authority(&mut self, now: Instant) {
        self.is_authority_wanted = true;
        self.restart(now);
    }

    /// Starts a round now, because it may succeed where earlier ones failed.
    pub fn restart(&mut self, now: Instant) {
        self.failed_rounds = 0;
        self.next_round = now;
    }

    /// Drops the certificates of earlier generations of the CA. Call it before each input.
    pub fn discard_outdated(&mut self, context: &Context<'_>) {
        if self.store.discard_before(context.terms.generation) {
            self.outputs.push_back(CertificatesOutput::Write);
        }
    }

    /// The content of the state file.
    #[must_use]
    pub fn saved(&self) -> &SavedCertificates {
        &self.store.saved
    }

    /// When the next round is due.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.next_round
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub fn poll_output(&mut self) -> Option<CertificatesOutput> {
        self.outputs.pop_front()
    }

    /// Handles a message of a peer. Returns false if the peer has exceeded its budget.
    pub fn handle_message(
        &mut self,
        node: NodeId,
        message: CertificateMessage,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        if !self.budgets.contains_key(&node) {
            self.budgets.retain(|_, budget| !budget.is_full(now));
        }
        let is_within_budget =
            self.budgets
                .entry(node)
                .or_default()
                .take(CERTIFICATE_MESSAGE_RATE, 1, now);
        if is_within_budget && !context.is_revoked {
            self.consume(node, message, context, now);
        }
        is_within_budget
    }

    fn consume(
        &mut self,
        node: NodeId,
        message: CertificateMessage,
        context: &Context<'_>,
        now: Instant,
    ) {
        let is_from_admin = context.members.is_admin(&node);
        match message {
            CertificateMessage::Request { zone, subject } => {
                // The name may be in a shard that we do not hold. The requester retries, and the
                // lookup lets us decide then.
                if let Subject::Name(name, _) = &subject
                    && context.is_admin()
                    && !context.members.is_public(&node)
                {
                    self.outputs
                        .push_back(CertificatesOutput::LookUp(name.clone()));
                }
                let answer = self.answer(node, &zone, &subject, context, now);
                self.outputs
                    .extend(answer.map(|answer| CertificatesOutput::Send(node, Box::new(answer))));
            }

            CertificateMessage::Issued {
                authority,
                intermediate,
                leaf,
            } => {
                // An admin that has the root key for a moment sends the CA unasked.
                if is_from_admin
                    && intermediate.is_none()
                    && self.store.saved.authority == Some(authority)
                {
                    self.restart(now);
                }

                // Any node may pass on the CA, because the root key has signed it. Only admins
                // issue the other certificates.
                let mut is_changed = self
                    .store
                    .accept_authority(authority, context.terms.generation);
                is_changed |= match (intermediate, leaf) {
                    _ if !is_from_admin => false,
                    (None, _) => false,
                    (Some(intermediate), None) => {
                        self.store.accept_intermediate(intermediate, context.today)
                    }
                    (Some(intermediate), Some((name, certificate))) => {
                        let leaf = Leaf {
                            certificate,
                            intermediate,
                            key_day: context.today,
                        };
                        self.consume_leaf(name, leaf, context)
                    }
                };
                // After progress, the remaining requests may succeed too, so end the backoff.
                if is_changed {
                    self.outputs.push_back(CertificatesOutput::Write);
                    self.failed_rounds = 0;
                    self.next_round = self.next_round.min(now + CERTIFICATE_RETRY);
                }
            }

            CertificateMessage::Refused { reason, name } => {
                // Keeping only the names that we have requested bounds the memory for refusals.
                if is_from_admin
                    && name
                        .as_ref()
                        .is_none_or(|name| self.store.saved.names.contains_key(name))
                {
                    self.refusals.insert(name, reason);
                }
            }
        }
    }

    /// Returns whether the certificate was accepted.
    fn consume_leaf(&mut self, name: Name, leaf: Leaf, context: &Context<'_>) -> bool {
        let is_accepted = self.store.accept_leaf(&name, leaf, context.today);
        if is_accepted {
            self.refusals.remove(&Some(name.clone()));
            self.outputs
                .push_back(CertificatesOutput::Certified(name.clone()));
        }
        if leaf.is_cut_short(&name) && self.store.saved.names.contains_key(&name) {
            self.refusals.insert(Some(name), Refusal::NoIntermediate);
        }
        is_accepted
    }
}

impl Context<'_> {
    fn own(&self) -> &Claims {
        self.members.own()
    }

    fn is_admin(&self) -> bool {
        self.members.is_admin(&self.own().node)
    }

    /// For how many days an admin's intermediate is valid after it was signed.
    fn admin_days(&self) -> u32 {
        self.terms.admin_days.min(ADMIN_DAYS_MAX).into()
    }

    /// Whether this node uses a name. Admins decide whether it also owns it.
    fn is_own_name(&self, name: &Name) -> bool {
        self.own().name == *name
            || self.own().services.contains(name)
            || self
                .naming
                .published_services()
                .any(|service| service.name == *name)
    }

    /// The connected invited members. Each may have the CA.
    fn invited_peers(&self) -> Vec<NodeId> {
        self.peers
            .connected()
            .filter(|peer| !self.members.is_public(&peer.node()))
            .map(|peer| peer.node())
            .collect()
    }

    fn connected_admins(&self) -> Vec<NodeId> {
        self.invited_peers()
            .into_iter()
            .filter(|node| self.members.is_admin(node))
            .collect()
    }
}
