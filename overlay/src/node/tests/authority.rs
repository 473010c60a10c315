//! A malicious second admin signs forbidden records with its real keys. All other nodes are honest.

use super::lab::{Lab, UNIX_S};
use super::policy::{document, only, publish, publish_file, reaches};
use crate::limits::{CLOCK_ERROR_S_MAX, EPOCH_LEAD_MAX, EPOCH_PAUSE, SECRET_LOST_AFTER};
use crate::{CommandError, DropReason, GuestRequest, Identity};
use std::time::Duration;
use wire::control::Message;
use wire::credential::{CHAIN_LENGTH_MAX, Claims};
use wire::epoch::EpochMessage;
use wire::record::{Content, Epoch};
use wire::{Chain, Commitment, GuestKey, KeyBinding, Name, NetworkSecret, NodeId, Roles};

const SECOND: Duration = Duration::from_secs(1);
/// The founder, the admin that misbehaves, and a member.
const FOUNDER: usize = 0;
const ADMIN: usize = 1;
const MEMBER: usize = 2;

fn own_chain(lab: &Lab, at: usize) -> Chain {
    lab.machines[at].node.membership.members().own().clone()
}

/// Signs other credentials for a node with the admin's keys.
fn reissue(lab: &Lab, of: usize, change: impl FnOnce(&mut Claims)) -> Content {
    let subject = own_chain(lab, of);
    let mut claims = subject.claims().clone();
    change(&mut claims);
    let signing = lab.machines[ADMIN].identity().signing;
    Content::Reissue {
        chain: own_chain(lab, ADMIN)
            .extend(claims, subject.binding(), &signing)
            .unwrap(),
    }
}

/// Gives the founder and the member a record that the admin has signed.
fn spread(lab: &mut Lab, content: &Content, sequence: u64) {
    let record = content
        .sign(
            sequence,
            UNIX_S,
            &lab.machines[ADMIN].identity().signing,
            None,
        )
        .unwrap();
    let from = lab.id(ADMIN);
    for at in [FOUNDER, MEMBER] {
        lab.command(at, |node, now| {
            node.consume_record(record.bytes(), None, Some(from), now)
        });
    }
    lab.run(2 * SECOND);
}

fn epoch_record(
    lab: &Lab,
    secret: &NetworkSecret,
    nodes: Vec<NodeId>,
    revocations: u32,
) -> Content {
    let by = own_chain(lab, ADMIN);
    let commitment = Commitment::of(&by.claims().network, secret);
    Content::Epoch {
        epoch: Epoch {
            number: secret.epoch(),
            commitment,
            nodes,
            revocations,
        },
        by: Box::new(by),
    }
}

/// The founder revokes a new member. Returns whether the new secret reaches all nodes.
fn rotates(lab: &mut Lab, name: &str) -> bool {
    lab.enrol(name);
    let before = lab.view(FOUNDER).epoch;
    lab.command(FOUNDER, |node, now| node.revoke(name, now))
        .unwrap();
    lab.run(2 * EPOCH_PAUSE);
    let epochs = [FOUNDER, ADMIN, MEMBER].map(|at| lab.view(at).epoch);
    epochs
        .iter()
        .all(|epoch| *epoch > before && *epoch == epochs[0])
}

#[test]
fn only_the_root_key_replaces_credentials_signed_by_it() {
    let mut lab = Lab::with_two_admins();
    let before = lab.view(FOUNDER).own;
    let demoted = reissue(&lab, FOUNDER, |claims| {
        claims.roles = Roles::default();
        claims.serial += 1;
        claims.name = "fool".parse().unwrap();
        claims.ipv4 = "10.7.0.99/24".parse().unwrap();
    });
    spread(&mut lab, &demoted, 1);
    assert_eq!(lab.view(FOUNDER).own, before);
    for at in [FOUNDER, MEMBER] {
        let known = lab.machines[at]
            .node
            .membership
            .members()
            .chain(&before.node)
            .map(|chain| chain.claims().clone());
        assert_eq!(known.as_ref(), Some(&before), "{at}");
        assert_eq!(lab.drops(at, DropReason::Authority), 1);
    }
    let refused = lab.command(ADMIN, |node, now| {
        node.assign("a", "10.7.0.99".parse().unwrap(), now)
    });
    assert_eq!(refused, Err(CommandError::NotRoot));
    let refused = lab.command(ADMIN, |node, now| node.revoke("a", now));
    assert_eq!(refused, Err(CommandError::NotRoot));
}

