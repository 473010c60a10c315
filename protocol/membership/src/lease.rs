//! A public member renews its lease halfway through, and when it needs a listing.
//!
//! A renewal is another enrolment with the link. It needs no session, so it also works after the
//! lease has expired, and an admin needs no peer for each of its members.

use super::{Context, Membership, MembershipOutput};
use crate::joiner::{JoinError, JoinOutput, Joiner, Renewal};
use crate::limits::{
    ENTRY_NODES_MAX, LEASE_PAUSE, LEASE_RETRY, PUBLIC_MEMBERS_DEFAULT, SUPERNODE_OFFER_S,
};
use crate::members::has_lease_ended;
use dht::session::Event as DhtEvent;
use nat::Remote;
use problem::Problem;
use std::time::{Duration, Instant};
use wire::credential::CLOCK_SKEW_S;
use wire::open::Listing;
use wire::{Admission, Claims, NodeId};

/// The state of renewals.
#[derive(Default)]
pub(super) struct Lease {
    /// The renewal in progress, and when to poll it.
    pub(super) attempt: Option<(Box<Joiner>, Instant)>,
    /// The listing that the last renewal asked for.
    asked: Option<Listing>,
    paused_until: Option<Instant>,
    /// Why the last renewal failed, and the pause after it.
    failure: Option<(JoinError, Duration)>,
}

impl Membership {
    /// Whether this node joined with the public link.
    pub fn is_public(&self) -> bool {
        self.members.own().roles.is_public()
    }

    /// Whether this public member is renewing its lease.
    pub fn is_renewing(&self) -> bool {
        self.lease.attempt.is_some()
    }

    /// Passes entry nodes from the DHT to the renewal.
    pub fn handle_dht(&mut self, event: &DhtEvent, now: Instant) {
        if let Some((joiner, _)) = &mut self.lease.attempt {
            joiner.handle_dht(event.clone(), now);
        }
    }

    /// Starts a renewal if one is due by the network time. The admins judge the lease by their own
    /// clocks, which may differ from ours.
    pub fn review_lease(
        &mut self,
        listing: Option<Listing>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if !self.is_public() || self.is_revoked || self.is_renewing() {
            return;
        }
        let chain = self.members.credential();
        let Claims {
            not_before_s,
            expires_s,
            roles,
            name,
            ..
        } = chain.claims();
        let left_s = expires_s.saturating_sub(context.network_s);
        let life_s = expires_s.saturating_sub(*not_before_s);
        let is_unlisted = roles.admission == Admission::Unlisted;
        let lacks_listing = listing == Some(Listing::Publisher) && is_unlisted;
        let is_void = self.members.ledger.is_former_admin(&chain.guarantor());
        let must_renew_at_once = (lacks_listing && self.lease.asked != listing)
            || (is_void && self.lease.failure.is_none());
        let is_paused =
            self.lease.paused_until.is_some_and(|until| now < until) && !must_renew_at_once;
        let is_large = self.settings().limit > PUBLIC_MEMBERS_DEFAULT;
        let has_new_offer =
            is_large && is_unlisted && listing.is_some() && self.lease.asked.is_none();
        let is_offer_due =
            has_new_offer && context.network_s >= not_before_s.saturating_add(SUPERNODE_OFFER_S);
        // If the lease seems to lie in the future, our clock cannot tell when it ends.
        let is_due =
            left_s <= life_s / 2 || context.network_s.saturating_add(CLOCK_SKEW_S) < *not_before_s;
        if is_paused || !(is_due || is_offer_due || lacks_listing || is_void) {
            return;
        }
        let may_move = self.lease.failure.is_some_and(|(error, _)| {
            matches!(error, JoinError::Refused(_)) || left_s <= life_s / 4 || lacks_listing
        });
        let admin = chain
            .admin()
            .map(|admin| admin.node)
            .filter(|_| !may_move && !is_void);
        let link = wire::Invite {
            addresses: vec![],
            former_admins: self.former_admins_for_link(),
            ..self.link(context)
        };
        let mut joiner = Joiner::new(
            link,
            context.identity.clone(),
            name.clone(),
            false,
            context.random.bytes(),
            now,
        );
        let renewal = Renewal {
            chain: chain.clone(),
            listing,
            admin,
        };
        joiner.handle_renewal(renewal);
        joiner.handle_entry_nodes(self.entry_nodes(admin, context).into_iter().rev());
        self.lease.attempt = Some((Box::new(joiner), now));
        self.lease.asked = listing;
        self.push(MembershipOutput::InvitesChanged);
    }

