//! Data that outlives its machine: backups, moves, and power cuts during both.
#![cfg(test)]

use std::time::Duration;

use netns_tests::{Booted, Lab, Machine, Process};
use work_netns_tests::{Work, prints};

/// Time for a command that has lost its other machine to give up.
const FAILURE: Duration = Duration::from_secs(200);
/// PostgreSQL, and a web application that stores each order in it and in a file.
const SHOP: &str = r#"
services:
  db:
    image: localhost:5000/postgres:15
    user: postgres
    restart: always
    stop_signal: SIGINT
    entrypoint: [sh, -ec]
    command:
      - |
        PATH=/usr/lib/postgresql/15/bin:$$PATH
        [ -e /data/db/PG_VERSION ] || { initdb --no-sync /data/db; echo 'host all all all trust' >>/data/db/pg_hba.conf; }
        exec postgres -D /data/db -h 0.0.0.0 -k /tmp
    volumes: [db:/data]
    healthcheck: {test: /usr/lib/postgresql/15/bin/pg_isready -h 127.0.0.1, interval: 1s, retries: 200}
  web:
    image: localhost:5000/front:1
    restart: always
    init: true
    command: [httpd, -f, -p, "80", -h, /site]
    ports: ["8080:80"]
    volumes: [./site:/site]
    depends_on: {db: {condition: service_healthy}}
volumes:
  db:
"#;
const ORDER: &str = r#"#!/bin/sh
echo; sql() { /usr/lib/postgresql/15/bin/psql -h db -U postgres -qAtc "$1"; }
[ -z "$QUERY_STRING" ] || {
    sql "create table if not exists orders (name text); insert into orders values ('$QUERY_STRING')" &&
    echo "$QUERY_STRING" >>/site/receipts
}
echo "table: $(sql 'select name from orders' | xargs). file: $(xargs </site/receipts)."
"#;
const SHOW: &str = "curl --silent --max-time 20 web--shop.home.internal:8080/cgi-bin/order";
/// A workload that serves its volume.
const FILES: &str = "files --port 8080 --volume /srv/files -- \
    /usr/bin/python3 -m http.server 8080 --directory /srv/files";
const DIGEST: &str = "curl --silent --max-time 60 files.home.internal:8080/big | sha256sum";
/// The size in MiB of the data that a transfer has staged.
const STAGED: &str = "du -sm /var/lib/private/hopmesh-work-runner/home/staged | cut -f1";

#[test]
fn a_power_cut_during_a_move_or_a_copy_loses_nothing() {
    let lab = Lab::new();
    let networks = ["desk", "a", "b"].map(|name| lab.machine(name));
    let mut booted = Work::boot(networks.each_ref(), &["hopmesh", "hopmesh-work"]);
    // podman cannot start on these machines, and would try that for a while after each boot.
    Work::each(&booted, |machine| drop(machine.shell("rm /usr/bin/podman")));
    Work::join(&booted, None);
    let [desk, a, b] = &mut booted;
    let [_, slow_a, _] = &networks;
    Work::offer(a, "--memory 2G --cpus 2");
    let digest = fill_a_volume(desk);
    Work::offer(b, "--memory 2G --cpus 2");
    limit_rate(slow_a, "add");

    // The receiver fails: the sender's replica continues.
    let moving = start(desk, "volumes move files --to b");
    await_mebibytes(b, STAGED);
    b.power_off();
    b.power_on();
    assert_ne!(moving.done(FAILURE).code, Some(0));
    prints(desk, DIGEST, &digest);

    // The sender fails: the receiver does not use the part that it has.
    let moving = start(desk, "volumes move files --to b");
    await_mebibytes(b, STAGED);
    a.power_off();
    a.power_on();
    let failed = moving.done(FAILURE);
    assert!(
        failed.stderr.contains("Moving files-0: "),
        "{}",
        failed.stderr
    );
    assert_ne!(failed.code, Some(0));
    prints(desk, "hopmesh work list | grep ^0.files", "ready  a");

    // The holder fails during its first copy, and makes it again without being asked.
    Work::offer(desk, "--backups 1G");
    let copying = start(desk, "backup files --to desk");
    await_mebibytes(desk, "du -sm /var/lib/hopmesh-work/home/backups | cut -f1");
    a.power_off();
    limit_rate(slow_a, "delete");
    a.power_on();
    let failed = copying.done(FAILURE);
    assert_ne!(failed.code, Some(0));
    assert!(failed.stderr.contains("--show-password"), "{failed:?}");
    prints(desk, "hopmesh work list | grep ^files-0", " ago");

    prints(desk, "hopmesh work drain a", "Moved files-0 to b.");
    prints(desk, DIGEST, &digest);
    assert!(
        !a.shell("ls -R /var/lib/private/hopmesh-work-runner")
            .contains("big")
    );
    desk.shell("hopmesh work drain a --undo");

    a_returning_machine_does_not_use_its_outdated_data(desk, b, &digest);
    a_stopped_workload_has_its_volume_moved_and_exported(desk, &digest);
    an_abandoned_volume_starts_empty(desk, b);
    new_keys_take_a_volume_over_when_the_runner_answers_late(desk, a);
}

