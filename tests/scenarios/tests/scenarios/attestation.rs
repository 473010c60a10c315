//! Attestations: an older member cannot take over a name, even while nodes are offline. Unused
//! names become free.

use crate::lab::Lab;
use crate::service::{name, publish, seen, web};
use component::state::StateFile;
use naming::PublishedService;
use node::DropReason;
use node::fixture::Internals;
use registry::claim::OwnershipBasis;
use registry::limits::{ATTESTATIONS_PER_CLAIM, OWNER_CLAIMS_MAX};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::record::{Content, TTL_S_MAX, key_of_attestation, key_of_claim};
use wire::service::Sharing;
use wire::{Kind, Name, NodeId};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// The founder `a`, and `b`, which is older than `c`.
fn lab() -> Lab {
    Lab::with(&["b", "c"])
}

/// Adds an admin and returns its position.
fn add_admin(lab: &mut Lab, called: &str) -> usize {
    let at = lab.enrol_admin(called);
    lab.run(3 * SECOND);
    at
}

/// Claims `web` like a malicious node, although another node holds it.
fn claim_anyway(lab: &mut Lab, at: usize) {
    let node = lab.id(at);
    let content = Content::Claim {
        node,
        name: name("web"),
        sharing: Sharing::Owner,
    };
    let key = key_of_claim(node, &name("web"));
    lab.command(at, |node, now| {
        node.publish_lease(&content, &key, TTL_S_MAX, BTreeMap::new(), now)
    });
}

fn unpublish(lab: &mut Lab, at: usize) {
    lab.command(at, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
}

/// The owner of `web` and the basis of its claim, as a machine sees them.
fn held(lab: &Lab, at: usize) -> Option<(NodeId, OwnershipBasis)> {
    lab.node(at)
        .naming()
        .zone()
        .services
        .get(&name("web"))
        .map(|service| (service.owner, service.basis))
}

/// Whether all running machines see this holder.
fn all_see(lab: &Lab, holder: usize, basis: OwnershipBasis) -> bool {
    let up = (0..lab.machines().len()).filter(|at| !lab[*at].is_suspended());
    up.into_iter()
        .all(|at| held(lab, at) == Some((lab.id(holder), basis)))
}

/// The attestations that a machine holds, as signer, name and attested node. Tombstones are
/// omitted.
fn attestations(lab: &Lab, at: usize) -> Vec<(NodeId, Name, NodeId)> {
    let node = lab.node(at);
    let said = |record: &wire::Record| match record
        .content(&node.components().membership.members().id())
    {
        Ok(Content::Attestation { by, node, name }) => Some((by, name, node)),
        _ => None,
    };
    node.components()
        .directory
        .registry()
        .of_kind(Kind::Attestation)
        .filter_map(said)
        .collect()
}

#[test]
fn an_older_member_does_not_take_an_attested_name() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(SECOND);
    assert!(all_see(&lab, 2, OwnershipBasis::Claimed));
    lab.run(5 * SECOND);
    assert!(all_see(&lab, 2, OwnershipBasis::Attested));
    claim_anyway(&mut lab, 1);
    for _ in 0..30 {
        lab.run(SECOND);
        assert!(
            all_see(&lab, 2, OwnershipBasis::Attested),
            "the attested owner must never lose the name"
        );
    }
    let c = lab.id(2);
    assert!((0..3).all(|at| seen(&lab, at) == Some((c, vec![c]))));
}

#[test]
fn without_an_admin_the_older_member_wins_and_is_attested_later() {
    let mut lab = lab();
    lab.pause(0);
    publish(&mut lab, 2, web()).unwrap();
    lab.run(10 * SECOND);
    assert!(all_see(&lab, 2, OwnershipBasis::Claimed));
    claim_anyway(&mut lab, 1);
    lab.run(2 * SECOND);
    assert!(all_see(&lab, 1, OwnershipBasis::Claimed));
    lab.restart(0);
    lab.run(60 * SECOND);
    assert!(all_see(&lab, 1, OwnershipBasis::Attested));
}

#[test]
fn an_attestation_survives_its_admins_absence_and_restarts() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(20 * SECOND);
    lab.pause(0);
    lab.run(3 * HOUR);
    claim_anyway(&mut lab, 1);
    lab.run(2 * SECOND);
    assert!(
        all_see(&lab, 2, OwnershipBasis::Attested),
        "the attestation must outlast the admin's absence"
    );
    lab.run(60 * SECOND);
    lab.restart(0);
    lab.run(60 * SECOND);
    assert!(
        all_see(&lab, 2, OwnershipBasis::Attested),
        "the attestation must survive the admin's return"
    );
    (1..3).for_each(|at| lab.restart(at));
    lab.run(60 * SECOND);
    assert!(all_see(&lab, 2, OwnershipBasis::Attested));
    let a = lab.id(0);
    let c = lab.id(2);
    assert!((0..3).all(|at| attestations(&lab, at) == [(a, name("web"), c)]));
    lab.run(40 * SECOND);
    (0..3).for_each(|at| lab.pause(at));
    lab.run(60 * SECOND);
    (1..3).for_each(|at| lab.restart(at));
    lab.run(20 * SECOND);
    assert!(
        all_see(&lab, 2, OwnershipBasis::Attested),
        "all members must have persisted the attestation"
    );
}

