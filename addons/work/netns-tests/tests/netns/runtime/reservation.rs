//! The file system that `work offer` reserves.

use netns_tests::{Booted, wait_until};
use serde_json::json;
use work_netns_tests::{LOOP_DEVICES, Work};

use super::{
    IDLE, IMAGE, PATIENCE, act, await_problem, await_sleepers, call, container, exec, finish,
    limit, start, with_machine,
};

const WITH_VOLUME: &str =
    "tar c -C /root/image . | podman import --change 'VOLUME /own' - localhost/own";
const RESERVATION: &str = "/var/lib/private/hopmesh-work-runner/home.ext4";
const DATA: &str = "cat /srv/data/note; wc -c </srv/data/table; readlink /srv/data/link";

#[test]
fn a_reserved_disk_caps_all_writes_and_loses_no_volume() {
    with_machine(|ada| {
        ada.shell(IMAGE);
        ada.shell(WITH_VOLUME);
        limit(ada, 1 << 30);
        start(ada, "web-0", container(None, IDLE), None).unwrap();
        let write = "cd /srv/data; echo kept >note; yes | head -c 9999999 >table; ln -s /etc link";
        assert_eq!(finish(exec(ada, write, false)).1, 0);
        assert_refused(ada, 64, "cannot mount a file");
        ada.shell(LOOP_DEVICES);
        assert_refused(ada, 64, "--withdraw");
        act(ada, "web-0", json!("kill")).unwrap();
        assert_refused(ada, 1 << 30, "can reserve");

        reserve(ada, Some(64)).unwrap();
        assert!(allocated_mib(ada) >= 64);
        let device = format!("losetup --noheadings --output DIO --associated {RESERVATION}");
        assert_eq!(ada.shell(&device).trim(), "1");
        ada.shell("fstrim /var/lib/private/hopmesh-work-runner/home");
        assert!(allocated_mib(ada) < 64);
        empty_files_stop_a_replica_before_the_inodes_run_out(ada);
        writes_are_capped(ada, None, "srv/data cache tmp var/tmp");
        writes_are_capped(ada, Some("localhost/own"), "srv/data cache tmp own .");
        assert_refused(ada, 8, "do not fit");
        it_grows_under_a_replica_or_stays_as_it_is(ada);
        reserve(ada, Some(128)).unwrap();

        volumes_never_look_empty(ada);
        reserve(ada, None).unwrap();
        let files = ada.shell("ls /var/lib/private/hopmesh-work-runner");
        assert_eq!(files, "home\n");
        assert_data_is_kept(ada);
    });
}

#[test]
fn the_default_size_takes_at_most_half_of_a_small_disk() {
    with_machine(|ada| {
        ada.shell(LOOP_DEVICES);
        // 1 GiB always stays free.
        ada.shell("mount --mkdir -t tmpfs -o size=1152M disk /var/lib/private/hopmesh-work-runner");
        let try_reserve = |may_shrink| {
            let request = json!({"bytes": 10_u64 << 30, "may_shrink": may_shrink});
            call(ada, json!({"try_reserve": request})).unwrap().0
        };

        assert!(
            try_reserve(false)["Err"]
                .to_string()
                .contains("can reserve 128 MiB")
        );
        assert_eq!(try_reserve(true), json!({"Ok": 64 << 20}));
        assert_eq!(try_reserve(true), json!({"Ok": 64 << 20}));
    });
}

/// The reservation has 16,384 inodes.
fn empty_files_stop_a_replica_before_the_inodes_run_out(ada: &Booted) {
    let offer =
        json!({"memory_bytes": 1 << 30, "millicpus": 1500, "disk_bytes": 64 << 20, "labels": {}});
    call(ada, json!({"limit": offer})).unwrap();
    let script = "cd /cache; seq 15000 | xargs touch; sleep 6666";
    start(ada, "web-0", container(None, script), None).unwrap();
    await_problem(ada, "MiB of disk");
    act(ada, "web-0", json!("kill")).unwrap();
    limit(ada, 1 << 30);
}

/// A machine in a container may lack the capability to resize a mounted file system.
fn it_grows_under_a_replica_or_stays_as_it_is(ada: &Booted) {
    start(ada, "web-0", container(None, IDLE), None).unwrap();
    let mib = if ada.shell("setpriv --dump").contains("sys_resource") {
        reserve(ada, Some(96)).unwrap();
        let size = "df --block-size=1M --output=size /var/lib/private/hopmesh-work-runner/home";
        ada.shell(&format!("[ $({size} | tail -1) -gt 64 ]"));
        96
    } else {
        assert_refused(ada, 96, "--withdraw");
        64
    };

    let length = ada.shell(&format!("stat --format %s {RESERVATION}"));
    assert_eq!(length.trim(), (mib << 20).to_string());
    assert_eq!(finish(exec(ada, DATA, false)).0, "kept\n9999999\n/etc\n");
    act(ada, "web-0", json!("kill")).unwrap();
}

/// The runner is stopped meanwhile, so only the kernel can refuse a write.
fn writes_are_capped(ada: &Booted, image: Option<&str>, places: &str) {
    start(ada, "web-0", container(image, IDLE), None).unwrap();
    let pid = await_sleepers(ada, "7777", 1);
    wait_until("the space is allocated again", PATIENCE, || {
        (allocated_mib(ada) >= 64).then_some(())
    });
    Work::signal(ada, "hopmesh-work-runner.service", "STOP");
    let uncapped = ada.shell(&format!(
        "cd /proc/{pid}/root; for place in {places}; do
            head -c 70M /dev/zero 2>&1 >$place/large | grep -q 'No space' || echo $place
            rm $place/large
        done"
    ));
    Work::signal(ada, "hopmesh-work-runner.service", "CONT");
    assert_eq!(uncapped, "");
    act(ada, "web-0", json!("kill")).unwrap();
}

/// The power fails during a change of the size, and the machine boots without loop devices.
fn volumes_never_look_empty(ada: &mut Booted) {
    ada.shell(
        "cd /var/lib/private/hopmesh-work-runner; mkdir home.new; touch home.new/reservation",
    );
    ada.power_off();
    ada.power_on();
    ada.shell("systemctl start hopmesh-work-runner.socket");
    let refusal = call(ada, json!("volumes")).unwrap_err();
    assert!(refusal.contains("cannot mount"), "{refusal}");

    ada.shell(LOOP_DEVICES);
    assert_data_is_kept(ada);
}

fn assert_data_is_kept(ada: &Booted) {
    start(ada, "web-0", container(None, IDLE), None).unwrap();
    assert_eq!(finish(exec(ada, DATA, false)).0, "kept\n9999999\n/etc\n");
    act(ada, "web-0", json!("kill")).unwrap();
}

fn allocated_mib(ada: &Booted) -> u64 {
    let size = ada.shell(&format!("du --block-size=1M {RESERVATION} | cut -f1"));
    size.trim().parse().unwrap()
}

fn assert_refused(ada: &Booted, mib: u64, reason: &str) {
    let refusal = reserve(ada, Some(mib)).unwrap_err();
    assert!(refusal.contains(reason), "{refusal}");
}

fn reserve(ada: &Booted, mib: Option<u64>) -> Result<(), String> {
    call(ada, json!({"reserve": mib.map(|mib| mib << 20)})).map(drop)
}
