//! Operators' commands, and the reasons for rejecting them.

use crate::lab::{LATENCY, Lab, any_member};
use component::limits::PINGS_MAX;
use component::{CommandError, Event, Selected};
use keys::Identity;
use membership::InviteRequest;
use routing::range::AddressError;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// The founder `a`, the admin `b` and the member `c` that `b` has invited.
fn with_an_admin() -> Lab {
    let mut lab = Lab::new();
    let b = lab.enrol_admin("b");
    let invite = lab.invite(b, &any_member());
    let c = lab.apply(&invite, "c");
    lab.run(SECOND);
    lab.move_in(c);
    lab.run(3 * SECOND);
    lab
}

#[test]
fn the_next_joiner_does_not_get_the_address_of_a_revoked_machine() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(3 * SECOND);
    let next = lab.enrol("d");
    let claims = lab.node(next).membership().claims();
    assert_eq!(IpAddr::from(claims.ipv4.addr()), address("10.7.0.4"));
}

#[test]
fn an_unavailable_address_is_not_assigned() {
    let mut lab = Lab::with(&["b", "c"]);
    let promised = InviteRequest {
        address: Some(address("10.7.0.60")),
        ..any_member()
    };
    lab.invite(0, &promised);
    let mut assign = |to: &str| {
        lab.command(0, |node, now| {
            node.membership_mut().assign("b", address(to), now)
        })
        .unwrap_err()
    };
    for taken in ["10.7.0.1", "10.7.0.3", "10.7.0.60"] {
        assert!(
            matches!(
                assign(taken),
                CommandError::Address(AddressError::Taken { .. })
            ),
            "{taken}"
        );
    }
    assert!(matches!(
        assign("10.8.0.1"),
        CommandError::Address(AddressError::OutsideRange { .. })
    ));
    assert!(matches!(
        assign("10.7.0.0"),
        CommandError::Address(AddressError::Reserved { .. })
    ));
    assert!(matches!(assign("fd00::5"), CommandError::Ipv6(..)));
    lab.run(SECOND);
    assert_eq!(lab.mesh(1)[0], address("10.7.0.2"));
    let kept = lab.command(0, |node, now| {
        node.membership_mut().assign("b", address("10.7.0.2"), now)
    });
    assert!(
        kept.is_ok(),
        "assigning a node its current address must succeed"
    );
}

#[test]
fn only_admins_invite_assign_and_revoke() {
    let mut lab = Lab::with(&["b", "c"]);
    let invite = lab
        .command(1, |node, now| {
            node.membership_mut().invite(&any_member(), now)
        })
        .unwrap_err();
    let assign = lab
        .command(1, |node, now| {
            node.membership_mut().assign("c", address("10.7.0.9"), now)
        })
        .unwrap_err();
    let revoke = lab
        .command(1, |node, now| node.membership_mut().revoke("c", now))
        .unwrap_err();
    assert_eq!(
        [invite, assign, revoke],
        [
            CommandError::NotAdmin,
            CommandError::NotAdmin,
            CommandError::NotAdmin
        ]
    );
}

#[test]
fn only_the_root_revokes_an_admin_and_its_invitees_stay() {
    let mut lab = with_an_admin();
    let refused = lab
        .command(1, |node, now| node.membership_mut().revoke("a", now))
        .unwrap_err();
    assert_eq!(refused, CommandError::NotRoot);
    let oneself = lab
        .command(0, |node, now| node.membership_mut().revoke("a", now))
        .unwrap_err();
    assert_eq!(oneself, CommandError::Oneself("a".parse().unwrap()));
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    assert!(lab.view(1).is_revoked);
    assert!(!lab.connected(0, 1) && !lab.connected(2, 1));
    assert!(
        lab.connected(0, 2) && lab.connected(2, 0),
        "c must stay a member"
    );
    lab.restart(0);
    lab.restart(2);
    lab.run(2 * SECOND);
    lab.send(0, 2, b"still friends");
    lab.run(SECOND);
    assert_eq!(lab.received(2), [b"still friends"]);
}

