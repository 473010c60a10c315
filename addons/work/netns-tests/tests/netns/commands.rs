//! The commands of `hopmesh work` on five booted machines, each behind its own NAT.
//!
//! `laptop` submits the workloads and is switched off. `a`, `b` and `c` run them, and `desk` gives
//! the later commands.

use std::time::{Duration, Instant};

use netns_tests::{Booted, Internet, Machine, NatKind};
use serde_json::{Value, json};
use work_netns_tests::{LOOP_DEVICES, Work, prints};

const NAMES: [&str; 5] = ["laptop", "desk", "a", "b", "c"];
/// Time for one step on a busy machine.
const PATIENCE: Duration = Duration::from_secs(150);
/// Pause between two attempts, each of which starts several processes.
const POLL: Duration = Duration::from_millis(400);
const WEB: &str = "--port 8080 -- /usr/bin/python3 -m http.server 8080";
const CURL: &str = "curl --silent --max-time 2 --output /dev/null --write-out %{http_code}";
const DATABASE: &str = r#"command = ["/bin/sh", "/etc/db.sh"]
env.ROLE = "primary"
files."/etc/db.sh" = 'touch /srv/db/data && echo "$ROLE at $ETCD_ENDPOINTS" && exec sleep infinity'
"#;

#[test]
fn workloads_outlive_their_submitter_and_their_machines() {
    let internet = Internet::new();
    let admin = internet.public("admin");
    let homes = NAMES.map(|_| internet.home(NatKind::PortRestricted));
    admin.up();
    let networks: [_; 5] = std::array::from_fn(|index| homes[index].machine(NAMES[index]));
    let machines = Work::boot(
        networks.each_ref(),
        &["hopmesh", "hopmesh-hub", "hopmesh-work"],
    );
    Work::join(&machines, Some(&admin));
    let [laptop, desk, servers @ ..] = &machines;
    let server = |replica: &Value| {
        &machines[NAMES
            .iter()
            .position(|name| replica["node"] == *name)
            .unwrap()]
    };

    desk.shell("systemctl stop hopmesh-work@home");
    Work::each(servers, |server| {
        Work::offer(server, "--memory 4G --cpus 2 --label gpu=yes")
    });
    mistakes_are_explained(laptop);
    submit(laptop);
    laptop.power_off();
    desk.shell("systemctl start hopmesh-work@home");

    replicas_have_names_logs_and_commands(desk);
    a_service_adds_a_name_and_a_port(desk);
    why_names_each_obstacle(desk);
    replicas_reach_the_internet_through_a_nat(&admin, desk);
    a_file_describes_exclusive_work(desk);
    restarts_leave_replicas_running(desk, server(&ready(desk, "web", 2)[0]));
    a_drain_moves_replicas(desk);
    a_lost_machine_is_replaced_and_its_job_repeated(desk, server(&ready(desk, "on-jobs", 1)[0]));
    let host = server(&ready(desk, "web", 3)[0]);
    the_policy_limits_deployment_and_traffic(&admin, desk, host);
    stop_and_withdrawal_leave_nothing(desk, host);
    the_disk_is_reserved_unless_the_owner_declines(host);
}

fn mistakes_are_explained(machine: &Booted) {
    for (line, advice) in [
        ("run Web -- /bin/true", "lower-case"),
        ("run web", "give a command"),
        ("run web-etcd -- /bin/true", "reserved"),
        ("run web --etcd 2 -- /bin/true", "3 or 5"),
        ("run web --memory 512 -- /bin/true", "such as 512M"),
        ("on 'a/#/b' -- /bin/true", "topic filter"),
        ("scale web 2", "no workload web"),
        ("drain nowhere", "has no agent"),
    ] {
        prints(machine, &format!("hopmesh work {line}"), advice);
    }
    prints(
        machine,
        "setpriv --reuid 65534 --regid 65534 --clear-groups hopmesh work kubeconfig",
        "use sudo",
    );
}

