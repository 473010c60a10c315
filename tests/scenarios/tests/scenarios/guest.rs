//! Guests: address assignment, source checks and removal.

use crate::lab::{Lab, packet};
use crate::service::{publish, web};
use component::CommandError;
use fastpath::{Outbound, Port, SegmentBatches, Tables, outbound};
use naming::GuestRequest;
use node::DropReason;
use registry::ZoneGuest;
use routing::range::AddressError;
use std::net::IpAddr;
use std::time::Duration;
use wire::credential::PREFIXES_MAX;
use wire::offload::Offload;
use wire::record::{GRANT_DELAY_S, key_of_guest};
use wire::{GuestKey, Name};

const SECOND: Duration = Duration::from_secs(1);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(super) fn request(text: &str, key: u8, address: Option<&str>) -> GuestRequest {
    GuestRequest {
        name: name(text),
        key: GuestKey([key; 32]),
        address: address.map(|address| address.parse().unwrap()),
    }
}

impl Lab {
    fn add_guest(&mut self, at: usize, guest: GuestRequest) -> Result<(), CommandError> {
        self.command(at, |node, now| node.naming_mut().add_guest(guest, now))
    }

    fn guest(&self, at: usize, guest: &str) -> Option<ZoneGuest> {
        self.node(at)
            .naming()
            .guests()
            .into_iter()
            .find(|view| view.name.as_str() == guest)
    }

    fn guest_address(&self, at: usize, guest: &str) -> IpAddr {
        self.guest(at, guest).unwrap().addresses()[0]
    }
}

/// `b` has the guest `phone`, and all nodes have its record.
fn with_a_phone() -> Lab {
    let mut lab = Lab::with(&["b", "c"]);
    lab.add_guest(1, request("phone", 5, None)).unwrap();
    lab.run(2 * SECOND);
    lab
}

#[test]
fn a_guest_gets_addresses_and_everybody_knows_them() {
    let lab = with_a_phone();
    for at in 0..3 {
        let phone = lab.guest(at, "phone").unwrap();
        assert_eq!((phone.host, phone.host_name.as_str()), (lab.id(1), "b"));
        assert_eq!(
            phone.addresses(),
            lab.guest(1, "phone").unwrap().addresses()
        );
        assert!(
            phone.addresses()[0].is_ipv4() && phone.addresses()[1].is_ipv6(),
            "{phone:?}"
        );
        let zone = lab.node(at).naming().zone();
        assert_eq!(
            zone.guest(&name("phone"), None).map(|guest| guest.host),
            Some(lab.id(1))
        );
        assert_eq!(zone.guest_addresses[&phone.addresses()[1]], name("phone"));
    }
    let hosted = &lab[1].outputs.hosted[&0];
    assert_eq!(
        hosted.v4.map(IpAddr::V4),
        Some(lab.guest_address(0, "phone"))
    );
    assert_eq!(lab[0].outputs.hosted.len(), 0);
}

/// The result for a packet that enters through this port.
fn through(tables: &Tables, port: Port, packet: &[u8]) -> Outbound {
    outbound(
        tables,
        port,
        Offload::NONE,
        &mut packet.to_vec(),
        &mut SegmentBatches::new(),
        &mut |_| {},
    )
}

#[test]
fn a_guest_exchanges_packets_and_its_address_cannot_be_spoofed() {
    let mut lab = with_a_phone();
    let addresses = lab.guest(1, "phone").unwrap().addresses();
    for (own, guest) in lab.mesh(2).into_iter().zip(&addresses) {
        assert_eq!(
            lab.outbound(2, &packet(own, *guest, b"to phone")),
            Outbound::Sealed
        );
    }
    lab.run(SECOND);
    assert_eq!(lab[1].outputs.for_guests.len(), 2);
    assert!(
        lab[1]
            .outputs
            .for_guests
            .iter()
            .all(|(guest, bytes)| *guest == 0 && bytes.ends_with(b"to phone"))
    );

    let from_phone = packet(addresses[0], lab.mesh(2)[0], b"from phone");
    let tables = lab.tables(1).clone();
    assert_eq!(lab.outbound(1, &from_phone), Outbound::Sealed);
    let to_host = packet(addresses[1], lab.mesh(1)[1], b"x");
    assert_eq!(
        through(&tables, Port::Guest(0), &to_host),
        Outbound::Deliver(Port::Host)
    );
    lab.run(SECOND);
    assert_eq!(lab.received(2), [b"from phone"]);
    // Neither another guest's tunnel nor another member may use its address.
    let as_host = packet(lab.mesh(1)[0], lab.mesh(2)[0], b"x");
    for (port, forged) in [
        (Port::Guest(1), &from_phone),
        (Port::Host, &from_phone),
        (Port::Guest(0), &as_host),
    ] {
        assert_eq!(
            through(&tables, port, forged),
            Outbound::Drop(DropReason::ForeignSource),
            "{port:?}"
        );
    }
    let group = packet(addresses[0], "224.0.0.251".parse().unwrap(), b"x");
    assert_eq!(
        through(&tables, Port::Guest(0), &group),
        Outbound::Drop(DropReason::Multicast)
    );
    let to_a = lab.mesh(0)[0];
    let to_phone = addresses[0];
    let liar = lab.tables(2).with_spoofed_route(to_phone, to_a, to_a);
    lab[2].set_tables(liar.into());
    let before = lab.drops(0, DropReason::SourceCheck);
    assert_eq!(
        lab.outbound(2, &packet(to_phone, to_a, b"I am the phone")),
        Outbound::Sealed
    );
    lab.run(SECOND);
    assert_eq!(
        (lab.drops(0, DropReason::SourceCheck), lab.received(0).len()),
        (before + 1, 0)
    );
}

