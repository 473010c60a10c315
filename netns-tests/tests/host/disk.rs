//! Disks that reject writes: commands whose result must be stored fail with a solution, packets
//! continue to flow, and nothing is lost.

use std::fs;

use netns_tests::{
    DEADLINE, Done, Lab, Machine, OwnDisk, Up, peer, refused, stop_ping, wait_until,
};
use serde_json::{Value, json};

/// Runs `hopmesh` in the mount namespace of the disk.
fn hopmesh(machine: &Machine, disk: &OwnDisk, args: &[&str]) -> Done {
    machine
        .launch(&disk.wrap().each_ref().map(String::as_str), args, None)
        .done(DEADLINE)
}

fn said(machine: &Machine, disk: &OwnDisk, args: &[&str]) -> Value {
    serde_json::from_str(&hopmesh(machine, disk, args).ok()).expect("`--json` prints JSON")
}

fn starts(machine: &Machine, disk: &OwnDisk, args: &[&str]) -> Up {
    let args = [args, &["--machine-name", machine.name()]].concat();
    machine.adopt(machine.launch(&disk.wrap().each_ref().map(String::as_str), &args, None))
}

/// The hashes of all state files.
fn files(machine: &Machine, disk: &OwnDisk) -> String {
    let line = format!("cd {} && sha256sum *.state", machine.state_dir().display());
    disk.run(machine, &["sh", "-c", &line]).ok()
}

fn invite(machine: &Machine, disk: &OwnDisk) -> String {
    said(machine, disk, &["invite"])["invite"]
        .as_str()
        .expect("the reply must have an invite")
        .to_owned()
}

