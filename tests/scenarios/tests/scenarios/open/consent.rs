//! A hostile admin takes no addresses, names or ports on the machine of a public member.

use super::{SECOND, garden, list, name};
use crate::authority::invented;
use crate::lab::{Lab, UNIX_S, packet};
use access::Exposure;
use ipnet::IpNet;
use keys::Identity;
use naming::{HostNetworks, RouteRefusal, RouteState};
use node::DropReason;
use node::fixture::Internals;
use std::net::IpAddr;
use wire::record::AdvertisedRoute;
use wire::{Admission, Claims};

const ADMIN: usize = 0;
const MEMBER: usize = 1;

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

/// Lets the admin sign another credential for the member, as in a renewal.
fn reissue(lab: &mut Lab, change: impl FnOnce(&mut Claims)) {
    let admin = lab.network(ADMIN);
    let subject = lab.network(MEMBER).chain.clone();
    let mut claims = subject.claims().clone();
    claims.serial += 1;
    change(&mut claims);
    let chain = wire::Chain::of_root(claims, subject.binding(), admin.root.as_ref().unwrap());
    lab.command(MEMBER, |node, now| {
        node.with_membership(|membership, context| membership.adopt(chain, context), now);
    });
    lab.run(SECOND);
}

/// Whether a TCP SYN of the admin reaches the member's host.
fn connects(lab: &mut Lab, port: u16) -> bool {
    let header = [
        &[200, 0][..],
        &port.to_be_bytes(),
        &[0; 8],
        &[0x50, 2],
        &[0; 6],
    ]
    .concat();
    let mut syn = packet(lab.mesh(ADMIN)[0], lab.mesh(MEMBER)[0], &header);
    syn[9] = wire::packet::protocol::TCP;
    lab.outbound(ADMIN, &syn);
    lab.run(SECOND / 10);
    lab.received(MEMBER).contains(&header)
}

