//! `hopmesh work up` and `down`, with an image that podman runs.

use std::time::Duration;

use netns_tests::{Booted, Lab, wait_for};
use work_netns_tests::{Work, prints};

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
/// A site that may run anywhere, and a client that stays on `a`.
const SITE: &str = r#"
services:
  web:
    image: localhost:5000/site
    restart: always
    init: true
    command: httpd -f -p 8080 -h /www
    healthcheck: {test: wget -qO- web:8080, interval: 1s}
    deploy: {update_config: {order: start-first}}
  proxy:
    image: localhost/box
    pull_policy: never
    restart: always
    init: true
    command: sleep 9999
    deploy: {placement: {constraints: [node.hostname==a]}}
"#;
const REGISTRY: &str = r#"set -e
echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "localhost:5000"}}' >/root/registry.yml
systemd-run --quiet docker-registry serve /root/registry.yml
printf '[[registry]]\nlocation = "localhost:5000"\ninsecure = true\n' >/etc/containers/registries.conf
until curl --silent localhost:5000; do sleep 0.1; done"#;
const IN_PROXY: &str = "hopmesh work exec proxy--my-shop --";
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

    let address = a_service_keeps_its_address_when_its_machine_is_lost(a, b);
    new_images_arrive_on_request_and_without_a_gap(a, &address);
}

/// Returns the address and port of `web`.
fn a_service_keeps_its_address_when_its_machine_is_lost(a: &Booted, b: &Booted) -> String {
    for machine in [a, b] {
        machine.shell(REGISTRY);
        push(machine, "first");
    }
    a.shell("hopmesh work drain a");
    up(a, SITE);
    prints(a, "hopmesh work list | grep ^0.web | tr -s ' '", "ready b");
    a.shell("hopmesh work drain a --undo");

    // Like nginx, the client resolves the name only once.
    let found = prints(a, &format!("{IN_PROXY} wget -O- web:8080"), "first");
    let address = found.split(['(', ')']).nth(1);
    let address = address.expect("wget prints the address");

    b.power_off();
    a.shell("hopmesh revoke b");
    prints(a, &get(address), "first");
    address.into()
}

fn new_images_arrive_on_request_and_without_a_gap(a: &Booted, address: &str) {
    let pull = "cd /root/My_Shop; hopmesh work pull";
    prints(a, pull, "All images are up to date.");
    push(a, "second");
    up(a, SITE);
    prints(a, pull, "web--my-shop has a new image");
    prints(a, &get(address), "first");

    up(a, SITE);
    a.shell(&format!(
        "{IN_PROXY} sh -ec 'until [ \"$page\" = second ]; do page=$(wget -qO- {address}); sleep 0.2; done'"
    ));
    push(a, "third");
    a.shell("hopmesh work restart web--my-shop");
    prints(a, &get(address), "third");

    // Even an update that stops first waits for its image.
    let typo = SITE.replace("5000/site", "5000/typo");
    up(a, &typo.replace("start-first", "stop-first"));
    prints(a, "hopmesh work list --wide", "its update waits");
    assert_eq!(
        a.shell(&format!("{IN_PROXY} wget -qO- {address}")),
        "third\n"
    );
}

fn get(address: &str) -> String {
    format!("{IN_PROXY} timeout 3 wget -qO- {address}")
}

/// Moves the tag in a machine's own registry.
fn push(machine: &Booted, version: &str) {
    machine.shell(&format!(
        "set -e; cd /root/image; mkdir -p www; echo {version} >www/index.html
        tar c . | podman import - localhost/new
        podman push localhost/new localhost:5000/site; podman rmi localhost/new"
    ));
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