fn submit(laptop: &Booted) {
    prints(laptop, "hopmesh work list --wide | grep -c gpu=yes", "3");
    std::fs::write(laptop.path("root/postgres.toml"), DATABASE)
        .expect("the test's folder must be writable");
    laptop
        .shell("cd; hopmesh work run db --exclusive --volume /srv/db --memory 1G ./postgres.toml");
    let shared = "cd; hopmesh work run db --etcd 3 --volume /srv/db --memory 1G ./postgres.toml";
    prints(laptop, shared, "db would lose --exclusive");
    laptop.shell(r#"hopmesh work on jobs --grace 5 -- /bin/sh -c 'echo "took $(cat) on $HOPMESH_NODE"; sleep infinity'"#);
    laptop.shell(&format!("hopmesh work run web --replicas 2 {WEB}"));
}

fn replicas_have_names_logs_and_commands(desk: &Booted) {
    for replica in ready(desk, "web", 2) {
        let address = replica["addresses"][0]
            .as_str()
            .expect("the replica must have an address");
        prints(
            desk,
            &format!("getent ahostsv4 {}.web.home.internal", replica["ordinal"]),
            address,
        );
    }
    prints(desk, &format!("{CURL} web.home.internal:8080"), "200");
    let log = desk
        .spawn(&["hopmesh", "work", "logs", "web", "-f"])
        .expect("the machine must be running");
    for name in ["0.web", "1.web"] {
        prints(
            desk,
            &format!("{CURL} {name}.home.internal:8080/{name}"),
            "404",
        );
        let is_logged =
            |line: &str| line.starts_with(name) && line.contains(&format!("GET /{name}"));
        assert!(
            log.wait_stdout(PATIENCE, |text| text.lines().position(is_logged))
                .is_some(),
            "{}",
            log.stderr()
        );
    }
    assert_eq!(
        desk.shell("hopmesh work exec 1.web -- sh -c 'echo $HOPMESH_ORDINAL; exit 7'; echo $?"),
        "1\n7\n"
    );
    assert_eq!(
        desk.shell("head -c 1000000 /dev/zero | hopmesh work exec web -- cat | wc -c"),
        "1000000\n"
    );
}

fn a_service_adds_a_name_and_a_port(desk: &Booted) {
    let services =
        "$(hopmesh work kubeconfig | grep -o 'http:.*')/api/v1/namespaces/default/services";
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]});
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "shop"}, "spec": spec});
    desk.shell(&format!(
        "curl --fail-with-body --json '{service}' {services}"
    ));
    prints(desk, "hopmesh services", "shop");
    prints(desk, &format!("{CURL} shop.home.internal"), "200");
    desk.shell(&format!(
        "curl --fail-with-body --request DELETE {services}/shop"
    ));
    prints(desk, &format!("{CURL} 0.web.home.internal"), "000");
}

fn why_names_each_obstacle(desk: &Booted) {
    prints(
        desk,
        "hopmesh work why web --wide | grep ^desk",
        "offers nothing",
    );
    for (definition, obstacle) in [
        ("--memory 8G -- /bin/true", "of memory left"),
        ("--require gpu=no -- /bin/true", "lacks the label gpu=no"),
        ("-- /bin/missing", "/bin/missing"),
    ] {
        desk.shell(&format!("hopmesh work run odd {definition}"));
        prints(desk, "hopmesh work why odd --wide | grep '^a '", obstacle);
    }
    desk.shell("hopmesh work stop odd");
}

fn replicas_reach_the_internet_through_a_nat(public: &Machine, desk: &Booted) {
    let _site = public.start(&["python3", "-m", "http.server", "80"]);
    let fetch = format!(
        "{CURL} {}",
        public
            .underlay4()
            .expect("the machine must have an IPv4 address")
    );
    prints(desk, &format!("hopmesh work exec 0.web -- {fetch}"), "200");
}

fn a_file_describes_exclusive_work(desk: &Booted) {
    prints(desk, "hopmesh work logs db", "primary at http://");
    desk.shell("hopmesh work stop db");
}

fn restarts_leave_replicas_running(desk: &Booted, host: &Booted) {
    let identity = "systemctl show -p InvocationID 'hopmesh_work-home-web-0.*.service' | grep =; \
        hopmesh work kubeconfig";
    let before = host.shell(identity);
    host.shell(
        "systemctl restart hopmesh-work@home && hopmesh work list && systemctl restart \
        hopmesh@home",
    );
    // This machine has planned again once it runs a new workload.
    desk.shell(&format!(
        "hopmesh work run later --require node={} -- /bin/sleep infinity",
        name(host)
    ));
    ready(desk, "later", 1);
    desk.shell("hopmesh work stop later");
    ready(desk, "web", 2);
    prints(desk, &format!("{CURL} 0.web.home.internal:8080"), "200");
    assert_eq!(host.shell(identity), before);
}

fn a_drain_moves_replicas(desk: &Booted) {
    let node = ready(desk, "web", 2)[0]["node"].clone();
    desk.shell(&format!("hopmesh work drain {node}"));
    until(desk, "the machine is empty", || {
        replicas(desk)
            .iter()
            .all(|one| one["node"] != node)
            .then_some(())
    });
    desk.shell(&format!(
        "hopmesh work drain {node} --undo && hopmesh work run web --replicas 2 --grace 5 {WEB}"
    ));
    prints(
        desk,
        &format!("hopmesh work why web --wide | grep -w ^{node}"),
        "yes",
    );
    desk.shell("hopmesh work scale web 3");
    ready(desk, "web", 3);
}

fn a_lost_machine_is_replaced_and_its_job_repeated(desk: &Booted, victim: &Booted) {
    let lost = name(victim);
    desk.shell("hopmesh topic publish jobs photo");
    prints(
        desk,
        "hopmesh work logs on-jobs",
        &format!("took photo on {lost}"),
    );
    victim.power_off();
    until(desk, "its slots are free", || {
        replicas(desk)
            .iter()
            .all(|one| one["node"] != lost)
            .then_some(())
    });
    prints(desk, "hopmesh work logs on-jobs", "took photo on");
    for replica in ready(desk, "web", 3) {
        prints(
            desk,
            &format!("{CURL} {}.web.home.internal:8080", replica["ordinal"]),
            "200",
        );
    }
    desk.shell("hopmesh work stop on-jobs");
}