fn allow_everything(lab: &mut Lab) {
    let policy = lab.node(ADMIN).access().policy().clone();
    let files = policy::files::with(
        &policy.files.unwrap(),
        policy::files::RULES,
        "default = 'allow'\n",
    );
    lab.command(ADMIN, |node, now| {
        node.access_mut()
            .set_policy(&files, policy.history.heads(), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert!(lab.node(MEMBER).access().policy().document.allows_all());
}

#[test]
fn a_policy_cannot_open_ports_that_the_owner_has_not_exposed() {
    let (mut lab, _) = garden();
    allow_everything(&mut lab);
    let open = |lab: &mut Lab| [1, 22].map(|port| connects(lab, port));
    assert_eq!(open(&mut lab), [false, false]);
    assert_eq!(lab.drops(MEMBER, DropReason::InboundFilter), 2);
    list(&mut lab);
    assert_eq!(open(&mut lab), [true, false]);
    let exposure = Exposure {
        has_published: false,
        ports: "tcp/22".parse().unwrap(),
    };
    lab.command(MEMBER, |node, _| {
        node.access_mut().handle_exposure(Some(exposure))
    });
    assert_eq!(open(&mut lab), [false, true]);
    lab.command(MEMBER, |node, _| node.access_mut().handle_exposure(None));
    lab.command(MEMBER, |node, now| {
        node.naming_mut().unpublish(&name("chess"), None, now)
    })
    .unwrap();
    assert_eq!(open(&mut lab), [false, false]);
}

#[test]
fn an_admin_changes_neither_the_range_nor_the_kind_of_a_membership() {
    let (mut lab, _) = garden();
    let before = lab.node(MEMBER).membership().claims().clone();
    reissue(&mut lab, |claims| {
        claims.roles.admission = Admission::Invited
    });
    reissue(&mut lab, |claims| {
        claims.ipv4 = "203.0.113.5/8".parse().unwrap()
    });
    assert_eq!(*lab.node(MEMBER).membership().claims(), before);
    reissue(&mut lab, |claims| {
        claims.ipv4 = "10.160.0.9/12".parse().unwrap()
    });
    assert_eq!(
        lab.node(MEMBER).naming().host_addresses().own[0],
        net("10.160.0.9/12")
    );
}

#[test]
fn an_address_outside_the_range_is_not_routed() {
    let (mut lab, _) = garden();
    let (node, admission) = invented(&Claims {
        name: name("eve"),
        ipv4: "203.0.113.5/24".parse().unwrap(),
        ..lab.view(ADMIN).own
    });
    lab.spread(ADMIN, &mut lab.ledger(ADMIN), admission);

    let address: IpAddr = "203.0.113.5".parse().unwrap();
    assert!(
        lab.node(MEMBER)
            .membership()
            .members()
            .credentials(&node)
            .is_some()
    );
    assert_eq!(lab.tables(MEMBER).routes.next(address), None);
}

#[test]
fn a_public_member_accepts_only_the_routes_that_its_owner_lists() {
    let (mut lab, _) = garden();
    let prefixes = ["192.168.9.0/24", "203.0.0.0/8"].map(net);
    let offers = prefixes.map(|prefix| AdvertisedRoute {
        prefix,
        behind: None,
        is_masqueraded: true,
    });
    lab.command(ADMIN, |node, now| {
        node.naming_mut().handle_offers(offers.to_vec(), now)
    });
    // Without a router, an accepted prefix would be blocked.
    for prefix in prefixes.into_iter().chain([net("172.16.0.0/12")]) {
        lab.command(ADMIN, |node, now| {
            node.naming_mut().approve_route("a", prefix, now)
        })
        .unwrap();
        lab.run(SECOND);
    }
    assert_eq!(
        lab.node(MEMBER).naming().routes()[2].state,
        RouteState::Rejected(RouteRefusal::PublicMember)
    );
    assert!(
        lab[MEMBER].outputs.host_routes.taken.is_empty()
            && lab[MEMBER].outputs.host_routes.blocked.is_empty()
    );
    assert_eq!(lab.problems(MEMBER), [""; 0]);
    lab.command(MEMBER, |node, _| {
        node.naming_mut()
            .handle_host_networks(HostNetworks::default(), Some(vec![prefixes[0]]))
    });
    assert_eq!(lab[MEMBER].outputs.host_routes.taken, prefixes[..1]);
}

#[test]
fn a_public_member_does_not_override_existing_host_routes() {
    let (mut lab, _) = garden();
    let admin = lab.mesh(ADMIN)[0];
    let range = net("10.160.0.0/12");
    let attached = HostNetworks {
        attached: vec![net("10.160.0.0/24")],
        ..HostNetworks::default()
    };
    let routed = HostNetworks {
        routed: vec![admin.into()],
        ..HostNetworks::default()
    };
    for networks in [attached, routed] {
        lab.command(MEMBER, |node, _| {
            node.naming_mut()
                .handle_host_networks(networks.clone(), None)
        });
        let host = &lab[MEMBER].outputs.host_routes;
        let tables = lab.tables(MEMBER);
        assert!(
            host.local[0].contains(&admin) && host.members.is_empty() && host.blocked.is_empty()
        );
        assert_eq!(tables.routes.next(admin), None);
        assert!(lab.problems(MEMBER)[0].contains("`routes.accept = [\"10.160.0.0/12\"]`"));
        lab.command(MEMBER, |node, _| {
            node.naming_mut()
                .handle_host_networks(networks, Some(vec![range]))
        });
        assert!(lab.tables(MEMBER).routes.next(admin).is_some());
    }
    let everything = HostNetworks {
        routed: vec![net("10.0.0.0/8")],
        ..HostNetworks::default()
    };
    lab.command(MEMBER, |node, _| {
        node.naming_mut().handle_host_networks(everything, None)
    });
    assert_eq!(lab.tables(MEMBER).own_addresses(), &lab.mesh(MEMBER)[1..]);
    assert!(!lab[MEMBER].outputs.host_routes.mesh.contains(&range));
}

#[test]
fn a_public_member_does_not_use_a_range_of_public_addresses() {
    let mut lab = Lab::new();
    let identity = Identity::generate([3; 32]);
    let range = "203.0.0.0/8".parse().unwrap();
    let network =
        membership::found_open(name("garden"), name("a"), range, &identity, UNIX_S, [4; 32]);
    lab[ADMIN].disk.files.clear();
    lab.restart_as(ADMIN, identity, &network);
    let link = lab
        .command(ADMIN, |node, now| node.membership_mut().link(now))
        .unwrap();
    let applicant = lab.apply(&link, "b");
    lab.run(SECOND);
    lab.move_in(applicant);
    lab.run(3 * SECOND);
    let is_v6 = |prefixes: &[IpNet]| matches!(prefixes, [IpNet::V6(_)]);
    assert!(
        is_v6(&lab.node(MEMBER).naming().host_addresses().own)
            && is_v6(&lab[MEMBER].outputs.host_routes.mesh)
    );
    assert!(lab[MEMBER].outputs.host_routes.members.is_empty() && lab.connected(MEMBER, ADMIN));
}

#[test]
fn a_joiner_uses_the_network_name_from_its_link() {
    let (mut lab, link) = garden();
    let applicant = lab.apply(
        &wire::Invite {
            network_name: name("harmless"),
            ..link
        },
        "c",
    );
    lab.run(SECOND);
    let joiner = lab.move_in(applicant);
    assert_eq!(lab.view(joiner).network_name, name("harmless"));
}

#[test]
fn a_public_member_cedes_a_range_that_would_hide_the_route_to_a_name_server() {
    let (mut lab, _) = garden();
    let name_servers = vec!["10.170.0.53".parse().unwrap()];
    for (attached, is_used) in [(vec![], false), (vec![net("10.170.0.0/24")], true)] {
        let networks = HostNetworks {
            attached,
            name_servers: name_servers.clone(),
            ..HostNetworks::default()
        };
        lab.command(MEMBER, |node, _| {
            node.naming_mut().handle_host_networks(networks, None)
        });
        assert_eq!(
            lab[MEMBER]
                .outputs
                .host_routes
                .mesh
                .contains(&net("10.160.0.0/12")),
            is_used
        );
    }
}
