//! `hopmesh-work-runner` with the real systemd and podman. The tests take the place of the agent.

#![expect(clippy::unwrap_used, reason = "the steps of the tests are functions")]

mod life;
mod long;
mod neighbours;
mod reservation;
mod volumes;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use netns_tests::debian::debian;
use netns_tests::package::{build, install, only_the_user_is_left, snapshot};
use netns_tests::{Booted, Lab, wait_until};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use work_netns_tests::{Work, workloads};

const PATIENCE: Duration = Duration::from_secs(90);
/// Prints three lines, and idles.
const IDLE: &str = "trap exit TERM; echo one; echo two; echo three; sleep 7777 & wait";
const IMAGE: &str =
    "mkdir -p /root/image/bin && cd /root/image && mkdir -m 1777 tmp && cp /bin/busybox bin &&
    chroot . /bin/busybox --install -s /bin && tar c . | podman import - localhost/box";
/// Serves the files of the image as `box` at port 5000, and logs each connection.
const REGISTRY: &str = r#"import hashlib, http.server, json, subprocess
def blob(data, kind): return {'mediaType': 'application/vnd.oci.image.' + kind, 'size': len(data), 'digest': 'sha256:' + hashlib.sha256(data).hexdigest()}
layer = subprocess.check_output('cd /root/image && touch pulled && tar c .', shell=True)
config = json.dumps({'os': 'linux', 'rootfs': {'type': 'layers', 'diff_ids': [blob(layer, '')['digest']]}}).encode()
manifest = json.dumps({'schemaVersion': 2, 'config': blob(config, 'config.v1+json'), 'layers': [blob(layer, 'layer.v1.tar')]}).encode()
files = {'': b'', 'latest': manifest, **{blob(data, '')['digest']: data for data in [layer, config]}}
class Handler(http.server.BaseHTTPRequestHandler):
    def setup(self): open('/root/connections', 'w'); super().setup()
    def do_GET(self):
        self.send_response(200); self.send_header('Content-Type', 'application/vnd.oci.image.manifest.v1+json'); self.end_headers()
        self.wfile.write(files[self.path.split('/')[-1]])
    def handle(self): self.connection.recv(1, 2) == b'G' and super().handle()
