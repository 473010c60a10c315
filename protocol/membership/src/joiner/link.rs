//! The parts of an enrolment that differ with a public link.
//!
//! Anyone can answer in place of an admin, so the joiner continues only with a responder that shows
//! an admin's credential for its Noise key. Every admin has its own places, so a refusal is final
//! only if no other admin answers.

use super::{JoinError, Joiner, Stage};
use crate::limits::{
    CHALLENGES_SOLVED_MAX, ENROLMENT_RESTART_AFTER, ENTRY_NODES_AT_ONCE, ENTRY_NODES_MAX,
    REFUSALS_DOUBTED_MAX,
};
use fastpath::Prefix;
use keys::Random;
use nat::Remote;
use std::collections::VecDeque;
use std::time::Instant;
use wire::enrolment::{EnrolmentRefusal, Request};
use wire::open::{Application, Listing, NONCE_LENGTH, solve};
use wire::{Chain, Invite, NodeId, NoisePublicKey};
use zeroize::Zeroizing;

/// A public member's request for a new lease.
pub(crate) struct Renewal {
    pub(crate) chain: Chain,
    pub(crate) listing: Option<Listing>,
    /// The only admin to accept. Any other would assign a new address.
    pub(crate) admin: Option<NodeId>,
}

/// The state of an enrolment with a link.
#[derive(Default)]
pub(super) struct Link {
    /// Determines the ephemeral key of the current attempt.
    seed: Zeroizing<[u8; 32]>,
    renewal: Option<Renewal>,
    /// Unverified addresses, the next to contact first.
    entry_nodes: VecDeque<Remote>,
    /// Prefixes of remotes that passed on an admin's reply and then fell silent.
    silent: Vec<Prefix>,
    /// Retries of the first message in this attempt.
    rounds: usize,
    solutions: VecDeque<(Remote, [u8; NONCE_LENGTH])>,
    /// Remotes whose challenges we have solved since the last retry.
    challengers: Vec<Remote>,
    /// Admins that have refused us: through entry nodes in one prefix, or through any.
    refused_by: Vec<(NodeId, Option<Prefix>)>,
    /// The latest refusal, and when it becomes final.
    refusal: Option<(JoinError, Instant)>,
    /// The admin that has answered the previous step of a login, and the remote that leads there.
    pub(super) server: Option<(NodeId, Remote)>,
}

/// The admin to which an entry node relays a conversation: the one whose id begins with the upper
/// 16 bits, or else the one whose index the lower 16 bits select.
pub(crate) fn admin_for(conversation: u32, admins: &[NodeId]) -> Option<NodeId> {
    let named = admins
        .iter()
        .find(|admin| number_of(admin) == conversation >> u16::BITS);
    named
        .or_else(|| admins.get(usize::from(conversation as u16).checked_rem(admins.len())?))
        .copied()
}

fn number_of(admin: &NodeId) -> u32 {
    u16::from_be_bytes([admin.0[0], admin.0[1]]).into()
}

impl Joiner {
    /// Turns an enrolment with a link into a renewal.
    pub(crate) fn handle_renewal(&mut self, renewal: Renewal) {
        if let Some(link) = &mut self.link {
            link.renewal = Some(renewal);
            self.begin_again();
        }
    }

    /// Adds addresses at which an admin or a relaying member may be.
    pub(crate) fn handle_entry_nodes(&mut self, remotes: impl Iterator<Item = Remote>) {
        let Some(link) = &mut self.link else { return };
        for remote in remotes {
            if !link.entry_nodes.contains(&remote) {
                link.entry_nodes.truncate(ENTRY_NODES_MAX - 1);
                link.entry_nodes.push_front(remote);
            }
        }
    }

    pub(super) fn consume_challenge(&mut self, challenge: &[u8], remote: Remote) {
        let is_awaited = self.answered_by().is_none_or(|chosen| chosen == remote);
        let (Some(link), Ok(challenge)) = (&mut self.link, challenge.try_into()) else {
            return;
        };
        if !is_awaited
            || link.challengers.contains(&remote)
            || link.challengers.len() >= CHALLENGES_SOLVED_MAX
        {
            return;
        }
        link.challengers.push(remote);
        link.solutions.truncate(ENTRY_NODES_MAX - 1);
        link.solutions.push_front((remote, solve(challenge)));
        self.transmit_to(remote);
    }

