//! Ends without devices, on a node that is alone.

use std::time::Duration;

use super::*;
use crate::metrics::tests::node;
use node::Node;

fn vwires() -> Vwires {
    Vwires::new(Arc::new(Devices::new(1).unwrap()))
}

/// An end with a lease of ten seconds, whose ID is the name of its service.
fn terms(node: &Node, id: &str, number: u32, owner: Owner) -> Terms {
    let request = api::OpenWireRequest {
        id: id.to_owned(),
        role: api::WireRole::Client.into(),
        service: id.to_owned(),
        peer_id: node.membership().claims().node.to_string(),
        number,
        is_ethernet: false,
        lease_s: 10,
    };
    let terms = Terms::parse(request.clone(), owner).unwrap();
    assert_eq!(terms.request(), request);
    terms
}

fn ids(vwires: &Vwires, caller: Owner) -> Vec<String> {
    vwires
        .list("", caller)
        .into_iter()
        .map(|vwire| vwire.request.unwrap().id)
        .collect()
}

#[test]
fn only_the_owner_sees_and_renews_a_lease() {
    let mut vwires = vwires();
    let mut node = node();
    let now = clock::now();
    let at = |seconds| now + Duration::from_secs(seconds);
    for (id, user) in [("a", 1), ("b", 2)] {
        vwires
            .open(terms(&node, id, user, Some(user)), &mut node, now)
            .unwrap();
    }
    assert_eq!(
        [ids(&vwires, None).concat(), ids(&vwires, Some(1)).concat()],
        ["ab", "a"]
    );
    let mut watch = vwires.watch(Some(1)).unwrap();
    assert_eq!(
        ["a", "b"].map(|id| vwires.renew(id, Some(1), at(5))),
        [true, false]
    );
    vwires.review(&mut node, at(10));
    assert_eq!(
        (ids(&vwires, None).concat(), vwires.deadline()),
        ("a".to_owned(), Some(at(15)))
    );
    vwires.review(&mut node, at(15));
    let changes: Vec<_> = std::iter::from_fn(|| watch.try_recv().ok())
        .map(|it| it.closed.clone())
        .collect();
    assert_eq!(
        changes,
        [None, None, Some("its lease has expired".to_owned())]
    );
    assert_eq!(vwires.deadline(), None);
}

#[test]
fn ids_and_numbers_are_unique_and_ends_are_limited() {
    let mut vwires = vwires();
    let mut node = node();
    let mut open = |id: &str, number| {
        vwires
            .open(terms(&node, id, number, None), &mut node, clock::now())
            .err()
            .map(|error| error.code())
    };
    assert_eq!(open("a", 0), None);
    assert_eq!(
        [open("a", 1), open("b", 0)],
        [Some(tonic::Code::AlreadyExists); 2]
    );
    assert_eq!(open("b", 1 << 31), Some(tonic::Code::InvalidArgument));
    assert!((1..ENDS_MAX as u32).all(|number| open(&number.to_string(), number).is_none()));
    assert_eq!(open("b", 1 << 30), Some(tonic::Code::ResourceExhausted));
    let unit = include_str!("../../../../systemd/hopmesh@.service");
    assert!(unit.contains(&format!("FileDescriptorStoreMax={}\n", ENDS_MAX + 1)));
}

#[test]
fn a_new_policy_closes_and_refuses_the_vwires_that_it_forbids() {
    let mut vwires = vwires();
    let mut node = node();
    let now = clock::now();
    for (id, number) in [("db", 1), ("lan", 2)] {
        vwires
            .open(terms(&node, id, number, None), &mut node, now)
            .unwrap();
    }
    let rules = "default = 'deny'\n[[allow]]\nfrom = 'node:a'\nto = ['wire:*', 'offer:db']\n";
    node.access_mut()
        .set_policy(
            &[(policy::files::RULES.to_owned(), rules.to_owned())].into(),
            vec![],
            now,
        )
        .unwrap();
    let _published = node.snapshot();
    vwires.invalidate();
    vwires.review(&mut node, now);
    assert_eq!(ids(&vwires, None), ["db"]);
    let refusal = vwires
        .open(terms(&node, "lan", 2, None), &mut node, now)
        .unwrap_err();
    assert!(
        refusal.code() == tonic::Code::PermissionDenied
            && refusal.message().contains("offer:lan to a"),
        "{refusal:?}"
    );
}
