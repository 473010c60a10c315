//! Machines whose network disappears and returns, or that sleep. Traffic must continue. The
//! simulator's `scenarios::recovery` checks how soon, and `cargo xtask bench paths` measures it.

use std::time::Duration;

use netns_tests::{
    Internet, LinkConditions, Machine, NatKind, PathKind, Plan, Router, await_path, must_resume,
    wait_until,
};

/// An unobstructed path must be found within this time.
const FOUND: Duration = Duration::from_secs(20);

/// A machine in a home with two peers: a public machine, and one in another home.
struct Scene {
    _internet: Internet,
    _routers: [Router; 2],
    anchor: Machine,
    a: Machine,
    others: [Machine; 2],
}

fn scene() -> Scene {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["anchor"]);
    let routers = [NatKind::PortRestricted, NatKind::PortRestrictedX]
        .map(|kind| internet.home(Plan::new(kind).wire(LinkConditions::delay_ms(10))));
    let a = routers[0].machine("a");
    let others = [internet.public("public"), routers[1].machine("other")];
    Scene {
        _internet: internet,
        _routers: routers,
        anchor,
        a,
        others,
    }
}

/// Causes an event on a machine in a home for each peer, once with traffic from the machine and
/// once with traffic to it.
fn survives(happens: fn(&Machine)) {
    let scene = scene();
    let up = scene.a.join(&scene.anchor.invite(&[]));
    for other in &scene.others {
        let joined = other.join(&scene.anchor.invite(&[]));
        for (from, to, target) in [(&scene.a, other, joined.v4), (other, &scene.a, up.v4)] {
            from.await_ping(target.into(), FOUND);
            await_path(from, to.name(), FOUND, PathKind::is_direct);
            await_path(to, from.name(), FOUND, PathKind::is_direct);
            let pid = scene.a.pid();
            must_resume(from, target.into(), || happens(&scene.a));
            assert_eq!(scene.a.pid(), pid);
        }
    }
}

#[test]
fn an_interface_goes_down_and_comes_up() {
    survives(|machine| machine.flap(Duration::from_secs(3)));
}

#[test]
fn a_machine_sleeps_and_wakes() {
    survives(|machine| machine.sleep(Duration::from_secs(10)));
}

/// A provider can change an address in this way. Only the machine itself notices.
#[test]
fn an_open_machine_gets_another_address() {
    let internet = Internet::new();
    let [anchor, open] = internet.anchors(["anchor", "open"]);
    let other = internet
        .home(Plan::new(NatKind::PortRestricted).wire(LinkConditions::delay_ms(10)))
        .machine("other");
    let joined = other.join(&anchor.invite(&[]));
    let up = open.status();
    let own: std::net::IpAddr = up["node"]["addresses"][0]
        .as_str()
        .expect("the node must have an address")
        .parse()
        .expect("the text must be an IP address");
    for (from, to, target) in [(&open, "other", joined.v4.into()), (&other, "open", own)] {
        from.await_ping(target, FOUND);
        await_path(from, to, FOUND, PathKind::is_direct);
        must_resume(from, target, || open.readdress());
        wait_until("the other end reports the new address", FOUND, || {
            let PathKind::Direct(remote) = netns_tests::path_kind(&other, "open") else {
                return None;
            };
            open.underlay().contains(&remote.ip()).then_some(())
        });
    }
}
