//! Gives each name, address and set of keys to one machine.
//!
//! A machine loses a place to a rival whose claim has priority, unless it knew that the rival had
//! given the place up. It does not get the place back when the rival leaves: the rules of the
//! access policy may name it.

use wire::NodeId;

use super::claims::{Claim, Place};
use super::displaced::Lost;
use super::machines::Draft;
use super::outcomes::Outcome;
use super::{Judge, MachineState, Setback, Subject};
use crate::graph::Position;

impl Judge {
    /// Notes the new claims of a machine. Marks it, the machines that have lost a place to it, and those
    /// that use one of its places.
    pub(super) fn replace_claims(&mut self, id: NodeId, draft: Option<&Draft>) {
        self.marked.insert(Subject::Places(id));
        let as_winner = (id, NodeId([0; 32]))..=(id, NodeId([u8::MAX; 32]));
        let losers = self.losses.extract_if(as_winner, |_| true);
        self.marked
            .extend(losers.map(|(_, machine)| Subject::Places(machine)));

        let Some((draft, number)) = draft.zip(self.number_of(&id)) else {
            return;
        };
        self.claimants.update(number, draft);
        for place in draft.claims.keys().filter(|place| !place.is_keys()) {
            let users = self.claimants.unreleased(place);
            let users = users.map(|number| self.index.machines.keys()[number as usize]);
            self.marked.extend(users.map(Subject::Places));
        }
    }

    fn number_of(&self, machine: &NodeId) -> Option<u32> {
        u32::try_from(self.index.machines.get_index_of(machine)?).ok()
    }

    /// Notes a machine's claims to those of these keys that may belong to a machine with another id.
    pub(super) fn replace_key_claims(
        &mut self,
        id: NodeId,
        keys: &[NodeId],
        draft: Option<&Draft>,
    ) {
        for node in keys
            .iter()
            .filter(|it| self.index.successors.contains_key(it))
        {
            let claim = draft.and_then(|it| it.claims.get(&Place::Keys(*node)));
            let claims = self.key_claims.entry(*node).or_default();
            let before = match claim {
                Some(claim) => claims.insert(id, claim.first),
                None => claims.remove(&id),
            };
            if before != claim.map(|claim| claim.first) {
                self.marked.insert(Subject::Keys(*node));
            }
        }
    }

    /// Finds the machine to which keys belong. Only a hostile admin gives them to two.
    pub(super) fn judge_keys(&mut self, node: NodeId) -> Vec<Setback> {
        let claims = &self.key_claims[&node];
        let is_contested = claims.len() > 1;
        let rank = |first: Position| is_contested.then(|| self.priority(first));
        let owner = claims.iter().min_by_key(|(_, first)| rank(**first));
        match owner.filter(|(machine, _)| **machine != node) {
            Some((machine, _)) => self.verdict.successors.insert(node, *machine),
            None => self.verdict.successors.remove(&node),
        };
        self.changes.nodes.insert(node);

        if is_contested {
            self.contests.insert(Subject::Keys(node));
        }
        self.marked
            .extend(claims.keys().copied().map(Subject::Places));
        vec![]
    }

    /// Puts a machine into the verdict, without the places that it loses.
    pub(super) fn judge_places(&mut self, id: NodeId) -> Vec<Setback> {
        self.displaced.remove(&id);
        let Some(draft) = self.draft_of(id) else {
            self.set_outcome(id, Outcome::Absent);
            return vec![];
        };

        let mut machine = draft.machine.clone();
        let mut setbacks = vec![];
        let mut lost = Lost::default();
        for (place, claim) in &draft.claims {
            if !draft.uses(place, claim) || !self.loses(id, place, claim) {
                continue;
            }
            if let Place::Name(name) = place {
                machine.former_name.take_if(|former| former.name == *name);
            }
            if claim.releases.is_none()
                && let Some(reason) = lost.take_from(&mut machine, place)
            {
                setbacks.push(self.setback(claim.last, Some(id), reason));
            }
        }

        if machine.state == MachineState::Member && lost.needs_replacement() {
            self.displaced.insert(id, (machine, lost));
        } else {
            self.set_outcome(id, self.outcome_of(machine, &draft.machine));
        }
        setbacks
    }

    /// Whether a machine loses a place. Notes what that depends on.
    fn loses(&mut self, id: NodeId, place: &Place, claim: &Claim) -> bool {
        match place {
            Place::Keys(node) => *self.verdict.successors.get(node).unwrap_or(node) != id,
            Place::Addresses(it) if it.prefix_len() == 32 && !self.scope.is_host(it.addr()) => true,
            Place::Name(_) | Place::Addresses(_) => {
                let mut has_rival = false;
                let winner = self.rivals_of(id, place, claim).find(|(rival, theirs)| {
                    has_rival = true;
                    if theirs.first == claim.first {
                        self.seniority(*rival) < self.seniority(id)
                    } else {
                        self.has_priority(theirs.first, claim.first)
                    }
                });

                self.contests
                    .extend(has_rival.then_some(Subject::Places(id)));
                self.losses
                    .extend(winner.as_ref().map(|(winner, _)| (*winner, id)));
                winner.is_some()
            }
        }
    }

    /// Orders inherited machines as version 0.2 does.
    fn seniority(&self, id: NodeId) -> impl Ord + use<> {
        let inherited = self.index.inherited.machine(&id);
        let is_admin = inherited.is_some_and(|it| it.role == crate::InheritedRole::Admin);
        (!is_admin, inherited.map(|it| it.serial), id)
    }

    /// The claims of other machines that were not known to be released.
    fn rivals_of<'a>(
        &'a self,
        id: NodeId,
        place: &'a Place,
        claim: &'a Claim,
    ) -> impl Iterator<Item = (NodeId, Claim)> + 'a {
        let is_known = |release: &Position| self.graph.is_within(*release, &[claim.last]);
        let own = self.number_of(&id);
        let released = self.claimants.released(place);
        let unknown_releases = released
            .filter(move |(_, release)| !is_known(release))
            .map(|(number, _)| number);
        let claimants = self.claimants.unreleased(place).chain(unknown_releases);

        self.claims_to(place, claimants.filter(move |number| Some(*number) != own))
            .filter(move |(_, theirs)| !theirs.releases.iter().flatten().any(is_known))
    }
}
