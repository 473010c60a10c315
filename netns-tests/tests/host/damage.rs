//! A founder whose disk has damaged the only record of a revocation.

use std::fs;
use std::net::IpAddr;

use netns_tests::{DEADLINE, Lab, Machine, ping, wait_until};

/// A stopped founder that has revoked `laptop` while that was off, the laptop, which runs again, and
/// the founder's address.
fn after_a_revocation(lab: &Lab) -> (Machine, Machine, IpAddr) {
    let [nas, laptop] = ["nas", "laptop"].map(|name| lab.machine(name));
    let address = nas.up().v4.into();
    laptop.join(&nas.invite(&[]));
    laptop.must_ping(address);
    laptop.stop();

    nas.json(&["publish", "web", "--port", "80", "--health", "none"]);
    nas.json(&["revoke", "laptop", "--yes"]);
    nas.stop();
    laptop.up();
    (nas, laptop, address)
}

fn flip_a_bit(machine: &Machine, name: &str) {
    let path = machine.state_dir().join(name);
    let mut bytes = fs::read(&path).expect("the file must exist");
    bytes[200] ^= 1;
    fs::write(path, bytes).expect("the file must be writable");
}

#[test]
fn deleted_and_damaged_files_are_restored_and_reported() {
    let lab = Lab::new();
    let (nas, laptop, address) = after_a_revocation(&lab);
    flip_a_bit(&nas, "ledger.state");
    fs::remove_file(nas.state_dir().join("services.state")).unwrap();

    nas.up();
    laptop.await_problem("revoked");
    assert_eq!(ping(&laptop, address, 1).received, 0);
    wait_until("the service is listed", DEADLINE, || {
        let listed = nas.json(&["services"]).to_string();
        listed.contains("\"web\"").then_some(())
    });

    let remains = ["ledger.state.corrupt-1", "services.state.corrupt-1"];
    nas.await_problem(&remains.join(", "));
    for name in remains {
        fs::remove_file(nas.state_dir().join(name)).unwrap();
    }
    assert!(!nas.problems().concat().contains("damaged"));
}

#[test]
fn a_ledger_without_an_intact_copy_closes_the_machine_and_keeps_its_revocation() {
    let lab = Lab::new();
    let (nas, laptop, address) = after_a_revocation(&lab);
    flip_a_bit(&nas, "ledger.state");
    flip_a_bit(&nas, "ledger.state.mirror");

    nas.up();
    nas.await_problem("`hopmesh dismiss damage`");
    laptop.await_problem("revoked");
    assert_eq!(ping(&laptop, address, 1).received, 0);

    assert_eq!(nas.json(&["dismiss", "damage"])["count"], 1);
    let phone = lab.machine("phone");
    phone.join(&nas.invite(&[]));
    phone.must_ping(address);
    assert_eq!(ping(&laptop, address, 1).received, 0);
}

#[test]
fn no_command_replaces_a_membership_whose_file_is_missing() {
    let lab = Lab::new();
    let [nas, other] = ["nas", "other"].map(|name| lab.machine(name));
    let up = nas.up();
    nas.stop();
    other.up();
    let [file, moved] = [nas.state_dir(), nas.folder().clone()].map(|it| it.join("network.state"));
    fs::hard_link(&file, &moved).unwrap();
    fs::remove_file(&file).unwrap();

    let invite = other.invite(&[]);
    for command in [&["up"][..], &["join", &invite], &["leave"]] {
        nas.refused(command, &["network.state is missing", "backup"]);
    }
    let checked = nas.hopmesh(&["doctor"]).stdout;
    assert!(checked.contains("network.state is missing"), "{checked}");

    fs::hard_link(&moved, &file).unwrap();
    assert_eq!(nas.up().id, up.id);
}
