//! Port mapping with a real router: miniupnpd with nftables, which supports PCP, NAT-PMP and UPnP.
//!
//! ```text
//! home 192.168.1.7 ── lan [router, a symmetric NAT with random ports] eth0 45.83.7.1 ── switch ── outside
//! ```
//!
//! The port mapping task runs in the test itself, whose thread is in the home's namespace. Leases
//! last seconds instead of hours.

mod house;
mod quirks;

use std::net::{Ipv4Addr, SocketAddr};

use crate::reach::port_mapping::{
    Event, GatewayLink, MappingOutcome, Params, PortMapping, Protocol, RouterResponse,
};
use netns_tests::{Process, wait_until};
use platform::netlink::Netlink;
use platform::underlay::Underlay;

use house::{
    ADDRESS, ALL_PROTOCOLS, ALLOW, DENY, GATEWAY, HOME, House, OUTSIDE, PATIENCE, PORT, SHORT_S,
};

/// Tests the complete life of a mapping.
fn assert_renewed_and_released(protocol: Protocol) {
    let mut house = House::new();
    house.serve(&[ADDRESS, ALL_PROTOCOLS, ALLOW]);
    let to = SocketAddr::from((OUTSIDE, PORT));
    house.expect_closed(to);

    let mut actor = house.actor(SHORT_S, &[protocol], HOME);
    let first = house.mapped(&mut actor);
    assert_eq!((first.external, first.protocol), (to, protocol));
    assert!(!first.is_behind_another_nat());
    house.expect_open(to);

    // Renewals happen every 2 s, so the first lease of 4 s has expired after the third one.
    let mut before = first;
    for _ in 0..3 {
        let renewed = house.mapped(&mut actor);
        assert_eq!(renewed.external, to);
        assert!(
            renewed.expires > before.expires,
            "the renewal must extend the mapping: {renewed:?} after {before:?}"
        );
        before = renewed;
    }
    house.expect_open(to);
    assert_eq!(house.mapped_ports(), 1);

    house.close(actor);
    assert_eq!(house.mapped_ports(), 0);
    house.expect_closed(to);
}

#[test]
#[ignore = "needs root"]
fn a_port_mapped_with_pcp_is_renewed_and_released() {
    assert_renewed_and_released(Protocol::Pcp);
}

#[test]
#[ignore = "needs root"]
fn a_port_mapped_with_nat_pmp_is_renewed_and_released() {
    assert_renewed_and_released(Protocol::NatPmp);
}

#[test]
#[ignore = "needs root"]
fn a_port_mapped_with_upnp_is_renewed_and_released() {
    assert_renewed_and_released(Protocol::Upnp);
}

#[test]
#[ignore = "needs root"]
fn a_mapping_expires_without_renewal() {
    let mut house = House::new();
    house.serve(&[ADDRESS, ALL_PROTOCOLS, ALLOW]);
    for protocol in Protocol::ALL {
        let mut actor = house.actor(SHORT_S, &[protocol], HOME);
        let _ = house.mapped(&mut actor);
        assert_eq!(house.mapped_ports(), 1, "{protocol:?}");
        drop(actor);
        let gone = || (house.mapped_ports() == 0).then_some(());
        wait_until("the lease ends", PATIENCE, gone);
    }
}

#[test]
#[ignore = "needs root"]
fn a_router_with_only_upnp_is_found_after_the_other_protocols() {
    let mut house = House::new();
    house.serve(&[ADDRESS, "enable_upnp=yes\nenable_natpmp=no\n", ALLOW]);
    // Find the gateway in the same way as the driver.
    let found = house
        .runtime
        .block_on(async { Netlink::open().unwrap().default_gateway().await.unwrap() });
    let found = found.expect("home has a default route");
    assert_eq!((found.gateway, found.local), (GATEWAY, HOME));
    let mut actor = {
        let _runtime = house.runtime.enter();
        PortMapping::start(Params::new(PORT.try_into().expect("PORT is not zero")))
    };
    actor.set_network(Some(GatewayLink {
        gateway: found.gateway,
        local: found.local,
    }));
    let report = house.result(&mut actor);
    let answers = [
        (Protocol::Pcp, RouterResponse::Silent),
        (Protocol::NatPmp, RouterResponse::Silent),
        (Protocol::Upnp, RouterResponse::Granted),
    ];
    assert_eq!(report.answers, answers, "{report}");
    house.expect_open(SocketAddr::from((OUTSIDE, PORT)));
    house.close(actor);
    assert_eq!(house.mapped_ports(), 0);
}