#[test]
fn signatures_of_an_admin_unaware_of_its_revocation_are_undone() {
    let mut lab = Lab::with_two_admins();
    let before = lab.mesh(2)[0];
    let founder = lab.remote(0);
    lab.lose(move |flight| flight.from == founder || flight.to == founder);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.command(1, |node, now| {
        node.membership_mut().assign("c", address("10.7.0.99"), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(
        lab.mesh(2)[0],
        address("10.7.0.99"),
        "c must accept the assignment during the partition"
    );
    lab.lose(|_| false);
    lab.run(60 * SECOND);
    assert!(lab.view(1).is_revoked && lab.connected(0, 2) && lab.connected(2, 0));
    assert_eq!(lab.mesh(2)[0], before);
    let c = lab.id(2);
    assert!(
        lab.view(0)
            .peers
            .iter()
            .any(|peer| peer.node == c && peer.addresses.contains(&before))
    );
    lab.restart(2);
    assert_eq!(lab.mesh(2)[0], before);
}

#[test]
fn a_leaving_node_is_removed_everywhere() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(1, |node, now| node.membership_mut().leave(false, now))
        .unwrap();
    lab.run(SECOND);
    assert_eq!(lab[1].outputs.events.last(), Some(&Event::SelfRevoked));
    for at in [0, 2] {
        assert!(!lab.connected(at, 1));
        assert!(
            lab.tables(at)
                .routes
                .table
                .lookup(address("10.7.0.2"))
                .is_none()
        );
    }
    assert!(lab.connected(0, 2));
    let again = lab
        .command(1, |node, now| node.peering_mut().ping("a", SECOND, now))
        .unwrap_err();
    assert_eq!(again, CommandError::Revoked);
    let assigned = lab.command(0, |node, now| {
        node.membership_mut().assign("c", address("10.7.0.2"), now)
    });
    assert!(assigned.is_ok(), "the address must be free again");
}

#[test]
fn the_last_root_leaves_only_by_force() {
    let mut lab = Lab::new();
    lab.command(0, |node, now| node.membership_mut().leave(false, now))
        .expect("a root without members may leave");
    let mut lab = Lab::with(&["b"]);
    assert_eq!(
        lab.command(0, |node, now| node.membership_mut().leave(false, now)),
        Err(CommandError::LastRoot)
    );
    assert!(lab.connected(0, 1));
    lab.command(0, |node, now| node.membership_mut().leave(true, now))
        .unwrap();
    lab.run(SECOND);
    assert!(lab.view(0).is_revoked && !lab.connected(1, 0));
}

#[test]
fn a_node_is_selected_by_name_address_or_id_prefix() {
    let mut lab = Lab::with(&["b", "c"]);
    let id = lab.id(1).to_string();
    let expected = Selected {
        node: lab.id(1),
        name: "b".parse().unwrap(),
    };
    let [ipv4, ipv6] = lab.mesh(1).map(|address| address.to_string());
    for selector in [
        "b",
        &ipv4,
        &ipv6,
        &id,
        &id[..8],
        &id[..4].to_ascii_uppercase(),
    ] {
        let (_, selected) = lab
            .command(0, |node, now| {
                node.peering_mut().ping(selector, SECOND, now)
            })
            .unwrap();
        assert_eq!(selected, expected, "{selector}");
    }
    for selector in ["d", "10.7.0.99", "fd00::9", &id[..3], "", "2222222222"] {
        let error = lab
            .command(0, |node, now| {
                node.peering_mut().ping(selector, SECOND, now)
            })
            .unwrap_err();
        assert_eq!(error, CommandError::NoSuchNode(selector.to_owned()));
    }
    let oneself = lab
        .command(0, |node, now| node.peering_mut().ping("a", SECOND, now))
        .unwrap_err();
    assert_eq!(oneself, CommandError::Oneself("a".parse().unwrap()));
}

#[test]
fn an_ambiguous_id_prefix_is_rejected() {
    let mut seen: BTreeMap<String, Identity> = BTreeMap::new();
    let mut twins = None;
    for n in 0..10_000u32 {
        let mut seed = [0; 32];
        seed[..4].copy_from_slice(&n.to_be_bytes());
        let identity = Identity::generate(seed);
        let prefix = identity.node().to_string()[..4].to_owned();
        twins = seen
            .insert(prefix.clone(), identity.clone())
            .map(|other| (prefix, [identity, other]));
        if twins.is_some() {
            break;
        }
    }
    let (prefix, identities) =
        twins.expect("among ten thousand ids two begin with the same 20 bits");
    let mut lab = Lab::new();
    let ids = identities.map(|identity| {
        let invite = lab.invite(0, &any_member());
        let id = identity.node().to_string();
        lab.apply_as(identity, &invite, "twin", false);
        lab.run(SECOND);
        id
    });
    let mut select = |selector: &str| {
        lab.command(0, |node, now| {
            node.peering_mut().ping(selector, SECOND, now)
        })
    };
    assert_eq!(
        select(&prefix),
        Err(CommandError::Ambiguous(prefix.clone()))
    );
    for id in ids {
        assert_eq!(select(&id[..16]).unwrap().1.node.to_string(), id);
    }
}

#[test]
fn a_ping_measures_the_round_trip_or_times_out() {
    let mut lab = Lab::with(&["b"]);
    let (ticket, _) = lab
        .command(0, |node, now| node.peering_mut().ping("b", SECOND, now))
        .unwrap();
    lab.run(SECOND / 10);
    assert_eq!(
        lab[0].outputs.pings,
        [(ticket, Some((2 * LATENCY, lab.remote(1))))]
    );
    lab.pause(1);
    let (ticket, _) = lab
        .command(0, |node, now| node.peering_mut().ping("b", SECOND, now))
        .unwrap();
    lab.run(SECOND - SECOND / 100);
    assert_eq!(lab[0].outputs.pings.len(), 1);
    lab.run(SECOND / 50);
    assert_eq!(lab[0].outputs.pings[1], (ticket, None));
}

#[test]
fn a_ping_waits_for_the_session() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    lab.run(200 * SECOND);
    lab.unpause(1);
    assert!(!lab.connected(0, 1));
    let (ticket, _) = lab
        .command(0, |node, now| node.peering_mut().ping("b", 2 * SECOND, now))
        .unwrap();
    lab.run(SECOND);
    let [(done, Some((round_trip, _)))] = lab[0].outputs.pings[..] else {
        panic!("{:?}", lab[0].outputs.pings)
    };
    assert_eq!(
        (done, round_trip),
        (ticket, 2 * LATENCY),
        "the round trip must exclude the wait for the session"
    );
}

#[test]
fn pings_have_a_limit() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    for _ in 0..PINGS_MAX {
        lab.command(0, |node, now| node.peering_mut().ping("b", SECOND, now))
            .unwrap();
    }
    assert_eq!(
        lab.command(0, |node, now| node.peering_mut().ping("b", SECOND, now)),
        Err(CommandError::TooManyPings)
    );
    lab.run(2 * SECOND);
    assert_eq!(lab[0].outputs.pings.len(), PINGS_MAX);
    assert!(
        lab.command(0, |node, now| node.peering_mut().ping("b", SECOND, now))
            .is_ok()
    );
}
