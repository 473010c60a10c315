//! Checks that all machines are connected and agree on the members, their names and their
//! addresses.

use crate::machine::Machine;
use crate::world::World;
use crate::world::is_routed;
use ledger::{Decision, MachineState};
use node::{PeerState, View};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use wire::{Name, NodeId};

/// A node's view of the members: names and addresses.
type Beliefs = BTreeMap<NodeId, (Name, Vec<IpAddr>)>;

fn beliefs(view: &View) -> Beliefs {
    let addresses = vec![
        IpAddr::V4(view.own.ipv4.addr()),
        IpAddr::V6(view.own.ipv6()),
    ];
    let own = (view.own.node, (view.own.name.clone(), addresses));
    let others = view.peers.iter().filter(|peer| is_routed(view, peer.node));
    let others = others.map(|peer| (peer.node, (peer.name.clone(), peer.addresses.clone())));
    others.chain((!view.is_revoked).then_some(own)).collect()
}

/// The machines that must be connected: those that run and that machine 0 regards as members.
/// Machine 0 is never revoked.
pub(super) fn required(world: &World) -> Vec<usize> {
    let Some(view) = world.view(0) else {
        return vec![];
    };
    let is_out = |node: &NodeId| *node != view.own.node && !is_routed(&view, *node);
    let counts = |machine: &Machine| {
        is_running_member(machine) && !is_out(&machine.id()) && !knows_only(world, machine, is_out)
    };
    (0..world.machines().len())
        .filter(|number| *number == 0 || counts(&world.machines()[*number]))
        .collect()
}

/// Whether a machine runs, and does not know that it has left. Its departure may have reached no
/// other node.
fn is_running_member(machine: &Machine) -> bool {
    let state =
        |node: &node::Node| Some(node.membership().ledger().machine_of(&machine.id())?.state);
    machine
        .node()
        .is_some_and(|node| state(node) != Some(MachineState::Left))
}

/// Whether `condition` is true for all peers that a machine knows. If it has only met a node that
/// was revoked afterwards, it is isolated until nodes can find each other in another way.
fn knows_only(world: &World, machine: &Machine, condition: impl Fn(&NodeId) -> bool) -> bool {
    let Some(node) = machine.node() else {
        return false;
    };
    let peers = node.status(world.now()).peers;
    if peers.is_empty() {
        // Without the ledger, it lists not even the admin through which it has joined.
        let mut chains = world.enrolled.values().flatten();
        return chains.any(|it| it.claims().node == machine.id() && condition(&it.guarantor()));
    }
    peers.iter().all(|peer| condition(&peer.node))
}

/// Whether all required machines are connected and agree.
#[must_use]
pub fn is_together(world: &World) -> bool {
    apart(world).is_none()
}

/// Why the machines are not connected or do not agree; `None` if they are and do.
#[must_use]
pub fn apart(world: &World) -> Option<String> {
    let views: BTreeMap<usize, View> = required(world)
        .into_iter()
        .filter_map(|machine| Some((machine, world.view(machine)?)))
        .collect();
    let Some(founder) = views.get(&0) else {
        return Some("machine 0 is down".to_owned());
    };
    // If a joiner never received its answer or left immediately, only its issuer regards it as a
    // member.
    let is_up = |node: &NodeId| {
        world
            .machine_of(node)
            .is_some_and(|machine| is_running_member(&world.machines()[machine]))
    };
    let beliefs = |view: &View| -> Beliefs {
        beliefs(view)
            .into_iter()
            .filter(|(node, _)| is_up(node))
            .collect()
    };
    let truth = beliefs(founder);
    for (machine, view) in &views {
        let mine = beliefs(view);
        if mine != truth {
            let differs = |node: &&NodeId| mine.get(*node) != truth.get(*node);
            let node = mine.keys().chain(truth.keys()).find(differs);
            let of = |beliefs: &Beliefs| node.and_then(|node| beliefs.get(node)).cloned();
            return Some(format!(
                "machine {machine} believes {:?}, 0 {:?}",
                of(&mine),
                of(&truth)
            ));
        }
        for other in views.keys().filter(|other| *other != machine) {
            let id = world.machines()[*other].id();
            let state = view
                .peers
                .iter()
                .find(|peer| peer.node == id)
                .map(|peer| peer.state);
            if state != Some(PeerState::Connected) {
                return Some(format!("machine {other} is {state:?} at {machine}"));
            }
        }
    }
    claimed_twice(&truth)
        .or_else(|| find_other_verdict(world, views.keys().copied()))
        .or_else(|| find_overused_invite(world, &truth))
        .or_else(|| find_connected_revoked(world, views.keys().copied()))
        .or_else(|| find_epoch_mismatch(world, &views))
}