    /// The addresses of invited members and stored contacts, those of `admin` first.
    pub(super) fn entry_nodes(
        &self,
        admin: Option<NodeId>,
        context: &mut Context<'_>,
    ) -> Vec<Remote> {
        let mut others = context.peers.peers();
        others.retain(|node| !self.members.is_public(node) && Some(*node) != admin);
        let others = context.random.some_of(others, ENTRY_NODES_MAX);
        let remotes = admin.iter().chain(&others).flat_map(|node| {
            let direct = context.peers.direct_remote(node);
            direct.map_or_else(|| context.peers.targets(node), |remote| vec![remote])
        });
        remotes
            .filter(Remote::is_direct)
            .take(ENTRY_NODES_MAX)
            .collect()
    }

    pub(super) fn run_lease(&mut self, context: &mut Context<'_>, now: Instant) {
        while let Some((joiner, next)) = &mut self.lease.attempt {
            match joiner.poll_output(now) {
                JoinOutput::Transmit { remote, bytes } => {
                    self.push(MembershipOutput::Transmit { remote, bytes })
                }
                JoinOutput::Group(_)
                | JoinOutput::Knock { .. }
                | JoinOutput::OpenSockets { .. }
                | JoinOutput::CloseSockets { .. }
                | JoinOutput::Dht(_)
                | JoinOutput::Prompt(_)
                | JoinOutput::Renewed(_) => {}
                JoinOutput::Wait(until) => {
                    *next = until;
                    return;
                }
                JoinOutput::Failed(error) => self.fail_attempt(error, context, now),
                JoinOutput::Done(network, _)
                    if self.is_useless(network.chain.claims(), context) =>
                {
                    self.fail_attempt(JoinError::Unusable, context, now);
                }
                JoinOutput::Done(network, _) => {
                    self.lease.failure = None;
                    self.end_attempt(now + LEASE_PAUSE);
                    self.adopt(network.chain, context);
                    self.push(MembershipOutput::LeaseRenewed);
                }
            }
        }
    }

    /// Whether a new lease has already ended, and earlier than ours: the admin's clock is slow.
    fn is_useless(&self, lease: &Claims, context: &Context<'_>) -> bool {
        has_lease_ended(lease, context.network_s) && lease.expires_s < self.members.own().expires_s
    }

    fn fail_attempt(&mut self, error: JoinError, context: &mut Context<'_>, now: Instant) {
        let pause = self
            .lease
            .failure
            .map_or(LEASE_RETRY, |(_, last)| (last * 2).min(LEASE_PAUSE));
        self.lease.failure = Some((error, pause));
        self.end_attempt(now + context.random.jitter(pause));
    }

    fn end_attempt(&mut self, paused_until: Instant) {
        self.lease.attempt = None;
        self.lease.paused_until = Some(paused_until);
        self.push(MembershipOutput::InvitesChanged);
    }

    /// A failed renewal or a refused listing.
    pub fn lease_problem(&self) -> Option<Problem> {
        let is_unlisted = self.members.own().roles.admission == Admission::Unlisted;
        match self.lease.failure {
            Some((JoinError::Refused(refusal), _)) => Some(Problem::RenewalRefused {
                reason: refusal.to_string(),
            }),
            Some((JoinError::Unusable, _)) => Some(Problem::RenewalInvalid),
            Some(_) => Some(Problem::RenewalUnanswered),
            None if is_unlisted
                && self.lease.asked == Some(Listing::Publisher)
                && !self.is_renewing() =>
            {
                Some(Problem::TooManyPublishers)
            }
            None => None,
        }
    }
}