/// Each machine has a registry of its own.
fn build_images(machine: &Booted) {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/netns/applications/images.sh"
    );
    machine.put(script.as_ref(), "/root/images.sh");
    machine.shell(
        "cd; . ./images.sh; start_registry; push_servers
        podman pull --quiet --creds me:secret localhost:5000/postgres:15 localhost:5000/front:1",
    );
}

fn start_the_shop(desk: &Booted) {
    desk.shell("mkdir -p /root/shop/site/cgi-bin");
    std::fs::write(desk.path("/root/shop/compose.yaml"), SHOP).unwrap();
    std::fs::write(desk.path("/root/shop/site/cgi-bin/order"), ORDER).unwrap();
    desk.shell("chmod +x /root/shop/site/cgi-bin/order");
    prints(desk, "cd /root/shop; hopmesh work up", "Submitted");
    prints(desk, SHOW, "table: . file: .");
}

fn back_up(desk: &Booted) {
    let backup = "hopmesh work backup shop --to desk";
    prints(
        desk,
        backup,
        "run `hopmesh work offer --backups SIZE` there",
    );
    Work::offer(desk, "--backups 1G");
    let report = desk.shell(backup);
    assert!(
        report.contains("Copied db--shop, site--shop to desk."),
        "{report}"
    );
    let list = desk.shell("hopmesh work list | grep '^db--shop  *a '");
    assert!(list.contains(" ago"), "{list}");

    let copies = "/var/lib/hopmesh-work/home/backups/*";
    desk.shell(&format!(
        "! grep --recursive --quiet 'insert into orders' {copies}"
    ));
    let files = desk.shell(&format!(
        "RESTIC_PASSWORD=$(hopmesh work backup shop --show-password) restic --no-lock --repo {copies} ls latest"
    ));
    assert!(files.contains("/claims/site--shop/receipts"), "{files}");
}

fn nothing_starts_in_place_of_the_lost_volumes(desk: &Booted, b: &Booted) {
    let revoked = desk.shell("hopmesh revoke a");
    let warning = "with a, the network loses the volumes db--shop (last copy 20";
    assert!(revoked.contains(warning), "{revoked}");
    prints(desk, "hopmesh status --json", "volume-lost");

    // The memory of the loss is on disk. Other work shows that `b` has made its plans.
    for machine in [desk, b] {
        machine.shell("systemctl restart hopmesh-work@home");
    }
    prints(
        desk,
        "hopmesh work run probe -- /bin/sleep 9999",
        "Submitted",
    );
    prints(desk, "hopmesh work list | grep ^0.probe", "ready");
    prints(desk, "hopmesh work list --wide", "which was lost with a");
    assert_eq!(b.shell("podman ps --all --quiet"), "");
}

fn an_earlier_copy_needs_consent(desk: &Booted) {
    let first = desk.shell("hopmesh work backup shop | sed -n 2p | cut -d ' ' -f 1");
    let restore = format!("hopmesh work restore shop --at {}", first.trim());
    prints(desk, &restore, "add --replace");
    desk.shell(&format!("{restore} --replace"));
    prints(desk, SHOW, "table: tea. file: tea.");
}

