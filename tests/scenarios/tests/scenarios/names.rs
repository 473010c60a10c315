//! A name in use keeps its owner, whether it names a node, a guest or a service.

use crate::guest::request;
use crate::lab::{Lab, any_member};
use crate::service::{name, publish, web};
use component::CommandError;
use membership::{InviteRequest, JoinError};
use naming::{PublishError, PublishedService};
use node::fixture::Internals;
use std::collections::BTreeMap;
use std::time::Duration;
use wire::enrolment::EnrolmentRefusal;
use wire::record::{Content, TTL_S_MAX, key_of_claim};
use wire::service::Sharing;
use wire::{Name, NodeId};

const SECOND: Duration = Duration::from_secs(1);

/// Claims a name and publishes an instance like a malicious node, although another node owns the
/// name.
fn publish_anyway(lab: &mut Lab, at: usize, name: &Name) {
    let node = lab.id(at);
    let content = Content::Claim {
        node,
        name: name.clone(),
        sharing: Sharing::Owner,
    };
    let key = key_of_claim(node, name);
    lab.command(at, |node, now| {
        node.publish_lease(&content, &key, TTL_S_MAX, BTreeMap::new(), now)
    });
}

/// The host of a guest, as a machine sees it.
fn host(lab: &Lab, at: usize, guest: &Name) -> Option<NodeId> {
    lab.node(at)
        .naming()
        .zone()
        .guest(guest, None)
        .map(|guest| guest.host)
}

/// The founder `a`, `b`, and the younger `c`, whose guest `phone` is already known to the admin.
fn with_a_phone() -> (Lab, Name) {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(2, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    lab.run(10 * SECOND);
    (lab, name("phone"))
}

#[test]
fn no_service_takes_the_name_of_a_guest() {
    let (mut lab, phone) = with_a_phone();
    for at in 0..3 {
        let refused = publish(
            &mut lab,
            at,
            PublishedService {
                name: phone.clone(),
                ..web()
            },
        );
        assert_eq!(refused, Err(PublishError::GuestName(phone.clone())), "{at}");
    }
    publish_anyway(&mut lab, 1, &phone);
    for _ in 0..30 {
        lab.run(SECOND);
        let c = Some(lab.id(2));
        assert!(
            (0..3).all(|at| host(&lab, at, &phone) == c),
            "the guest must never lose its name"
        );
    }
    let delegated = lab.command(0, |node, now| {
        node.membership_mut()
            .delegate("b", vec![phone.clone()], now)
    });
    assert_eq!(delegated.unwrap_err(), CommandError::NameTaken(phone));
}

#[test]
fn no_guest_takes_the_name_of_a_service() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 2, web()).unwrap();
    lab.run(10 * SECOND);
    let refused = lab.command(1, |node, now| {
        node.naming_mut().add_guest(request("web", 5, None), now)
    });
    assert_eq!(refused, Err(CommandError::NameTaken(name("web"))));
    let content = Content::Guest {
        host: lab.id(1),
        name: name("web"),
        key: wire::GuestKey([5; 32]),
        ipv4: None,
    };
    let key = wire::record::key_of_guest(lab.id(1), &name("web"));
    lab.command(1, |node, now| {
        node.publish_lease(&content, &key, 0, BTreeMap::new(), now)
    });
    lab.run(5 * SECOND);
    for at in 0..3 {
        let zone = lab.node(at).naming().zone();
        assert_eq!(
            zone.services.get(&name("web")).map(|service| service.owner),
            Some(lab.id(2)),
            "{at}"
        );
    }
}

#[test]
fn nobody_joins_under_the_name_of_a_guest() {
    let (mut lab, phone) = with_a_phone();
    let asked = InviteRequest {
        name: Some(phone.clone()),
        ..any_member()
    };
    let refused = lab.command(0, |node, now| {
        node.membership_mut().invite(&asked, now).map(drop)
    });
    assert_eq!(refused, Err(CommandError::NameTaken(phone.clone())));
    let invite = lab.invite(0, &any_member());
    let firm = lab.apply_as(keys::Identity::generate([70; 32]), &invite, "phone", true);
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(firm),
        JoinError::Refused(EnrolmentRefusal::NameTaken)
    );
    let d = lab.enrol("phone");
    assert_eq!(lab.view(d).own.name, name("phone-2"));
    // This invite reserves a name that a guest takes afterwards.
    let invite = lab.invite(
        0,
        &InviteRequest {
            name: Some(name("tablet")),
            ..any_member()
        },
    );
    lab.command(2, |node, now| {
        node.naming_mut().add_guest(request("tablet", 6, None), now)
    })
    .unwrap();
    lab.run(SECOND);
    let late = lab.apply(&invite, "tablet");
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(late),
        JoinError::Refused(EnrolmentRefusal::NameTaken)
    );
}

#[test]
fn a_node_given_a_guests_name_during_a_partition_is_renamed() {
    let mut lab = Lab::with_two_admins();
    // Admin b and its joiner on one side, the others with the guest on the other.
    let joiner = nat::Remote::udp(([192, 0, 2, 10 + lab.applicants], 7000).into());
    let side = [lab.remote(1), joiner];
    lab.lose(move |flight| side.contains(&flight.from) != side.contains(&flight.to));
    lab.command(2, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    let invite = lab.invite(1, &any_member());
    let d = lab.apply(&invite, "phone");
    lab.run(10 * SECOND);
    let d = lab.move_in(d);
    assert_eq!(lab.view(d).own.name, name("phone"));
    lab.lose(|_| false);
    lab.run(120 * SECOND);
    assert_eq!(lab.view(d).own.name, name("phone-2"));
    for at in 0..4 {
        assert_eq!(host(&lab, at, &name("phone")), Some(lab.id(2)), "{at}");
        assert_eq!(
            lab.node(at).naming().zone().nodes[&name("phone-2")].node,
            lab.id(d)
        );
    }
}

#[test]
fn a_joiner_is_settled_once_it_knows_all_names() {
    let mut lab = Lab::with(&["b", "c"]);
    assert!(
        Lab::new().node(0).naming().is_settled(),
        "a founder without peers must be settled"
    );
    publish(&mut lab, 2, web()).unwrap();
    lab.run(10 * SECOND);
    let invite = lab.invite(0, &any_member());
    let applicant = lab.apply(&invite, "d");
    lab.run(SECOND);
    let d = lab.move_in(applicant);
    let names = |lab: &Lab| {
        let zone = lab.node(d).naming().zone();
        (zone.nodes.len(), zone.services.len())
    };
    assert!(!lab.node(d).naming().is_settled());
    let passed = (1..1000).find(|_| {
        lab.run(Duration::from_millis(1));
        lab.node(d).naming().is_settled()
    });
    assert_eq!(names(&lab), (4, 1));
    assert!(passed.is_some_and(|ms| ms < 500), "{passed:?}");
}
