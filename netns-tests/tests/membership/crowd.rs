//! A machine joins a network of 1,000 members that are off. The bytes are checked, and not the time.

use std::thread::sleep;
use std::time::Duration;

use netns_tests::{Crowd, DEADLINE, Lab, wait_until, written_bytes};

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
    let written = written_bytes(joiner.pid());
    assert!(
        written < size + OVERHEAD,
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
