//! Acknowledged messages, retained messages and wills survive outages, restarts and crashes.
#![cfg(test)]

use hub_netns_tests::Hub;
use netns_tests::{AddOn, DEADLINE, Lab, Machine, wait_until};

use super::mosquitto::{payloads, subscribe};

#[test]
fn an_outage_with_a_restart_and_a_crash_loses_no_acknowledged_message() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let [mut hub, _other] = Hub::linked([&a, &b]);
    let session = "mosquitto_sub -c -i logger -q 2 -t meter";
    b.shell(&format!("{session} -E"));
    b.unplug();
    a.shell("seq 20 | mosquitto_pub -t meter -q 2 -l");
    hub.restart_gracefully();
    a.shell("seq 21 40 | mosquitto_pub -t meter -q 2 -l");
    hub.restart();
    b.plug();
    assert_eq!(b.shell(&format!("exec {session} -C 40")), b.shell("seq 40"));
}

#[test]
fn a_retained_value_outlives_its_machine_and_a_will_follows_its_hubs_return() {
    let lab = Lab::new();
    let (server, _, laptop, _) = lab.pair();
    let [mut hub, mut other] = Hub::linked([&server, &laptop]);
    server.shell(
        "mosquitto_pub -r -q 1 -t house/door -m unlock; mosquitto_pub -r -q 1 -t house/old \
            -m config",
    );
    let await_retained = |hub: &Hub, count: u64| {
        wait_until("the copies have arrived", DEADLINE, || {
            (hub.status()["topics"]["retained"] == count).then_some(())
        });
    };
    await_retained(&other, 2);
    laptop.shell(
        "mosquitto_pub -r -q 1 -t house/door -m lock; mosquitto_pub -r -q 1 -t house/old -n",
    );
    await_retained(&hub, 1);
    // The SUBACK at the server follows the laptop's messages, and thus the server's commit.
    drop(subscribe(&server, "-t barrier"));
    other.kill();
    hub.restart();
    assert_eq!(payloads(subscribe(&server, "-t 'house/#' -C 1")), ["lock"]);

    server.shell("mosquitto_sub -c -i watcher -q 1 -t sensor -E");
    other.restart();
    other.await_links(1);
    let sensor = subscribe(&laptop, "-t none --will-topic sensor --will-payload gone");
    other.kill();
    drop(sensor);
    other.restart();
    assert_eq!(
        server.shell("exec mosquitto_sub -c -i watcher -q 1 -t sensor -C 1"),
        "gone\n"
    );
}

#[test]
fn a_message_is_not_acknowledged_if_the_disk_fails() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let hub = AddOn::start(&a, &[], &["hub", "run"]);
    a.shell("mosquitto_sub -c -i logger -q 1 -t meter -E; mosquitto_pub -q 1 -t meter -m stored");
    let pid = hub.process.pid().to_string();
    let faults = a.start(&[
        "strace",
        "-f",
        "-e",
        "trace=fdatasync",
        "-e",
        "inject=fdatasync:error=EIO",
        "-p",
        &pid,
    ]);
    assert!(
        faults
            .wait_stderr(DEADLINE, |log| log.find("attached"))
            .is_some(),
        "{}",
        faults.stderr()
    );
    let published = a.run(&[
        "mosquitto_pub",
        "-d",
        "-q",
        "1",
        "-t",
        "meter",
        "-m",
        "lost",
    ]);
    assert!(
        published.code != Some(0) && !published.stdout.contains("PUBACK"),
        "{published:?}"
    );
    let advice = hub
        .process
        .wait_stderr(DEADLINE, |log| log.find("check the free space"));
    assert!(advice.is_some(), "{}", hub.process.stderr());
    drop(faults.done(DEADLINE));

    let _hub = Hub::start(&a);
    assert_eq!(
        a.shell("exec mosquitto_sub -c -i logger -q 1 -t meter -C 1"),
        "stored\n"
    );
}

/// Starts a node and a hub with a disk of this size. The topics `bulk` and `other` each get an
/// absent subscriber.
fn start_on_disk(machine: &Machine, mebibytes: u32) -> AddOn<'_> {
    machine.up();
    // The arguments are `hopmesh --state-dir DIRECTORY …`.
    const MOUNT: &str = r#"mkdir -p "$2/hub" && mount -t tmpfs -o size=8m,mode=700 none "$2/hub" && exec "$0" "$@""#;
    let hub = AddOn::start(
        machine,
        &["unshare", "--mount", "sh", "-c", MOUNT],
        &["hub", "run"],
    );
    let resize = format!(
        "mount -o remount,size={mebibytes}m {}/hub",
        machine.state_dir().display()
    );
    machine.shell(&format!(
        "nsenter --mount --target {} {resize}",
        hub.process.pid()
    ));
    machine.shell("for topic in bulk other; do mosquitto_sub -c -i $topic -q 1 -t $topic -E; done");
    hub
}

fn statistic(machine: &Machine, name: &str) -> u64 {
    machine.json(&["hub", "status"])["topics"][name]
        .as_u64()
        .unwrap_or(0)
}

/// Publishes messages of 17 kB, and returns how many of them the hub has kept.
fn publish(machine: &Machine, topic: &str, count: u64) -> u64 {
    let dropped = || statistic(machine, "dropped_disk_limit");
    let before = dropped();
    machine.shell(&format!(
        "head -c 17000 /dev/zero | mosquitto_pub -t {topic} -q 1 -s --repeat {count}"
    ));
    count - (dropped() - before)
}

/// Receives this number of messages from `bulk`, until only `rest` bytes are queued. With `-C`,
/// mosquitto would exit before its last acknowledgements have arrived.
fn drain(machine: &Machine, count: u64, rest: u64) {
    let subscriber = machine.start(&[
        "mosquitto_sub",
        "-c",
        "-i",
        "bulk",
        "-q",
        "1",
        "-t",
        "bulk",
        "-F",
        "%l",
    ]);
    wait_until("the queue is empty", DEADLINE, || {
        let received = subscriber.stdout().lines().count() as u64;
        (received == count && statistic(machine, "queued_bytes") == rest).then_some(())
    });
    drop(subscriber);
    wait_until("the subscriber is gone", DEADLINE, || {
        (statistic(machine, "clients") == 0).then_some(())
    });
}

#[test]
fn a_small_disk_limits_the_queues_and_lets_them_drain() {
    // The third store keeps a second long queue.
    for (size, other) in [(6, 0), (10, 0), (12, 80)] {
        let lab = Lab::new();
        let a = lab.machine("a");
        let hub = start_on_disk(&a, size);
        if other > 0 {
            assert_eq!(publish(&a, "other", other), other);
        }
        let rest = statistic(&a, "queued_bytes");
        let kept = [(); 3].map(|()| {
            let kept = publish(&a, "bulk", 400);
            drain(&a, kept, rest);
            kept
        });
        let enough = 20.max(kept[0] * 3 / 4)..400;
        assert!(
            kept.iter().all(|count| enough.contains(count)),
            "{size} MiB: {kept:?}"
        );
        assert!(hub.process.stderr().contains("free disk space"));
    }
}
