//! Booted machines with a node and the agent of `hopmesh-work`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use netns_tests::debian::{self, debian};
use netns_tests::{Booted, Machine, package, wait_until};
use serde_json::Value;

/// Creates the loop devices that systemd-nspawn omits.
pub const LOOP_DEVICES: &str =
    "mknod /dev/loop-control c 10 237; for n in $(seq 0 63); do mknod /dev/loop$n b 7 $n; done";

/// Time until an agent answers, on a busy machine.
const READY: Duration = Duration::from_secs(90);
/// Time for one step on a busy machine.
const PATIENCE: Duration = Duration::from_secs(150);
/// Pause between two attempts, each of which starts several processes.
const POLL: Duration = Duration::from_millis(500);
/// The access policy. Without it, only the admin may deploy and host.
const POLICY: &str = "default = 'allow'\n[[allow]]\nfrom = 'node:*'\nto = ['deploy:*', 'host:*']\n";
/// Does the work of the maintainer scripts, and permits settings in network namespaces.
const SETUP: &str = "systemd-sysusers; systemd-tmpfiles --create --prefix=/run --prefix=/var/lib
mount --bind /proc/sys/net /proc/sys/net && mount -o remount,bind,rw /proc/sys/net";
/// nspawn mounts the controllers read-only, forbids keyrings and higher limits, and covers parts of
/// `/proc`. A user namespace may mount `/proc` only if a complete one exists. Overlays do not nest.
const NESTED: &str = r#"set -e; findmnt --list --noheadings --types cgroup --output TARGET | xargs -r -n1 mount -o remount,bind,rw
mount --mkdir -t proc proc /run/proc; mount --mkdir -t tmpfs images /var/lib/containers
printf '[containers]\nkeyring=false\ndefault_ulimits=["nofile=1024:1024","nproc=1024:1024"]' >/etc/containers/containers.conf
install -Dm644 /dev/stdin /etc/systemd/system/hopmesh-work-podman.service.d/nested.conf <<END
[Service]
ExecStartPre=sh -c 'cat /run/hopmesh-work-runner/containers.conf /etc/containers/containers.conf >/run/nested.conf'
Environment=CONTAINERS_CONF=/run/nested.conf
END
systemctl daemon-reexec"#;

/// Sets up such machines, in a [`netns_tests::Lab`] or behind the routers of an
/// [`netns_tests::Internet`].
///
/// All functions panic on failure. The [`Machine`]s must outlive the result.
pub struct Work;

impl Work {
    /// [`Self::boot`], [`Self::join`] and [`Self::offer`] on all machines. The first is the admin,
    /// and must be reachable.
    #[must_use]
    pub fn start<const N: usize>(machines: [&Machine; N]) -> [Booted; N] {
        let booted = Self::boot(machines, &["hopmesh", "hopmesh-work"]);
        Self::join(&booted, None);
        Self::each(&booted, |machine| {
            Self::offer(machine, "--memory 4G --cpus 4")
        });
        booted
    }

    /// Boots all machines at once, with the files and users of these packages.
    #[must_use]
    pub fn boot<const N: usize>(machines: [&Machine; N], packages: &[&str]) -> [Booted; N] {
        Self::launch(machines, packages, false)
    }

    /// Boots a machine that enforces limits and can run podman, even if the host has cgroups v1.
    #[must_use]
    pub fn boot_with_controllers(machine: &Machine, packages: &[&str]) -> Booted {
        let [booted] = Self::launch([machine], packages, true);
        booted.shell(NESTED);
        booted
    }

    fn launch<const N: usize>(
        machines: [&Machine; N],
        packages: &[&str],
        has_controllers: bool,
    ) -> [Booted; N] {
        let [workloads, debian] = [workloads(), debian()];
        let folder: &Path = machines[0].folder();
        let layer = folder.with_extension("layer");
        std::fs::create_dir_all(&layer).expect("the lab's folder is ours");
        for name in packages {
            package::extract(name, &layer);
        }
        let booted = machines.map(|machine| {
            Booted::launch(machine, &[&layer, &workloads, &debian], has_controllers)
        });
        for machine in &booted {
            machine.await_boot();
            machine.shell(SETUP);
        }
        booted
    }

    /// Joins the network of `admin`, or one that the first machine creates. Lets all machines
    /// deploy and host, and enables the agents, and the hubs if installed.
    pub fn join(machines: &[Booted], admin: Option<&Machine>) {
        for (index, machine) in machines.iter().enumerate() {
            let command = match admin {
                Some(admin) => format!("join {}", admin.invite(&[])),
                None if index == 0 => "up".to_owned(),
                None => {
                    let reply: Value = machines[0]
                        .shell("hopmesh invite --json")
                        .parse()
                        .expect("the output must be JSON");
                    format!(
                        "join {}",
                        reply["invite"]
                            .as_str()
                            .expect("the reply must have an invite")
                    )
                }
            };
            machine.shell(&format!("hopmesh {command} --machine-name $(hostname)"));
            // Later machines get the policy with their credentials.
            match admin {
                _ if index > 0 => {}
                Some(admin) => Self::allow_all(admin),
                None => drop(machine.shell(&format!("echo \"{POLICY}\" | hopmesh policy set -"))),
            }
        }
        Self::each(machines, |machine| {
            machine.shell(
                "units=\"hopmesh-work@home $([ ! -e /usr/bin/hopmesh-hub ] || echo hopmesh-hub@home)\"
                systemctl enable --no-reload $units && systemctl start $units",
            );
            wait_until("the agent answers", READY, || {
                machine
                    .run(&["hopmesh", "work", "list"])
                    .code
                    .filter(|code| *code == 0)
            });
        });
    }

    /// Lets all nodes deploy and host.
    pub fn allow_all(admin: &Machine) {
        let _ = admin
            .launch(&[], &["policy", "set", "-"], Some(POLICY.as_bytes()))
            .done(READY)
            .ok();
    }

    /// Runs `hopmesh work offer` with these options.
    pub fn offer(machine: &Booted, options: &str) {
        machine.shell(&format!("hopmesh work offer {options}"));
    }

    /// Sends a signal such as `KILL` or `STOP` to the units that match. A pod's are
    /// `hopmesh_work-home-POD.*.service`.
    pub fn signal(machine: &Booted, units: &str, signal: &str) {
        machine.shell(&format!("systemctl kill --signal {signal} '{units}'"));
    }

    /// Runs `work` for all machines at once.
    pub fn each(machines: &[Booted], work: impl Fn(&Booted) + Sync) {
        std::thread::scope(|scope| {
            machines
                .iter()
                .for_each(|machine| drop(scope.spawn(|| work(machine))))
        });
    }
}

/// Returns a layer for the Debian tree with Python, etcd, Patroni, PostgreSQL, podman and BusyBox.
#[must_use]
pub fn workloads() -> PathBuf {
    debian::layer("workloads", include_str!("workloads.sh"))
}

/// Repeats a line of shell until its output or its error contains `expected`, and returns that.
///
/// # Panics
/// If that does not happen within the time for one step on a busy machine.
pub fn prints(machine: &Booted, line: &str, expected: &str) -> String {
    let began = Instant::now();
    loop {
        let output = machine.shell(&format!("exec 2>&1; {line}; true"));
        if output.contains(expected) {
            println!("after {:.1?}: {line}\n{output}", began.elapsed());
            return output;
        }
        let list = || machine.shell("hopmesh work list --wide");
        assert!(
            began.elapsed() < PATIENCE,
            "`{line}` must print {expected:?}, but prints:\n{output}\n{}",
            list()
        );
        std::thread::sleep(POLL);
    }
}