/// A way to make writes fail, and the expected error message.
struct Fault {
    make: fn(&OwnDisk, &Machine),
    mend: fn(&OwnDisk, &Machine),
    /// Words for the cause and for the solution.
    words: [&'static str; 2],
}

const FULL: Fault = Fault {
    make: OwnDisk::fill,
    mend: OwnDisk::make_room,
    words: ["no space is left", "free some"],
};
const LOCKED: Fault = Fault {
    make: OwnDisk::lock,
    mend: OwnDisk::unlock,
    words: ["read-only", "remount,rw"],
};

/// The disk of a founder fails while the node is running and at its next start.
fn carries_on(fault: &Fault) {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let c = lab.machine("c");
    let disk = OwnDisk::new(&a);
    let up = starts(&a, &disk, &["up"]);
    let joined = b.join(&invite(&a, &disk));
    a.must_ping(joined.v4.into());
    let earlier = invite(&a, &disk);
    let running = a.ping_on(joined.v4.into(), 20);
    (fault.make)(&disk, &a);
    // Not earlier: the node saves the records of the new member a moment after it has joined.
    let before = files(&a, &disk);

    let publish = ["publish", "web", "--port", "80", "--health", "none"];
    for args in [&["invite"][..], &publish, &["delegate", "b", "mail"]] {
        refused(hopmesh(&a, &disk, args), &fault.words);
    }
    // The issuer cannot record that the invite has been used.
    c.refused(
        &["join", &earlier, "--machine-name", "c"],
        &["cannot enrol anyone now", "hopmesh status"],
    );
    let problems = said(&a, &disk, &["status"])["problems"]
        .to_string()
        .to_lowercase();
    assert!(
        problems.contains("cannot save a state file")
            && fault.words.iter().all(|word| problems.contains(word)),
        "{problems}"
    );
    assert_eq!(
        files(&a, &disk),
        before,
        "the existing files must be unchanged"
    );
    (fault.mend)(&disk, &a);
    wait_until("everything is saved", DEADLINE, || {
        (said(&a, &disk, &["status"])["problems"] == json!([])).then_some(())
    });
    let ping = stop_ping(running);
    assert!(
        ping.sent > 100 && ping.lost().is_empty(),
        "no ping may be lost, but lost {:?} of {}",
        ping.lost(),
        ping.sent
    );
    let third = c.join(&earlier);
    a.must_ping(third.v4.into());

    a.stop();
    (fault.make)(&disk, &a);
    let before = files(&a, &disk);
    let again = starts(&a, &disk, &["up"]);
    assert_eq!((&again.id, again.addresses()), (&up.id, up.addresses()));
    a.await_ping(joined.v4.into(), DEADLINE);
    refused(hopmesh(&a, &disk, &["invite"]), &fault.words);
    assert_eq!(
        files(&a, &disk),
        before,
        "the existing files must be unchanged"
    );
    let published_services = said(&a, &disk, &["services"]).to_string();
    assert!(
        !published_services.contains("web"),
        "a refused service must not appear later: {published_services}"
    );
}

#[test]
fn a_node_keeps_running_on_a_full_disk() {
    carries_on(&FULL);
}

#[test]
fn a_node_keeps_running_on_a_read_only_disk() {
    carries_on(&LOCKED);
}

/// Runs a script in the state directory.
fn shell(machine: &Machine, disk: &OwnDisk, script: &str) -> String {
    disk.run(
        machine,
        &[
            "sh",
            "-ec",
            &format!("cd {}; {script}", machine.state_dir().display()),
        ],
    )
    .ok()
}

fn restarts(machine: &Machine, disk: &OwnDisk) -> Up {
    machine.kill();
    starts(machine, disk, &["up"])
}

fn reboots(machine: &Machine, disk: &OwnDisk) -> Up {
    machine.kill();
    shell(machine, disk, "rm -rf /run/*");
    starts(machine, disk, &["up"])
}

fn problems(machine: &Machine, disk: &OwnDisk) -> String {
    said(machine, disk, &["status"])["problems"].to_string()
}

/// A server that uses an exit starts after the script `make` has broken the disk of its state and
/// of `/etc`. A revocation that arrives then survives `restart`.
fn starts_anyway(make: &str, mend: &str, restart: fn(&Machine, &OwnDisk) -> Up) {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let c = lab.machine("c");
    let disk = OwnDisk::new(&b);
    shell(
        &b,
        &disk,
        "mkdir etc; echo nameserver 192.0.2.53 >etc/resolv.conf; mount --bind etc /etc",
    );
    b.configure_resolver("");
    a.up();
    a.json(&["exit", "offer"]);
    let server = starts(&b, &disk, &["join", &a.invite(&[])]);
    c.join(&a.invite(&[]));
    c.await_ping(server.v4.into(), DEADLINE);
    c.kill();
    wait_until("b uses the exit", DEADLINE, || {
        hopmesh(&b, &disk, &["exit", "use", "a"])
            .code
            .filter(|code| *code == 0)
    });
    b.stop();
    shell(&b, &disk, make);
    for _ in 0..2 {
        reboots(&b, &disk);
        a.await_ping(server.v4.into(), DEADLINE);
    }
    let told = problems(&b, &disk);
    assert!(
        told.contains("Not saved: ") && !told.contains("routes"),
        "{told}"
    );

    let knows_revocation =
        || peer(&said(&b, &disk, &["peers", "--all"]), "c")["state"] == "revoked";
    a.json(&["revoke", "c"]);
    wait_until("b has the revocation", DEADLINE, || {
        knows_revocation().then_some(())
    });
    a.stop();
    restart(&b, &disk);
    assert!(
        knows_revocation(),
        "the revocation must survive the restart"
    );

    shell(&b, &disk, mend);
    wait_until("b has caught up", 3 * DEADLINE, || {
        let told = problems(&b, &disk);
        (!told.contains("Cannot save") && !told.contains("does not resolve")).then_some(())
    });
    let resolv_conf = shell(&b, &disk, "cat /etc/resolv.conf");
    assert!(
        resolv_conf.contains("nameserver 127.") && resolv_conf.contains("192.0.2.53"),
        "{resolv_conf}"
    );
    reboots(&b, &disk);
    assert!(knows_revocation(), "the revocation must be saved");
}

#[test]
fn a_node_starts_on_a_full_disk_and_catches_up() {
    // With a hard link, the revocation cannot use the room in the ledger's last block.
    let make = "ln ledger.state filler-link; ! cat /dev/zero >filler";
    starts_anyway(make, "rm filler*", reboots);
}

#[test]
fn a_node_starts_without_free_inodes_and_catches_up() {
    starts_anyway(
        "rm lock; seq -f filler%g 64 | xargs touch || true",
        "rm filler*",
        reboots,
    );
}

#[test]
fn a_node_starts_on_a_read_only_disk_and_catches_up() {
    starts_anyway(
        "mount -o remount,ro $PWD",
        "mount -o remount,rw $PWD",
        restarts,
    );
}

#[test]
fn the_owner_opens_the_kill_switch_on_a_read_only_disk() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let disk = OwnDisk::new(&b);
    a.up();
    a.json(&["exit", "offer"]);
    starts(&b, &disk, &["join", &a.invite(&[])]);
    wait_until("b uses the exit", DEADLINE, || {
        hopmesh(&b, &disk, &["exit", "use", "a"])
            .code
            .filter(|code| *code == 0)
    });
    let is_open = || {
        let rules = shell(&b, &disk, "ip rule; nft list tables");
        !rules.contains("30001:") && !rules.contains("-exit")
    };
    disk.lock(&b);
    let refused = hopmesh(&b, &disk, &["leave"]);
    assert!(
        refused.code == Some(1) && refused.stderr.contains("read-only"),
        "{refused:?}"
    );
    assert!(!is_open());
    said(&b, &disk, &["exit", "use", "none"]);
    assert!(is_open());
    for _ in 0..2 {
        restarts(&b, &disk);
        assert!(is_open(), "the kill switch must stay open after a restart");
    }
}

