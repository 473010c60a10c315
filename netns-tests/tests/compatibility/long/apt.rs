//! An admin upgrades a remote Debian machine from the packages of the oldest supported version.

use std::fs;
use std::path::PathBuf;

use netns_tests::package::{self, add_repository, build};
use netns_tests::{
    Booted, DEADLINE, Lab, Machine, Process, hopmesh, oldest_hopmesh, wait_until, words,
};
use serde_json::Value;

use super::{Old, upgrade};
use crate::{await_denied, await_open};

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Copies OpenSSH's server from the downloads of the checkout `$1` to the tree `$2`, and admits the
/// new key `key`.
const COPY_SSHD: &str = r#"dpkg-deb --extract "$(ls "$1"/target/debian/openssh-server_*.deb | tail -n 1)" ssh
programs=$(cd ssh && find usr/sbin usr/lib/openssh -type f -name 'sshd*')
libraries=$(cd ssh && ldd $programs | grep -o '\s/[^ ]*' | sed 's,^\s*,,; s,^/lib,/usr/lib,' | sort -u)
tar -chP $libraries -C ssh $programs | tar -x --skip-old-files -C "$2"
ssh-keygen -q -t ed25519 -N '' -f key
ssh-keygen -q -t ed25519 -N '' -f "$2/root/host"
install -D key.pub "$2/root/.ssh/authorized_keys""#;
const START_SSHD: &str = "useradd --system sshd && systemd-run --property=RuntimeDirectory=sshd \
    /usr/sbin/sshd -D -f /dev/null -h /root/host";
/// The admin's session. It prints all the time, so that packets are under way while the nodes
/// restart. The lab has no Debian mirror, and apt holds back a package whose new recommendation it
/// cannot get.
const SESSION: &str = "until [ -e /run/logout ]; do echo . >&2; sleep 0.1; done &
    apt upgrade --yes --no-install-recommends </dev/null 2>&1; echo apt has ended with $?; wait; echo goodbye";
/// With this policy, the server's packets pass only as replies in a connection that a restarted
/// node has forgotten.
const POLICY: &str = "default = 'deny'
[[allow]]\nfrom = 'node:laptop'\nto = 'node:server tcp/22'
[[allow]]\nfrom = 'node:server'\nto = 'topic:#'";

#[test]
fn apt_upgrade_keeps_the_membership_and_the_ssh_connection_in_which_it_runs() {
    let lab = Lab::new();
    let laptop = Old.machine(&lab, "laptop");
    let machine = lab.machine("server");
    let server = Booted::start(&machine);
    install_old_packages(&server, &machine);
    laptop.up();
    server.shell(&format!(
        "hopmesh join {} --machine-name server",
        laptop.invite(&[])
    ));
    for package in &package::all() {
        server.shell(&format!("systemctl enable --now {package}@home"));
    }
    server.shell("hopmesh topic publish garden/t 21.5 --retain --qos 1");
    let old_programs = checksums(&server);
    let before = status(&server);
    let address = before["node"]["addresses"][0].as_str().unwrap();
    let _ = laptop
        .launch(&[], &words("policy set --yes -"), Some(POLICY.as_bytes()))
        .done(DEADLINE)
        .ok();
    await_denied(&laptop, address.parse().unwrap(), 23);

    let _repository = add_repository(&server, &machine, &signed_release(&machine));
    let ssh = start_session(&laptop, &server, address);
    ssh.wait_stdout(10 * DEADLINE, |text| text.find("apt has ended"));
    assert!(
        ssh.stdout().contains("apt has ended with 0"),
        "{}{}",
        ssh.stdout(),
        ssh.stderr()
    );

    for program in checksums(&server) {
        assert!(!old_programs.contains(&program), "still old: {program}");
    }
    check_new_version_runs(&server);
    let after = status(&server);
    for field in ["/node/id", "/node/name", "/node/addresses", "/network/id"] {
        assert_eq!(
            after.pointer(field).unwrap(),
            before.pointer(field).unwrap()
        );
    }
    assert!(
        server
            .shell("hopmesh topic subscribe garden/t --count 1")
            .contains("21.5")
    );
    wait_until("the server resolves names of the mesh", DEADLINE, || {
        (server.run(&words("getent hosts laptop.home.internal")).code == Some(0)).then_some(())
    });

    upgrade(&laptop);
    server.shell("touch /run/logout");
    assert!(ssh.done(5 * DEADLINE).ok().ends_with("goodbye\n"));
}

