//! Networks that could lead a node's datagrams back into the mesh: other meshes, tunnels inside
//! this mesh, and local networks with the same addresses as the mesh.

use std::time::Duration;

use netns_tests::{
    DEADLINE, Internet, Lab, Machine, PathKind, Up, await_path, stop_ping, wait_until,
};

/// Longer than a node needs to try all advertised addresses.
const TRIED: Duration = Duration::from_secs(12);

/// Two machines that can reach each other only through a third, which is the founder.
fn apart(internet: &Internet) -> ([Machine; 3], [Up; 2]) {
    let [a, between, b] = internet.line(["a", "between", "b"]);
    between.up();
    let ups = [&a, &b].map(|machine| machine.join(&between.invite(&[])));
    a.must_ping(ups[1].v4.into());
    ([a, between, b], ups)
}

/// Pings for a while. No ping may be lost, and the path must remain relayed.
fn stays_by_hop(a: &Machine, b: &Up) {
    let pings = a.ping_on(b.v4.into(), 50);
    std::thread::sleep(TRIED);
    let pings = stop_ping(pings);
    assert!(
        pings.received > 100 && pings.lost().is_empty(),
        "no ping may be lost, but lost {:?}",
        pings.lost()
    );
    await_path(a, "b", Duration::ZERO, PathKind::is_via);
}

/// As with k3s and Docker Swarm, each end has an address inside the mesh, which it advertises to
/// the other as its own.
#[test]
fn the_mesh_does_not_use_a_vxlan_that_runs_over_it() {
    let internet = Internet::new();
    let ([a, _between, b], ups) = apart(&internet);
    for (machine, own, other, host) in [(&a, &ups[0], &ups[1], 1), (&b, &ups[1], &ups[0], 2)] {
        machine.ip(&format!(
            "link add flannel.1 type vxlan id 1 dstport 8472 local {} remote {}
addr add 10.42.0.{host}/24 dev flannel.1
link set flannel.1 up",
            own.v4, other.v4
        ));
    }
    a.await_ping([10, 42, 0, 2].into(), DEADLINE);
    stays_by_hop(&a, &ups[1]);
}

#[test]
fn two_networks_of_the_same_machines_do_not_use_each_other_as_underlay() {
    let internet = Internet::new();
    let (machines, ups) = apart(&internet);
    let [a, between, b] = &machines;
    let _founder = between.run_node_in("office", &["up"]);
    let invite = || {
        let said = between.launch_in("office", &["invite"]).done(DEADLINE).ok();
        let said: serde_json::Value = serde_json::from_str(&said).expect("`--json` gives JSON");
        said["invite"]
            .as_str()
            .expect("the reply must have an invite")
            .to_owned()
    };
    let _a = a.run_node_in("office", &["join", &invite(), "--machine-name", "a"]);
    let (office_b, _b) = b.run_node_in("office", &["join", &invite(), "--machine-name", "b"]);
    a.must_ping(office_b.v4.into());
    let other = a.ping_on(office_b.v4.into(), 50);
    stays_by_hop(a, &ups[1]);
    let other = stop_ping(other);
    assert!(
        other.received > 100 && other.lost().is_empty(),
        "no ping may be lost, but lost {:?}",
        other.lost()
    );
}

/// A hotel's network that uses the same range as the mesh, and whose router leads to the internet.
#[test]
fn a_local_network_with_mesh_addresses_stays_reachable_and_members_in_it_connect() {
    let lab = Lab::new();
    let founder = lab.machine("founder");
    let laptop = lab.machine("laptop");
    let phone = lab.machine("phone");
    let hotel = lab.machine("hotel");
    founder.configure("[network]\nipv4_range = '10.66.0.0/16'\n");
    founder.up();
    let ups = [&laptop, &phone].map(|machine| machine.join(&founder.invite(&[])));
    laptop.must_ping(ups[1].v4.into());
    hotel.ip("addr add 10.66.0.9/16 dev eth0\naddr add 198.51.100.1/32 dev lo");
    for (machine, host) in [(&laptop, 5), (&phone, 6)] {
        machine.ip(&format!(
            "addr flush dev eth0 scope global\naddr add 10.66.200.{host}/16 dev eth0\nroute add \
             default via 10.66.0.9 dev eth0"
        ));
    }
    for address in [[10, 66, 0, 9], [198, 51, 100, 1]] {
        laptop.await_ping(address.into(), DEADLINE);
    }
    let problems = wait_until("status explains the overlap", DEADLINE, || {
        let problems = laptop.status()["problems"].to_string();
        problems.contains("overlaps").then_some(problems)
    });
    assert!(problems.contains("10.66.0.0/16"), "{problems}");
    laptop.await_ping(ups[1].v6.into(), DEADLINE);
    await_path(&laptop, "phone", DEADLINE, PathKind::is_direct);
}
