//! `hopmesh work up` and `down`, with an image that podman runs.

use std::time::Duration;

use netns_tests::{Booted, Internet, Lab, Machine, NatKind, Plan, wait_for};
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
    ports: [7001]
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
/// Each start appends a word to a file in its volume. No mount can be at the second path.
const IMAGE_WITH_VOLUME: &str = r#"cd /root/image; tar c . | podman import --change 'VOLUME /data' \
--change 'VOLUME /dev/odd' --change 'USER 77' --change 'STOPSIGNAL 9' \
--change 'CMD ["sh", "-c", "echo $WORD >>/data/index.html; sleep 9999; exit 1"]' \
- localhost/store"#;
/// Services that list no volume.
const UNLISTED: &str = "
x-store: &store {image: localhost/store, pull_policy: never, restart: always, init: true}
services:
  store: {<<: *store, environment: [WORD=VERSION], deploy: {update_config: {order: start-first}}}
  each:
    <<: *store
    environment: [WORD=VERSION]
    deploy: {mode: global, placement: {constraints: [node.hostname==a]}}
";
const REGISTRY: &str = r#"set -e
echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "localhost:5000"}}' >/root/registry.yml
systemd-run --quiet docker-registry serve /root/registry.yml
printf '[[registry]]\nlocation = "localhost:5000"\ninsecure = true\n' >/etc/containers/registries.conf
until curl --silent localhost:5000; do sleep 0.1; done"#;
/// `db` serves on four ports, of which it publishes two. The others are its clients.
const PORTS: &str = r#"
x-box: &box {image: localhost/box, pull_policy: never, restart: always, init: true}
x-on-a: &on-a {placement: {constraints: [node.hostname==a]}}
x-on-b: &on-b {placement: {constraints: [node.hostname==b]}}
services:
  db:
    <<: *box
    command: sh -c 'for p in 80 5432 6379 20500; do httpd -p $$p -h /data; done; sleep 9999'
    ports: ["8080:80", "127.0.0.1:5432:5432", "20000-21000:20000-21000", "6379:6379/udp"]
    expose: [6379]
    deploy: *on-b
  near: {<<: *box, command: sleep 9999, deploy: *on-b}
  far: {<<: *box, command: sleep 9999, deploy: *on-a}
"#;
const INTERNAL: &str = "
x-box: &box {image: localhost/box, restart: always, init: true, command: httpd -f -h /data}
networks: {back: {internal: true}}
services: {db: {<<: *box, networks: [back]}, web: {<<: *box, networks: [back, default]}}
";
const ROOM: &str = "--memory 2G --cpus 2";
const IN_PROXY: &str = "hopmesh work exec proxy--my-shop --";
const FROM_STORE: &str = "curl --silent --max-time 5 my-store--my-shop.home.internal:7001";