#[test]
fn root_opens_the_kill_switch_of_a_stopped_service_on_a_read_only_disk() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    let disk = OwnDisk::new(&b);
    a.up();
    a.json(&["exit", "offer"]);
    starts(&b, &disk, &["join", &a.invite(&[])]);
    wait_until("b uses the exit", DEADLINE, || {
        (hopmesh(&b, &disk, &["exit", "use", "a"]).code == Some(0)).then_some(())
    });
    b.kill();

    // The state of a service belongs to its own user.
    shell(&b, &disk, "chown -R 61234 .");
    disk.lock(&b);
    refused(
        hopmesh(&b, &disk, &["exit", "use", "none"]),
        &["the kill switch is open", "read-only"],
    );
    let rules = shell(&b, &disk, "ip rule; nft list tables");
    assert!(
        !rules.contains("30001:") && !rules.contains("-exit"),
        "{rules}"
    );
}

#[test]
fn new_keys_survive_a_disk_that_fills_during_their_rotation() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let disk = OwnDisk::new(&a);
    let old = starts(&a, &disk, &["up"]);
    wait_until("the node has written its files", DEADLINE, || {
        let files = shell(&a, &disk, "ls");
        (files.contains("records.state") && files.contains("ledger.state")).then_some(())
    });
    // The disk has room for the file with the new keys, but not for the writes that activate them.
    shell(
        &a,
        &disk,
        "! cat /dev/zero >filler; truncate -s -4096 filler",
    );
    let _ = hopmesh(&a, &disk, &["rotate-key"]).ok();
    let new = reboots(&a, &disk);
    assert_ne!(new.id, old.id);
    assert!(problems(&a, &disk).contains("Cannot save"));
    disk.make_room(&a);
    assert_eq!(reboots(&a, &disk).id, new.id);
    assert!(!shell(&a, &disk, "ls").contains("rotation"));
}

#[test]
fn a_join_without_disk_space_does_not_use_the_invite() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let disk = OwnDisk::new(&b);
    a.up();
    let invite = a.invite(&[]);
    disk.fill(&b);
    refused(hopmesh(&b, &disk, &["join", &invite]), &FULL.words);
    disk.make_room(&b);
    let joined = starts(&b, &disk, &["join", &invite]);
    a.must_ping(joined.v4.into());
}

#[test]
fn files_of_a_later_version_are_refused_and_not_changed() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.up();
    a.stop();
    for name in [
        "identity.state",
        "leases.state",
        "ledger.state",
        "listen.state",
    ] {
        let path = a.state_dir().join(name);
        let Ok(whole) = fs::read(&path) else { continue };
        let mut later = whole.clone();
        // The version is the last of the first eight bytes.
        later[7] = b'2';
        fs::write(&path, &later).expect("the file must be writable");
        let entries = || {
            fs::read_dir(a.state_dir())
                .expect("the state directory must be readable")
                .count()
        };
        let before = entries();
        a.refused(&["up"], &[name, "later version of hopmesh"]);
        assert_eq!(
            (
                fs::read(&path).expect("the file must be readable"),
                entries()
            ),
            (later, before)
        );
        fs::write(&path, whole).expect("the file must be writable");
    }
    assert_eq!(a.up().id, up.id);
}
