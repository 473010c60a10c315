//! Exits: any member may offer to be one, each user selects one, and no traffic passes through
//! another.

use crate::lab::{Lab, packet};
use crate::policy;
use component::CommandError;
use fastpath::{ByFamily, Outbound};
use ipnet::IpNet;
use naming::{ExitChoice, ExitState, HostNetworks};
use node::DropReason;
use problem::RoleReason;
use std::net::IpAddr;
use std::time::Duration;
use wire::record::{AdvertisedRoute, FaultCause, ForwardingFault};

const SECOND: Duration = Duration::from_secs(1);
const SITES: [&str; 2] = ["21.1.2.3", "2a00:1::7"];

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn offer(lab: &mut Lab, at: usize, defaults: &[&str]) {
    let offers = defaults
        .iter()
        .map(|default| AdvertisedRoute::exit(default.parse::<IpNet>().unwrap()))
        .collect();
    lab.command(at, |node, now| node.naming_mut().handle_offers(offers, now));
    lab.run(SECOND);
}

fn choose(lab: &mut Lab, at: usize, exit: Option<usize>) {
    let exit = exit.map(|exit| lab.id(exit).into());
    lab.command(at, |node, now| node.naming_mut().handle_exit(exit, now));
}

/// Sends a packet to a site, and returns the machine whose interface it left through.
pub(super) fn came_by(lab: &mut Lab, from: usize, site: &str) -> Option<usize> {
    let own = lab
        .mesh(from)
        .into_iter()
        .find(|own| own.is_ipv4() == ip(site).is_ipv4())
        .unwrap();
    lab.outbound(from, &packet(own, ip(site), b"hello"));
    lab.run(SECOND / 10);
    (0..lab.machines().len()).find(|at| lab.received(*at) == [b"hello"])
}

/// Whether a packet to a site is dropped, and its sender receives an error.
fn stays(lab: &mut Lab, from: usize, site: &str) -> bool {
    let own = lab
        .mesh(from)
        .into_iter()
        .find(|own| own.is_ipv4() == ip(site).is_ipv4())
        .unwrap();
    matches!(
        lab.outbound(from, &packet(own, ip(site), b"hello")),
        Outbound::Unreachable(..)
    )
}

/// Sends a reply from the site through a machine, and returns whether it arrives.
pub(super) fn is_answered(lab: &mut Lab, by: usize, to: usize, site: &str) -> bool {
    let own = lab
        .mesh(to)
        .into_iter()
        .find(|own| own.is_ipv4() == ip(site).is_ipv4())
        .unwrap();
    lab.outbound(by, &packet(ip(site), own, b"welcome"));
    lab.run(SECOND / 10);
    lab.received(to) == [b"welcome"]
}

#[test]
fn a_user_learns_why_its_exit_cannot_forward_unless_it_only_lacks_ipv6() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &["0.0.0.0/0", "::/0"]);
    choose(&mut lab, 2, Some(1));
    for (prefix, cause, expected) in [
        (
            "0.0.0.0/0",
            FaultCause::Refused,
            Some("exit b cannot forward traffic to the internet, because its system"),
        ),
        (
            "::/0",
            FaultCause::Firewall,
            Some("IPv6 traffic to the internet, because its firewall"),
        ),
        ("::/0", FaultCause::NoRoute, None),
    ] {
        let faults = vec![ForwardingFault {
            prefix: prefix.parse().unwrap(),
            cause,
        }];
        lab.command(1, |node, now| {
            node.naming_mut().handle_forwarding_faults(faults, now)
        });
        lab.run(SECOND);
        let problems = lab.problems(2).concat();
        assert!(
            expected.map_or(problems.is_empty(), |text| problems.contains(text)),
            "{problems}"
        );
        assert_eq!(
            came_by(&mut lab, 2, SITES[0]),
            Some(1),
            "a fault must not end the use of an exit"
        );
    }
}