server = http.server.ThreadingHTTPServer(('', 5000), Handler)
open('/root/listening', 'w')
server.serve_forever()"#;
/// Starts a registry at the public address 1.2.3.4, behind the neighbour 1.2.3.6. It redirects the
/// requests for the image `HOST/box` to port 5000 of `HOST`.
const REDIRECTOR: &str = r#"set -e; cd /root; ip netns add far; ip link add far type veth peer near netns far
ip address add 1.2.3.7/31 dev far; ip link set far up; ip route add 1.2.3.4 via 1.2.3.6
ip route add 64:ff9b::/96 via fe80::1 dev far; echo '64:ff9b::10.0.0.1 translated.example' >>/etc/hosts
ip -n far address add 1.2.3.6/31 dev near; ip -n far address add 1.2.3.4 dev near; ip -n far link set near up
certificate=/etc/containers/certs.d/1.2.3.4/ca.crt; mkdir -p ${certificate%/*}
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out $certificate     -subj /CN=far -addext subjectAltName=IP:1.2.3.4 2>/dev/null
systemd-run --quiet --property NetworkNamespacePath=/run/netns/far python3 -c "import http.server, ssl
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        host = self.path.split('/')[2]; open('/root/redirected-' + host, 'w')
        self.send_response(307 if host else 200); self.send_header('Location', f'http://{host}:5000/latest'); self.end_headers()
server = http.server.ThreadingHTTPServer(('', 443), Handler)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER); tls.load_cert_chain('$certificate', '/root/key')
server.socket = tls.wrap_socket(server.socket, server_side=True); server.serve_forever()"
until curl --silent --insecure https://1.2.3.4/v2/; do sleep 0.1; done"#;

#[test]
fn host_programs_run_as_confined_pods() {
    with_machine(|ada| {
        hostile_fields_are_refused(ada);
        a_pod_works_and_is_confined(ada, None);
        a_failing_program_is_restarted_and_reported(ada);
        ports_are_redirected(ada);
        the_fence_needs_no_runner(ada, None);
        sockets_of_the_machine_are_unreachable(ada);
        the_offer_limits_files_and_disk(ada, None);
        the_offer_limits_all_pods(ada, None);
        ada.power_off();
        ada.power_on();
        ada.shell("systemctl start hopmesh-work-runner.socket");
        assert_eq!(call(ada, json!("list")).unwrap().0, json!([]));
        assert!(
            call(ada, json!("volumes"))
                .unwrap()
                .0
                .as_array()
                .unwrap()
                .contains(&json!("big"))
        );
    });
}

#[test]
fn container_images_run_as_confined_pods() {
    with_machine(|ada| {
        ada.shell(IMAGE);
        a_pod_works_and_is_confined(ada, Some("localhost/box"));
        a_volume_passes_from_a_program_to_an_image(ada);
        the_fence_needs_no_runner(ada, Some("localhost/box"));
        start(
            ada,
            "lost",
            container(Some("localhost/missing"), IDLE),
            None,
        )
        .unwrap();
        await_problem(ada, "cannot pull localhost/missing");
        a_local_registry_must_be_listed(ada);
        neighbours::no_replica_makes_podman_hang_for_others(ada);
        the_offer_limits_files_and_disk(ada, Some("localhost/box"));
        the_offer_limits_all_pods(ada, Some("localhost/box"));
        ada.shell("systemctl stop hopmesh-work-runner && hopmesh-work-runner stop");
        assert_eq!(ada.shell("podman ps --all --quiet"), "");
        neighbours::other_storage_works_and_is_confined(ada);
    });
}

#[test]
fn an_upgrade_keeps_the_pods_and_a_purge_keeps_only_volumes() {
    let lab = Lab::new();
    let net = lab.machine("ada");
    let ada = &Booted::boot(&net, &[&workloads(), &debian()]);
    for package in ["hopmesh", "hopmesh-work"] {
        ada.put(&build(package), &format!("root/{package}.deb"));
    }
    // The package must also work on a machine without podman.
    ada.shell("rm /usr/bin/podman /usr/bin/crun");
    install(ada, "hopmesh.deb");
    let before = snapshot(ada);
    install(ada, "hopmesh-work.deb");
    ada.shell("mount -o remount,bind,noexec /run; systemctl start hopmesh-work-runner.socket");
    assert_eq!(
        ada.shell("stat -c '%U %a' /run/hopmesh-work-runner.socket"),
        "hopmesh-work 600\n"
    );
    limit(ada, 1 << 30);
    assert!(
        call(ada, json!({"check": [container(Some("nginx"), IDLE)]}))
            .unwrap_err()
            .contains("need podman")
    );
    let began = Instant::now();
    let pods = 20;
    std::thread::scope(|scope| {
        for n in 0..pods {
            scope.spawn(move || {
                start(ada, &format!("db-{n}"), container(None, IDLE), None).unwrap()
            });
        }
    });
    let first = await_sleepers(ada, "7777", pods);
    eprintln!("{pods} pods have started in {:?}", began.elapsed());
    ada.shell("dpkg --install /root/hopmesh-work.deb");
    assert_eq!(
        call(ada, json!("list"))
            .unwrap()
            .0
            .as_array()
            .unwrap()
            .len(),
        pods
    );
    assert_eq!(await_sleepers(ada, "7777", pods), first);

    assert!(
        ada.shell("dpkg --purge hopmesh-work")
            .contains("volumes of workloads remain")
    );
    await_sleepers(ada, "7777", 0);
    ada.shell(
        "cd /var/lib/private && ls hopmesh-work-runner/home/persistent/db-0/data && rm -r \
        hopmesh-work-runner",
    );
    only_the_user_is_left(ada, &before, "hopmesh-work");
}

fn hostile_fields_are_refused(ada: &Booted) {
    let paths = [
        "/a/../../x",
        "x",
        "/",
        "/a:/etc",
        "/%h",
        "/a\nUser=root",
        "/usr/x",
        "/bin/x",
        "/etc/passwd",
        "/srv/data/x",
        "/tmp/x",
    ];
    let mut cases = paths.map(|path| ("files", json!({path: ""}))).to_vec();
    cases.extend(
        [
            "docker-archive:/root/x",
            "oci:a/../../x",
            "a&tlsVerify=false",
        ]
        .map(|image| ("image", json!(image))),
    );
    cases.extend([
        ("name", json!("../x")),
        ("command", json!(["/etc/cron.daily/dpkg"])),
        ("environment", json!({"A*": ""})),
    ]);
    cases.push((
        "volumes",
        json!({"/a": {"name": "../../x", "is_persistent": true}}),
    ));
    for (field, value) in cases {
        let mut hostile = container(None, IDLE);
        hostile[field] = value.clone();
        start(ada, "evil", hostile, None).expect_err(&value.to_string());
    }
    act(ada, "..", json!("remove_volumes")).unwrap_err();
    act(ada, "evil", json!("stop")).unwrap();
}

fn a_pod_works_and_is_confined(ada: &Booted, image: Option<&str>) {
    start(ada, "web-0", container(image, IDLE), None).unwrap();
    let pid = await_sleepers(ada, "7777", 1);
    let sh = |script| finish(exec(ada, script, false));
    assert_eq!(
        sh("echo $SECRET; cat /etc/app/key /run/secrets/key; exit 3"),
        ("hunter2 $HOME %h\nkeykey".into(), 3)
    );
    assert!(
        sh("/etc/app/key").0.contains("key: not found"),
        "an imported file must be runnable as a script"
    );
    assert!(
        sh("cat /etc/resolv.conf")
            .0
            .starts_with("nameserver 10.9.0.53\nsearch default.svc.")
    );
    assert!(
        !ada.shell("systemctl show 'hopmesh*' 'libpod*'")
            .contains("hunter2")
    );
    assert_ne!(ada.shell(&format!("stat -c %u /proc/{pid}")), "0\n");
    assert_eq!(
        ada.shell(&format!("cat /proc/{pid}/oom_score_adj")),
        "1000\n"
    );
    assert_eq!(
        sh("find /run /var /tmp /etc /dev -type s -o -name shadow -o -name host-only 2>/dev/null")
            .0,
        ""
    );
    for forbidden in [
        "echo >/etc/app/key",
        "touch /usr/x",
        "ip link set lo down",
        "ip link show eth0",
        "mount -t tmpfs x /tmp",
    ] {
        assert_ne!(sh(forbidden).1, 0, "{forbidden}");
    }
    assert_eq!(
        sh(
            "touch /tmp/shared /cache/a /srv/data/a && ln -s /etc /srv/data/link && ln -s /etc \
            /cache/link"
        )
        .1,
        0
    );
    ada.shell(&format!("ls /proc/{pid}/root/tmp/shared"));
    streams_work(ada);

    act(ada, "web-0", json!({"context": "later"})).unwrap();
    // The first version of the runner did not write these files.
    ada.shell("cd /run/hopmesh-work-runner/home/web-0/started && rm .settings main.health");
    ada.shell(
        "systemctl kill --signal KILL hopmesh-work-runner; systemctl restart hopmesh-work-runner",
    );
    let adopted = json!([{"name": "web-0", "context": "later", "is_running": true, "restarts": 0, "problem": null, "unready": null, "exit_code": null}]);
    assert_eq!(
        (sh("true").1, call(ada, json!("list")).unwrap().0),
        (0, adopted)
    );
    let _unread = [
        connect(ada, "web-0", "10.9.0.2"),
        connect(ada, "web-0", "10.9.0.3"),
    ];
    wait_until("the device is replaced", PATIENCE, || {
        sh("ip address").0.find("10.9.0.3")
    });
    assert_eq!(await_sleepers(ada, "7777", 1), pid);
    let interrupted = exec(ada, "sleep 8888; true", false);
    await_sleepers(ada, "8888", 1);
    ada.shell(&format!("kill -KILL $(cut -d' ' -f4 /proc/{pid}/stat)"));
    assert_ne!(finish(interrupted).1, 0);
    wait_until("it is restarted", PATIENCE, || {
        let status = &call(ada, json!("list")).unwrap().0[0];
        (status["restarts"] == 1 && status["is_running"] == true).then_some(())
    });
    assert_ne!(
        sh("dd if=/dev/zero of=/dev/null bs=200M count=1").1,
        0,
        "the memory limit of 128 MiB must apply"
    );

    act(ada, "web-0", json!("remove_volumes")).unwrap_err();
    act(ada, "web-0", json!("stop")).unwrap();
    start(ada, "web-0", container(image, IDLE), None).unwrap();
    assert_eq!(sh("ls /cache; ls /srv/data").0, "a\nlink\n");
    act(ada, "web-0", json!("kill")).unwrap();
    assert_eq!(call(ada, json!("volumes")).unwrap().0, json!(["web-0"]));
    act(ada, "web-0", json!("remove_volumes")).unwrap();
    assert_eq!(call(ada, json!("volumes")).unwrap().0, json!([]));
    assert_eq!(ada.shell("stat -c %u /etc/passwd"), "0\n");
}

fn a_volume_passes_from_a_program_to_an_image(ada: &Booted) {
    for image in [None, Some("localhost/box")] {
        start(ada, "web-0", container(image, IDLE), None).unwrap();
        await_sleepers(ada, "7777", 1);
        assert_eq!(
            finish(exec(
                ada,
                "echo >>/srv/data/a && ln -sf /etc/passwd /srv/data",
                false
            ))
            .1,
            0
        );
        act(ada, "web-0", json!("kill")).unwrap();
    }
    assert_eq!(ada.shell("stat -c %u /etc/passwd"), "0\n");
}

fn streams_work(ada: &Booted) {
    let logs = |follow, tail: Option<u32>| {
        act(
            ada,
            "web-0",
            json!({"attach": {"Logs": {"follow": follow, "tail": tail}}}),
        )
        .unwrap()
    };
    let mut followed = logs(true, None);
    let mut text = vec![];
    while !text.ends_with(b"three\n") {
        text.extend(frame(&mut followed).1);
    }
    assert_eq!(finish(logs(false, None)), ("one\ntwo\nthree\n".into(), 0));
    assert_eq!(finish(logs(false, Some(1))).0, "three\n");

    let mut piped = exec(ada, "cat >&2", false);
    piped.write_all(b"\0\0\x02hi\0\0\0").unwrap();
    assert_eq!(
        [frame(&mut piped), frame(&mut piped)],
        [(2, b"hi".into()), (3, vec![0])]
    );
    let mut terminal = exec(
        ada,
        "until stty size </dev/tty | grep '40 100'; do sleep 0.1; done",
        true,
    );
    terminal.write_all(&[4, 0, 4, 0, 100, 0, 40]).unwrap();
    assert!(finish(terminal).0.ends_with("40 100\r\n"));
    let abandoned = exec(ada, "sleep 8888; true", false);
    await_sleepers(ada, "8888", 1);
    drop(abandoned);
    await_sleepers(ada, "8888", 0);
}

fn a_failing_program_is_restarted_and_reported(ada: &Booted) {
    let (_, mut watch) = call(ada, json!("watch")).unwrap();
    let began = Instant::now();
    start(ada, "crash", container(None, "whoami && exit 7"), None).unwrap();
    while receive(&mut watch).unwrap()[0]["restarts"].as_u64() < Some(3) {}
    assert!(began.elapsed() > Duration::from_millis(1500));
    await_problem(ada, "exit code 7");
    act(ada, "crash", json!("stop")).unwrap();
}

fn ports_are_redirected(ada: &Booted) {
    start(
        ada,
        "web-0",
        container(None, "exec busybox httpd -f -p 81 -h /etc/app"),
        None,
    )
    .unwrap();
    let _unread = connect(ada, "web-0", "10.9.0.2");
    let get = || {
        finish(exec(
            ada,
            "curl --silent 10.9.0.2/key '[::1]/key' --globoff",
            false,
        ))
        .0
    };
    act(
        ada,
        "web-0",
        json!({"redirect": [[{"number": 80, "is_udp": false}, 81]]}),
    )
    .unwrap();
    wait_until("port 80 answers", PATIENCE, || get().find("key"));
    assert_eq!(get(), "key", "the loopback addresses must keep their ports");
    act(ada, "web-0", json!({"redirect": []})).unwrap();
    assert_eq!(get(), "");
    act(ada, "web-0", json!("stop")).unwrap();
}

fn the_fence_needs_no_runner(ada: &Booted, image: Option<&str>) {
    let now_ms = || {
        u64::try_from(
            Duration::try_from(clock_gettime(ClockId::Boottime))
                .unwrap()
                .as_millis(),
        )
        .unwrap()
    };
    let mut fence_ms = now_ms() + 6000;
    std::thread::scope(|scope| {
        let starting = scope.spawn(move || {
            start(
                ada,
                "db-0",
                container(image, "trap '' TERM; sleep 7777"),
                Some(fence_ms),
            )
            .unwrap();
            await_sleepers(ada, "7777", 1);
        });
        wait_until("the pod runs", PATIENCE, || {
            fence_ms = now_ms() + 7000;
            act(ada, "db-0", json!({"extend": fence_ms}))
                .ok()
                .filter(|_| starting.is_finished())
        });
    });
    Work::signal(ada, "hopmesh-work-runner.service", "STOP");
    Work::signal(ada, "hopmesh_fence-*", "KILL");
    await_sleepers(ada, "7777", 0);
    eprintln!(
        "gone {} ms after the fence",
        now_ms()
            .checked_sub(fence_ms)
            .expect("the extension counts")
    );
    ada.shell(
        "systemctl kill --signal KILL hopmesh-work-runner; systemctl restart hopmesh-work-runner",
    );
    act(ada, "db-0", json!({"extend": now_ms() + 60_000})).unwrap_err();
    await_problem(ada, "fenced");
    act(ada, "db-0", json!("stop")).unwrap();
}

fn sockets_of_the_machine_are_unreachable(ada: &Booted) {
    let paths = "['/opt/socket', '/usr/local/socket']";
    let listen = format!(
        "import os, signal, socket; os.umask(0); all = [socket.create_server(path, family=1) for \
         path in {paths}]; open('/opt/ready', 'w'); signal.pause()"
    );
    let _ = ada.run(&["systemd-run", "python3", "-c", &listen]).ok();
    wait_until("the sockets exist", PATIENCE, || {
        ada.path("opt/ready").exists().then_some(())
    });
    start(ada, "web-0", container(None, IDLE), None).unwrap();
    let connect = format!(
        "python3 -c \"import socket; print([socket.socket(1).connect_ex(path) for path in \
         {paths}])\""
    );
    assert_eq!(ada.shell(&connect), "[0, 0]\n");
    assert_eq!(finish(exec(ada, &connect, false)).0, "[111, 111]\n");
    act(ada, "web-0", json!("kill")).unwrap();
}

fn a_local_registry_must_be_listed(ada: &Booted) {
    ada.shell(
        "echo '127.0.0.1 registry.example' >>/etc/hosts; ip address add 203.0.113.9/32 dev lo",
    );
    let _ = ada.run(&["systemd-run", "python3", "-c", REGISTRY]).ok();
    wait_until("the registry listens", PATIENCE, || {
        ada.path("root/listening").exists().then_some(())
    });
    for host in [
        "127.0.0.1:5000",
        "registry.example:5000",
        "203.0.113.9:5000",
    ] {
        start(
            ada,
            "lost",
            container(Some(&format!("{host}/box")), IDLE),
            None,
        )
        .unwrap();
        await_problem(ada, &format!("{host} has no public address"));
    }
    ada.shell(REDIRECTOR);
    for host in ["1.2.3.6", "translated.example"] {
        let pull = json!({"image": format!("{host}/box"), "policy": "always", "logins": []});
        let refusal = call(ada, json!({"pull": pull})).unwrap_err();
        assert!(refusal.contains("has no public address"), "{refusal}");
    }
    for host in ["127.0.0.1", "registry.example", "203.0.113.9"] {
        let image = format!("1.2.3.4/{host}/box");
        call(
            ada,
            json!({"pull": {"image": image, "policy": "always", "logins": []}}),
        )
        .unwrap_err();
        assert!(ada.path(&format!("root/redirected-{host}")).exists());
    }
    assert!(!ada.path("root/connections").exists());
    let listed = "[[registry]]\nlocation = '127.0.0.1:5000'\ninsecure = true\n";
    std::fs::write(ada.path("etc/containers/registries.conf"), listed).unwrap();
    ada.shell("systemctl stop hopmesh-work-podman.service");
    start(
        ada,
        "lost",
        container(Some("127.0.0.1:5000/box"), IDLE),
        None,
    )
    .unwrap();
    await_sleepers(ada, "7777", 1);
    act(ada, "lost", json!("kill")).unwrap();

    // Version 0.2.0 has kept the records of images in the network's directory.
    let records = "ls /var/lib/private/hopmesh-work-runner/home.images";
    let recorded = ada.shell(records);
    ada.shell(
        "cd /var/lib/private/hopmesh-work-runner; mv home.images home/images
        systemctl restart hopmesh-work-runner",
    );
    call(ada, json!("list")).unwrap();
    assert!(!recorded.is_empty() && ada.shell(records) == recorded);
}

fn the_offer_limits_files_and_disk(ada: &Booted, image: Option<&str>) {
    let offer =
        json!({"memory_bytes": 32 << 20, "millicpus": 1500, "disk_bytes": 8 << 20, "labels": {}});
    call(ada, json!({"limit": offer})).unwrap();
    let mut large = container(image, IDLE);
    large["files"]["/srv/large"] = "AAAA".repeat(1 << 20).into();
    assert!(
        start(ada, "web-0", large, None)
            .unwrap_err()
            .contains("do not fit")
    );
    start(ada, "web-0", container(image, IDLE), None).unwrap();
    let await_run = |restarts: u64| {
        wait_until("the pod runs", PATIENCE, || {
            let status = &call(ada, json!("list")).unwrap().0[0];
            status["restarts"]
                .as_u64()
                .filter(|count| *count >= restarts && status["is_running"] == true)
        })
    };
    let mut restarts = await_run(0);
    let limits = finish(exec(
        ada,
        "grep -E 'open files|Max file size' /proc/self/limits; ulimit -Hc",
        false,
    ))
    .0;
    assert!(
        limits.contains(" 2048 ") && limits.contains(" 8388608 ") && limits.ends_with("\n0\n"),
        "{limits}"
    );
    let fill = "head -c 5000000 /dev/zero";
    let hidden =
        format!("exec 3>/cache/a 4>/cache/b; rm /cache/?; {fill} >&3; {fill} >&4; sleep 8888");
    for script in [format!("{fill} >/tmp/a; {fill} >/tmp/b"), hidden] {
        let _writer = exec(ada, &script, false);
        restarts = await_run(restarts + 1);
    }
    let _writer = exec(
        ada,
        &format!("{fill} >/srv/data/a; {fill} >/srv/data/b"),
        false,
    );
    await_problem(ada, "MiB of disk");
    await_sleepers(ada, "7777", 0);
    neighbours::a_full_volume_stops_only_its_replica(ada, image);
    act(ada, "web-0", json!("kill")).unwrap();
    act(ada, "web-0", json!("remove_volumes")).unwrap();
}

fn the_offer_limits_all_pods(ada: &Booted, image: Option<&str>) {
    limit(ada, 32 << 20);
    start(
        ada,
        "big",
        container(image, "exec dd if=/dev/zero of=/dev/null bs=64M count=1"),
        None,
    )
    .unwrap();
    await_problem(ada, "more memory");
    let cpu = ada.shell(
        "cd /sys/fs/cgroup/cpu/hopmesh_work.slice && cat cpu.shares */cpu.cfs_quota_us ||
        { cd /sys/fs/cgroup/hopmesh_work.slice && cat cpu.weight */cpu.max; }",
    );
    assert!(
        ["10\n150000\n", "1\n150000 100000\n"].contains(&&*cpu),
        "{cpu}"
    );
}