fn a_change_that_no_machine_can_run_is_refused(desk: &Booted) {
    // A replica answers before the list calls it ready.
    let before = prints(desk, "hopmesh work list | grep ^0.web", "ready");
    let file = SHOP.replace("init: true", "mem_limit: 64g");
    std::fs::write(desk.path("/root/shop/compose.yaml"), file).unwrap();
    let refused = desk.run(&["sh", "-c", "cd /root/shop; hopmesh work up"]);
    assert!(refused.stderr.contains("b has only"), "{}", refused.stderr);
    assert_eq!(desk.shell("hopmesh work list | grep ^0.web"), before);
}

fn a_failed_copy_is_a_problem(desk: &Booted) {
    Work::offer(desk, "--backups 1K");
    prints(
        desk,
        "hopmesh work backup shop --now",
        "space for copies is full",
    );
    prints(desk, "hopmesh status", "The last copy of shop has failed");

    // The last two copies remain, however old they are.
    Work::offer(desk, "--backups 1G");
    desk.shell("hopmesh work backup shop --keep 1s; hopmesh work backup shop --now");
    prints(desk, "hopmesh status --json | grep -c backup-failed", "0");
    assert_eq!(desk.shell("hopmesh work backup shop | grep -c ago"), "2\n");

    desk.shell("hopmesh work backup shop --delete");
    assert_eq!(desk.shell("ls /var/lib/hopmesh-work/home/backups"), "");
}

/// Returns the digest of its file.
fn fill_a_volume(desk: &Booted) -> String {
    // A replica that gets its first volume has lost nothing.
    desk.shell("hopmesh work run files -- /bin/sleep 9999");
    prints(desk, "hopmesh work list | grep ^0.files", "ready  a");
    desk.shell(&format!("hopmesh work run {FILES}"));
    prints(
        desk,
        "curl --silent files.home.internal:8080",
        "Directory listing",
    );
    desk.shell(
        "mkdir -p /root/new/srv-files; cd /root/new; head -c 40M /dev/urandom >srv-files/big
        tar --create --gzip --file ../new.tgz .; head -c 20M ../new.tgz >../cut.tgz",
    );
    let import = "hopmesh work volumes import files-0";
    prints(desk, &format!("{import} /root/new.tgz"), "add --replace");
    prints(
        desk,
        &format!("{import} /root/cut.tgz --replace"),
        "error: ",
    );
    desk.shell(&format!("{import} /root/new.tgz --replace"));

    let digest = desk.shell("sha256sum </root/new/srv-files/big");
    prints(desk, DIGEST, &digest);
    digest
}

fn a_returning_machine_does_not_use_its_outdated_data(desk: &Booted, b: &mut Booted, digest: &str) {
    b.power_off();
    prints(desk, "hopmesh work volumes | grep ^files-0", "silent");
    prints(desk, "hopmesh work restore files", "Restored files-0 on a");
    prints(desk, DIGEST, digest);

    b.power_on();
    prints(desk, "hopmesh work volumes | grep ' b '", "outdated");
    desk.shell("hopmesh work volumes export files-0 /root/outdated.tar --machine b");
    prints(desk, "hopmesh work list | grep -c ^0.files", "1");
    prints(desk, "hopmesh work list | grep ^0.files", "ready  a");
}

fn a_stopped_workload_has_its_volume_moved_and_exported(desk: &Booted, digest: &str) {
    desk.shell("hopmesh work stop files");
    prints(
        desk,
        "hopmesh work volumes move files --to b",
        "b has older data",
    );
    prints(
        desk,
        "hopmesh work volumes --delete files-0 --machine b",
        "Deleted",
    );
    desk.shell("hopmesh work volumes move files --to b");

    let exported = desk.shell(
        "cd; hopmesh work volumes export files-0 files.tar >&2
        tar --extract --to-stdout --file files.tar ./srv-files/big | sha256sum",
    );
    assert_eq!(exported, digest);
    desk.shell(&format!("hopmesh work run {FILES}"));
    prints(desk, "hopmesh work list | grep ^0.files", "ready  b");
}

