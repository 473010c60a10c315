//! Commands for the guests of any host: an admin removes them, and their host renames them.

use crate::guest::request;
use crate::lab::{Lab, packet};
use crate::service::name;
use component::CommandError;
use node::GuestRevocation;
use std::net::IpAddr;
use std::time::Duration;
use wire::Kind;

const SECOND: Duration = Duration::from_secs(1);
const HOST: usize = 2;

/// The admins `a` and `b`, and the member `c` with the guests `phone` and `tablet`.
fn lab() -> Lab {
    with_guests(Lab::with_two_admins())
}

fn with_guests(mut lab: Lab) -> Lab {
    for (guest, key) in [("phone", 5), ("tablet", 6)] {
        lab.command(HOST, |node, now| {
            node.naming_mut().add_guest(request(guest, key, None), now)
        })
        .unwrap();
    }
    lab.run(2 * SECOND);
    lab
}

fn remove(lab: &mut Lab, at: usize, guest: &str) -> Result<GuestRevocation, CommandError> {
    let result = lab.command(at, |node, now| node.naming_mut().revoke_guest(guest, now));
    lab.run(SECOND);
    result
}

fn addresses(lab: &Lab, guest: &str) -> Vec<IpAddr> {
    lab.node(HOST)
        .membership()
        .select_guest(guest)
        .unwrap()
        .addresses()
}

/// How many of these source addresses the founder accepts from the host.
fn accepted(lab: &mut Lab, sources: &[IpAddr]) -> usize {
    for source in sources {
        let destination = lab.mesh(0)[usize::from(source.is_ipv6())];
        lab.outbound(HOST, &packet(*source, destination, b"hello"));
    }
    lab.run(SECOND);
    lab.received(0).len()
}

fn knows_phone(lab: &Lab, at: usize) -> bool {
    let node = lab.node(at);
    node.membership().is_guest("phone")
        || node
            .naming()
            .zone()
            .guest(&"phone".parse().unwrap(), None)
            .is_some()
}

#[test]
fn a_guest_is_removed_while_its_host_is_off_and_the_host_drops_it_later() {
    let mut lab = lab();
    lab.pause(HOST);
    remove(&mut lab, 1, "phone").unwrap();
    lab.run(40 * SECOND);
    lab.restart(0);
    assert!(!knows_phone(&lab, 0) && !knows_phone(&lab, 1));
    lab.restart(HOST);
    lab.run(40 * SECOND);
    assert_eq!(
        lab[HOST]
            .outputs
            .hosted
            .values()
            .map(|guest| guest.name.as_str())
            .collect::<Vec<_>>(),
        ["tablet"]
    );
    let published = lab
        .node(0)
        .components()
        .directory
        .registry()
        .of_kind(Kind::Guest);
    assert_eq!(published.filter(|record| !record.is_tombstone()).count(), 1);
    let again = lab.command(HOST, |node, now| {
        node.naming_mut().add_guest(request("other", 5, None), now)
    });
    assert_eq!(again, Err(CommandError::GuestKeyRemoved));
    lab.command(HOST, |node, now| {
        node.naming_mut().add_guest(request("phone", 7, None), now)
    })
    .unwrap();
    lab.run(2 * SECOND);
    let new_phone = addresses(&lab, "phone");
    assert_eq!(
        accepted(&mut lab, &new_phone),
        2,
        "a new phone must get the name and the address"
    );
}

#[test]
fn a_removed_guest_reaches_no_node_through_a_host_that_ignores_the_removal() {
    let mut lab = with_guests(Lab::with(&["b", "c"]));
    lab.command(0, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.run(5 * SECOND);

    let phone = addresses(&lab, "phone");
    let tablet = addresses(&lab, "tablet");
    let before = accepted(&mut lab, &phone);
    assert!(before > 0);

    // Its workers go on with their tables.
    lab.pause(HOST);
    remove(&mut lab, 1, "phone.c").unwrap();
    assert_eq!(
        (accepted(&mut lab, &phone), accepted(&mut lab, &tablet)),
        (0, before)
    );
    assert!(lab.node(0).naming().who_is(phone[0]).is_none());

    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(20 * SECOND);
    assert_eq!(
        (accepted(&mut lab, &phone), accepted(&mut lab, &tablet)),
        (0, before),
        "the removal must outlast its admin"
    );

    lab.restart(0);
    assert!(lab.node(0).naming().who_is(phone[0]).is_none());
}

#[test]
fn a_member_removes_only_its_own_guests() {
    let mut lab = lab();
    let d = lab.enrol("d");
    lab.run(3 * SECOND);
    assert!(matches!(
        remove(&mut lab, d, "phone"),
        Err(CommandError::NoSuchGuest(_, Some(_)))
    ));
    assert!(matches!(
        remove(&mut lab, 0, "watch"),
        Err(CommandError::UnknownGuest(_))
    ));
    remove(&mut lab, HOST, "phone.home.internal").unwrap();
    assert!(!knows_phone(&lab, d));
}

#[test]
fn a_renamed_guest_keeps_its_addresses_and_loses_no_tags() {
    let mut lab = lab();
    let before = addresses(&lab, "phone");
    let rename = |lab: &mut Lab, old, new| {
        lab.command(HOST, |node, now| {
            node.naming_mut().rename_guest(old, name(new), now)
        })
    };
    assert_eq!(
        rename(&mut lab, "phone", "tablet"),
        Err(CommandError::NameTaken(name("tablet")))
    );
    assert_eq!(rename(&mut lab, "phone", "mobile"), Ok(name("phone")));
    lab.command(0, |node, now| {
        node.access_mut().tag("tablet.c", vec![name("staff")], now)
    })
    .unwrap();
    lab.run(2 * SECOND);
    assert_eq!(
        rename(&mut lab, "tablet", "pad"),
        Err(CommandError::GuestNameInUse(name("tablet")))
    );
    lab.restart(HOST);
    lab.run(10 * SECOND);
    assert!(!knows_phone(&lab, 0) && lab.node(0).membership().is_guest("mobile"));
    assert_eq!(
        (accepted(&mut lab, &before), addresses(&lab, "mobile")),
        (2, before)
    );
}

#[test]
fn commands_for_nodes_recognize_a_guest() {
    let mut lab = lab();
    let is_guest = CommandError::IsGuest(name("phone"), name("c"));
    let subnet = "192.168.5.0/24".parse().unwrap();
    let address = [10, 7, 0, 99].into();
    lab.command(0, |node, now| {
        assert_eq!(node.naming().select_exit("phone").unwrap_err(), is_guest);
        assert_eq!(
            node.peering_mut().ping("phone.c", SECOND, now).unwrap_err(),
            is_guest
        );
        assert_eq!(
            node.membership_mut().promote("phone", now).unwrap_err(),
            is_guest
        );
        assert_eq!(
            node.membership_mut()
                .delegate("phone", vec![], now)
                .unwrap_err(),
            is_guest
        );
        assert_eq!(
            node.naming_mut()
                .approve_route("phone", subnet, now)
                .unwrap_err(),
            is_guest
        );
        let refused = node
            .membership_mut()
            .assign("phone", address, now)
            .unwrap_err();
        assert_eq!(
            refused,
            CommandError::GuestAddress(name("phone"), name("c"), address)
        );
    });
}
