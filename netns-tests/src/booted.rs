//! A complete Debian system that boots on a machine's network: systemd-nspawn with a tree that
//! mmdebstrap has created.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::debian::{debian, desktop};
use crate::{Done, Machine, Process, wait_until};

/// Timeout for a boot, on a machine that is also compiling.
const BOOT: Duration = Duration::from_secs(60);
/// Timeout for a command. Building images takes longest: over two minutes on a busy machine.
const COMMAND: Duration = Duration::from_secs(360);
/// Runs its arguments in the separate control group `$0`, with cgroups v1 or v2. Two systemds in
/// one group would stop each other's units.
const IN_OWN_CGROUP: &str = r#"for top in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
    [ ! -e "$top/cgroup.procs" ] || { mkdir -p "$top/$0" && echo $$ > "$top/$0/cgroup.procs"; } || exit 1
done; exec "$@""#;
/// Like the script above, for the controllers of cgroups v1. The new groups are nested in the
/// current ones, whose limits still apply.
const CONTROLLERS: &str = r#"grep '^[0-9]*:[a-z_,]\+:' /proc/self/cgroup | while IFS=: read -r _ top own; do
    cd "/sys/fs/cgroup/$top$own" && mkdir -p "$0"
    [ "$top" != cpuset ] || cp cpuset.cpus cpuset.mems "$0"
    echo $$ > "$0/cgroup.procs"
done; exec "$@""#;
/// Removes those control groups.
const REMOVE_CGROUPS: &str =
    r#"find /sys/fs/cgroup -depth -type d '(' -name "$0" -o -path "*/$0/*" ')' -delete"#;
/// Runs its arguments with the layers `$1` mounted at `$0`. Copies the layers if the file system
/// does not support overlays.
const LAYERED: &str = r#"mkdir -p "$0" "$0.work"
[ -e "$0/usr" ] || mount -t overlay -o "lowerdir=$1,upperdir=$0.upper,workdir=$0.work" root "$0" ||
    echo "$0.upper:$1" | tr : '\n' | tac | xargs -I{} cp --archive {}/. "$0"
shift; exec "$@""#;
/// The complete environment of a command.
const ENVIRONMENT: [&str; 4] = [
    "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME=/root",
    "LANG=C.UTF-8",
    "DEBIAN_FRONTEND=noninteractive",
];

/// A Debian system that has booted on the network of a [`Machine`]. It uses nothing else of that
/// machine.
pub struct Booted {
    tree: PathBuf,
    /// Its control group.
    group: String,
    /// The command that boots it.
    words: Vec<OsString>,
    process: Process,
}

impl Booted {
    /// Boots a copy of the Debian tree.
    ///
    /// # Panics
    /// If it does not boot.
    #[must_use]
    pub fn start(machine: &Machine) -> Self {
        Self::boot(machine, &[&debian()])
    }

    /// Like [`Self::start`], with SSH, WireGuard, and the user `ada`, who may use sudo and log in
    /// on all such machines.
    #[must_use]
    pub fn desktop(machine: &Machine) -> Self {
        Self::boot(machine, &[&desktop(), &debian()])
    }

    /// Boots from [layers](crate::debian), the top one first.
    #[must_use]
    pub fn boot(machine: &Machine, layers: &[&Path]) -> Self {
        let booted = Self::launch(machine, layers, false);
        booted.await_boot();
        booted
    }

    /// Starts to boot from layers, the top one first. The machine ends with the calling thread.
    ///
    /// One that `runs_containers` gets the controllers of cgroups. Its `/var/lib/private` is a
    /// folder of the host, because an overlay cannot hold the changes of another one.
    ///
    /// # Panics
    /// If the machine's folder cannot be written.
    #[must_use]
    pub fn launch(machine: &Machine, layers: &[&Path], runs_containers: bool) -> Self {
        let tree = machine.folder().join("root");
        let etc = machine.folder().join("root.upper/etc");
        let named =
            fs::create_dir_all(&etc).and_then(|()| fs::write(etc.join("hostname"), machine.name()));
        named.expect("the lab's folder is ours");
        let layers = std::env::join_paths(layers).expect("the paths have no colon");
        let layered = ["unshare", "--mount", "sh", "-ec", LAYERED].map(OsString::from);
        let words = [
            "sh".to_owned(),
            "-c".to_owned(),
            IN_OWN_CGROUP.to_owned(),
            machine.namespace().to_owned(),
            "systemd-nspawn".to_owned(),
            "--quiet".to_owned(),
            "--boot".to_owned(),
            format!("--directory={}", tree.display()),
            format!("--machine={}", machine.namespace()),
            format!("--hostname={}", machine.name()),
            format!(
                "--network-namespace-path=/run/netns/{}",
                machine.namespace()
            ),
            // Do not use machined or a separate unit, because the host may not run systemd.
            "--register=no".to_owned(),
            "--keep-unit".to_owned(),
            "--capability=CAP_NET_ADMIN".to_owned(),
            "--bind=/dev/net/tun".to_owned(),
            "--resolv-conf=off".to_owned(),
        ]
        .map(OsString::from);
        let controllers = ["sh", "-ec", CONTROLLERS, machine.namespace()].map(OsString::from);
        let private = machine.folder().join("private");
        let bind = [
            format!("--bind={}:/var/lib/private", private.display()).into(),
            "--system-call-filter=@keyring bpf".into(),
        ];
        let (controllers, bind) = if runs_containers {
            let created = DirBuilder::new().mode(0o700).create(&private);
            created.expect("the lab's folder is ours");
            (&controllers[..], &bind[..])
        } else {
            (&[][..], &[][..])
        };
        let words = [
            controllers,
            &layered,
            &[tree.clone().into(), layers],
            &words,
            bind,
        ]
        .concat();
        Self {
            tree,
            group: machine.namespace().to_owned(),
            process: Process::start(&words, None),
            words,
        }
    }