/// The old `xtask` packs the old programs with the units and scripts of its own commit. The
/// packages get a lower version, because the checkout may still have the same.
fn install_old_packages(server: &Booted, machine: &Machine) {
    let pack = r#"DPKG_DEB_COMPRESSOR_TYPE=none "$(dirname "$1")/xtask" deb --binary "$1" --output old
        for package in old/*.deb; do
            dpkg-deb --raw-extract "$package" tree
            sed -i 's/0\.3\.0/0.3.0~old/g' tree/DEBIAN/control
            dpkg-deb -Znone --build tree "$2"
            rm -r tree
        done"#;
    shell(machine, pack, &[oldest_hopmesh(), server.path("root")]);
    server.shell("apt-get install --yes --no-install-recommends /root/*_0.3.0~old_*.deb");
}

/// Returns a folder with the packages under test, signed with a new key.
fn signed_release(machine: &Machine) -> PathBuf {
    let release = machine.folder().join("release");
    fs::create_dir(&release).unwrap();
    for package in package::all().iter().map(|name| build(name)) {
        fs::copy(&package, release.join(package.file_name().unwrap())).unwrap();
    }
    let sign = r#""$1/xtask/packaging/test-key.sh" key; "$2" sign --key key release"#;
    shell(
        machine,
        sign,
        &[CHECKOUT.into(), hopmesh().with_file_name("xtask")],
    );
    release
}

fn start_session(laptop: &Machine, server: &Booted, address: &str) -> Process {
    shell(laptop, COPY_SSHD, &[CHECKOUT.into(), server.path("")]);
    server.shell(START_SSHD);
    await_open(laptop, address.parse().unwrap(), 22);
    let ssh = words(
        "ssh -F none -l root -o BatchMode=yes -o StrictHostKeyChecking=no -o \
         UserKnownHostsFile=/dev/null",
    );
    let key = laptop.folder().join("key");
    laptop.start(&[&ssh[..], &["-i", key.to_str().unwrap(), address, SESSION]].concat())
}

/// The checksum of each package's main program.
fn checksums(server: &Booted) -> Vec<String> {
    let checksum = |package| server.shell(&format!("md5sum /usr/bin/{package}"));
    package::all().iter().map(checksum).collect()
}

fn check_new_version_runs(server: &Booted) {
    for package in &package::all() {
        let version = server.shell(&format!(
            "dpkg-query --show --showformat '${{Version}}' {package}"
        ));
        assert_eq!(version, env!("CARGO_PKG_VERSION"), "{package}");
        server.shell(&format!(
            "systemctl is-enabled {package}@home && systemctl is-active {package}@home"
        ));
    }
    let replaced = server.run(&[
        "find",
        "/proc",
        "-maxdepth",
        "2",
        "-name",
        "exe",
        "-lname",
        "*hopmesh*(deleted)",
    ]);
    assert_eq!(replaced.stdout, "", "no old program may still run");
}

pub(super) fn status(server: &Booted) -> Value {
    server.shell("hopmesh status --json").parse().unwrap()
}

/// Runs a script in the machine's folder.
fn shell(machine: &Machine, script: &str, paths: &[PathBuf]) {
    let mut command = vec![
        "env",
        "-C",
        machine.folder().to_str().unwrap(),
        "sh",
        "-ec",
        script,
        "sh",
    ];
    command.extend(paths.iter().map(|path| path.to_str().unwrap()));
    let _ = machine.start(&command).done(10 * DEADLINE).ok();
}
