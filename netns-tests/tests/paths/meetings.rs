//! Ways for two machines behind NATs to connect without hole punching: a member that relays the
//! enrolment, a mapped port, and IPv6.

use std::time::Duration;

use netns_tests::{
    Asked, Internet, Ipv6, LinkConditions, Machine, NatKind, PathKind, Plan, Router, Underlay,
    await_path, wait_until,
};

/// An unobstructed path must be found within this time.
const FOUND: Duration = Duration::from_secs(20);
/// The node tries UPnP only after the other two protocols have not answered for a while.
const MAPPED: Duration = Duration::from_secs(60);

fn home(internet: &Internet, plan: impl Into<Plan>) -> Router {
    internet.home(plan.into().wire(LinkConditions::delay_ms(10)))
}

/// No node can dial the issuer, and datagrams between the two homes are dropped. An anchor relays
/// the enrolment.
#[test]
fn a_machine_joins_with_an_invite_from_behind_a_nat() {
    let internet = Internet::new();
    let [founder, anchor] = internet.anchors(["founder", "anchor"]);
    let routers =
        [NatKind::PortRestricted, NatKind::PortRestrictedX].map(|kind| home(&internet, kind));
    let issuer = routers[0].machine("issuer");
    let joiner = routers[1].machine("joiner");
    let up = issuer.join(&founder.invite(&["--role", "admin"]));
    for known in [&founder, &anchor] {
        await_path(&issuer, known.name(), FOUND, PathKind::is_direct);
    }
    internet.cut(&routers[0], &routers[1]);
    let invite = issuer.invite(&[]);
    // The founder could relay the enrolment, too. The test must show that an anchor can do it.
    founder.stop();
    let joined = joiner.join(&invite);
    joiner.must_ping(up.v4.into());
    await_path(&joiner, "issuer", FOUND, |path| {
        *path == PathKind::Via(vec!["anchor".into()])
    });
    internet.mend(&routers[0], &routers[1]);
    await_path(
        &joiner,
        "issuer",
        Duration::from_secs(60),
        PathKind::is_direct,
    );
    issuer.must_ping(joined.v6.into());
    let said = issuer.stop().stderr;
    assert!(
        said.contains("enrolled node=joiner"),
        "the issuer must have enrolled the joiner: {said}"
    );
}

/// Hole punching cannot connect these two NATs. One of them supports port mapping.
#[test]
fn a_mapped_port_makes_a_path_direct_where_hole_punching_fails() {
    for (asked, protocol) in [(Asked::ByPcp, "PCP"), (Asked::ByUpnp, "UPnP")] {
        let internet = Internet::new();
        let [anchor] = internet.anchors(["anchor"]);
        let routers = [
            home(&internet, NatKind::SymRandom),
            home(&internet, NatKind::SymRandom),
        ];
        let a = routers[0].machine("a");
        let b = routers[1].machine("b");
        let _daemon = routers[0].map_ports(asked);
        let up = a.join(&anchor.invite(&[]));
        let external = wait_until("the router has mapped a port", MAPPED, || {
            let told = a.json(&["netcheck"])["port_mapping"].clone();
            (told["protocol"] == protocol).then(|| told["external"].as_str().map(str::to_owned))?
        });
        assert_eq!(external, format!("{}:{}", routers[0].wan4(), up.port));
        b.join(&anchor.invite(&[]));
        b.must_ping(up.v4.into());
        let external = external.parse().expect("IP:PORT");
        await_path(&b, "a", FOUND, |path| *path == PathKind::Direct(external));
        await_path(&a, "b", FOUND, PathKind::is_direct);
    }
}

/// The IPv4 NATs permit no direct path, but both IPv6 firewalls admit replies.
#[test]
fn two_homes_with_ipv6_firewalls_connect_over_ipv6() {
    let internet = Internet::new();
    let anchor = internet.public_on("anchor", Underlay::Dual, None);
    anchor.up();
    let plan = Plan::new(NatKind::SymRandom).ipv6(Ipv6::Firewall);
    let routers = [home(&internet, plan.clone()), home(&internet, plan)];
    let a = routers[0].machine("a");
    let b = routers[1].machine("b");
    let ups = [&a, &b].map(|machine| machine.join(&anchor.invite(&[])));
    a.must_ping(ups[1].v4.into());
    let to = |machine: &Machine, path: &PathKind| match path {
        PathKind::Direct(remote) => machine.underlay6().is_some_and(|own| remote.ip() == own),
        PathKind::Via(_) | PathKind::None => false,
    };
    await_path(&a, "b", FOUND, |path| to(&b, path));
    await_path(&b, "a", FOUND, |path| to(&a, path));
    b.must_ping(ups[0].v6.into());
}
