//! A machine's keys and data survive the removal of its packages, and move to another machine.

use netns_tests::package::{self, build};
use netns_tests::{Booted, DEADLINE, Lab, Machine, wait_until};
use serde_json::Value;

/// Lists each file of the programs with its hash. The resolver's helper has only a journal.
const FILES: &str = "find /var/lib/hopmesh* /var/lib/private -type f ! -path '*-resolver/*' \
    ! -name fence.state -exec sha256sum {} + | sort";
const VOLUME: &str = "/var/lib/private/hopmesh-work-runner/home/persistent/db";
const GUIDE: &str = include_str!("../../../docs/guide/recovery.md");

#[test]
fn a_purge_keeps_and_names_the_files_of_every_program() {
    let lab = Lab::new();
    let machine = lab.machine("nas");
    let nas = Booted::start(&machine);
    let packages = package::all();
    for name in &packages {
        install(&nas, name);
    }
    nas.shell("hopmesh up");
    let node = own(&nas);
    nas.shell(&format!(
        "hopmesh down && mkdir -p {VOLUME} && echo rows > {VOLUME}/table && cd /usr/bin && \
         for program in hopmesh-*; do install -D /etc/hostname /var/lib/$program/home/key; done"
    ));
    let before = nas.shell(FILES);

    let printed = nas.shell(&format!("dpkg --purge {}", packages.join(" ")));
    assert_eq!(nas.shell(FILES), before);

    install(&nas, "hopmesh");
    nas.shell("hopmesh up");
    assert_eq!(own(&nas), node, "the founder must return as itself");

    nas.shell("dpkg --purge hopmesh");
    for (_, command) in printed.lines().filter_map(|it| it.split_once("run: sudo ")) {
        nas.shell(command);
    }
    let left = nas.shell("find /var/lib -maxdepth 2 -name 'hopmesh*'");
    assert_eq!(left, "", "the printed commands must delete all:\n{printed}");
}

#[test]
fn the_backup_of_the_guide_restores_a_founder_on_a_fresh_machine() {
    let lab = Lab::new();
    let machines = ["nas", "laptop", "spare"].map(|name| lab.machine(name));
    let [nas, laptop] = [&machines[0], &machines[1]].map(with_package);
    nas.shell("hopmesh up && hopmesh set stream.proxy http://ann:sesame@127.0.0.1:3128");
    nas.shell("hopmesh publish web --port 80 && systemctl start nginx");
    laptop.shell(&format!("hopmesh join {}", nas.shell("hopmesh invite")));
    let node = own(&nas);

    // tar exits with 1 if the node writes a file meanwhile. The archive is still complete.
    let back_up = command_with("tar -c");
    nas.shell(&format!("cd /root && {back_up} || [ $? = 1 ]"));
    assert_eq!(nas.shell("stat -c %a /root/hopmesh.tar.gz"), "600\n");
    nas.shell("hopmesh tag laptop later");
    await_output(&laptop, "hopmesh machines --wide", "later");

    // The service's user gets other IDs here.
    let spare = Booted::start(&machines[2]);
    spare.shell("useradd --system other && systemctl start nginx");
    install(&spare, "hopmesh");
    assert_ne!(spare.shell("id hopmesh"), nas.shell("id hopmesh"));
    spare.put(&nas.path("root/hopmesh.tar.gz"), "root/hopmesh.tar.gz");
    nas.power_off();
    spare.shell(&format!("cd /root && {}", command_with("tar -x")));
    spare.shell("hopmesh up");

    assert_eq!(own(&spare), node);
    assert!(spare.shell("hopmesh get stream.proxy").contains(":3128"));
    await_output(&laptop, "curl -m 2 http://web.home.internal", "nginx");
    await_output(&spare, "hopmesh machines --wide", "later");

    // Only the root key can do this.
    spare.shell("hopmesh promote laptop");
    await_output(&laptop, "hopmesh status --json", r#""roles":["admin""#);
}

/// The guide's command with these words, for root.
fn command_with(words: &str) -> String {
    let line = GUIDE.lines().find(|line| line.contains(words));
    line.expect("the guide has the command")
        .replace("sudo ", "")
}

pub(super) fn with_package(machine: &Machine) -> Booted {
    let system = Booted::start(machine);
    install(&system, "hopmesh");
    system
}

fn install(system: &Booted, package: &str) {
    system.put(&build(package), "root/package.deb");
    system.shell("dpkg --force-unsafe-io --install /root/package.deb");
}

/// The node's name, ID, addresses and roles.
fn own(system: &Booted) -> [Value; 4] {
    let status = system.shell("hopmesh status --json");
    let status: Value = serde_json::from_str(&status).expect("the status is JSON");
    ["name", "id", "addresses", "roles"].map(|field| status["node"][field].clone())
}

pub(super) fn await_output(system: &Booted, line: &str, expected: &str) {
    wait_until(&format!("`{line}` prints {expected}"), 6 * DEADLINE, || {
        system.run(&["sh", "-c", line]).stdout.find(expected)
    });
}