#[test]
fn no_admin_gives_away_the_name_or_address_of_another() {
    let mut lab = Lab::with_two_admins();
    let founder = lab.view(FOUNDER).own;
    let own = own_chain(&lab, ADMIN);
    let eve = Identity::generate([66; 32]);
    let claims = Claims {
        node: eve.node(),
        noise_key: eve.noise_key(),
        roles: Roles::default(),
        serial: 0,
        not_before_s: 1,
        ..founder.clone()
    };
    let chain = own.extend(
        claims,
        eve.binding(&founder.network),
        &lab.machines[ADMIN].identity().signing,
    );
    spread(
        &mut lab,
        &Content::Reissue {
            chain: chain.unwrap(),
        },
        1,
    );
    for at in [FOUNDER, MEMBER] {
        let node = &lab.machines[at].node;
        assert_eq!(
            node.naming().zone().nodes[&founder.name].node,
            founder.node,
            "{at}"
        );
        let owner = node
            .membership
            .members()
            .owners()
            .find(|(prefix, _)| prefix.addr() == founder.ipv4.addr());
        assert_eq!(owner.map(|(_, owner)| owner), Some(founder.node), "{at}");
    }
    lab.send(MEMBER, FOUNDER, b"to the founder");
    lab.run(SECOND);
    assert_eq!(lab.received(FOUNDER), [b"to the founder"]);
}

#[test]
fn a_revoked_admin_cannot_revoke_members() {
    let mut lab = Lab::with_two_admins();
    let d = lab.enrol("d");
    lab.run(3 * SECOND);
    lab.command(ADMIN, |node, now| node.revoke("d", now))
        .unwrap();
    lab.run(2 * SECOND);
    lab.command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    let member = lab.id(MEMBER);
    let by = Box::new(own_chain(&lab, ADMIN));
    spread(
        &mut lab,
        &Content::Revocation {
            node: member,
            by,
            by_root: false,
        },
        1,
    );
    assert!(lab.connected(FOUNDER, MEMBER) && lab.connected(MEMBER, FOUNDER));
    assert!(!lab.view(MEMBER).is_revoked);
    let d = own_chain(&lab, d);
    for at in [FOUNDER, MEMBER] {
        assert!(
            lab.machines[at].node.membership.members().is_revoked(&d),
            "revocations from its time as an admin must stand at {at}"
        );
    }
}

#[test]
fn a_revoked_admin_cannot_permanently_expel_a_node_that_was_offline() {
    let mut lab = Lab::with_two_admins();
    let d = lab.enrol("d");
    lab.run(3 * SECOND);
    // The member and another one receive records only from the former admin.
    let away = [lab.machines[MEMBER].remote, lab.machines[d].remote];
    lab.lose = Box::new(move |flight| away.contains(&flight.from) || away.contains(&flight.to));
    lab.command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    let node = lab.id(MEMBER);
    let by = Box::new(own_chain(&lab, ADMIN));
    let lie = Content::Revocation {
        node,
        by,
        by_root: false,
    };
    let record = lie
        .sign(1, UNIX_S, &lab.machines[ADMIN].identity().signing, None)
        .unwrap();
    for at in [MEMBER, d] {
        lab.command(at, |node, now| {
            node.consume_record(record.bytes(), None, None, now)
        });
    }
    lab.run(60 * SECOND);
    assert!(
        lab.view(MEMBER).is_revoked,
        "the isolated member must accept the false revocation"
    );
    lab.restart(MEMBER);
    assert!(lab.view(MEMBER).is_revoked);
    lab.lose = Box::new(|_| false);
    lab.run(300 * SECOND);
    assert!(!lab.view(MEMBER).is_revoked);
    assert!(lab.connected(FOUNDER, MEMBER) && lab.connected(MEMBER, d) && lab.connected(d, MEMBER));
}