#[test]
fn a_requested_address_is_granted_if_it_is_free() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.add_guest(1, request("phone", 5, Some("10.7.0.77")))
        .unwrap();
    assert_eq!(
        lab.node(1).naming().hosted_guests()[&0].v4,
        None,
        "the address must not be used before it is granted"
    );
    lab.run(2 * SECOND);
    assert_eq!(lab.guest_address(2, "phone").to_string(), "10.7.0.77");
    for (wish, at) in [("10.7.0.77", 2), ("10.7.0.1", 1), ("10.7.0.77", 1)] {
        let taken = lab
            .add_guest(at, request("tablet", 6, Some(wish)))
            .unwrap_err();
        assert!(
            matches!(taken, CommandError::Address(AddressError::Taken { .. })),
            "{wish} at {at}"
        );
    }
    let assigned = lab.command(0, |node, now| {
        node.membership_mut()
            .assign("c", "10.7.0.77".parse().unwrap(), now)
    });
    assert!(matches!(
        assigned,
        Err(CommandError::Address(AddressError::Taken { .. }))
    ));
    assert!(
        lab.add_guest(1, request("tablet", 6, Some("10.8.0.1")))
            .is_err()
    );
    assert!(
        lab.add_guest(1, request("tablet", 6, Some("fd00::1")))
            .is_err()
    );
    // The new block is not next to the requested address, and its remaining addresses are assigned
    // next.
    lab.add_guest(1, request("tablet", 6, None)).unwrap();
    lab.run(2 * SECOND);
    let tablet = lab.guest_address(0, "tablet");
    lab.add_guest(1, request("watch", 7, Some("10.7.0.225")))
        .unwrap();
    assert_eq!(
        (
            tablet.to_string().as_str(),
            lab.guest_address(1, "watch").to_string().as_str()
        ),
        ("10.7.0.224", "10.7.0.225")
    );
}

#[test]
fn only_one_of_two_requests_for_an_address_is_granted() {
    let mut lab = Lab::with(&["b", "c"]);
    for (at, guest) in [(1, "phone"), (2, "tablet")] {
        lab.add_guest(at, request(guest, 5, Some("10.7.0.77")))
            .unwrap();
    }
    lab.run(2 * SECOND);
    // Each host has further guests that need addresses.
    for (at, guest) in [(1, "watch"), (2, "reader")] {
        lab.add_guest(at, request(guest, 6, None)).unwrap();
    }
    lab.run(2 * SECOND);
    for at in 0..3 {
        let granted = ["phone", "tablet"].map(|guest| lab.guest_address(at, guest).is_ipv4());
        assert!(granted[0] ^ granted[1], "{granted:?} at {at}");
    }
}

#[test]
fn requested_addresses_are_granted_up_to_the_credentials_limit() {
    let mut lab = Lab::with(&["b"]);
    let wishes = PREFIXES_MAX as u8 + 4;
    for number in 0..wishes {
        let wish = format!("10.7.0.{}", 60 + 4 * number);
        lab.add_guest(1, request(&format!("guest{number}"), number, Some(&wish)))
            .unwrap();
    }
    lab.run(3 * SECOND);
    let granted =
        (0..wishes).filter(|number| lab.guest_address(0, &format!("guest{number}")).is_ipv4());
    assert_eq!(granted.count(), PREFIXES_MAX);
}

#[test]
fn guest_names_and_keys_must_be_unique() {
    let mut lab = with_a_phone();
    publish(&mut lab, 2, web()).unwrap();
    lab.run(SECOND);
    for taken in ["phone", "a", "c", "web"] {
        for at in [1, 2] {
            let error = lab.add_guest(at, request(taken, 6, None)).unwrap_err();
            assert_eq!(error, CommandError::NameTaken(name(taken)), "at {at}");
        }
    }
    let error = lab.add_guest(1, request("tablet", 5, None)).unwrap_err();
    assert_eq!(error, CommandError::GuestKeyTaken(name("phone")));
    let elsewhere = lab
        .command(0, |node, now| {
            node.naming_mut().remove_guest(&name("phone"), now)
        })
        .unwrap_err();
    assert_eq!(
        elsewhere.to_string(),
        "phone is a guest of b: remove it there, or on an admin's machine"
    );
    let unknown = lab
        .command(0, |node, now| {
            node.naming_mut().remove_guest(&name("nobody"), now)
        })
        .unwrap_err();
    assert!(matches!(unknown, CommandError::NoSuchGuest(_, None)));
}

