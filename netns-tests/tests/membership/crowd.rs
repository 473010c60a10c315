//! Machines join a network of many members that are off. The bytes are checked, and not the time.

use std::thread::sleep;
use std::time::Duration;

use netns_tests::{Crowd, DEADLINE, Internet, Lab, NatKind, wait_until, written_bytes};

const CROWD: Crowd = Crowd {
    members: 1000,
    revoked: 100,
};
/// Bytes for everything but the ledger: handshakes, probes of the path MTU, records, other state
/// files and the log.
const OVERHEAD: u64 = 200_000;
/// A node that receives less than [`QUIET_BYTES`] in this time has stopped its download.
const QUIET: Duration = Duration::from_secs(3);
const QUIET_BYTES: u64 = 10_000;

#[test]
fn a_joiner_receives_and_writes_a_large_ledger_once() {
    let lab = Lab::new();
    let [admin, joiner] = ["admin", "joiner"].map(|name| lab.machine(name));
    let network = admin.found_with(CROWD);
    admin.up();
    let admin_before = written_bytes(admin.pid());

    joiner.join(&admin.invite(&[]));
    wait_until("the joiner knows the last member", 4 * DEADLINE, || {
        joiner.knows(network.last).then_some(())
    });
    joiner.await_ping(network.founder.into(), DEADLINE);
    let received = wait_until("the transfer has ended", DEADLINE, || {
        let before = joiner.underlay_bytes().received;
        sleep(QUIET);
        let after = joiner.underlay_bytes().received;
        (after - before < QUIET_BYTES).then_some(after)
    });

    // Datagrams have headers, and a busy machine loses some of them.
    let size = network.ledger_size as u64;
    assert!(
        received < 2 * size + OVERHEAD,
        "received {received} for {size} bytes"
    );
    // The ledger has a mirror.
    let written = written_bytes(joiner.pid());
    assert!(
        written < 2 * size + OVERHEAD,
        "wrote {written} for {size} bytes"
    );
    let written = written_bytes(admin.pid()) - admin_before;
    assert!(
        written < OVERHEAD,
        "the admin wrote {written} bytes for one join"
    );

    // The appended parts are a whole ledger.
    admin.stop();
    joiner.kill();
    joiner.up();
    let machines = joiner.json(&["machines"])["machines"].take();
    assert_eq!(machines.as_array().unwrap().len(), CROWD.members + 2);
}

#[test]
fn leaves_behind_nats_meet_at_a_lighthouse_and_list_who_is_online() {
    let internet = Internet::new();
    let admin = internet.public("admin");
    let _network = admin.found_with(Crowd {
        members: 70,
        revoked: 0,
    });
    admin.up();
    let server = internet.public("server");
    let homes = [NatKind::PortRestricted; 2].map(|nat| internet.home(nat));
    let [ana, ben] =
        [(&homes[0], "ana"), (&homes[1], "ben")].map(|(home, name)| home.machine(name));
    server.join(&admin.invite(&[]));
    ana.join(&admin.invite(&[]));
    let address = ben.join(&admin.invite(&[])).v4;
    let policy = Some(&b"default = 'allow'"[..]);
    let _set = admin
        .launch(&[], &["policy", "set", "-"], policy)
        .done(DEADLINE)
        .ok();

    wait_until("the server is a lighthouse", 4 * DEADLINE, || {
        let lighthouses = ana.json(&["netcheck"])["lighthouses"].take();
        lighthouses
            .as_array()
            .unwrap()
            .contains(&"server".into())
            .then_some(())
    });
    admin.stop();
    ana.await_ping(address.into(), DEADLINE);

    wait_until("ana lists the running machines", 4 * DEADLINE, || {
        let machines = ana.json(&["machines"])["machines"].take();
        let online = machines
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["is_online"] == true);
        let names = online.map(|it| it["name"].as_str().unwrap());
        names.eq(["ana", "ben", "server"]).then_some(())
    });
}