#[test]
fn an_admin_that_has_left_can_still_be_revoked() {
    let mut lab = Lab::with_two_admins();
    lab.command(ADMIN, |node, now| node.leave(false, now))
        .unwrap();
    lab.run(2 * SECOND);
    // The departed admin still signs a credential, for an invented member.
    let stranger = invented(&lab, vec![]);
    spread(
        &mut lab,
        &Content::Reissue {
            chain: stranger.clone(),
        },
        1,
    );
    lab.command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    for at in [FOUNDER, MEMBER] {
        assert!(
            lab.machines[at]
                .node
                .membership
                .members()
                .is_revoked(&stranger),
            "{at}"
        );
    }
    let again = lab
        .command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap_err();
    assert_eq!(again, CommandError::NoSuchNode("b".to_owned()));
}

/// A member that only exists because the admin has signed it.
fn invented(lab: &Lab, tags: Vec<Name>) -> Chain {
    let identity = Identity::generate([77; 32]);
    let admin = own_chain(lab, ADMIN);
    let mut claims = own_chain(lab, MEMBER).claims().clone();
    (claims.node, claims.noise_key) = (identity.node(), identity.noise_key());
    (claims.name, claims.tags) = ("s".parse().unwrap(), tags);
    claims.ipv4 = "10.7.0.99/24".parse().unwrap();
    let binding = KeyBinding::sign(&claims.network, &claims.noise_key, &identity.signing);
    admin
        .extend(claims, binding, &lab.machines[ADMIN].identity().signing)
        .unwrap()
}