fn an_abandoned_volume_starts_empty(desk: &Booted, b: &Booted) {
    let abandon = "hopmesh work volumes abandon files";
    prints(desk, abandon, "no data of files is lost");
    b.power_off();
    prints(desk, "hopmesh work volumes | grep ^files-0", "silent");
    desk.shell(abandon);
    prints(desk, "hopmesh work list | grep ^0.files", "ready  a");
    prints(desk, "curl --silent files.home.internal:8080/big", "404");
}

fn new_keys_take_a_volume_over_when_the_runner_answers_late(desk: &Booted, a: &Booted) {
    // With an offer, the agent would not start without its runner.
    a.shell("hopmesh work offer --withdraw");
    let units = "systemctl list-units 'hopmesh_work-home-*.service'";
    prints(a, units, "\n0 loaded units");
    let reply = desk.shell("hopmesh invite --replace a --json");
    let reply: serde_json::Value = reply.parse().unwrap();
    let invite = &reply["invite"];
    a.shell("systemctl stop hopmesh-work@home");
    a.shell(&format!("echo {invite} | hopmesh rotate-key"));

    a.shell("chmod 0 /run/hopmesh-work-runner.socket; systemctl start hopmesh-work@home");
    let log = "journalctl --boot --unit hopmesh-work@home";
    prints(a, log, "cannot check the volumes");
    a.shell("chmod 600 /run/hopmesh-work-runner.socket");

    Work::offer(a, "--memory 2G --cpus 2");
    prints(
        desk,
        "curl --silent --max-time 20 files.home.internal:8080/big",
        "404",
    );
}

fn start(machine: &Booted, arguments: &str) -> Process {
    prints(
        machine,
        "hopmesh work list | grep -c 'ready  *2048 MiB'",
        "2",
    );
    let line = format!("hopmesh work {arguments}");
    machine.spawn(&["sh", "-c", &line]).unwrap()
}

/// Waits until a command prints a size that shows a transfer in progress.
fn await_mebibytes(machine: &Booted, size: &str) {
    prints(
        machine,
        &format!("[ $({size}) -gt 2 ] && echo begun"),
        "begun",
    );
}

/// With the limit, the volume takes ten seconds to leave the machine.
fn limit_rate(machine: &Machine, action: &str) {
    machine.shell(&format!(
        "tc qdisc {action} dev eth0 root tbf rate 32mbit burst 256k latency 100ms"
    ));
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long` runs it"]
    fn a_shop_and_its_database_return_from_their_copy_after_their_machine_is_destroyed() {
        let lab = Lab::new();
        let networks = ["desk", "a", "b"].map(|name| lab.machine(name));
        let boot = |network| Work::boot_with_controllers(network, &["hopmesh", "hopmesh-work"]);
        let booted = networks.each_ref().map(boot);
        Work::join(&booted, None);
        Work::each(&booted[1..], build_images);
        let [desk, a, b] = &booted;
        Work::offer(a, "--memory 2G --cpus 2");

        start_the_shop(desk);
        prints(desk, &format!("{SHOW}?tea"), "table: tea. file: tea.");
        Work::offer(b, "--memory 2G --cpus 2");
        back_up(desk);
        prints(desk, SHOW, "table: tea. file: tea.");
        prints(desk, &format!("{SHOW}?rice"), "table: tea rice.");
        desk.shell("hopmesh work backup shop --now");
        prints(desk, SHOW, "table: tea rice. file: tea rice.");
        prints(
            desk,
            &format!("{SHOW}?uncopied"),
            "table: tea rice uncopied.",
        );

        a.power_off();
        nothing_starts_in_place_of_the_lost_volumes(desk, b);
        prints(
            desk,
            "hopmesh work restore shop",
            "db--shop, site--shop on b",
        );
        prints(desk, SHOW, "table: tea rice. file: tea rice.");
        assert!(!desk.shell("hopmesh status --json").contains("volume-lost"));

        an_earlier_copy_needs_consent(desk);
        a_change_that_no_machine_can_run_is_refused(desk);
        a_failed_copy_is_a_problem(desk);
    }
}
