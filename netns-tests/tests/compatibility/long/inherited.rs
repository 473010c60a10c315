//! A network that version 0.2 has founded, and that has been upgraded to version 0.3.

use netns_tests::frozen::{Frozen, VERSION_0_2};
use netns_tests::{
    DEADLINE, Echo, Machine, await_output, hopmesh, oldest_hopmesh, peer, wait_until,
};

use super::{await_agreement, upgrade};
use crate::{await_denied, await_open};

const MEMBERS: [&str; 4] = ["admin", "member", "gateway", "laptop"];
/// The port of the service `git`, and one that the policy denies.
const PORTS: [u16; 2] = [3000, 22];

#[test]
fn a_network_that_has_completed_its_first_upgrade_is_upgraded_again() {
    let frozen = start_with_version_0_3(&MEMBERS);
    await_completion(&frozen);
    upgrade_in_turn(&frozen, &["gateway", "admin", "laptop", "member"]);
}

#[test]
fn a_network_that_is_halfway_is_upgraded_with_the_root_key_last() {
    check_halfway(&["member"], &["laptop"]);
}

#[test]
fn a_network_that_is_halfway_is_upgraded_with_the_root_key_first() {
    check_halfway(&["admin", "laptop"], &["member"]);
}

/// The gateway has missed version 0.3. It is converted between the upgrades of two groups.
fn check_halfway(before: &[&str], after: &[&str]) {
    let frozen = start_with_version_0_3(&["admin", "member", "laptop"]);
    let [admin, gateway] = ["admin", "gateway"].map(|name| frozen.machine(name));
    await_output(admin, "log -n 0", "took over gateway from version 0.2");
    for name in before {
        upgrade(frozen.machine(name));
        check_rules(&frozen);
    }
    assert!(
        !admin
            .hopmesh(&["log"])
            .ok()
            .contains("completed the upgrade")
    );

    gateway.install(&[], &hopmesh());
    frozen.start("gateway");
    if !before.contains(&"admin") {
        // Version 0.3 completes the upgrade only while a peer holds the same old records.
        upgrade(admin);
    }
    await_completion(&frozen);
    upgrade_in_turn(&frozen, after);
    for name in before {
        await_output(frozen.machine(name), "log -n 0", "tagged laptop with staff");
    }
}

fn start_with_version_0_3(names: &[&str]) -> Frozen {
    let frozen = Frozen::restore(VERSION_0_2);
    for name in names {
        frozen.machine(name).install(&[], &oldest_hopmesh());
        frozen.start(name);
    }
    // Its exit may be off.
    frozen.machine("laptop").json(&["exit", "use", "none"]);
    check_rules(&frozen);
    frozen
}

fn await_completion(frozen: &Frozen) {
    for machine in members(frozen) {
        await_output(machine, "log -n 0", "completed the upgrade");
    }
}

/// Upgrades machines. All digests must agree after each.
fn upgrade_in_turn(frozen: &Frozen, names: &[&str]) {
    await_agreement(&members(frozen));
    for name in names {
        upgrade(frozen.machine(name));
        check_rules(frozen);
        await_agreement(&members(frozen));
    }
}

fn members(frozen: &Frozen) -> [&Machine; 4] {
    MEMBERS.map(|name| frozen.machine(name))
}

/// The policy, the tag and the revocation of version 0.2 still apply.
fn check_rules(frozen: &Frozen) {
    let [admin, member, laptop] = ["admin", "member", "laptop"].map(|name| frozen.machine(name));
    let _servers = PORTS.map(|port| Echo::start(member, port));
    let git = frozen.address("member");
    await_open(laptop, git, PORTS[0]);
    await_denied(laptop, git, PORTS[1]);
    await_denied(admin, git, PORTS[0]);

    for machine in [admin, member, laptop] {
        wait_until("the revocation is known", DEADLINE, || {
            (peer(&machine.everybody(), "revoked")["state"] == "revoked").then_some(())
        });
    }
}