    pub(super) fn try_other_admins(&mut self, refusal: JoinError, now: Instant) {
        // A false entry node can relay our messages as its own, from a prefix whose places it has
        // used up.
        let is_unnamed = |it: &Remote| {
            it.candidate()
                .is_some_and(|it| !self.invite.addresses.contains(&it))
        };
        let suspect = self
            .answered_by()
            .filter(|it| refusal == EnrolmentRefusal::Crowded.into() && is_unnamed(it));

        if let Some(link) = &mut self.link {
            let may_doubt = link.refused_by.len() < REFUSALS_DOUBTED_MAX;
            let doubted = if may_doubt {
                suspect.map(Prefix::of_remote)
            } else {
                None
            };
            link.refused_by.push((self.invite.issuer, doubted));
            link.server = None;
            link.refusal = Some((refusal, now + ENROLMENT_RESTART_AFTER));
        }

        self.stage = Stage::Over;
        self.begin_again();
        self.next = now;
    }
}

impl Link {
    pub(super) fn new(seed: [u8; 32]) -> Self {
        Self {
            seed: seed.into(),
            ..Self::default()
        }
    }

    pub(super) fn random(&self) -> Random {
        Random::new(*self.seed)
    }

    pub(super) fn begin_again(&mut self, silent: Option<Remote>, seed: [u8; 32]) {
        self.seed = seed.into();
        self.rounds = 0;
        self.silent.extend(silent.map(Prefix::of_remote));
    }

    /// A conversation number that leads to the wanted admin, or to the one after that of `last`.
    pub(super) fn conversation(&self, last: u32, random: u32) -> u32 {
        let wanted = self.wanted_admin().as_ref().map_or(random, number_of);
        wanted << u16::BITS | u32::from((last as u16).wrapping_add(1))
    }

    /// The only admin to accept, if there is one.
    fn wanted_admin(&self) -> Option<NodeId> {
        let of_lease = self.renewal.as_ref().and_then(|renewal| renewal.admin);
        of_lease.or(self.server.map(|(admin, _)| admin))
    }

    /// Sends the next steps of a login to the admin that has the state of this one.
    pub(super) fn stay_with(&mut self, admin: NodeId, remote: Remote) {
        self.server = Some((admin, remote));
        self.refusal = None;
        self.silent.clear();
    }

    /// Whether all entry nodes have had their turn twice without a useful reply. The chosen admin
    /// may have just failed.
    pub(super) fn is_stuck(&self, stage: &Stage) -> bool {
        matches!(stage, Stage::AwaitSecond { .. }) && self.rounds > 2 * self.rounds_for_all()
    }

    fn rounds_for_all(&self) -> usize {
        self.entry_nodes.len() / ENTRY_NODES_AT_ONCE + 1
    }

    /// Begins a retry, and returns the entry nodes to contact in it.
    pub(super) fn next_round(&mut self, stage: &Stage) -> Vec<Remote> {
        self.challengers.clear();
        if !matches!(stage, Stage::AwaitSecond { .. }) {
            return vec![];
        }
        self.rounds += 1;
        let chosen: Vec<Remote> = self
            .entry_nodes
            .iter()
            .take(ENTRY_NODES_AT_ONCE)
            .copied()
            .collect();
        self.entry_nodes.rotate_left(chosen.len());
        chosen
    }

    pub(super) fn nonce(&self, remote: Option<Remote>) -> [u8; NONCE_LENGTH] {
        let solution = self
            .solutions
            .iter()
            .find(|(challenger, _)| Some(*challenger) == remote);
        solution.map(|(_, nonce)| *nonce).unwrap_or_default()
    }

    /// The admin that has sent a second message with this payload and Noise key, if we want to
    /// continue with it.
    pub(super) fn accept_admin(
        &self,
        payload: &[u8],
        key: Option<NoisePublicKey>,
        remote: Remote,
        link: &Invite,
    ) -> Option<NodeId> {
        let prefix = Prefix::of_remote(remote);
        // A silent remote gets another chance only after all others have had theirs.
        if self.silent.contains(&prefix) && self.rounds <= self.rounds_for_all() {
            return None;
        }
        let chain = Chain::verify(payload, &link.network).ok()?;
        let node = chain.claims().node;
        let is_admin = chain.claims().roles.admin && key == Some(chain.claims().noise_key);
        let is_eligible =
            self.wanted_admin().is_none_or(|admin| admin == node) && !link.distrusts(&node);
        let has_refused = [None, Some(prefix)]
            .iter()
            .any(|way| self.refused_by.contains(&(node, *way)));
        (is_admin && is_eligible && !has_refused).then_some(node)
    }

    pub(super) fn application(&self, request: Request) -> Application {
        match &self.renewal {
            Some(Renewal { chain, listing, .. }) => Application::Renew {
                chain: chain.encode().into(),
                listing: *listing,
            },
            None => Application::Join(request),
        }
    }

    pub(super) fn final_refusal(&self, stage: &Stage, now: Instant) -> Option<JoinError> {
        let (refusal, at) = self.refusal?;
        (now >= at && matches!(stage, Stage::AwaitSecond { .. })).then_some(refusal)
    }
}
