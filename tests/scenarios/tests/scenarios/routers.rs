//! The choice among the routers of a subnet, and of the subnets around it.

use crate::exit::{came_by, is_answered};
use crate::lab::Lab;
use component::CommandError;
use ipnet::IpNet;
use std::time::Duration;
use wire::record::AdvertisedRoute;

const SECOND: Duration = Duration::from_secs(1);
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const WIDE: &str = "192.168.9.0/24";
const NARROW: &str = "192.168.9.128/25";
/// A host in both.
const HOST: &str = "192.168.9.200";

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn advertise(lab: &mut Lab, at: usize, prefixes: &[&str]) {
    let offer = |prefix: &&str| AdvertisedRoute {
        prefix: net(prefix),
        behind: None,
        is_masqueraded: true,
    };
    let offers = prefixes.iter().map(offer).collect();
    lab.command(at, |node, now| node.naming_mut().handle_offers(offers, now));
    lab.run(SECOND);
}

/// The routers b and c for these prefixes, and their user d.
fn with_routers(prefixes: [&str; 2]) -> Lab {
    let mut lab = Lab::with(&NAMES[1..]);
    for (at, prefix) in (1..).zip(prefixes) {
        advertise(&mut lab, at, &[prefix]);
        lab.command(0, |node, now| {
            node.naming_mut().approve_route(NAMES[at], net(prefix), now)
        })
        .unwrap();
    }
    lab.run(3 * SECOND);
    lab
}

/// Whether a packet of d leaves through this router within five seconds.
fn moves_to(lab: &mut Lab, router: usize) -> bool {
    (0..50).any(|_| came_by(lab, 3, HOST) == Some(router))
}

fn prefer(lab: &mut Lab, names: &[&str]) -> Result<(), CommandError> {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    lab.command(0, |node, now| {
        node.naming_mut().rank_routers(net(WIDE), &names, now)
    })?;
    lab.run(SECOND);
    Ok(())
}

#[test]
fn a_wider_router_carries_a_subnet_only_if_an_admin_has_approved_it_for_that_subnet() {
    let mut lab = with_routers([WIDE, NARROW]);
    assert_eq!(came_by(&mut lab, 3, HOST), Some(2));
    let never_reaches_wider = |lab: &mut Lab| {
        lab.run(20 * SECOND);
        !moves_to(lab, 1) && !is_answered(lab, 1, 3, HOST)
    };

    lab.pause(2);
    assert!(never_reaches_wider(&mut lab), "the router is off");
    lab.restart(3);
    assert!(never_reaches_wider(&mut lab), "it has never answered");
    lab.restart(2);
    advertise(&mut lab, 2, &[]);
    assert!(never_reaches_wider(&mut lab), "it advertises nothing");

    advertise(&mut lab, 1, &[WIDE, NARROW]);
    assert!(never_reaches_wider(&mut lab), "no admin has paired them");
    lab.command(0, |node, now| {
        node.naming_mut().approve_route("b", net(NARROW), now)
    })
    .unwrap();
    assert!(moves_to(&mut lab, 1) && is_answered(&mut lab, 1, 3, HOST));
}

#[test]
fn the_preferred_router_is_used_whenever_it_answers() {
    let mut lab = with_routers([WIDE; 2]);
    for (names, first) in [(["b", "c"], 1), (["c", "b"], 2)] {
        prefer(&mut lab, &names).unwrap();
        assert_eq!(came_by(&mut lab, 3, HOST), Some(first));
    }

    lab.pause(2);
    assert!(moves_to(&mut lab, 1));
    lab.restart(2);
    advertise(&mut lab, 2, &[WIDE]);
    assert!(
        !moves_to(&mut lab, 2),
        "a router that has just returned may fail again"
    );
    assert!((0..6).any(|_| moves_to(&mut lab, 2)));

    let refusal = CommandError::NoRouter("d".parse().unwrap(), net(WIDE));
    assert_eq!(prefer(&mut lab, &["d"]), Err(refusal));
}