#[test]
fn credentials_of_maximum_length_do_not_prevent_revoking_their_signer() {
    let mut lab = Lab::with_two_admins();
    // Make the founder's credential longer than the admin's. It is included in every credential
    // that the founder signs.
    let guest = GuestRequest {
        name: "phone".parse().unwrap(),
        key: GuestKey([5; 32]),
        address: None,
    };
    lab.command(FOUNDER, |node, now| node.naming_mut().add_guest(guest, now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(own_chain(&lab, FOUNDER).encode().len() > own_chain(&lab, ADMIN).encode().len());
    let tags = |length: usize| -> Vec<Name> {
        let lengths = (0..length)
            .step_by(60)
            .map(|begin| (length - begin).min(60));
        lengths
            .enumerate()
            .map(|(n, length)| format!("{n}{}", "x".repeat(length)).parse().unwrap())
            .collect()
    };
    let fits = |chain: &Chain| chain.encode().len() <= CHAIN_LENGTH_MAX;
    let longest = (1..=480)
        .rev()
        .map(|length| invented(&lab, tags(length)))
        .find(fits)
        .unwrap();
    assert!(longest.encode().len() > CHAIN_LENGTH_MAX - 5);
    spread(
        &mut lab,
        &Content::Reissue {
            chain: longest.clone(),
        },
        1,
    );
    lab.command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    assert!(
        lab.machines[MEMBER]
            .node
            .membership
            .members()
            .is_revoked(&own_chain(&lab, ADMIN))
    );
    assert!(
        lab.machines[MEMBER]
            .node
            .membership
            .members()
            .is_revoked(&longest)
    );
}

#[test]
fn an_admin_cannot_exhaust_epoch_numbers() {
    let mut lab = Lab::with_two_admins();
    let last = NetworkSecret::new(u32::MAX, [9; 32]);
    let record = epoch_record(&lab, &last, vec![], 0);
    let drops = |lab: &Lab| [FOUNDER, MEMBER].map(|at| lab.drops(at, DropReason::Record));
    let before = drops(&lab);
    spread(&mut lab, &record, u32::MAX.into());
    assert_eq!(drops(&lab), before.map(|count| count + 1));
    assert!(rotates(&mut lab, "d"));
    // Use the highest number that other nodes accept.
    let number = u32::try_from(UNIX_S + EPOCH_LEAD_MAX).unwrap();
    let record = epoch_record(&lab, &NetworkSecret::new(number, [9; 32]), vec![], 1);
    spread(&mut lab, &record, number.into());
    lab.run(2 * SECRET_LOST_AFTER);
    assert!(rotates(&mut lab, "e") && rotates(&mut lab, "f"));
    assert!(lab.view(MEMBER).epoch > number);
    assert!(lab.connected(FOUNDER, MEMBER));
}

#[test]
fn a_member_that_was_away_for_several_epochs_catches_up() {
    let mut lab = Lab::with_two_admins();
    lab.machines[MEMBER].is_up = false;
    for name in ["d", "e", "f"] {
        lab.enrol(name);
        lab.command(FOUNDER, |node, now| node.revoke(name, now))
            .unwrap();
        lab.run(2 * EPOCH_PAUSE);
    }
    lab.restart(MEMBER);
    lab.run(10 * SECOND);
    assert_eq!((lab.view(FOUNDER).epoch, lab.view(MEMBER).epoch), (4, 4));
}

#[test]
fn an_epoch_that_overstates_revocations_or_names_the_founder_is_replaced() {
    let mut lab = Lab::with_two_admins();
    let secret = NetworkSecret::new(2, [9; 32]);
    let founder = lab.id(FOUNDER);
    let record = epoch_record(&lab, &secret, vec![founder], u32::MAX);
    spread(&mut lab, &record, 2);
    for at in [FOUNDER, MEMBER] {
        let to = lab.id(at);
        let message = EpochMessage::Secret {
            epoch: 2,
            secret: (*secret.bytes()).into(),
        };
        lab.command(ADMIN, |node, now| {
            node.send(&to, &Message::Epoch(message), now)
        });
    }
    lab.run(SECOND);
    assert_eq!((lab.view(FOUNDER).epoch, lab.view(MEMBER).epoch), (2, 2));
    lab.machines[ADMIN].is_up = false;
    lab.run(SECRET_LOST_AFTER + EPOCH_PAUSE + 10 * SECOND);
    let epochs = (lab.view(FOUNDER).epoch, lab.view(MEMBER).epoch);
    assert_eq!(epochs, (3, 3), "an honest epoch must follow automatically");
    lab.run(2 * SECRET_LOST_AFTER);
    assert_eq!(lab.view(MEMBER).epoch, 3, "no further epoch must follow");
}

#[test]
fn an_admin_cannot_exhaust_credential_serials() {
    let mut lab = Lab::with_two_admins();
    let address = lab.mesh(MEMBER)[0];
    let stuck = reissue(&lab, MEMBER, |claims| {
        claims.serial = u64::MAX;
        claims.ipv4 = "10.7.0.99/24".parse().unwrap();
    });
    spread(&mut lab, &stuck, 1);
    assert_eq!(lab.mesh(MEMBER)[0], address);
    assert_eq!(lab.drops(FOUNDER, DropReason::Record), 1);
    lab.command(FOUNDER, |node, now| {
        node.assign("c", "10.7.0.77".parse().unwrap(), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(lab.mesh(MEMBER)[0].to_string(), "10.7.0.77");
}

#[test]
fn an_admin_cannot_exhaust_policy_numbers() {
    let mut lab = Lab::with_two_admins();
    let by = Box::new(own_chain(&lab, ADMIN));
    let chunk = wire::policy::PolicyChunk {
        number: u64::MAX,
        is_first: true,
        bytes: vec![].into(),
        next: None,
    };
    spread(&mut lab, &Content::Policy { chunk, by }, u64::MAX);
    publish(&mut lab, FOUNDER, &only(&[])).unwrap();
    assert_eq!(document(&lab, MEMBER), only(&[]));
    // Use the highest number that other nodes accept.
    let number = UNIX_S + CLOCK_ERROR_S_MAX;
    let by = Box::new(own_chain(&lab, ADMIN));
    let chunk = wire::policy::PolicyChunk {
        number,
        is_first: true,
        bytes: vec![].into(),
        next: None,
    };
    spread(&mut lab, &Content::Policy { chunk, by }, number);
    publish(&mut lab, FOUNDER, &only(&["node:c"])).unwrap();
    assert_eq!(
        lab.machines[MEMBER]
            .node
            .access()
            .policy()
            .history
            .latest_number(),
        Some(number + 1)
    );
}

#[test]
fn an_admin_that_outvotes_the_clock_cannot_exhaust_policy_numbers() {
    let mut lab = Lab::with_two_admins();
    let ahead_s = CLOCK_ERROR_S_MAX / 2;
    for at in [ADMIN, MEMBER] {
        lab.set_clock(at, ahead_s.cast_signed());
    }
    lab.run(3 * SECOND);
    assert!(
        lab.machines[FOUNDER].node.network_s(lab.now) > UNIX_S + ahead_s,
        "the founder is outvoted"
    );
    let number = UNIX_S + ahead_s + CLOCK_ERROR_S_MAX;
    let by = Box::new(own_chain(&lab, ADMIN));
    let chunk = wire::policy::PolicyChunk {
        number,
        is_first: true,
        bytes: vec![].into(),
        next: None,
    };
    spread(&mut lab, &Content::Policy { chunk, by }, number);
    assert_eq!(
        lab.machines[FOUNDER]
            .node
            .directory
            .registry()
            .of_kind(wire::Kind::Policy)
            .count(),
        0
    );
}

#[test]
fn versions_of_a_revoked_admin_that_only_one_member_saw_do_not_block_later_ones() {
    for restarts in [false, true] {
        let mut lab = Lab::with_two_admins();
        lab.machines[FOUNDER].is_up = false;
        for source in ["node:a", "node:b", "everyone"] {
            publish(&mut lab, ADMIN, &only(&[source])).unwrap();
        }
        lab.machines[ADMIN].is_up = false;
        lab.machines[MEMBER].is_up = false;
        lab.restart(FOUNDER);
        lab.command(FOUNDER, |node, now| node.revoke("b", now))
            .unwrap();
        lab.run(2 * SECOND);
        lab.restart(MEMBER);
        lab.run(10 * SECOND);
        if restarts {
            lab.restart(MEMBER);
        }
        lab.run(60 * SECOND);
        publish(&mut lab, FOUNDER, &only(&[])).unwrap();
        assert_eq!(document(&lab, MEMBER), only(&[]), "restarts: {restarts}");
    }
}

#[test]
fn a_restart_does_not_open_access_after_the_policys_author_is_revoked() {
    let mut lab = Lab::with_two_admins();
    publish_file(&mut lab, FOUNDER, "teams.rego", "package hopmesh").unwrap();
    lab.machines[FOUNDER].is_up = false;
    publish(&mut lab, ADMIN, &only(&[])).unwrap();
    lab.machines[ADMIN].is_up = false;
    lab.machines[MEMBER].is_up = false;
    lab.restart(FOUNDER);
    lab.command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap();
    for _ in 0..2 {
        lab.restart(MEMBER);
        lab.run(10 * SECOND);
        assert!(!reaches(&mut lab, FOUNDER, MEMBER));
    }
}