/// Requests a mapping, checks that each of `protocols` rejects it, and returns the report as text.
fn refused(parts: &[&str], protocols: &[Protocol]) -> String {
    let mut house = House::new();
    house.serve(parts);
    let mut actor = house.actor(SHORT_S, protocols, HOME);
    let report = house.result(&mut actor);
    let said = report.to_string();
    assert!(
        matches!(report.outcome, MappingOutcome::Failed { .. }),
        "{report:?}"
    );
    assert_eq!(
        report
            .answers
            .iter()
            .map(|(protocol, _)| *protocol)
            .collect::<Vec<_>>(),
        protocols
    );
    let refused = report
        .answers
        .iter()
        .all(|(_, it)| matches!(it, RouterResponse::Refused(_) | RouterResponse::NoAddress));
    let log = || {
        house
            .daemon
            .as_ref()
            .map(Process::stderr)
            .unwrap_or_default()
    };
    assert!(refused, "{said}\n{}", log());
    assert_eq!(house.mapped_ports(), 0);
    house.close(actor);
    said
}

#[test]
#[ignore = "needs root"]
fn the_error_of_a_router_without_permission_is_reported() {
    // With the other protocols, miniupnpd first checks all 65,535 ports for one that is permitted.
    let said = refused(&[ADDRESS, ALL_PROTOCOLS, DENY], &[Protocol::Upnp]);
    assert!(
        said.starts_with("192.168.1.1 did not map a port: UPnP: "),
        "{said}"
    );
    assert!(said.contains("not authorized"), "{said}");
}

#[test]
#[ignore = "needs root"]
fn the_error_of_a_router_behind_another_nat_is_reported() {
    // Its only external address is a documentation address, which miniupnpd regards as private.
    let said = refused(&[ALL_PROTOCOLS, ALLOW], &Protocol::ALL);
    for protocol in ["NAT-PMP", "UPnP"] {
        let reason = format!("; {protocol}: the router has no public address");
        assert!(said.contains(&reason), "{said}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_router_that_answers_only_multicast_is_found_through_a_firewall() {
    let mut house = House::new();
    house.serve(&[ADDRESS, ALL_PROTOCOLS, ALLOW]);
    let filter = |rules: &str| {
        format!(
            "nft 'table ip own {{\n chain in {{ type filter hook input priority 0; {rules}; }}\n}}'"
        )
    };
    let unicast = format!("ip daddr {GATEWAY} udp dport 1900 drop");
    house.router.shell(&filter(&unicast));
    house.home.shell(&filter("ct state new drop"));

    let mut actor = house.actor(7200, &[Protocol::Upnp], HOME);
    assert_eq!(house.mapped(&mut actor).external, (OUTSIDE, PORT).into());
}

#[test]
#[ignore = "needs root"]
fn a_port_in_use_is_replaced_by_another() {
    for protocol in Protocol::ALL {
        let mut house = House::new();
        house.serve(&[ADDRESS, ALL_PROTOCOLS, ALLOW, "secure_mode=no\n"]);
        // Add a neighbour. Without secure mode, UPnP permits requests on behalf of other addresses.
        house.home.ip("addr add 192.168.1.8/24 dev eth0");
        let mut neighbour = house.actor(7200, &[Protocol::Upnp], Ipv4Addr::new(192, 168, 1, 8));
        assert_eq!(house.mapped(&mut neighbour).external.port(), PORT);
        let mut actor = house.actor(7200, &[protocol], HOME);
        let external = house.mapped(&mut actor).external;
        assert_ne!(external.port(), PORT, "{protocol:?}");
        house.expect_open(external);
        house.close(actor);
        assert_eq!(
            house.mapped_ports(),
            1,
            "{protocol:?}: the neighbour must keep its mapping"
        );
        house.close(neighbour);
    }
}

#[test]
#[ignore = "needs root"]
fn a_restarted_router_gets_a_new_request() {
    for protocol in Protocol::ALL {
        let mut house = House::new();
        house.serve(&[ADDRESS, ALL_PROTOCOLS, ALLOW]);
        let mut actor = house.actor(SHORT_S, &[protocol], HOME);
        let _ = house.mapped(&mut actor);
        house.daemon = None;
        let _gone = house
            .router
            .run(&["nft", "flush", "table", "inet", "mini"])
            .ok();
        assert_eq!(house.mapped_ports(), 0);
        house.serve(&[ADDRESS, ALL_PROTOCOLS, ALLOW]);
        // The task renews the mapping, or starts again if miniupnpd now listens on another port.
        let external = loop {
            if let Event::Mapped(mapping) = house.event(&mut actor) {
                break mapping.external;
            }
        };
        house.expect_open(external);
        house.close(actor);
        assert_eq!(house.mapped_ports(), 0, "{protocol:?}");
    }
}