#[test]
fn a_removed_guest_is_gone_everywhere_even_after_a_restart() {
    let mut lab = with_a_phone();
    let address = lab.guest_address(1, "phone");
    lab.command(1, |node, now| {
        node.naming_mut().remove_guest(&name("phone"), now)
    })
    .unwrap();
    assert!(
        lab[1].outputs.hosted.is_empty(),
        "the guest must be removed at once"
    );
    assert!(matches!(
        lab.outbound(1, &packet(lab.mesh(1)[0], address, b"x")),
        Outbound::Unreachable(..)
    ));
    lab.run(2 * SECOND);
    assert!((0..3).all(|at| lab.guest(at, "phone").is_none()));
    lab.outbound(2, &packet(lab.mesh(2)[0], address, b"x"));
    lab.run(SECOND);
    assert_eq!(
        (
            lab[1].outputs.for_guests.len(),
            lab.drops(1, DropReason::Destination)
        ),
        (0, 1)
    );
    lab.restart(1);
    lab.run(3 * SECOND);
    assert!((0..3).all(|at| lab.guest(at, "phone").is_none()));
}

#[test]
fn guests_survive_restarts_and_end_with_their_hosts_revocation() {
    let mut lab = with_a_phone();
    let before = lab.guest(1, "phone");
    for at in [1, 2, 0] {
        lab.restart(at);
        lab.run(3 * SECOND);
    }
    for at in 0..3 {
        assert_eq!(lab.guest(at, "phone"), before, "at {at}");
    }
    assert_eq!(lab.node(1).naming().hosted_guests().len(), 1);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    assert!(lab.guest(0, "phone").is_none() && lab.guest(2, "phone").is_none());
    assert!(
        lab[1].outputs.hosted.is_empty(),
        "a revoked host must have no guests"
    );
    assert_eq!(
        lab.add_guest(1, request("tablet", 6, None)),
        Err(CommandError::Revoked)
    );
    let record = key_of_guest(lab.id(1), &name("phone"));
    assert!([0, 2].iter().all(|at| {
        lab.node(*at)
            .components()
            .directory
            .registry()
            .get(&record)
            .is_none()
    }));
    let free = lab.command(0, |node, now| {
        node.membership_mut()
            .assign("c", before.unwrap().addresses()[0], now)
    });
    assert!(free.is_ok(), "the host's block must be free again");
}

#[test]
fn a_host_gets_more_guest_blocks_up_to_a_limit() {
    let mut lab = Lab::with(&["b"]);
    for number in 0..40 {
        lab.add_guest(1, request(&format!("guest{number}"), number, None))
            .unwrap();
        lab.run(SECOND / 4);
    }
    lab.run(3 * SECOND);
    let addresses: std::collections::BTreeSet<IpAddr> = (0..40)
        .map(|number| lab.guest_address(0, &format!("guest{number}")))
        .collect();
    assert!(
        addresses.len() == 40 && addresses.iter().all(IpAddr::is_ipv4),
        "{addresses:?}"
    );
    for number in 40..64 {
        lab.add_guest(1, request(&format!("guest{number}"), number, None))
            .unwrap();
    }
    lab.run(3 * SECOND);
    let with_v4 =
        (0..64).filter(|number| lab.guest_address(0, &format!("guest{number}")).is_ipv4());
    assert_eq!(with_v4.count(), 64, "guests must get a quarter of the /24");
    lab.add_guest(1, request("one-more", 99, None)).unwrap();
    lab.run(3 * SECOND);
    assert!(
        lab.guest_address(0, "one-more").is_ipv6(),
        "a further guest must get no IPv4 address"
    );
}

#[test]
fn another_admin_grants_guest_addresses_while_the_signer_is_offline() {
    let mut lab = Lab::with_two_admins();
    let c = 2;
    lab.pause(0);
    lab.add_guest(c, request("phone", 5, None)).unwrap();
    lab.run(SECOND);
    assert!(
        lab.guest_address(c, "phone").is_ipv6(),
        "the second admin must first wait for c's signer"
    );
    lab.run(Duration::from_secs(GRANT_DELAY_S + 1));
    assert!(lab.guest_address(c, "phone").is_ipv4());
}

#[test]
fn a_transient_guest_ends_with_its_node_and_can_return_with_its_address() {
    let mut lab = Lab::with(&["b"]);
    let settle = Duration::from_secs(20);
    for (name, key) in [("web", 1), ("gone", 2)] {
        lab.command(1, |node, now| {
            node.naming_mut()
                .add_transient_guest(request(name, key, None), now)
        })
        .unwrap();
    }
    lab.run(settle);
    let web = lab.node(0).naming().guests().remove(1);
    lab.restart(1);
    let again = request("web", 1, Some(&web.addresses()[0].to_string()));
    lab.command(1, |node, now| {
        node.naming_mut().add_transient_guest(again, now)
    })
    .unwrap();
    lab.run(settle);
    assert_eq!(lab.node(0).naming().guests(), [web]);
}