#[test]
fn internet_traffic_passes_through_the_selected_exit_in_both_directions() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &["0.0.0.0/0", "::/0"]);
    for site in SITES {
        assert_eq!(
            came_by(&mut lab, 2, site),
            None,
            "an exit must not be used before it is selected"
        );
        assert!(
            !is_answered(&mut lab, 1, 2, site),
            "packets from an unselected exit must be dropped"
        );
    }
    assert_eq!(lab.drops(2, DropReason::SourceCheck), 2);
    assert_eq!(lab[1].outputs.host_routes.served.len(), 2);
    let selected = lab.node(2).naming().select_exit("b").unwrap();
    assert_eq!(selected.node, lab.id(1));
    choose(&mut lab, 2, Some(1));
    for site in SITES {
        assert_eq!(came_by(&mut lab, 2, site), Some(1));
        assert!(is_answered(&mut lab, 1, 2, site));
    }
    let view = lab.node(2).naming().exit().unwrap();
    assert_eq!(
        (view.state, view.families),
        (ExitState::Reached, ByFamily { v4: true, v6: true })
    );
    assert!(
        lab.node(2).naming().routes().is_empty(),
        "an exit must not be listed as a subnet"
    );
    choose(&mut lab, 2, None);
    assert_eq!(came_by(&mut lab, 2, SITES[0]), None);
    assert!(!is_answered(&mut lab, 1, 2, SITES[0]));
}

#[test]
fn private_and_mesh_addresses_are_not_routed_through_an_exit() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &["0.0.0.0/0", "::/0"]);
    choose(&mut lab, 2, Some(1));
    for near in [
        "192.168.1.1",
        "10.99.1.1",
        "169.254.169.254",
        "100.64.0.1",
        "fd00::1",
        "10.7.0.200",
    ] {
        assert_eq!(came_by(&mut lab, 2, near), None, "{near}");
        assert!(!is_answered(&mut lab, 1, 2, near), "{near}");
    }
    // If a node sends them anyway, the exit drops them.
    let own = lab.mesh(2)[0];
    let near = ip("192.168.1.1");
    let liar = lab.tables(2).with_spoofed_route(own, near, lab.mesh(1)[0]);
    lab[2].set_tables(liar.into());
    lab.outbound(2, &packet(own, near, b"router"));
    lab.run(SECOND / 10);
    assert_eq!(lab.received(1), Vec::<Vec<u8>>::new());
    assert_eq!(lab.drops(1, DropReason::Destination), 1);
}

#[test]
fn only_the_selected_exit_may_send_from_internet_addresses() {
    let mut lab = Lab::with(&["b", "c"]);
    for exit in [0, 1] {
        offer(&mut lab, exit, &["0.0.0.0/0", "::/0"]);
    }
    choose(&mut lab, 2, Some(1));
    assert!(!is_answered(&mut lab, 0, 2, SITES[0]));
    assert_eq!(lab.drops(2, DropReason::SourceCheck), 1);
    assert!(is_answered(&mut lab, 1, 2, SITES[0]));
}

#[test]
fn a_lost_exit_is_reported_and_not_replaced() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    for exit in [1, 3] {
        offer(&mut lab, exit, &["0.0.0.0/0"]);
    }
    choose(&mut lab, 2, Some(1));
    assert_eq!(
        came_by(&mut lab, 2, SITES[1]),
        None,
        "a family that the exit lacks must not be routed"
    );
    let problem = |lab: &Lab| {
        lab.problems(2)
            .into_iter()
            .find(|problem| problem.contains("uses the exit b"))
    };
    assert_eq!(problem(&lab), None);
    lab.pause(1);
    lab.run(60 * SECOND);
    assert_eq!(came_by(&mut lab, 2, SITES[0]), None);
    assert!(problem(&lab).unwrap().contains("does not answer"));
    lab.restart(1);
    offer(&mut lab, 1, &["0.0.0.0/0"]);
    lab.run(20 * SECOND);
    lab.received(1);
    assert_eq!(came_by(&mut lab, 2, SITES[0]), Some(1));
    offer(&mut lab, 1, &[]);
    assert!(stays(&mut lab, 2, SITES[0]), "the packet must not be sent");
    assert!(problem(&lab).unwrap().contains("is no longer an exit"));
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    assert!(stays(&mut lab, 2, SITES[0]));
    assert_eq!(lab.node(2).naming().exit().unwrap().state, ExitState::Gone);
    choose(&mut lab, 2, Some(3));
    assert_eq!(
        (came_by(&mut lab, 2, SITES[0]), problem(&lab)),
        (Some(3), None)
    );
}

/// Sends a packet every 100 ms, and returns the time until one leaves through this exit.
fn time_until_it_leaves_by(lab: &mut Lab, from: usize, exit: usize) -> Duration {
    let tries = (0..600).position(|_| came_by(lab, from, SITES[0]) == Some(exit));
    SECOND / 10 * tries.expect("the exit must take over") as u32
}