#[test]
fn an_admin_persists_its_attestations() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(6 * SECOND);
    lab.lose(|_| true);
    lab.restart(0);
    assert_eq!(attestations(&lab, 0), [(lab.id(0), name("web"), lab.id(2))]);
}

#[test]
fn a_withdrawn_name_is_free_at_once_and_attested_for_its_next_owner() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(6 * SECOND);
    assert!(all_see(&lab, 2, OwnershipBasis::Attested));
    unpublish(&mut lab, 2);
    lab.run(SECOND / 2);
    assert!((0..3).all(|at| held(&lab, at).is_none()));
    publish(&mut lab, 1, web()).unwrap();
    lab.run(6 * SECOND);
    assert!(all_see(&lab, 1, OwnershipBasis::Attested));
    claim_anyway(&mut lab, 2);
    lab.run(6 * SECOND);
    assert!(
        all_see(&lab, 1, OwnershipBasis::Attested),
        "the former owner must not regain the name"
    );
    let a = lab.id(0);
    let b = lab.id(1);
    assert!(
        (0..3).all(|at| attestations(&lab, at) == [(a, name("web"), b)]),
        "only the latest attestation must remain"
    );
}

#[test]
fn an_attestation_ends_with_its_claim() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(6 * SECOND);
    unpublish(&mut lab, 2);
    lab.run(3 * SECOND);
    assert!((0..3).all(|at| attestations(&lab, at).is_empty()));
    publish(&mut lab, 2, web()).unwrap();
    lab.run(6 * SECOND);
    lab.pause(2);
    lab.run(HOUR + 30 * SECOND);
    assert!((0..2).all(|at| held(&lab, at).is_none()));
    lab.run(90 * SECOND);
    assert!(
        (0..2).all(|at| attestations(&lab, at).is_empty()),
        "the crashed owner's lease has ended"
    );
}

#[test]
fn the_second_admin_attests_while_the_first_is_offline_and_one_attestation_suffices() {
    let mut lab = lab();
    let d = add_admin(&mut lab, "d");
    publish(&mut lab, 2, web()).unwrap();
    lab.run(20 * SECOND);
    let a = lab.id(0);
    let c = lab.id(2);
    let d_id = lab.id(d);
    assert_eq!(
        attestations(&lab, 2),
        [(a, name("web"), c)],
        "the second admin must not attest the name again"
    );
    lab.pause(0);
    let db = PublishedService {
        name: name("db"),
        ..web()
    };
    publish(&mut lab, 2, db).unwrap();
    lab.run(20 * SECOND);
    lab.restart(0);
    lab.run(20 * SECOND);
    let mut both = [(a, name("web"), c), (d_id, name("db"), c)];
    both.sort();
    for at in 0..4 {
        let mut all = attestations(&lab, at);
        all.sort();
        assert_eq!(all, both, "{at}");
    }
}

#[test]
fn the_older_admins_attestation_wins_after_a_partition() {
    let mut lab = lab();
    let d = add_admin(&mut lab, "d");
    let side = [lab.remote(0), lab.remote(2)];
    lab.lose(move |flight| side.contains(&flight.from) != side.contains(&flight.to));
    publish(&mut lab, 2, web()).unwrap();
    publish(&mut lab, 1, web()).unwrap();
    lab.run(20 * SECOND);
    assert_eq!(held(&lab, 0), Some((lab.id(2), OwnershipBasis::Attested)));
    assert_eq!(held(&lab, d), Some((lab.id(1), OwnershipBasis::Attested)));
    lab.lose(|_| false);
    lab.run(90 * SECOND);
    assert!(
        all_see(&lab, 2, OwnershipBasis::Attested),
        "the founder's attestation must win over the older member"
    );
    unpublish(&mut lab, 2);
    lab.run(10 * SECOND);
    assert!(all_see(&lab, 1, OwnershipBasis::Attested));
}

#[test]
fn a_member_at_its_claim_limit_leaves_room_for_others() {
    let mut lab = lab();
    for n in 0..OWNER_CLAIMS_MAX {
        let service = PublishedService {
            name: name(&format!("a{n}")),
            ..web()
        };
        lab.command(1, |node, now| node.naming_mut().publish(service, now))
            .unwrap();
    }
    lab.run(30 * SECOND);
    publish(&mut lab, 2, web()).unwrap();
    lab.run(10 * SECOND);
    assert!(all_see(&lab, 2, OwnershipBasis::Attested));
    let of = |node| {
        attestations(&lab, 0)
            .iter()
            .filter(|(.., of)| *of == node)
            .count()
    };
    assert_eq!((of(lab.id(1)), of(lab.id(2))), (ATTESTATIONS_PER_CLAIM, 1));
}

