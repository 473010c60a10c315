//! The status of a Node, which combines what its components know. It changes nothing.

use crate::Node;
use crate::limits::MEMBERS_SHOWN_MAX;
use component::PeerState;
use directory::HeldView;
use directory::limits::is_near_limit;
use ledger::Invite;
use membership::Usage;
use overlay::{PeerView, clock_mismatches};
use problem::{Limit, Problem};
use std::time::Instant;
use wire::{Candidate, Claims, Commitment, Name};

/// The status of the whole Node.
#[derive(Debug, Clone)]
pub struct View {
    /// Our own claims.
    pub own: Claims,
    pub network_name: Name,
    /// Whether this machine holds the network's root key.
    pub has_root_key: bool,
    /// Whether this is the only known copy of the root key in a network with other members.
    pub is_root_key_only_here: bool,
    /// Number of the current epoch.
    pub epoch: u32,
    /// Commitment to the network secret of that epoch. Nodes with equal commitments have the same
    /// secret.
    pub commitment: Commitment,
    /// Whether we were revoked.
    pub is_revoked: bool,
    /// Addresses where we may be reachable.
    pub candidates: Vec<Candidate>,
    /// The other members and the latest former ones, ordered by name. In a network of more than
    /// [`MEMBERS_SHOWN_MAX`], only the members that this node has recently talked to.
    pub peers: Vec<PeerView>,
    /// The number of members that `peers` omits. All of them are idle.
    pub omitted_members: usize,
    /// The records that we hold.
    pub held: HeldView,
    /// The known problems, the worst first.
    pub problems: Vec<Problem>,
}

impl Node {
    /// The current status.
    #[must_use]
    pub fn status(&self, now: Instant) -> View {
        let own = self.membership().claims().clone();
        let network = self.members().network();
        let members = self.members();
        let is_complete = members.listed_count() <= MEMBERS_SHOWN_MAX;
        let mut present: Vec<&Claims> = if is_complete {
            members.iter().collect()
        } else {
            let peers = self.peering.peers().keys();
            peers.filter_map(|node| members.credentials(node)).collect()
        };
        let partner = members.sole_partner();
        present.extend(partner.filter(|it| members.credentials(&it.node).is_none()));
        let former: Vec<Claims> = members.revoked().take(MEMBERS_SHOWN_MAX).collect();
        let listed = present
            .iter()
            .filter(|it| members.is_listed(&it.node) && it.node != own.node)
            .count();

        let others = present
            .into_iter()
            .chain(&former)
            .filter(|claims| claims.node != own.node);
        let mut peers: Vec<PeerView> = others
            .map(|claims| self.peering().peer_view(claims, now))
            .collect();
        peers.sort_by(|a, b| (&a.name, a.node).cmp(&(&b.name, b.node)));

        View {
            network_name: network.name.clone(),
            has_root_key: network.root.is_some(),
            is_root_key_only_here: network.root.is_some()
                && !network.has_root_copy
                && peers.iter().any(|peer| peer.state != PeerState::Revoked),
            epoch: self.membership().epoch(),
            commitment: self.membership.commitment(),
            is_revoked: self.membership.is_revoked(),
            candidates: self.peering.candidates().to_vec(),
            held: self.directory().held(),
            problems: self.problems(&peers, now),
            peers,
            omitted_members: if is_complete {
                0
            } else {
                members.listed_count().saturating_sub(listed + 1)
            },
            own,
        }
    }

    /// All problems. `peers` must be from the same view.
    fn problems(&self, peers: &[PeerView], now: Instant) -> Vec<Problem> {
        let (membership, peering, naming) = (self.membership(), self.peering(), self.naming());
        if membership.is_revoked() {
            return vec![Problem::Revoked];
        }
        if let Some(problem) = self.users().own_problem() {
            return vec![problem];
        }

        // Our own membership.
        let mut problems = Vec::from_iter(peering.own_clock(peers, now));
        problems.extend(membership.own_admission());
        problems.extend(membership.lease_problem());
        problems.extend(membership.ephemeral_problem());
        problems.extend(membership.provisional_problem(now));
        problems.extend(self.users().login_problems(now));
        problems.extend(peering.duplicates(now));

        // Traffic that is blocked.
        problems.extend(self.access.problems());
        problems.extend(naming.exit_problem(now));
        problems.extend(peering.silence(now));
        problems.extend(peering.missing_secrets(now));
        problems.extend(naming.fault_problems());

        // Decisions that do not hold.
        problems.extend(membership.setbacks(self.access().comparer()));
        problems.extend(self.users().problems());

        // Single peers.
        problems.extend(peering.refusals(now));
        problems.extend(peering.revision_mismatches());
        problems.extend(clock_mismatches(peers));
        problems.extend(
            membership
                .withheld_epoch(now)
                .map(|epoch| Problem::NetworkKeyMissing { epoch }),
        );

        // Names and routes.
        if self.directory.registry().overflows() {
            problems.push(Problem::RegistryFull);
        }
        problems.extend(naming.names_of_others());
        problems.extend(peering.url_problem());
        problems.extend(naming.problems());

        problems.extend(self.near_limits(now));
        problems
    }

    fn near_limits(&self, now: Instant) -> Vec<Problem> {
        let mut usages = self.peering().limits().to_vec();
        usages.extend(self.access.rego_usage());

        let registry = self.directory.registry();
        if !registry.can_split() {
            let (used, max) = (registry.in_shard(), registry.full_replication_max());
            usages.push((Limit::Services, used, max));
        }

        // Only an admin can do anything about the others.
        if self.membership.is_admin() {
            usages.extend(self.membership().limits_of_network(now));
        }

        let is_near = |(_, used, max): &Usage| is_near_limit(*used, *max);
        let problem = |(limit, used, max)| Problem::LimitNear { limit, used, max };
        usages.into_iter().filter(is_near).map(problem).collect()
    }

    /// Whether other machines depend on sending to our port first: this node is alone, has a public
    /// address, has an open invite, or has guests. Other nodes work behind a closed firewall, as
    /// they do behind a NAT.
    #[must_use]
    pub fn expects_to_be_dialled(&self, now: Instant) -> bool {
        let own = self.membership().claims();
        let members = self.members();
        let system_s = self.clock.system_s(now);
        let is_ours =
            |invite: &Invite| invite.maker == own.node && members.is_usable(invite, system_s);
        let is_alone = self.members().iter().all(|claims| claims.node == own.node);

        let is_entry_node = own.roles.admin
            && self
                .membership()
                .admission()
                .is_ok_and(|admission| admission.is_open);
        let has_guests = self
            .naming()
            .hosted_guests()
            .values()
            .any(|guest| !guest.is_transient);
        let is_public = !own.roles.is_public() && self.peering.may_be_dialled();

        is_alone
            || is_entry_node
            || has_guests
            || is_public
            || members.ledger().unspent_invites().any(is_ours)
    }
}