/// Finds an invite that has admitted too many members without a person's approval.
fn find_overused_invite(world: &World, members: &Beliefs) -> Option<String> {
    let ledger = world.machines()[0].node()?.membership().ledger();
    let is_approved = |node: &NodeId| {
        let mut statements = ledger.history_of(node).filter_map(|it| it.statement);
        statements.any(|it| matches!(&it.decision, Decision::Admit(it) if it.is_approved))
    };
    world.enrolled.iter().find_map(|(invite, chains)| {
        let uses = ledger
            .invites_with(invite)
            .next()
            .map_or(Some(0), |it| it.terms().uses)?;
        let nodes = chains.iter().map(|chain| chain.claims().node);
        let staying = nodes.filter(|node| members.contains_key(node) && !is_approved(node));
        let staying: BTreeSet<NodeId> = staying.collect();
        (staying.len() > uses as usize)
            .then(|| format!("the invite {invite} has admitted {staying:?}"))
    })
}

/// Finds a member whose verdict differs from the founder's.
fn find_other_verdict(world: &World, mut members: impl Iterator<Item = usize>) -> Option<String> {
    let verdict = |machine: usize| {
        Some(
            world.machines()[machine]
                .node()?
                .membership()
                .ledger()
                .verdict(),
        )
    };
    let other = members.find(|member| verdict(*member) != verdict(0))?;
    Some(format!("machine {other} has another verdict than 0"))
}

/// Finds a revoked machine that is still connected to a member.
fn find_connected_revoked(
    world: &World,
    mut members: impl Iterator<Item = usize>,
) -> Option<String> {
    let founder = world.view(0)?;
    let revoked = founder
        .peers
        .iter()
        .filter(|peer| peer.state == PeerState::Revoked);
    let revoked: BTreeSet<usize> = revoked
        .filter_map(|peer| world.machine_of(&peer.node))
        .collect();
    members.find_map(|member| {
        let id = world.machines()[member].id();
        let connected = |outcast: &&usize| {
            let peers = world
                .view(**outcast)
                .map(|view| view.peers)
                .unwrap_or_default();
            peers
                .iter()
                .any(|peer| peer.node == id && peer.state == PeerState::Connected)
        };
        let outcast = revoked.iter().find(connected)?;
        Some(format!(
            "machine {outcast}, which is revoked, is connected to {member}"
        ))
    })
}

/// Finds a member whose network secret differs from the founder's, or a revoked machine that has
/// the same secret.
fn find_epoch_mismatch(world: &World, views: &BTreeMap<usize, View>) -> Option<String> {
    let founder = world.view(0)?;
    let behind = views
        .iter()
        .find(|(_, view)| view.commitment != founder.commitment);
    let revoked = founder
        .peers
        .iter()
        .filter(|peer| peer.state == PeerState::Revoked);
    let ledger = world.machines()[0].node()?.membership().ledger();
    let revoked = revoked.filter(|peer| ledger.has_machine(&peer.node));
    let mut revoked = revoked.filter_map(|peer| world.machine_of(&peer.node));
    let of = |machine: usize| world.view(machine).map(|view| view.commitment);
    let in_the_know = revoked.find(|machine| of(*machine) == Some(founder.commitment));
    behind
        .map(|(machine, view)| {
            format!(
                "machine {machine} is in epoch {}, 0 in {}",
                view.epoch, founder.epoch
            )
        })
        .or_else(|| {
            in_the_know
                .map(|machine| format!("machine {machine}, which is revoked, has the secret of 0"))
        })
}

fn claimed_twice(truth: &Beliefs) -> Option<String> {
    let mut names = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for (name, owned) in truth.values() {
        if !names.insert(name) {
            return Some(format!("two nodes are called {name}"));
        }
        if let Some(address) = owned.iter().find(|address| !addresses.insert(**address)) {
            return Some(format!("two nodes own {address}"));
        }
    }
    None
}
