//! What one replica can do to the others on its machine.

use std::time::Duration;

use netns_tests::{Booted, wait_until};
use serde_json::{Value, json};

use super::life::start_pod;
use super::{
    IDLE, PATIENCE, act, await_problem, await_sleepers, call, container, exec, finish, start,
};

/// Less than the minute after which the runner gives up a call to podman.
const BEFORE_TIMEOUT: Duration = Duration::from_secs(45);
/// Imports the image `localhost/$0`, whose files the script `$1` changes.
const VARIANT: &str = r#"cp -a /root/image "/root/$0"; cd "/root/$0"; mkdir etc; sh -ec "$1"
tar c . | podman import - "localhost/$0""#;
/// Nothing ever writes to these, so whoever opens them hangs.
const FIFOS: &str = "rm -f /etc/passwd /etc/group; mkfifo /etc/passwd /etc/group";

/// The volume of `web-0` has exceeded the offer of 8 MiB.
pub(super) fn a_full_volume_stops_only_its_replica(ada: &Booted, image: Option<&str>) {
    let small = container(image, "echo small >/srv/data/a && sleep 6666");
    start(ada, "world", small, None).unwrap();
    await_sleepers(ada, "6666", 1);

    let large = container(
        image,
        "head -c 2000000 /dev/zero >/srv/data/a && sleep 6666",
    );
    act(ada, "world", json!("kill")).unwrap();
    start(ada, "world", large, None).unwrap();
    wait_until("the others have a limit too", PATIENCE, || {
        status(ada, "world")["problem"]
            .as_str()?
            .find("MiB of disk")
    });
    await_sleepers(ada, "7777", 0);
    act(ada, "world", json!("kill")).unwrap();
    act(ada, "world", json!("remove_volumes")).unwrap();
}

/// The registry at 127.0.0.1:5000 is listed.
pub(super) fn no_replica_makes_podman_hang_for_others(ada: &Booted) {
    podman_reads_no_accounts_that_a_replica_can_change(ada, "overlay");
    an_image_with_hostile_accounts_is_refused(ada);
    a_stalled_command_delays_no_other_replica(ada);
}

/// podman's driver vfs mounts nothing, and the machine's root cannot hold the changes of an
/// overlay. No pod may exist.
pub(super) fn other_storage_works_and_is_confined(ada: &Booted) {
    ada.shell(
        r#"set -e; systemctl stop hopmesh-work-podman.service; rm -rf /run/libpod/alive; umount /var/lib/private
        printf '[storage]\ndriver="vfs"\ngraphroot="/var/lib/containers/vfs"\nrunroot="/run/vfs"' >/etc/containers/storage.conf"#,
    );
    super::limit(ada, 1 << 30);
    podman_reads_no_accounts_that_a_replica_can_change(ada, "vfs");
}

fn podman_reads_no_accounts_that_a_replica_can_change(ada: &Booted, driver: &str) {
    let accounts = "echo ada:x:7:8::/:/bin/sh >etc/passwd; chmod 777 etc; mknod zero c 1 5";
    let mut main = container(Some(&variant(ada, driver, accounts)), IDLE);
    main["security"] = json!({"account": "ada"});
    start(ada, "web-0", main.clone(), None).unwrap();
    assert_ne!(finish(exec(ada, "head -c1 /zero", false)).1, 0);
    assert_eq!(finish(exec(ada, FIFOS, false)).1, 0);
    assert_eq!(
        finish(exec(ada, "stat -Lc %u:%g /proc/self", false)).0,
        "7:8\n"
    );
    act(ada, "web-0", json!("kill")).unwrap();
    assert_eq!(
        ada.shell("podman ps --all --external --quiet; ! grep -E 'merged|scratch' /proc/1/mounts"),
        ""
    );

    main["volumes"] =
        json!({"/etc/group": {"name": "data", "is_persistent": false, "sub_path": "a"}});
    let refusal = call(ada, json!({"check": [main]})).unwrap_err();
    assert!(refusal.contains("cannot replace /etc/group"), "{refusal}");
}

fn an_image_with_hostile_accounts_is_refused(ada: &Booted) {
    for (name, script) in [
        ("fifo", "mkfifo etc/passwd"),
        ("detour", "mkfifo fifo; ln -s /missing/../fifo etc/passwd"),
    ] {
        let mut main = container(Some(&variant(ada, name, script)), IDLE);
        main["security"] = json!({"user": 7});
        start(ada, "web-0", main, None).unwrap();
        await_problem(ada, "/etc/passwd of its image");
        act(ada, "web-0", json!("kill")).unwrap();
    }
}

/// A replica can stop crun while that starts a command in it. podman then holds the container's
/// lock.
fn a_stalled_command_delays_no_other_replica(ada: &Booted) {
    let probed = |image, script: &str| {
        let probe = |delay_s, failures| {
            json!({
                "handler": {"exec": ["true"]}, "delay_s": delay_s, "period_s": 1, "timeout_s": 1, "successes": 1,
                "failures": failures,
            })
        };
        let mut main = container(Some(image), script);
        main["readiness"] = probe(0, 1);
        // This one begins during the stall, so podman does not even create its command.
        main["liveness"] = probe(5, 1000);
        json!({"containers": [main]})
    };
    start_pod(
        ada,
        "web-0",
        probed(
            "localhost/box",
            "while :; do kill -STOP -1; done 2>/dev/null",
        ),
    );
    let inspect =
        "timeout --signal KILL 3 podman inspect hopmesh_work-home-web-0.main >/dev/null; echo $?";
    wait_until("the probe stalls", PATIENCE, || {
        ada.shell(inspect).find("137")
    });

    let pull = json!({"image": "127.0.0.1:5000/box", "policy": "always", "logins": []});
    call(ada, json!({"pull": pull})).unwrap();
    start_pod(ada, "world", probed("127.0.0.1:5000/box", IDLE));
    wait_until("the other replica is ready", BEFORE_TIMEOUT, || {
        let status = status(ada, "world");
        (status["is_running"] == true && status["unready"].is_null()).then_some(())
    });
    for pod in ["web-0", "world"] {
        act(ada, pod, json!("kill")).unwrap();
        act(ada, pod, json!("remove_volumes")).unwrap();
    }
}

fn variant(ada: &Booted, name: &str, script: &str) -> String {
    let _ = ada.run(&["sh", "-ec", VARIANT, name, script]).ok();
    format!("localhost/{name}")
}

fn status(ada: &Booted, pod: &str) -> Value {
    let (all, _) = call(ada, json!("list")).unwrap();
    let found = all
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["name"] == pod);
    found.cloned().unwrap_or_default()
}
