//! The devices that the revocation of a machine concerns beside that machine.

use super::MembershipQueries;
use component::Selected;
use ledger::{Cause, Decision, Device};
use registry::ZoneGuest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::NodeId;

/// The devices that depend on a machine, or may have come from its thief.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dependants {
    /// Its own guests, which go with it.
    pub guests: Vec<ZoneGuest>,
    /// The members that were added from it, or from one of these, ordered by name. Admins and this
    /// machine are left out.
    pub added_machines: Vec<Selected>,
    /// The guests of other hosts that were added from any of these machines.
    pub added_guests: Vec<ZoneGuest>,
}

/// The nodes that were added from each machine.
type AddedFrom = BTreeMap<NodeId, Vec<NodeId>>;

impl MembershipQueries<'_> {
    /// The dependants of each of these machines. This reads all machines of the network once.
    #[must_use]
    pub fn dependants_of(self, nodes: &[NodeId]) -> Vec<Dependants> {
        let added_from = self.nodes_by_origin();
        Vec::from_iter(nodes.iter().map(|it| self.find_dependants(it, &added_from)))
    }

    fn find_dependants(self, node: &NodeId, added_from: &AddedFrom) -> Dependants {
        let members = self.members();
        let mut origins = BTreeSet::from([members.machine_id(node)]);
        let mut open = Vec::from_iter(origins.clone());
        let mut added_machines = vec![];
        while let Some(origin) = open.pop() {
            for added in added_from.get(&origin).into_iter().flatten() {
                let machine = members.machine_id(added);
                if origins.insert(machine) {
                    open.push(machine);
                    let present = members
                        .claims_of(added)
                        .filter(|_| !members.is_former(added));
                    added_machines.extend(present.map(Selected::from));
                }
            }
        }
        added_machines.sort_by(|one, other| one.name.cmp(&other.name));

        let guests = members.claims_of(node).map(|it| self.names.guests_of(it));
        Dependants {
            guests: guests.unwrap_or_default(),
            added_guests: self.guests_added_from(node, &origins),
            added_machines,
        }
    }

    /// Whether a former machine has left a way back behind: an open invite, or an added device.
    pub(crate) fn has_left_traces(self, node: &NodeId, now: Instant) -> bool {
        let dependants = self.find_dependants(node, &self.nodes_by_origin());
        !dependants.added_machines.is_empty()
            || !dependants.added_guests.is_empty()
            || !self.invites_of(node, now).is_empty()
    }

    /// The nodes by the machines that have asked for their invite, made it, or admitted them. Former
    /// machines count too, or a thief could break the chain by leaving.
    fn nodes_by_origin(self) -> AddedFrom {
        let members = self.members();
        let in_ledger = members.ledger.machines().map(|it| it.keys.node);
        let nodes: BTreeSet<NodeId> = members
            .invited()
            .map(|it| it.node)
            .chain(in_ledger)
            .collect();

        let mut added_from = AddedFrom::new();
        for node in nodes {
            if members.is_admin(&node) || node == members.own_id() {
                continue;
            }

            let invite = self.membership.joined_with(&node);
            let invite = invite.and_then(|entry| members.ledger.decided(&entry));
            let maker = invite.as_ref().map(|it| it.entry.signer());
            let asker = invite.and_then(|it| asker_of(&it.statement?.cause));
            for origin in [asker, maker, members.admitter_of(&node)]
                .into_iter()
                .flatten()
            {
                let added = added_from.entry(members.machine_id(&origin));
                added.or_default().push(node);
            }
        }
        added_from
    }

    /// The guests that the user of a node has added from these machines, on other hosts.
    fn guests_added_from(self, node: &NodeId, origins: &BTreeSet<NodeId>) -> Vec<ZoneGuest> {
        let members = self.members();
        let is_origin = |node: NodeId| origins.contains(&members.machine_id(&node));
        let owner = members.ownership_of(node);
        let requests = owner
            .iter()
            .flat_map(|it| members.ledger.requests_of(&it.user));

        let mut claimed: BTreeSet<Device> = BTreeSet::new();
        for request in requests.filter(|it| asker_of(&it.cause).is_some_and(is_origin)) {
            if let Decision::Own { device, .. } = request.decision {
                claimed.insert(device);
            }
        }

        if claimed.is_empty() {
            return vec![];
        }

        let mut guests = self.names.guests(self.members());
        guests.retain(|guest| {
            let device = members.device_of_guest(&guest.host, guest.key);
            !is_origin(guest.host) && device.is_some_and(|it| claimed.contains(&it))
        });
        guests
    }
}

/// The node from which a user has asked for a decision.
fn asker_of(cause: &Cause) -> Option<NodeId> {
    let Cause::User { node, .. } = cause else {
        return None;
    };
    Some(*node)
}
