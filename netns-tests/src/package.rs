//! Our Debian packages on a [`Booted`] machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cache::{once, run};
use crate::{Booted, DEADLINE, Machine, Process, hopmesh, wait_until};

/// Everything that the package or a node could leave on a host. Each line of shell prints one kind.
pub const HOST: [&str; 10] = [
    "ip -brief address",
    "ip route show table all; ip -6 route show table all; ip rule",
    "nft list ruleset",
    "cat /proc/sys/net/ipv4/ip_forward; grep . /proc/sys/net/ipv4/conf/*/forwarding",
    "find /proc -maxdepth 2 -name exe -lname '*/hopmesh*' -printf '%l\\n' 2>/dev/null | sort",
    "ls -l /etc/resolv.conf; cat /etc/resolv.conf; resolvectl domain; resolvectl dns",
    "cat /etc/passwd /etc/group",
    "find /etc /usr /var/lib /run -name '*hopmesh*' | sort",
    "ls /etc/systemd/system /etc/systemd/system/*.wants; systemctl list-units --all --plain \
     --no-legend 'hopmesh*'",
    "ss --no-header --tcp --udp --listening --numeric | sort",
];

/// The names of all packages: that of the node, and then one for each add-on.
pub fn all() -> Vec<String> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../addons");
    let entries = fs::read_dir(folder)
        .expect("the repository is readable")
        .flatten();
    let add_ons = entries.filter(|entry| entry.path().join("packaging").is_dir());

    let mut names = vec!["hopmesh".to_owned()];
    names.extend(add_ons.map(|entry| format!("hopmesh-{}", entry.file_name().display())));
    names.sort();
    names
}

/// The state of the host, with one text for each entry of [`HOST`].
pub fn snapshot(machine: &Booted) -> Vec<String> {
    HOST.iter().map(|line| machine.shell(line)).collect()
}

/// Builds a package from the binaries under test, once per run of the tests, and returns its path.
pub fn build(package: &str) -> PathBuf {
    // nextest runs each test in its own process.
    let this_run =
        std::env::var("NEXTEST_RUN_ID").unwrap_or_else(|_| std::process::id().to_string());
    let folder = once(&format!("package-{package}"), &this_run, |folder| {
        let mut build = Command::new(hopmesh().with_file_name("xtask"));
        build.args(["deb", package, "--binary"]).arg(hopmesh());
        // A good compression of a debug binary takes a minute.
        build
            .arg("--output")
            .arg(folder)
            .env("DPKG_DEB_COMPRESSOR_TYPE", "none");
        run(&mut build)?;
        fs::remove_dir_all(folder.join(package))
    });
    let folder = folder.unwrap_or_else(|why| panic!("{why}"));
    let file = fs::read_dir(folder)
        .ok()
        .and_then(|mut files| files.next()?.ok());
    file.expect("`xtask deb` has created the package").path()
}

/// Builds a package, and extracts its files into a folder.
pub fn extract(package: &str, folder: &Path) {
    let file = build(package);
    run(Command::new("dpkg-deb")
        .arg("--extract")
        .arg(file)
        .arg(folder))
    .expect("the package is valid");
}

/// Installs a package, including downgrades.
pub fn install(machine: &Booted, package: &str) {
    machine.shell(&format!(
        "apt-get install --yes --no-install-recommends --allow-downgrades /root/{package}"
    ));
}

/// Makes a signed release the only source of packages of `booted`, which runs on `machine`. Returns
/// its web server.
pub fn add_repository(booted: &Booted, machine: &Machine, release: &Path) -> Process {
    const URL: &str = "http://127.0.0.1:8090";
    const KEY: &str = "/etc/apt/keyrings/hopmesh.gpg";
    let server = machine.start(&[
        "busybox",
        "httpd",
        "-f",
        "-p",
        "8090",
        "-h",
        &release.to_string_lossy(),
    ]);
    wait_until("the repository serves its key", DEADLINE, || {
        let fetched = booted.run(&[
            "curl",
            "--fail",
            "--output",
            KEY,
            &format!("{URL}/hopmesh.gpg"),
        ]);
        (fetched.code == Some(0)).then_some(())
    });
    booted.shell(&format!(
        "echo 'deb [signed-by={KEY}] {URL} ./' >/etc/apt/sources.list"
    ));
    booted.shell("apt-get update --error-on=any");
    server
}

/// Compares a machine with its snapshot from before a package was installed. Only the package's
/// user and its state may remain.
pub fn only_the_user_is_left(machine: &Booted, before: &[String], user: &str) {
    for ((line, before), after) in HOST.iter().zip(before).zip(&snapshot(machine)) {
        let left: Vec<&str> = after
            .lines()
            .filter(|line| !before.lines().any(|l| l == *line))
            .collect();
        let lost: Vec<&str> = before
            .lines()
            .filter(|line| !after.lines().any(|l| l == *line))
            .collect();
        assert!(lost.is_empty(), "`{line}` must not lose {lost:?}");
        let is_kept = |line: &&str| {
            line.starts_with(&format!("{user}:x:")) || line.starts_with("/var/lib/hopmesh")
        };
        assert!(left.iter().all(is_kept), "`{line}` must not keep {left:?}");
    }
}