/// The exits b and d, and their user c.
fn with_two_exits(choice: impl FnOnce(&Lab) -> ExitChoice) -> Lab {
    let mut lab = Lab::with(&["b", "c", "d"]);
    for exit in [1, 3] {
        offer(&mut lab, exit, &["0.0.0.0/0"]);
    }
    let choice = Some(choice(&lab));
    lab.command(2, |node, now| node.naming_mut().handle_exit(choice, now));
    lab
}

#[test]
fn the_next_exit_takes_over_within_five_seconds_until_the_first_returns() {
    let mut lab = with_two_exits(|lab| ExitChoice::Ordered(vec![lab.id(3), lab.id(1)]));
    let roles_of_b = |lab: &Lab| lab.node(2).naming().roles_of(&lab.id(1));
    assert_eq!(came_by(&mut lab, 2, SITES[0]), Some(3));
    let d = || "d".to_owned();
    assert_eq!(roles_of_b(&lab), [RoleReason::StandbyExit { current: d() }]);

    lab.run(60 * SECOND);
    lab.pause(3);
    assert!(time_until_it_leaves_by(&mut lab, 2, 1) < 5 * SECOND);
    assert!(is_answered(&mut lab, 1, 2, SITES[0]));
    assert_eq!(
        roles_of_b(&lab),
        [RoleReason::SubstituteExit { first: d() }]
    );

    lab.restart(3);
    offer(&mut lab, 3, &["0.0.0.0/0"]);
    let hold = time_until_it_leaves_by(&mut lab, 2, 3);
    assert!((20 * SECOND..40 * SECOND).contains(&hold), "{hold:?}");
    assert!(!is_answered(&mut lab, 1, 2, SITES[0]));
}

fn approve(lab: &mut Lab, exit: &str, is_approved: bool) {
    lab.command(0, |node, now| {
        node.naming_mut().approve_exit(exit, is_approved, now)
    })
    .unwrap();
    lab.run(SECOND);
}

#[test]
fn the_fastest_exit_is_one_that_an_admin_runs_or_has_approved() {
    let mut lab = with_two_exits(|_| ExitChoice::Fastest);
    assert!(stays(&mut lab, 2, SITES[0]));
    assert!(lab.problems(2).join("").contains("exit approve"));

    approve(&mut lab, "d", true);
    assert_eq!(came_by(&mut lab, 2, SITES[0]), Some(3));
    approve(&mut lab, "d", false);
    assert!(stays(&mut lab, 2, SITES[0]));

    offer(&mut lab, 0, &["0.0.0.0/0"]);
    assert_eq!(came_by(&mut lab, 2, SITES[0]), Some(0));
}

#[test]
fn an_exit_does_not_open_the_networks_around_it() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &["0.0.0.0/0", "::/0"]);
    choose(&mut lab, 2, Some(1));
    let nets = |all: &[&str]| all.iter().map(|it| it.parse().unwrap()).collect();
    let networks = HostNetworks {
        local: nets(&["21.9.9.0/24", "2a00:9::/64"]),
        routed: nets(&["2a00:9::/56", "2a00::/16", "21.1.2.0/24"]),
        ..HostNetworks::default()
    };
    lab.command(1, |node, _| {
        node.naming_mut().handle_host_networks(networks, None)
    });

    for neighbour in ["21.9.9.1", "2a00:9::1", "2a00:9:0:7::1"] {
        assert_eq!(came_by(&mut lab, 2, neighbour), None, "{neighbour}");
        assert!(!is_answered(&mut lab, 1, 2, neighbour), "{neighbour}");
    }
    assert_eq!(SITES.map(|site| came_by(&mut lab, 2, site)), [Some(1); 2]);
}

#[test]
fn the_fastest_exit_is_replaced_when_it_fails_and_its_successor_stays() {
    let mut lab = with_two_exits(|_| ExitChoice::Fastest);
    approve(&mut lab, "b", true);
    approve(&mut lab, "d", true);
    let first = came_by(&mut lab, 2, SITES[0]).unwrap();
    let second = if first == 1 { 3 } else { 1 };
    lab.pause(first);
    assert!(time_until_it_leaves_by(&mut lab, 2, second) < 5 * SECOND);

    lab.restart(first);
    offer(&mut lab, first, &["0.0.0.0/0"]);
    assert!((0..200).all(|_| came_by(&mut lab, 2, SITES[0]) == Some(second)));
}

