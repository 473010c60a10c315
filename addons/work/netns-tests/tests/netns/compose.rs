//! `hopmesh work up` and `down`, with an image that podman runs.

use std::time::Duration;

use netns_tests::{Booted, Lab, wait_for};
use work_netns_tests::Work;

/// Time for one step on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// BusyBox with a user, who owns a directory with a file.
const IMAGE: &str = "set -e; mkdir -p /root/image; cd /root/image; mkdir bin etc data; cp /bin/busybox bin
chroot . /bin/busybox --install -s /bin; echo 'store:x:77:77::/:/bin/sh' >etc/passwd
echo seeded >data/index.html; chown -R 77:77 data; chmod 700 data; tar c . | podman import - localhost/box
mkdir -p /root/My_Shop/site; cd /root/My_Shop; echo 'GREETING=\"hello there\"' >.env; echo front >site/index.html";
const STORE: &str = "
x-box: &box
  image: localhost/box
  stop_grace_period: 1s
volumes:
  data:
services:
  My_Store:
    <<: *box
    container_name: store
    user: store
    command: httpd -f -p 7001 -h /data
    restart: always
    deploy: {placement: {constraints: [node.hostname==b]}}
    volumes: [data:/data]
    healthcheck: {test: wget -qO- 127.0.0.1:7001, interval: 1s}
";
const OTHERS: &str = r#"
  migrate:
    <<: *box
    command: [sh, -c, 'wget -qO /data/copy My_Store:7001 && echo "$$GREETING" >>/data/log']
    environment: [GREETING]
    volumes: [data:/data]
    depends_on: {My_Store: {condition: service_healthy}}
  web:
    <<: *box
    entrypoint: [sh, -c]
    command: ['wget -qO- store:7001/log && exec httpd -f -p 80 -h /site']
    deploy: {placement: {constraints: [node.hostname==a]}}
    ports: ["${PORT:-8080}:80"]
    volumes: [./site:/site:ro]
    depends_on: {migrate: {condition: service_completed_successfully}}
"#;
const FROM_STORE: &str = "curl --silent --max-time 5 my-store--my-shop.home.internal:7001";

#[test]
fn a_compose_file_starts_updates_and_ends_its_services() {
    let lab = Lab::new();
    let networks = ["a", "b"].map(|name| lab.machine(name));
    let boot = |network| Work::boot_with_controllers(network, &["hopmesh", "hopmesh-work"]);
    let booted = networks.each_ref().map(boot);
    Work::join(&booted, None);
    Work::each(&booted, |machine| {
        Work::offer(machine, "--memory 2G --cpus 2");
        machine.shell(IMAGE);
    });
    let [a, b] = &booted;

    // `migrate` and `web` do not restart, so they succeed only if their dependencies hold.
    // `migrate` must follow its volume.
    assert!(up(a, &[STORE, OTHERS].concat()).contains("web--my-shop.home.internal:8080"));
    await_output(
        a,
        "curl --silent --max-time 5 web--my-shop.home.internal:8080",
        "front\n",
    );
    await_output(a, &format!("{FROM_STORE}/copy"), "seeded\n");
    await_output(
        a,
        "hopmesh work logs web--my-shop | grep -o 'hello there'",
        "hello there\n",
    );
    assert_eq!(
        a.shell("hopmesh work exec my-store--my-shop -- stat -c '%u %a' /data")
            .trim(),
        "77 700"
    );

    a.shell("echo changed >/root/My_Shop/site/index.html");
    up(a, &[STORE, OTHERS].concat());
    await_output(
        a,
        "curl --silent --max-time 5 web--my-shop.home.internal:8080",
        "changed\n",
    );
    await_output(
        a,
        &format!("{FROM_STORE}/log"),
        "hello there\nhello there\n",
    );
    assert!(up(a, STORE).contains("web--my-shop is not in the file, and remains"));

    down(&booted, "/root/My_Shop/compose.yaml");
    up(a, STORE);
    await_output(a, &format!("{FROM_STORE}/copy"), "seeded\n");
    down(&booted, "--project-name My_Shop --volumes");
    await_output(
        b,
        "find /var/lib/private/hopmesh-work-runner -name copy",
        "",
    );
}

fn up(machine: &Booted, file: &str) -> String {
    std::fs::write(machine.path("/root/My_Shop/compose.yaml"), file)
        .expect("the machine's files are ours");
    machine.shell("cd /root/My_Shop && hopmesh work up")
}

fn down(machines: &[Booted], arguments: &str) {
    machines[0].shell(&format!("hopmesh work down {arguments}"));
    for machine in machines {
        await_output(machine, "podman ps --all --quiet", "");
    }
}

fn await_output(machine: &Booted, line: &str, expected: &str) {
    let output = || machine.run(&["sh", "-c", line]).stdout;
    let found = wait_for(PATIENCE, || (output() == expected).then_some(()));
    assert!(
        found.is_some(),
        "`{line}` must print {expected:?}:\n{}\n{}",
        output(),
        machine.shell("hopmesh work list")
    );
}
