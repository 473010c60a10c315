//! The facts from before the ledger.

use ipnet::Ipv4Net;
use wire::{Chain, Claims, Roles};

use super::*;
use crate::{Inherited, InheritedMachine, InheritedRole, Legacy};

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

fn fact(chain: &Chain) -> Inherited {
    let claims = chain.claims();
    Inherited::Machine(InheritedMachine {
        admission: Admission::of(claims, chain.binding()),
        role: if claims.roles.admin {
            InheritedRole::Admin
        } else {
            InheritedRole::Member
        },
        signer: chain.guarantor(),
        serial: claims.serial,
        joined_s: claims.not_before_s,
        kept_ipv6: None,
        former_name: None,
    })
}

/// A converted node in a network of the admins `a` and `b`. `a` has admitted `laptop`.
struct Upgraded {
    legacy: Legacy,
    view: View,
}

impl Upgraded {
    fn new() -> Self {
        let mut node = Self {
            legacy: Legacy::default(),
            view: View::empty(),
        };
        for chain in [
            admin("a"),
            admin("b"),
            credential("a", "laptop", "laptop", 1),
        ] {
            node.receive(fact(&chain));
        }
        node
    }

    fn receive(&mut self, fact: Inherited) {
        self.legacy.facts.push(fact);
        self.assume();
    }

    fn assume(&mut self) {
        let facts = self.view.missing_facts(&self.legacy);
        self.view.ledger.assume(facts);
    }

    /// Signs the assumed facts with the root key.
    fn inherit(&mut self) {
        for fact in self.view.assumed().to_vec() {
            self.view.decide(ROOT, Decision::Inherit(Box::new(fact)));
        }
        self.assume();
        assert_eq!(self.view.assumed(), []);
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
fn the_end_of_an_admin_voids_its_late_credentials_but_keeps_its_revocations() {
    let mut node = Upgraded::new();
    node.inherit();
    node.receive(Inherited::RevokedKeys(id("laptop")));
    node.view.demote("a");
    let chain = credential("a", "stranger", "stranger", 1);
    node.receive(fact(&chain));

    assert!(!node.view.accepts("laptop") && !node.view.accepts("stranger"));
}

#[test]
fn a_signed_demotion_voids_the_credentials_on_a_machine_that_has_missed_it() {
    let mut node = Upgraded::new();
    let Inherited::Machine(mut demoted) = fact(&credential("b", "a", "a", 2)) else {
        panic!("a credential makes a machine")
    };
    demoted.role = InheritedRole::FormerAdmin;
    let fact = Box::new(Inherited::Machine(demoted));
    node.view.decide(ROOT, Decision::Inherit(fact));
    node.assume();

    assert!(node.view.is_ended_by_entry(&id("a")) && !node.view.accepts("laptop"));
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
fn after_the_upgrade_only_the_revocations_of_the_own_state_count() {
    let mut node = Upgraded::new();
    node.inherit();
    node.view
        .decide(ROOT, Decision::Inherit(Box::new(Inherited::Complete)));
    node.receive(Inherited::RevokedKeys(id("laptop")));
    assert!(node.view.accepts("laptop"));

    node.legacy.revoked.push(id("laptop"));
    node.assume();
    assert!(!node.view.accepts("laptop"));
}

#[test]
fn an_inherited_promotion_settles_a_conflict_again() {
    let mut node = Upgraded::new();
    let chain = credential("b", "d", "laptop", 2);
    node.receive(fact(&chain));
    assert_eq!(node.view.machine("laptop").name, name("laptop"));

    // Only the role of `d` changes.
    let chain = credential(ROOT, "d", "laptop", 3);
    node.receive(fact(&chain));
    assert_eq!(node.view.machine("d").name, name("laptop"));
    invariants::places_are_unique(&node.view);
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