fn with_machine(test: impl FnOnce(&mut Booted)) {
    let lab = Lab::new();
    let net = lab.machine("ada");
    let mut ada = Work::boot_with_controllers(&net, &["hopmesh-work"]);
    ada.shell("mount -o remount,bind,noexec /run");
    ada.shell(
        "touch /dev/shm/host-only /tmp/host-only; systemctl start hopmesh-work-runner.socket",
    );
    test(&mut ada);
}

fn container(image: Option<&str>, script: &str) -> Value {
    json!({
        "name": "main", "image": image, "command": ["sh", "-c"], "arguments": [script], "memory_bytes": 128 << 20, "millicpus": 1000,
        "environment": {"SECRET": "hunter2 $HOME %h"},
        "files": {"/etc/app/key": "a2V5", "/run/secrets/key": "a2V5"},
        "volumes": {"/srv/data": {"name": "data", "is_persistent": true}, "/cache": {"name": "cache", "is_persistent": false}},
    })
}

fn limit(ada: &Booted, memory_bytes: u64) {
    call(
        ada,
        json!({"limit": {"memory_bytes": memory_bytes, "millicpus": 1500, "labels": {}}}),
    )
    .unwrap();
}

fn start(
    ada: &Booted,
    name: &str,
    container: Value,
    fence_ms: Option<u64>,
) -> Result<UnixStream, String> {
    receive(&mut connect(ada, name, "10.9.0.1")).unwrap();
    let pod = json!({"name": name, "containers": [container], "dns": ["10.9.0.53"], "domain": "home.internal", "fence_ms": fence_ms, "context": ""});
    act(ada, name, json!({"start": pod}))
}