#[test]
fn a_compose_file_starts_updates_and_ends_its_services() {
    let lab = Lab::new();
    let networks = ["a", "b"].map(|name| lab.machine(name));
    let booted = start(&networks);
    Work::each(&booted, |machine| Work::offer(machine, ROOM));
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

#[test]
fn the_volumes_of_an_image_last_until_a_command_deletes_them() {
    let lab = Lab::new();
    let networks = ["a", "b"].map(|name| lab.machine(name));
    let booted = start(&networks);
    Work::each(&booted, |machine| drop(machine.shell(IMAGE_WITH_VOLUME)));
    let [a, b] = &booted;
    let run = |word| format!("hopmesh work run solo --image localhost/store --env WORD={word}");
    let assert_starts = |workload: &str, words: &str| {
        let read = format!("hopmesh work exec {workload} -- xargs -a /data/index.html");
        await_output(a, &read, &format!("seeded {words}\n"));
    };

    Work::offer(a, ROOM);
    up(a, &UNLISTED.replace("VERSION", "one"));
    a.shell(&run("one"));
    for workload in ["store--my-shop", "each--my-shop", "solo"] {
        assert_starts(workload, "one");
        a.shell(&format!(
            "hopmesh work exec {workload} -- killall sleep; true"
        ));
        assert_starts(workload, "one one");
    }

    // An update finds the data, although it should start first, and another machine has more room.
    Work::offer(b, "--memory 8G --cpus 8");
    up(a, &UNLISTED.replace("VERSION", "two"));
    a.shell(&run("two"));
    for workload in ["store--my-shop", "each--my-shop", "solo"] {
        assert_starts(workload, "one one two");
    }
    a.shell("hopmesh work volumes move solo --to b");
    assert_starts("solo", "one one two two");

    // The project has no claim, but its data is still protected.
    a.shell("cd /root/My_Shop; hopmesh work down; mkdir ../other; cp -r . ../other/My_Shop");
    let from_elsewhere = "cd /root/other/My_Shop; hopmesh work down --volumes";
    prints(a, from_elsewhere, "belongs to /root/My_Shop on a");
    up(a, &UNLISTED.replace("VERSION", "three"));
    assert_starts("store--my-shop", "one one two three");
    assert_starts("each--my-shop", "one one two three");

    a.shell("cd /root/My_Shop; hopmesh work down --volumes");
    let list = "ls /var/lib/private/hopmesh-work-runner/home/persistent";
    assert_eq!([a, b].map(|machine| machine.shell(list)), ["", "solo-0\n"]);
    up(a, &UNLISTED.replace("VERSION", "four"));
    assert_starts("store--my-shop", "four");

    // An image without volumes runs in the slot of a deleted one.
    a.shell("cd /root/My_Shop; hopmesh work down --volumes");
    up(
        a,
        &UNLISTED.replace("localhost/store", "localhost/box, command: sleep 9999"),
    );
    prints(a, "hopmesh work list | grep ^0.store", "ready");
}

#[test]
fn only_published_ports_are_open_outside_a_project() {
    let lab = Lab::new();
    let networks = ["a", "b"].map(|name| lab.machine(name));
    let booted = start(&networks);
    Work::each(&booted, |machine| Work::offer(machine, ROOM));
    let [a, b] = &booted;
    let await_ports = |machine, client: &str, expected| {
        let probe = "for p in 8080 20500 5432 6379; do
            timeout 3 busybox wget -qO /dev/null db--my-shop.home.internal:$p && echo $p
        done | xargs";
        await_output(machine, &format!("{client} sh -c '{probe}'"), expected);
    };
    let (published, all) = ("8080 20500\n", "8080 20500 5432 6379\n");

    assert!(up(a, PORTS).contains("db--my-shop.home.internal:20000-21000"));
    a.shell("hopmesh work run other --image localhost/box --require node=b -- sleep 9999");
    await_ports(a, "hopmesh work exec near--my-shop --", all);
    await_ports(a, "hopmesh work exec far--my-shop --", all);
    await_ports(b, "", all);
    await_ports(a, "", published);
    await_ports(a, "hopmesh work exec other --", published);

    // A later job gets in too, and a changed file opens its port.
    let job = "  job: {<<: *box, restart: no, command: wget -O- db:6379, deploy: *on-a}";
    up(a, &[&PORTS.replace("127.0.0.1:", ""), job].concat());
    prints(a, "hopmesh work logs job--my-shop", "seeded");
    await_ports(a, "", "8080 20500 5432\n");

    // A service in the network of its machine connects from that machine's address.
    Work::offer(a, "--host-network");
    let host = "  host: {<<: *box, command: sleep 9999, network_mode: host, deploy: *on-a}";
    up(a, &[PORTS, host].concat());
    await_ports(a, "", all);
    a.shell("hopmesh work stop host--my-shop");
    await_ports(a, "", published);
}

#[test]
fn a_service_in_an_internal_network_reaches_its_project_but_not_the_internet() {
    let internet = Internet::new();
    let [network, site] = ["a", "site"].map(|name| internet.public(name));
    let home = internet.home(Plan::new(NatKind::PortRestricted));
    let networks = [network, home.machine("b")];
    let [a, b] = &start(&networks);
    Work::offer(b, ROOM);
    let _server = site.start(&[
        "/usr/bin/python3",
        "-m",
        "http.server",
        "-d",
        "/usr/share/doc",
    ]);
    let page = format!("{}:8000", site.underlay4().expect("it has IPv4"));
    let fetch = |service, address| {
        let exec = format!("hopmesh work exec {service}--my-shop --");
        format!("{exec} timeout 5 wget -qO /dev/null {address} && echo open || echo closed")
    };

    up(a, INTERNAL);
    await_output(a, &fetch("web", page.as_str()), "open\n");
    await_output(a, &fetch("db", "web"), "open\n");
    assert_eq!(a.shell(&fetch("db", &page)), "closed\n");
}

/// Boots machines that have the image `localhost/box`, and offer nothing yet.
fn start(networks: &[Machine; 2]) -> [Booted; 2] {
    let boot = |network| Work::boot_with_controllers(network, &["hopmesh", "hopmesh-work"]);
    let booted = networks.each_ref().map(boot);
    Work::join(&booted, None);
    Work::each(&booted, |machine| drop(machine.shell(IMAGE)));
    booted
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