fn the_policy_limits_deployment_and_traffic(admin: &Machine, desk: &Booted, host: &Booted) {
    let (_, section) = include_str!("../../../README.md")
        .split_once("## Access")
        .expect("the README must have the section Access");
    let policy = section
        .split("```")
        .nth(1)
        .expect("the section must have an example")
        .trim_start_matches("toml");
    let file = admin.folder().join("access.toml");
    std::fs::write(&file, policy).expect("the test's folder must be writable");
    for (machine, tag) in [
        ("desk", "ops"),
        ("a", "server"),
        ("b", "server"),
        ("c", "server"),
    ] {
        let _ = admin.hopmesh(&["tag", machine, tag]).ok();
    }
    let _ = admin
        .hopmesh(&["policy", "set", "--yes", &file.to_string_lossy()])
        .ok();
    prints(
        host,
        "hopmesh work exec web -- true",
        "does not grant deploy:web",
    );
    prints(host, "hopmesh work stop web", "does not grant deploy:web");
    Work::offer(desk, "--memory 4G --cpus 2");
    prints(
        desk,
        "hopmesh work why web --wide | grep ^desk",
        "no `host` grant",
    );
    desk.shell(&format!(
        "hopmesh work run db {}",
        WEB.replace("8080", "5432")
    ));
    let deletion = r#"[{"kind":"workload","name":"web"},{"generation":9999,"uid":1,"author":"","created_unix":0}]"#;
    let _ = admin
        .hopmesh(&["record", "put", "work/head/0", deletion])
        .ok();
    prints(desk, "hopmesh record get work/head/0 --owner admin", "9999");
    ready(desk, "db", 1);
    prints(
        desk,
        &format!("hopmesh work exec web -- {CURL} db.home.internal:5432"),
        "200",
    );
    prints(desk, &format!("{CURL} web.home.internal:8080"), "200");
    assert_eq!(
        desk.shell(&format!("{CURL} db.home.internal:5432 || true")),
        "000"
    );
}

fn stop_and_withdrawal_leave_nothing(desk: &Booted, host: &Booted) {
    host.shell("hopmesh work offer --withdraw");
    prints(
        host,
        "systemctl list-units 'hopmesh_work-home-*.service'",
        "\n0 loaded units",
    );
    desk.shell("hopmesh work stop web && hopmesh work stop db");
    until(desk, "no replica is left", || {
        replicas(desk).is_empty().then_some(())
    });
    prints(desk, &format!("{CURL} web.home.internal:8080"), "000");
}

fn the_disk_is_reserved_unless_the_owner_declines(host: &Booted) {
    let offer =
        |options: &str| format!("hopmesh work offer --memory 1G --cpus 1 {options} || true");
    let reserved = "64 MiB of disk (reserved)";
    prints(
        host,
        &offer("--disk 64M"),
        "not reserved: this machine cannot mount",
    );
    prints(
        host,
        &offer("--reserve-disk"),
        "error: this machine cannot mount",
    );
    host.shell(LOOP_DEVICES);
    prints(host, &offer(""), reserved);
    host.shell("hopmesh work offer --withdraw");
    prints(host, &offer(""), reserved);
    host.shell("mountpoint /var/lib/private/hopmesh-work-runner/home");

    for options in ["--no-reserve-disk", ""] {
        prints(host, &offer(options), "64 MiB of disk, ");
        host.shell("! mountpoint /var/lib/private/hopmesh-work-runner/home");
    }
    prints(host, &offer("--reserve-disk"), reserved);
}

fn name(machine: &Booted) -> String {
    machine.shell("hostname").trim().into()
}

fn replicas(machine: &Booted) -> Vec<Value> {
    let list: Value = machine
        .shell("hopmesh work list --json")
        .parse()
        .expect("the output must be JSON");
    list["replicas"]
        .as_array()
        .cloned()
        .expect("the list must have replicas")
}

/// Waits until a workload has exactly `count` replicas, and all are ready.
fn ready(machine: &Booted, workload: &str, count: usize) -> Vec<Value> {
    until(machine, &format!("{count} of {workload} are ready"), || {
        let found: Vec<_> = replicas(machine)
            .into_iter()
            .filter(|one| one["workload"] == workload)
            .collect();
        (found.len() == count && found.iter().all(|one| one["phase"] == "ready")).then_some(found)
    })
}

fn until<T>(machine: &Booted, what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = attempt() {
            println!("after {:.1?}: {what}", began.elapsed());
            return found;
        }
        assert!(
            began.elapsed() < PATIENCE,
            "timeout: {what}\n{}",
            machine.shell("hopmesh work list")
        );
        std::thread::sleep(POLL);
    }
}