/// The device exists for as long as the reply is unread.
fn connect(ada: &Booted, pod: &str, address: &str) -> UnixStream {
    send(
        ada,
        json!({"pod": [pod, {"connect": {"addresses": [address], "mtu": 1280, "routes": ["10.9.0.0/16"]}}]}),
    )
}

fn await_problem(ada: &Booted, text: &str) {
    wait_until(text, PATIENCE, || {
        call(ada, json!("list")).unwrap().0[0]["problem"]
            .as_str()?
            .find(text)
    });
}

/// Returns the IDs of the processes `sleep SECONDS`.
fn await_sleepers(ada: &Booted, seconds: &str, count: usize) -> String {
    let command = format!("sleep\0{seconds}\0");
    wait_until(
        &format!("{count} processes sleep for {seconds} s"),
        PATIENCE,
        || {
            let all = std::fs::read_dir(ada.path("proc")).unwrap().flatten();
            let found = all.filter(|entry| {
                std::fs::read_to_string(entry.path().join("cmdline"))
                    .is_ok_and(|line| line == command)
            });
            let ids: Vec<_> = found
                .map(|entry| entry.file_name().into_string().unwrap())
                .collect();
            (ids.len() == count).then(|| ids.join(" "))
        },
    )
}

fn exec(ada: &Booted, script: &str, terminal: bool) -> UnixStream {
    act(
        ada,
        "web-0",
        json!({"attach": {"Exec": {"command": ["sh", "-c", script], "terminal": terminal}}}),
    )
    .unwrap()
}

