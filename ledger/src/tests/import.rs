//! The records of version 0.2.

use ipnet::Ipv4Net;
use wire::policy::{PolicyChunk, VersionHeader};
use wire::record::Content;
use wire::{Chain, Claims, Roles};

use super::*;
use crate::{Importer, Inherited};

/// A credential of version 0.2. The root key signs those of admins.
fn credential(signer: &str, node: &str, place: &str, serial: u64) -> Chain {
    let network = scope().network();
    let claims = Claims {
        network,
        node: id(node),
        noise_key: NOISE_KEY,
        name: name(place),
        former_name: None,
        ipv4: Ipv4Net::new(address(place), 8).unwrap(),
        kept_ipv6: None,
        prefixes: vec![],
        tags: vec![name("x")],
        services: vec![],
        roles: Roles {
            admin: signer == ROOT,
            ..Roles::default()
        },
        serial,
        not_before_s: NOW_S,
        expires_s: NOW_S + 3600,
        invite: None,
    };

    let binding = KeyBinding::sign(&network, &NOISE_KEY, key(node));
    if signer == ROOT {
        return Chain::of_root(claims, binding, key(ROOT));
    }
    admin(signer).extend(claims, binding, key(signer)).unwrap()
}

fn admin(node: &str) -> Chain {
    credential(ROOT, node, node, 1)
}

/// An upgraded node in a network of the admins `a` and `b`. `a` has admitted `laptop`.
struct Upgraded {
    importer: Importer,
    view: View,
}

impl Upgraded {
    fn new() -> Self {
        let mut node = Self {
            importer: Importer::default(),
            view: View::empty(),
        };
        for chain in [
            admin("a"),
            admin("b"),
            credential("a", "laptop", "laptop", 1),
        ] {
            node.receive(&Content::Reissue { chain });
        }
        node
    }

    fn receive(&mut self, content: &Content) {
        self.importer.note(content, false);
        let facts = self.importer.missing(&self.view);
        self.view.ledger.assume(facts);
    }

    fn receive_revocation(&mut self, by: &str, node: &str, by_root: bool) {
        let (node, by) = (id(node), Box::new(admin(by)));
        self.receive(&Content::Revocation { node, by, by_root });
    }

    fn receive_demotion(&mut self, node: &str) {
        let chain = credential("b", node, node, 2);
        self.receive(&Content::Demotion { serial: 1, chain });
    }

    /// Signs the assumed facts with the root key.
    fn inherit(&mut self) {
        for fact in self.importer.missing(&self.view) {
            self.view.decide(ROOT, Decision::Inherit(Box::new(fact)));
        }
        assert_eq!(self.importer.missing(&self.view), []);
        self.view.ledger.assume(vec![]);
    }
}

#[test]
fn signed_facts_give_the_same_verdict_as_assumed_ones() {
    let mut node = Upgraded::new();
    node.view.admit("a", "web");
    let assumed = node.view.full_verdict();
    let laptop = node.view.machine("laptop");
    assert_eq!(
        (laptop.ipv4, Vec::from_iter(laptop.items)),
        (address("laptop"), tag("x"))
    );
    assert!(node.view.accepts("web"));

    node.inherit();
    assert_eq!(node.view.restarted().full_verdict(), assumed);
}

#[test]
fn a_demotion_voids_the_credentials_that_no_admin_takes_over() {
    let mut node = Upgraded::new();
    node.receive_demotion("a");
    assert!(node.view.accepts("a") && node.view.is_former_admin(&id("a")));
    assert!(!node.view.accepts("laptop"));

    let chain = credential("b", "laptop", "laptop", 2);
    node.receive(&Content::Reissue { chain });
    assert!(node.view.accepts("laptop"));
}

#[test]
fn only_a_record_of_the_root_key_revokes_an_admin() {
    let mut node = Upgraded::new();
    node.receive_revocation("b", "a", false);
    assert!(node.view.is_admin(&id("a")) && node.view.accepts("a"));

    node.receive_revocation("b", "a", true);
    assert!(node.view.is_former_admin(&id("a")));
    assert_eq!(node.view.machine("a").state, MachineState::Revoked);
}

