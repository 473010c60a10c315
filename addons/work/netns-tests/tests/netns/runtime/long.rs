//! The runner on an emulated computer with cgroup v2. Booted machines have the cgroups of their
//! host.

use netns_tests::{EMULATED_DEADLINE, Emulated, Lab, Running, wait_until};
use serde_json::{Value, json};
use work_netns_tests::workloads;

use super::{IMAGE, container};

/// Sends the request in its argument to the runner, and prints the reply.
const CLIENT: &str = "import socket, struct, sys; s = socket.socket(1); \
    s.connect('/run/hopmesh-work-runner.socket'); r = sys.argv[1].encode(); \
    s.sendall(struct.pack('>I', len(r)) + r); print(s.makefile('rb').read()[4:].decode())";

#[test]
fn emulated_cgroup_v2_enforces_the_limits_and_a_power_cut_leaves_no_container() {
    let lab = Lab::new();
    let computer = Emulated::debian(lab.machine("ada"), workloads(), "hopmesh-work");
    let ada = boot(&computer);
    assert_eq!(ada.shell("stat -fc %T /sys/fs/cgroup"), "cgroup2fs\n");
    ada.shell(&IMAGE.replace('\n', " "));
    call(
        &ada,
        json!({"limit": {"memory_bytes": 96 << 20, "millicpus": 900, "labels": {}}}),
    );
    for image in [None, Some("localhost/box")] {
        // Each size is allocated at once: within both limits, above the container's, and above the
        // offer's.
        for (limit_mib, size_mib, code) in [(48, 16, 0), (48, 64, 137), (0, 64, 0), (512, 128, 137)]
        {
            let mut main = container(
                image,
                &format!("exec dd if=/dev/zero of=/dev/null bs={size_mib}M count=1"),
            );
            main["memory_bytes"] = (limit_mib << 20).into();
            start(&ada, main);
            let ended = wait_until("the job ends", EMULATED_DEADLINE, || {
                call(&ada, json!("list"))[0]["exit_code"].as_u64()
            });
            assert_eq!(
                ended,
                code,
                "{image:?} with {size_mib} of {limit_mib} MiB: {}",
                call(&ada, json!("list"))
            );
        }
        the_processor_is_throttled(&ada, image);
    }

    ada.shell("sync");
    drop(ada);
    let ada = boot(&computer);
    assert_ne!(ada.shell("podman ps --all --quiet"), "");
    call(&ada, json!("list"));
    wait_until("podman has no container", EMULATED_DEADLINE, || {
        ada.shell("podman ps --all --quiet")
            .is_empty()
            .then_some(())
    });
}

fn the_processor_is_throttled(ada: &Running, image: Option<&str>) {
    let offer = "/sys/fs/cgroup/hopmesh_work.slice/hopmesh_work-home.slice";
    for (millicpus, quota) in [(4000, 90_000), (200, 20_000)] {
        let mut main = container(image, "while true; do true; done");
        main["millicpus"] = millicpus.into();
        start(ada, main);
        let counters = format!(
            "find {offer} -name cpu.max | xargs grep -l '^{quota} 100000' | sed s/max$/stat/ | \
             xargs -r grep -h nr_throttled"
        );
        let before = ada.shell(&counters);
        assert_ne!(before, "", "a group must have the quota {quota}");
        wait_until("the kernel throttles the group", EMULATED_DEADLINE, || {
            (ada.shell(&counters) != before).then_some(())
        });
    }
}

fn boot(computer: &Emulated) -> Running {
    let ada = computer.boot();
    ada.shell("exec switch_root /disk /sbin/init");
    ada.shell("systemd-sysusers; systemctl start hopmesh-work-runner.socket");
    ada
}

fn start(ada: &Running, main: Value) {
    call(
        ada,
        json!({"pod": ["web-0", {"connect": {"addresses": ["10.9.0.1"], "mtu": 1280, "routes": []}}]}),
    );
    call(
        ada,
        json!({"pod": ["web-0", {"start": {"containers": [main], "restart": "never", "stop_grace_s": 0}}]}),
    );
}

fn call(ada: &Running, request: Value) -> Value {
    let reply = ada.shell(&format!(
        "python3 -Sc \"{CLIENT}\" '{}'",
        json!(["home", request])
    ));
    reply
        .parse::<Value>()
        .unwrap()
        .get("Ok")
        .unwrap_or_else(|| panic!("{reply}"))
        .clone()
}