/// All output, and the exit code.
fn finish(mut stream: UnixStream) -> (String, u8) {
    let mut text = String::new();
    loop {
        match frame(&mut stream) {
            (3, code) => return (text, code[0]),
            (_, bytes) => text += &String::from_utf8_lossy(&bytes),
        }
    }
}

fn frame(stream: &mut UnixStream) -> (u8, Vec<u8>) {
    let head = read(stream, 3);
    (
        head[0],
        read(stream, u16::from_be_bytes([head[1], head[2]]).into()),
    )
}

fn act(ada: &Booted, pod: &str, action: Value) -> Result<UnixStream, String> {
    Ok(call(ada, json!({"pod": [pod, action]}))?.1)
}

fn call(ada: &Booted, request: Value) -> Result<(Value, UnixStream), String> {
    let mut stream = send(ada, request);
    Ok((receive(&mut stream)?, stream))
}

fn send(ada: &Booted, request: Value) -> UnixStream {
    let mut stream = UnixStream::connect(ada.path("run/hopmesh-work-runner.socket")).unwrap();
    let json = json!(["home", request]).to_string();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
        .write_all(
            &[
                &u32::try_from(json.len()).unwrap().to_be_bytes(),
                json.as_bytes(),
            ]
            .concat(),
        )
        .unwrap();
    stream
}

fn receive(stream: &mut UnixStream) -> Result<Value, String> {
    let length = u32::from_be_bytes(read(stream, 4).try_into().unwrap());
    let reply: Value = serde_json::from_slice(&read(stream, length as usize)).unwrap();
    reply
        .get("Ok")
        .cloned()
        .ok_or_else(|| reply["Err"].to_string())
}

fn read(stream: &mut UnixStream, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).unwrap();
    bytes
}