#[test]
fn delegated_names_are_not_attested() {
    let mut lab = lab();
    lab.command(0, |node, now| {
        node.membership_mut().delegate("b", vec![name("web")], now)
    })
    .unwrap();
    lab.run(2 * SECOND);
    publish(&mut lab, 2, web()).unwrap();
    lab.run(20 * SECOND);
    assert!(
        all_see(&lab, 2, OwnershipBasis::Claimed),
        "a name delegated to another node must not be attested"
    );
    publish(&mut lab, 1, web()).unwrap();
    lab.run(20 * SECOND);
    assert!(all_see(&lab, 1, OwnershipBasis::Delegated));
    assert!((0..3).all(|at| attestations(&lab, at).is_empty()));
}

#[test]
fn an_isolated_admin_attests_nothing() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(SECOND);
    lab[0].disk.files.remove(&StateFile::Leases);
    lab.lose(|_| true);
    lab.restart(0);
    lab.command(0, |node, now| {
        node.naming_mut().publish_configured(web(), now)
    })
    .unwrap();
    lab.run(900 * SECOND);
    assert_eq!(
        held(&lab, 0),
        Some((lab.id(0), OwnershipBasis::Claimed)),
        "the isolated admin must see only its own claim"
    );
    lab.lose(|_| false);
    lab.run(60 * SECOND);
    assert_eq!(attestations(&lab, 2).len(), 1);
    // The other claim was never attested, so the oldest member wins: the founder.
    assert!(all_see(&lab, 0, OwnershipBasis::Attested));
}

#[test]
fn only_admins_attest() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(6 * SECOND);
    claim_anyway(&mut lab, 1);
    let b = lab.id(1);
    let content = Content::Attestation {
        by: b,
        node: b,
        name: name("web"),
    };
    let lease = wire::record::Lease {
        sequence: 1,
        not_before_s: 1,
        ttl_s: 0,
        labels: BTreeMap::new(),
    };
    let record = content
        .sign_lease(lease, &lab[1].identity.clone().signing)
        .unwrap();
    let before = lab.drops(0, DropReason::Record);
    lab.command(0, |node, now| {
        node.consume_record(record.bytes(), None, Some(b), now)
    });
    assert_eq!(lab.drops(0, DropReason::Record), before + 1);
    assert!(all_see(&lab, 2, OwnershipBasis::Attested));
}

#[test]
fn a_replayed_attestation_does_not_restore_a_name() {
    let mut lab = lab();
    let d = add_admin(&mut lab, "d");
    publish(&mut lab, 1, web()).unwrap();
    lab.run(10 * SECOND);
    let key = key_of_attestation(lab.id(0), &name("web"));
    let old = lab
        .node(0)
        .components()
        .directory
        .registry()
        .get(&key)
        .unwrap()
        .clone();
    unpublish(&mut lab, 1);
    // Wait until all nodes have forgotten the tombstone.
    lab.run(2 * HOUR + 60 * SECOND);
    assert!((0..4).all(|at| {
        lab.node(at)
            .components()
            .directory
            .registry()
            .next_sequence(&key)
            == 1
    }));
    lab.pause(0);
    publish(&mut lab, 2, web()).unwrap();
    lab.run(30 * SECOND);
    assert_eq!(
        held(&lab, d),
        Some((lab.id(2), OwnershipBasis::Attested)),
        "the second admin must attest the name"
    );
    claim_anyway(&mut lab, 1);
    let b = lab.id(1);
    lab.command(d, |node, now| {
        node.consume_record(old.bytes(), None, Some(b), now)
    });
    lab.restart(0);
    lab.run(60 * SECOND);
    assert!(
        all_see(&lab, 2, OwnershipBasis::Attested),
        "the first admin must withdraw its old attestation"
    );
    let now = lab.now();
    let next = lab.node(0).components().directory.next_sequence(&key, now);
    assert!(
        next > old.body().sequence,
        "the next sequence must exceed the replayed one"
    );
}

#[test]
fn a_returning_admin_does_not_assume_that_a_name_is_free() {
    let mut lab = lab();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(10 * SECOND);
    // The admin restarts, cut off from the owner, and meets only the rival claimant.
    lab.pause(0);
    let c = lab.remote(2);
    lab.lose(move |flight| flight.from == c || flight.to == c);
    lab.run(2 * HOUR);
    publish(&mut lab, 1, web()).unwrap();
    lab.restart(0);
    lab.run(300 * SECOND);
    assert!(lab.connected(0, 1));
    assert_eq!(held(&lab, 0), Some((lab.id(1), OwnershipBasis::Claimed)));
    lab.lose(|_| false);
    lab.run(60 * SECOND);
    assert!(all_see(&lab, 2, OwnershipBasis::Attested));
}