#[test]
fn the_end_of_an_admin_voids_its_late_credentials_but_keeps_its_revocations() {
    let mut node = Upgraded::new();
    node.inherit();
    node.receive_revocation("a", "laptop", false);
    node.view.demote("a");
    let chain = credential("a", "stranger", "stranger", 1);
    node.receive(&Content::Reissue { chain });

    assert!(!node.view.accepts("laptop") && !node.view.accepts("stranger"));
}

#[test]
fn a_former_admin_is_not_heard_because_it_has_signed_its_key_binding_again() {
    let mut view = View::founded();
    let mut claims = admin("d").claims().clone();
    claims.roles.needs_ledger = true;
    let with_binding = |binding| Chain::of_root(claims.clone(), binding, key(ROOT));
    let granted = with_binding(admin("d").binding());
    assert!(view.lacks_grant_of(&granted));

    view.admit(ROOT, "d");
    let grant = Decision::Grant {
        machine: id("d"),
        node: id("d"),
        credential: granted.encode_without_root().into(),
    };
    view.decide(ROOT, grant);

    // Ed25519 lets the owner of a key make any number of valid signatures of one message.
    let rebound = with_binding(admin("b").binding());
    assert!(!view.lacks_grant_of(&granted) && !view.lacks_grant_of(&rebound));
}

#[test]
fn records_count_for_nothing_after_the_upgrade() {
    let mut node = Upgraded::new();
    node.inherit();
    node.view
        .decide(ROOT, Decision::Inherit(Box::new(Inherited::Complete)));
    node.receive_revocation("a", "laptop", false);

    assert!(node.view.accepts("laptop"));
}

#[test]
fn a_promotion_by_a_record_settles_a_conflict_again() {
    let mut node = Upgraded::new();
    let chain = credential("b", "d", "laptop", 2);
    node.receive(&Content::Reissue { chain });
    assert_eq!(node.view.machine("laptop").name, name("laptop"));

    // Only the role of `d` changes.
    let chain = credential(ROOT, "d", "laptop", 3);
    node.receive(&Content::Reissue { chain });
    assert_eq!(node.view.machine("d").name, name("laptop"));
    invariants::places_are_unique(&node.view);
}

#[test]
fn a_policy_needs_all_chunks_from_a_present_admin() {
    let mut node = Upgraded::new();
    let text: String = (0..40)
        .map(|it| id(&format!("m{it}")).to_string())
        .collect();
    let header = VersionHeader {
        number: 7,
        signed_s: NOW_S,
        parents: vec![],
    };
    let chunks = PolicyChunk::sign(header, files(&text), &admin("a"), key("a"));
    assert!(chunks.len() > 1);

    for publisher in ["a", "b"] {
        for chunk in chunks.clone() {
            assert!(node.view.verdict().versions.is_empty());
            let by = Box::new(admin(publisher));
            node.receive(&Content::Policy { chunk, by });
        }
        assert_eq!(
            node.view.verdict().versions[&chunks[0].id()].files,
            files(&text)
        );
        node.receive_demotion("a");
    }
    assert_eq!(node.importer.highest_void_version(&node.view), Some(7));
}

#[test]
fn a_failed_write_makes_no_hold_of_a_late_revocation() {
    let mut node = Upgraded::new();
    node.view.demote("b");
    node.view.revoke("b", "laptop");
    node.view.ledger.discard_unsaved();

    assert!(node.view.accepts("laptop"));
}

#[test]
fn a_revocation_of_later_keys_counts_only_while_it_is_assumed() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.replace_keys("a", &view.machine("web"), "new");
    let before = view.full_verdict();

    view.ledger.assume(vec![Inherited::RevokedKeys(id("new"))]);
    assert!(!view.accepts("new"));

    view.ledger.assume(vec![]);
    assert_eq!(view.full_verdict(), before);
}