#[test]
fn an_exit_that_the_policy_forbids_is_skipped() {
    let mut lab = with_two_exits(|lab| ExitChoice::Ordered(vec![lab.id(1), lab.id(3)]));
    let rules = "default = 'deny'\n[[allow]]\nfrom = 'node:c'\nto = ['exit:d']\n";
    policy::publish(&mut lab, 0, rules).unwrap();
    assert_eq!(came_by(&mut lab, 2, SITES[0]), Some(3));
    assert!(is_answered(&mut lab, 3, 2, SITES[0]));
}

#[test]
fn only_approved_exits_carry_traffic_once_an_admin_requires_that() {
    let mut lab = with_two_exits(|_| ExitChoice::Fastest);
    let require = |lab: &mut Lab, at| {
        lab.command(at, |node, now| {
            node.naming_mut().require_exit_approval(true, now)
        })
    };
    assert!(require(&mut lab, 1).is_err(), "b is no admin");

    require(&mut lab, 0).unwrap();
    lab.run(SECOND);
    assert!(stays(&mut lab, 2, SITES[0]));
    assert!(lab.problems(1).join("").contains("exit approve b"));
    let routes = lab.node_mut(1).snapshot().routes();
    assert!(
        !routes.is_behind_host(ip(SITES[0])),
        "b must refuse old versions too"
    );
    assert_eq!(
        lab.node(2).naming().select_exit("b"),
        Err(CommandError::ExitNotApproved("b".parse().unwrap()))
    );

    approve(&mut lab, "d", true);
    assert_eq!(came_by(&mut lab, 2, SITES[0]), Some(3));
    approve(&mut lab, "d", false);
    assert!(stays(&mut lab, 2, SITES[0]));
}

#[test]
fn only_an_advertised_exit_can_be_selected() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &["::/0"]);
    let node = lab.node(2);
    assert_eq!(
        node.naming().select_exit("a"),
        Err(CommandError::NoExit("a".parse().unwrap()))
    );
    assert_eq!(
        node.naming().select_exit("c"),
        Err(CommandError::Oneself("c".parse().unwrap()))
    );
    assert!(matches!(
        node.naming().select_exit("nobody"),
        Err(CommandError::NoSuchNode(_))
    ));
    assert!(node.naming().select_exit("b").is_ok());
    let exits: Vec<_> = node
        .naming()
        .exits()
        .into_iter()
        .map(|exit| (exit.name.to_string(), exit.is_chosen))
        .collect();
    assert_eq!(exits, [("b".to_owned(), false)]);
    assert!(stays(&mut lab, 0, SITES[0]));
    choose(&mut lab, 2, Some(1));
    assert!(
        stays(&mut lab, 2, SITES[0]),
        "a family that the exit lacks must not be sent"
    );
    assert_eq!(came_by(&mut lab, 2, SITES[1]), Some(1));
}

#[test]
fn a_rule_for_an_exit_does_not_open_its_own_public_addresses() {
    let mut lab = Lab::with(&["b", "c"]);
    offer(&mut lab, 1, &["0.0.0.0/0", "::/0"]);
    choose(&mut lab, 2, Some(1));
    let allow = |lab: &mut Lab, to: &str| {
        let rules = format!("default = 'deny'\n[[allow]]\nfrom = 'node:c'\nto = [{to}]\n");
        policy::publish(lab, 0, &rules).unwrap();
    };
    let reached = |lab: &mut Lab, sites: [&str; 2]| sites.map(|site| came_by(lab, 2, site));
    allow(&mut lab, "'exit:b'");
    let own = ["21.9.9.9", "2a00:9::9"];
    let networks = HostNetworks {
        local_addresses: own.map(ip).to_vec(),
        local: ["21.9.9.0/24", "2a00:9::/64"]
            .map(|it| it.parse().unwrap())
            .to_vec(),
        ..HostNetworks::default()
    };
    lab.command(1, |node, _| {
        node.naming_mut().handle_host_networks(networks, None)
    });
    assert_eq!(reached(&mut lab, SITES), [Some(1); 2]);
    assert_eq!(reached(&mut lab, own), [None; 2]);
    assert_eq!(reached(&mut lab, ["21.9.9.255", "2a00:9::"]), [None; 2]);

    allow(&mut lab, "'exit:b', 'node:b proto/253'");
    assert_eq!(reached(&mut lab, own), [Some(1); 2]);
}