    /// Waits until systemd has started all units.
    ///
    /// # Panics
    /// If that takes longer than 60 seconds.
    pub fn await_boot(&self) {
        let is_up = || {
            let state = self.try_run(&["systemctl", "is-system-running"])?.stdout;
            matches!(state.trim(), "running" | "degraded").then_some(())
        };
        wait_until(&format!("{} has booted", self.tree.display()), BOOT, is_up);
    }

    /// Reboots the system.
    ///
    /// # Panics
    /// If it does not stop or does not boot.
    pub fn reboot(&mut self) {
        let _ = self.run(&["systemctl", "--no-block", "reboot"]).ok();
        self.power_on();
    }

    /// Kills all processes at once, like a power failure. Unlike that, it loses no cached writes.
    ///
    /// # Panics
    /// If the system is not running.
    pub fn power_off(&self) {
        let init = self
            .leader()
            .and_then(|pid| Pid::from_raw(pid.parse().ok()?))
            .expect("the system must be running");
        kill_process(init, Signal::KILL).expect("the test must be able to kill init");
        wait_until("the system is off", BOOT, || {
            self.leader().is_none().then_some(())
        });
    }

    /// Boots the system again after [`Self::power_off`].
    ///
    /// # Panics
    /// If it does not stop or does not boot.
    pub fn power_on(&mut self) {
        // With `--keep-unit`, systemd-nspawn exits and expects its unit to start it again.
        let down = crate::wait_for(BOOT, || (!self.process.runs()).then_some(()));
        assert!(down.is_some(), "{} did not shut down", self.tree.display());
        self.process = Process::start(&self.words, None);
        self.await_boot();
    }

    /// Runs a command in the system and waits for its end.
    ///
    /// # Panics
    /// If the system is not running.
    #[must_use]
    pub fn run(&self, words: &[&str]) -> Done {
        self.try_run(words)
            .unwrap_or_else(|| panic!("{} is not running", self.tree.display()))
    }

    /// Runs a line of shell in the system and returns its output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn shell(&self, line: &str) -> String {
        self.run(&["sh", "-c", line]).ok()
    }

    /// Copies a file into the system.
    ///
    /// # Panics
    /// If it cannot be copied.
    pub fn put(&self, file: &Path, to: &str) {
        fs::copy(file, self.path(to)).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// The path on the host of a file in the running system.
    ///
    /// # Panics
    /// If the system is not running.
    #[must_use]
    pub fn path(&self, inside: &str) -> PathBuf {
        format!(
            "/proc/{}/root/{inside}",
            self.leader().expect("the system must be running")
        )
        .into()
    }

    /// The process ID of the system's init, a grandchild of this process. `None` between two boots.
    fn leader(&self) -> Option<String> {
        let pid = self.process.pid();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
        let is_init = |pid: &&str| {
            fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"systemd\n")
        };
        children.split_whitespace().find(is_init).map(str::to_owned)
    }

    fn try_run(&self, words: &[&str]) -> Option<Done> {
        Some(self.spawn(words)?.done(COMMAND))
    }

    /// Starts a command in the system, if that runs.
    #[must_use]
    pub fn spawn(&self, words: &[&str]) -> Option<Process> {
        let enter = ["nsenter", "--target", &self.leader()?];
        let spaces = [
            "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--root", "--wd",
        ];
        let parts: [&[&str]; 5] = [
            &enter,
            &spaces,
            &["env", "--ignore-environment"],
            &ENVIRONMENT,
            words,
        ];
        let words: Vec<OsString> = parts.concat().into_iter().map(OsString::from).collect();
        Some(Process::start(&words, None))
    }
}

impl Drop for Booted {
    /// Shuts the system down, because killing it would leave mounts behind.
    fn drop(&mut self) {
        let journal = ["journalctl", "--no-pager", "--lines=60", "--unit=hopmesh*"];
        if let Some(done) = std::thread::panicking()
            .then(|| self.try_run(&journal))
            .flatten()
        {
            eprintln!("{}", done.stdout);
        }
        self.process.signal(Signal::TERM);
        let _ended = crate::wait_for(BOOT, || (!self.process.runs()).then_some(()));
        let _removed = Command::new("sh")
            .args(["-c", REMOVE_CGROUPS, &self.group])
            .status();
    }
}
