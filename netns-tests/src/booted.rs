//! A complete Debian system that boots on a machine's network: systemd-nspawn with a tree that debootstrap has created.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::process::Signal;

use crate::{Done, Machine, Process, wait_until};

/// Packages in the tree, in addition to a minimal Debian.
const PACKAGES: &str = "curl,dbus,dnsmasq,iproute2,libnss-resolve,libpam-systemd,nftables,nginx-light,polkitd,systemd,systemd-resolved,\
    systemd-sysv";
/// Services of these packages that are disabled. Tests start them if they need them.
const OFF: [&str; 2] = ["dnsmasq", "nginx"];
/// The Debian release that our packages are built for.
const RELEASE: &str = "bookworm";
/// The folder of the trees, relative to this crate.
const FOLDER: &str = "../target/debian";
/// Timeout for a boot, on a machine that is also compiling.
const BOOT: Duration = Duration::from_secs(60);
/// Timeout for a command. Installing packages takes longest.
const COMMAND: Duration = Duration::from_secs(120);
/// Runs its arguments in the separate control group `$0`, with cgroups v1 or v2. Two systemds in one group would stop
/// each other's units.
const APART: &str = r#"for top in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
    [ ! -e "$top/cgroup.procs" ] || { mkdir -p "$top/$0" && echo $$ > "$top/$0/cgroup.procs"; } || exit 1
done; exec "$@""#;
/// Removes those control groups.
const APART_NO_MORE: &str = r#"for top in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
    [ ! -e "$top/$0" ] || find "$top/$0" -depth -type d -exec rmdir {} +
done"#;
/// The complete environment of a command.
const ENVIRONMENT: [&str; 4] =
    ["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive"];

/// Returns the tree that booted machines copy. It is created once per checkout, which takes a minute.
///
/// # Errors
/// Returns the reason if this machine cannot create it.
pub fn debian() -> Result<PathBuf, String> {
    static MAKING: Mutex<()> = Mutex::new(());
    let _alone = MAKING.lock().unwrap_or_else(PoisonError::into_inner);
    let tree = Path::new(env!("CARGO_MANIFEST_DIR")).join(FOLDER).join(RELEASE);
    // This list is written last. If it is missing or different, the tree is built again.
    let content = tree.with_extension("packages");
    if fs::read_to_string(&content).is_ok_and(|packages| packages == PACKAGES) {
        return Ok(tree);
    }
    let part = tree.with_extension("part");
    let failed = |error: std::io::Error| format!("cannot use {}: {error}", part.display());
    match fs::remove_dir_all(&part) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        Err(_) | Ok(()) => fs::create_dir_all(&part).map_err(failed)?,
    }
    let mut make = Command::new("debootstrap");
    make.args(["--variant=minbase", &format!("--include={PACKAGES}"), RELEASE]).arg(&part);
    let made = make.output().map_err(|error| format!("cannot run debootstrap: {error}"))?;
    if !made.status.success() {
        let said = String::from_utf8_lossy(&made.stdout);
        return Err(format!("debootstrap failed: {}", said.lines().last().unwrap_or_default()));
    }
    // nspawn makes the device accessible to root only, but Debian's default mode permits all users.
    fs::write(part.join("etc/tmpfiles.d/tun.conf"), "z /dev/net/tun 0666\n").map_err(failed)?;
    fs::write(part.join("etc/machine-id"), "").map_err(failed)?;
    let disabled = Command::new("systemctl").arg("--root").arg(&part).arg("disable").args(OFF).output();
    if !disabled.is_ok_and(|output| output.status.success()) {
        return Err("services of the new Debian cannot be disabled".to_owned());
    }
    if tree.exists() {
        fs::remove_dir_all(&tree).map_err(failed)?;
    }
    fs::rename(&part, &tree).and_then(|()| fs::write(content, PACKAGES)).map_err(failed)?;
    Ok(tree)
}

/// A Debian system that has booted on the network of a [`Machine`]. It uses nothing else of that machine.
pub struct Booted {
    tree: PathBuf,
    /// Its control group.
    group: String,
    /// The command that boots it.
    words: [OsString; 16],
    process: Process,
}

impl Booted {
    /// Boots a copy of the tree `debian`.
    ///
    /// # Panics
    /// If it does not boot.
    #[must_use]
    pub fn start(machine: &Machine, debian: &Path) -> Self {
        let tree = machine.folder().join("root");
        let copied = Command::new("cp").arg("--archive").arg(debian).arg(&tree).status();
        assert!(copied.is_ok_and(|status| status.success()), "the lab's folder has room for a Debian");
        fs::write(tree.join("etc/hostname"), machine.name()).expect("the copy is ours");
        let words = [
            "sh".to_owned(),
            "-c".to_owned(),
            APART.to_owned(),
            machine.namespace().to_owned(),
            "systemd-nspawn".to_owned(),
            "--quiet".to_owned(),
            "--boot".to_owned(),
            format!("--directory={}", tree.display()),
            format!("--machine={}", machine.namespace()),
            format!("--hostname={}", machine.name()),
            format!("--network-namespace-path=/run/netns/{}", machine.namespace()),
            // Do not use machined or a separate unit, because the host may not run systemd.
            "--register=no".to_owned(),
            "--keep-unit".to_owned(),
            "--capability=CAP_NET_ADMIN".to_owned(),
            "--bind=/dev/net/tun".to_owned(),
            "--resolv-conf=off".to_owned(),
        ]
        .map(OsString::from);
        let booted = Self {
            tree,
            group: machine.namespace().to_owned(),
            process: Process::start(&words, None),
            words,
        };
        booted.await_boot();
        booted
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
        self.try_run(words).unwrap_or_else(|| panic!("{} is not running", self.tree.display()))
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
        fs::copy(file, self.tree.join(to)).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// The process ID of the system's init, a grandchild of this process. `None` between two boots.
    fn leader(&self) -> Option<String> {
        let pid = self.process.pid();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
        children.split_whitespace().next().map(str::to_owned)
    }

    fn try_run(&self, words: &[&str]) -> Option<Done> {
        let enter = ["nsenter", "--target", &self.leader()?];
        let spaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--root", "--wd"];
        let parts: [&[&str]; 5] = [&enter, &spaces, &["env", "--ignore-environment"], &ENVIRONMENT, words];
        let words: Vec<OsString> = parts.concat().into_iter().map(OsString::from).collect();
        Some(Process::start(&words, None).done(COMMAND))
    }
}

impl Drop for Booted {
    /// Shuts the system down, because killing it would leave mounts behind.
    fn drop(&mut self) {
        let journal = ["journalctl", "--no-pager", "--lines=60", "--unit=hopmesh*"];
        if let Some(done) = std::thread::panicking().then(|| self.try_run(&journal)).flatten() {
            eprintln!("{}", done.stdout);
        }
        self.process.signal(Signal::TERM);
        let _ended = crate::wait_for(BOOT, || (!self.process.runs()).then_some(()));
        let _removed = Command::new("sh").args(["-c", APART_NO_MORE, &self.group]).status();
    }
}
