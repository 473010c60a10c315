//! Promotion and demotion. A demoted admin keeps its keys and its old credential, and signs with
//! them.

use super::guest::request;
use super::lab::{Lab, UNIX_S, any_member};
use super::policy::{document, only, publish};
use super::revision::{compared, range};
use super::service::{publish as publish_service, web};
use crate::limits::{EPOCH_PAUSE, POLICY_HANDOVER};
use crate::random::Random;
use crate::{CommandError, Identity, RoleChange};
use std::time::Duration;
use wire::credential::TAGS_MAX;
use wire::policy::{PolicyVersion, VersionHeader};
use wire::record::{Content, Epoch, MachineReport, OWNER_VERDICTS_MAX, RemovedGuest};
use wire::{Chain, Claims, Commitment, Kind, Name, NetworkSecret, NodeId};

const SECOND: Duration = Duration::from_secs(1);
const FOUNDER: usize = 0;
const ADMIN: usize = 1;
const MEMBER: usize = 2;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn own_chain(lab: &Lab, at: usize) -> Chain {
    lab.machines[at].node.members().own().clone()
}

fn is_admin(lab: &Lab, at: usize, other: usize) -> bool {
    lab.machines[at].node.members().is_admin(&lab.id(other))
}

fn demote(lab: &mut Lab) -> RoleChange {
    let change = lab
        .command(FOUNDER, |node, now| node.demote("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    change
}

/// Gives all machines a backdated record that `b` has signed.
fn spread(lab: &mut Lab, content: &Content, sequence: u64) {
    let record = content
        .sign(
            sequence,
            UNIX_S,
            &lab.machines[ADMIN].identity().signing,
            None,
        )
        .unwrap();
    for at in 0..lab.machines.len() {
        let from = lab.id(if at == ADMIN { MEMBER } else { ADMIN });
        lab.command(at, |node, now| {
            node.consume_record(record.bytes(), None, Some(from), now)
        });
    }
    lab.run(2 * SECOND);
}

/// `b` admits a machine.
fn admit(lab: &mut Lab, name: &str) -> usize {
    let invite = lab.invite(ADMIN, &any_member());
    let applicant = lab.apply(&invite, name);
    lab.run(SECOND);
    let at = lab.move_in(applicant);
    lab.run(3 * SECOND);
    at
}

/// Signs everything that an admin can sign, with the credential that `b` had as an admin. Returns
/// the invented node.
fn abuse(lab: &mut Lab, void: &Chain) -> NodeId {
    let signing = lab.machines[ADMIN].identity().signing;
    let by = || Box::new(void.clone());
    let member = own_chain(lab, MEMBER);
    let network = member.claims().network;
    let renamed = Claims {
        name: name("fool"),
        serial: member.claims().serial + 99,
        ..member.claims().clone()
    };
    let eve = Identity::generate([66; 32]);
    let invented = Claims {
        node: eve.node(),
        noise_key: eve.noise_key(),
        ..renamed.clone()
    };
    let commitment = Commitment::of(&network, &NetworkSecret::new(99, [9; 32]));
    let epoch = Epoch {
        number: 99,
        commitment,
        nodes: vec![],
        revocations: 0,
    };
    let phone = lab.machines[MEMBER]
        .node
        .naming()
        .select_guest("phone")
        .unwrap();
    let guest = RemovedGuest {
        name: phone.name,
        host: member.claims().ipv6(),
        key: phone.key,
        ipv4: phone.v4,
    };
    let files = policy::files::with(
        &Default::default(),
        policy::files::RULES,
        &only(&["node:b"]),
    );
    let parents = lab.machines[FOUNDER].node.access().policy().history.heads();
    let chunks = PolicyVersion::sign(
        VersionHeader {
            number: 99,
            signed_s: 1,
            parents,
        },
        &files,
        void,
        &signing,
    );
    let mut contents = vec![
        Content::Reissue {
            chain: void.extend(renamed, member.binding(), &signing).unwrap(),
        },
        Content::Reissue {
            chain: void
                .extend(invented, eve.binding(&network), &signing)
                .unwrap(),
        },
        Content::Revocation {
            node: lab.id(MEMBER),
            by: by(),
            by_root: false,
        },
        Content::Epoch { epoch, by: by() },
        Content::GuestRemoval { guest, by: by() },
    ];
    contents.extend(
        chunks
            .unwrap()
            .into_iter()
            .map(|chunk| Content::Policy { chunk, by: by() }),
    );
    contents.iter().for_each(|content| spread(lab, content, 99));
    eve.node()
}

fn assert_unharmed(lab: &Lab, invented: NodeId, policy: &str) {
    for at in [FOUNDER, ADMIN, MEMBER] {
        let node = &lab.machines[at].node;
        assert_eq!(
            node.members()
                .credentials(&lab.id(MEMBER))
                .map(|it| it.name.as_str()),
            Some("c"),
            "at {at}"
        );
        assert!(node.members().credentials(&invented).is_none(), "at {at}");
        assert!(
            node.membership.latest_epoch() < 99 && node.naming().select_guest("phone").is_ok(),
            "at {at}"
        );
        assert_eq!(document(lab, at), policy, "at {at}");
    }
}

fn with_a_phone_and_a_policy() -> (Lab, String) {
    let mut lab = Lab::with_two_admins();
    lab.command(MEMBER, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    let policy = only(&["everyone"]);
    publish(&mut lab, ADMIN, &policy).unwrap();
    (lab, policy)
}

#[test]
fn a_promoted_member_works_as_an_admin_without_a_restart() {
    let mut lab = Lab::with(&["b", "c"]);
    assert!(
        lab.command(FOUNDER, |node, now| node.promote("b", now))
            .unwrap()
            .is_changed
    );
    assert!(
        !lab.command(FOUNDER, |node, now| node.promote("b", now))
            .unwrap()
            .is_changed
    );
    lab.run(SECOND);
    lab.machines[FOUNDER].is_up = false;
    publish_service(&mut lab, MEMBER, web()).unwrap();
    lab.command(MEMBER, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    let d = admit(&mut lab, "d");
    lab.run(20 * SECOND);
    let member = &lab.machines[MEMBER].node;
    assert!(
        lab.connected(MEMBER, d) && member.naming().select_guest("phone").unwrap().v4.is_some()
    );
    assert_eq!(
        member
            .directory
            .registry()
            .of_owner(Kind::Attestation, lab.id(ADMIN))
            .count(),
        2
    );
}

#[test]
fn role_changes_need_the_root_key_and_name_its_holder() {
    let mut lab = Lab::with_two_admins();
    assert_eq!(
        lab.command(ADMIN, |node, now| node.promote("c", now)),
        Err(CommandError::NotRoot)
    );
    lab.command(FOUNDER, |node, now| {
        node.presence_mut()
            .handle_machine_report(MachineReport::new("", ""), now)
    });
    lab.run(SECOND);
    for at in [ADMIN, MEMBER] {
        let refused = Err(CommandError::RootKeyElsewhere(name("a")));
        assert_eq!(lab.command(at, |node, now| node.promote("c", now)), refused);
        assert_eq!(lab.command(at, |node, now| node.demote("b", now)), refused);
    }
    let renamed = lab.command(ADMIN, |node, now| node.rename(Some("a"), name("desk"), now));
    assert_eq!(renamed, Err(CommandError::RootKeyElsewhere(name("a"))));
}

#[test]
fn a_holder_of_the_root_key_is_not_demoted() {
    let mut lab = Lab::with_two_admins();
    let key = lab
        .command(FOUNDER, |node, now| node.recovery_keys(None, now))
        .unwrap();
    lab.command(ADMIN, |node, now| {
        node.presence_mut()
            .handle_machine_report(MachineReport::new("", ""), now)
    });
    lab.command(ADMIN, |node, now| node.recover(&key, now))
        .unwrap();
    lab.run(SECOND);
    for holder in ["a", "b"] {
        let refused = lab.command(FOUNDER, |node, now| node.demote(holder, now));
        assert_eq!(refused, Err(CommandError::HoldsRootKey(name(holder))));
    }
}

#[test]
fn the_decisions_of_a_demoted_admin_stay_in_force() {
    let (mut lab, policy) = with_a_phone_and_a_policy();
    let kept = admit(&mut lab, "kept");
    let gone = admit(&mut lab, "gone");
    lab.command(ADMIN, |node, now| node.revoke("gone", now))
        .unwrap();
    lab.command(ADMIN, |node, now| {
        node.naming_mut().revoke_guest("phone", now)
    })
    .unwrap();
    lab.machines[kept].is_up = false;
    lab.run(2 * SECOND);
    let change = demote(&mut lab);
    assert_eq!(change.kept_members, [name("kept")]);
    assert!(
        matches!(&change.warnings[..], [only] if only.to_string().starts_with("browsers ")),
        "{change:?}"
    );
    lab.run(2 * POLICY_HANDOVER);
    for at in [FOUNDER, ADMIN, MEMBER, kept] {
        lab.restart(at);
    }
    lab.run(60 * SECOND);
    for at in [FOUNDER, ADMIN, MEMBER, kept] {
        let node = &lab.machines[at].node;
        assert!(
            !is_admin(&lab, at, ADMIN) && node.members().is_former(&lab.id(gone)),
            "at {at}"
        );
        assert!(at == kept || lab.connected(at, kept), "at {at}");
        assert_eq!(
            node.directory
                .registry()
                .of_owner(Kind::GuestRemoval, lab.id(FOUNDER))
                .count(),
            1
        );
        assert_eq!(
            node.directory.registry().digest(),
            lab.machines[FOUNDER].node.directory.registry().digest()
        );
        assert_eq!(
            (document(&lab, at), node.epoch()),
            (policy.clone(), lab.view(FOUNDER).epoch)
        );
    }
    assert_eq!(
        lab.command(ADMIN, |node, now| node.revoke("c", now)),
        Err(CommandError::NotAdmin)
    );
}

#[test]
fn nothing_that_a_demoted_admin_signs_has_an_effect() {
    let (mut lab, policy) = with_a_phone_and_a_policy();
    let void = own_chain(&lab, ADMIN);
    demote(&mut lab);
    let epoch = lab.view(FOUNDER).epoch;
    let invented = abuse(&mut lab, &void);
    lab.run(3 * EPOCH_PAUSE);
    assert_unharmed(&lab, invented, &policy);
    assert_eq!(
        lab.view(FOUNDER).epoch,
        epoch,
        "a void revocation must not cause an epoch"
    );
    (0..3).for_each(|at| lab.restart(at));
    lab.run(10 * SECOND);
    assert_unharmed(&lab, invented, &policy);
    let changed = only(&["node:a"]);
    publish(&mut lab, FOUNDER, &changed).unwrap();
    assert_eq!(document(&lab, MEMBER), changed);
}

#[test]
fn a_second_promotion_does_not_revive_void_signatures() {
    let (mut lab, policy) = with_a_phone_and_a_policy();
    let void = own_chain(&lab, ADMIN);
    demote(&mut lab);
    let invented = abuse(&mut lab, &void);
    lab.command(FOUNDER, |node, now| node.promote("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    lab.restart(MEMBER);
    let d = admit(&mut lab, "d");
    lab.run(10 * SECOND);
    assert!((0..=d).all(|at| is_admin(&lab, at, ADMIN)) && lab.connected(MEMBER, d));
    assert_unharmed(&lab, invented, &policy);
    demote(&mut lab);
    lab.run(2 * POLICY_HANDOVER);
    assert!((0..=d).all(|at| !is_admin(&lab, at, ADMIN)) && lab.connected(MEMBER, d));
    assert_unharmed(&lab, invented, &policy);
}

#[test]
fn a_node_that_learns_of_a_demotion_late_undoes_the_later_signatures() {
    let mut lab = Lab::with_two_admins();
    let founder = lab.machines[FOUNDER].remote;
    lab.lose = Box::new(move |flight| flight.from == founder || flight.to == founder);
    demote(&mut lab);
    let late = admit(&mut lab, "late");
    publish(&mut lab, ADMIN, &only(&["node:b"])).unwrap();
    lab.command(ADMIN, |node, now| node.revoke("c", now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(lab.view(MEMBER).is_revoked);
    lab.lose = Box::new(|_| false);
    lab.run(300 * SECOND);
    assert!(
        !lab.view(MEMBER).is_revoked
            && lab.connected(FOUNDER, MEMBER)
            && lab.connected(ADMIN, MEMBER)
    );
    for at in [FOUNDER, ADMIN, MEMBER] {
        assert!(
            !is_admin(&lab, at, ADMIN) && !lab.connected(at, late),
            "at {at}"
        );
    }
}

#[test]
fn an_invite_of_a_demoted_admin_admits_no_machine() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(ADMIN, &any_member());
    demote(&mut lab);
    let applicant = lab.apply(&invite, "d");
    lab.run(5 * SECOND);
    assert!(!matches!(lab.applicants[applicant].outcome, Some(Ok(_))));
}

#[test]
fn a_demotion_names_older_nodes_and_causes_no_endless_comparisons() {
    let (mut lab, _) = with_a_phone_and_a_policy();
    lab.machines[MEMBER].revisions = range(1, 4);
    lab.restart(MEMBER);
    admit(&mut lab, "d");
    lab.run(20 * SECOND);
    let warning = demote(&mut lab).warnings.pop().unwrap();
    assert!(
        warning
            .to_string()
            .starts_with("an older Hopmesh on c still treats b as an admin"),
        "{warning}"
    );
    let warnings = |at| lab.machines[FOUNDER].node.demotion_warnings(&lab.id(at));
    assert_eq!((warnings(ADMIN), warnings(MEMBER)), (vec![warning], vec![]));
    lab.run(120 * SECOND);
    assert!(is_admin(&lab, MEMBER, ADMIN) && lab.connected(MEMBER, ADMIN));
    let before = compared(&lab, FOUNDER);
    lab.run(120 * SECOND);
    assert_eq!(compared(&lab, FOUNDER), before);
    lab.command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    assert!(
        !lab.connected(MEMBER, ADMIN),
        "the revocation must also count where b is still an admin"
    );
}

#[test]
fn the_founder_does_not_sign_a_revocation_of_itself_for_a_revoked_admin() {
    let mut lab = Lab::with_two_admins();
    let by = Box::new(own_chain(&lab, ADMIN));
    let node = lab.id(FOUNDER);
    spread(
        &mut lab,
        &Content::Revocation {
            node,
            by,
            by_root: false,
        },
        1,
    );
    lab.command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    assert!(!lab.view(FOUNDER).is_revoked && lab.connected(FOUNDER, MEMBER));
}

/// Gives the founder `b`'s revocations of these nodes.
fn revoke_as(lab: &mut Lab, by: &Chain, nodes: &[NodeId]) {
    let signing = lab.machines[ADMIN].identity().signing;
    let from = Some(lab.id(ADMIN));
    lab.command(FOUNDER, |founder, now| {
        for &node in nodes {
            let content = Content::Revocation {
                node,
                by: Box::new(by.clone()),
                by_root: false,
            };
            founder.consume_record(
                content.sign(1, UNIX_S, &signing, None).unwrap().bytes(),
                None,
                from,
                now,
            );
        }
        founder.with_membership(
            |membership, context| membership.review_void_revocations(context),
            now,
        );
    });
}

/// Ids that belong to no machine, in the order of the names of their records.
fn made_up_nodes(count: usize) -> Vec<NodeId> {
    let mut random = Random::new([7; 32]);
    let mut nodes: Vec<NodeId> = (0..count).map(|_| NodeId(random.bytes())).collect();
    nodes.sort_by_cached_key(NodeId::to_string);
    nodes
}

#[test]
fn a_demoted_admin_can_neither_lower_the_number_of_revocations_nor_raise_it_without_limit() {
    let mut lab = Lab::with_two_admins();
    let void = own_chain(&lab, ADMIN);
    demote(&mut lab);
    let nodes = made_up_nodes(OWNER_VERDICTS_MAX + 2);
    lab.command(FOUNDER, |node, now| node.revoke(&nodes[0].to_string(), now))
        .unwrap();
    // A record with a lower name displaces another one.
    for batch in [&nodes[2..], &nodes[1..2], &nodes[..1]] {
        revoke_as(&mut lab, &void, batch);
        assert_eq!(
            lab.machines[FOUNDER].node.members().revocation_count() as usize,
            1 + OWNER_VERDICTS_MAX
        );
    }
}

#[test]
fn revoking_an_admin_warns_of_browsers_and_of_revocations_that_find_no_room() {
    let mut lab = Lab::with_two_admins();
    let by = own_chain(&lab, ADMIN);
    revoke_as(&mut lab, &by, &made_up_nodes(OWNER_VERDICTS_MAX / 2 + 3));
    let warnings = lab
        .command(FOUNDER, |node, now| node.revoke("b", now))
        .unwrap()
        .warnings;
    assert!(
        warnings[0]
            .to_string()
            .contains("3 of the revocations by b"),
        "{warnings:?}"
    );
    assert!(
        warnings[1].to_string().starts_with("browsers "),
        "{warnings:?}"
    );
    assert!(
        lab.command(FOUNDER, |node, now| node.revoke("c", now))
            .unwrap()
            .warnings
            .is_empty()
    );
}

#[test]
fn a_member_whose_credential_no_longer_fits_is_not_listed_as_kept() {
    let mut lab = Lab::with_two_admins();
    let tags = |count, length: usize| {
        (0..count)
            .map(|n| name(&format!("t{n:0length$}")))
            .collect::<Vec<_>>()
    };
    // A credential contains that of its signer, and the founder's is longer than that of `b`.
    lab.command(FOUNDER, |node, now| {
        node.access_mut().tag("a", tags(1, 40), now)
    })
    .unwrap();
    let fits = |length| {
        lab.command(ADMIN, |node, now| {
            node.access_mut().tag("c", tags(TAGS_MAX, length), now)
        })
        .is_ok()
    };
    assert!((1..63).rev().any(fits));
    lab.run(2 * SECOND);
    let change = demote(&mut lab);
    assert!(
        change.kept_members.is_empty()
            && change.warnings[0].to_string().contains("credentials of c "),
        "{change:?}"
    );
}
