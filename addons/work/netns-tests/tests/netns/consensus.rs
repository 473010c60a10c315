//! Exclusive work, the etcd of a workload, and Debian's Patroni, on booted machines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use netns_tests::{Booted, Lab};
use serde_json::Value;
use work_netns_tests::Work;

const NAMES: [&str; 4] = ["ada", "bob", "cyd", "dan"];
const PATIENCE: Duration = Duration::from_secs(180);
/// Interval between checks. Each starts processes, which compete with the machines for the CPU.
const POLL: Duration = Duration::from_millis(500);
const AGENT: &str = "hopmesh-work@home.service";
/// Logs the time of its start and the current time. All machines have the same clock.
const TICKER: &str = "import os, time
print(os.environ['ETCD_ENDPOINTS'])
start = time.time_ns()
while True: print('tick', start, time.time_ns()); time.sleep(0.1)";
/// Inserts numbers through the hosts `argv[1]`, and notes each acknowledged one with its server.
const WRITER: &str = "import psycopg2, sys, time
log = open('/root/acknowledged', 'a', buffering=1)
while True:
    try:
        db = psycopg2.connect(host=sys.argv[1], user='postgres', password='of-the-test', target_session_attrs='read-write',
            connect_timeout=2, tcp_user_timeout=3000, keepalives_idle=1, keepalives_interval=1)
        db.autocommit = True
        db.cursor().execute('create table if not exists numbers (n bigint)')
        while True:
            number = time.time_ns()
            db.cursor().execute(f'insert into numbers values ({number})')
            print(number, db.info.host, file=log)
            time.sleep(0.1)
    except psycopg2.Error as error:
        print(error)
        time.sleep(1)";
const HOSTS: &str = "0.db.home.internal,1.db.home.internal,2.db.home.internal";

#[test]
fn exclusive_work_never_runs_twice_and_its_etcd_is_repaired_and_removed() {
    let lab = Lab::new();
    let nets = NAMES.map(|name| lab.machine(name));
    let all = &Work::boot(nets.each_ref(), &["hopmesh", "hopmesh-work"]);
    Work::join(all, None);
    Work::each(&all[..3], |machine| {
        Work::offer(machine, "--memory 2G --cpus 2")
    });
    let dan = &all[3];
    submit(
        all,
        &[
            "solo",
            "--exclusive",
            "--grace",
            "0",
            "--",
            "/usr/bin/python3",
            "-uc",
            TICKER,
        ],
    );
    let await_holder = |what, not| {
        expect(all, what, || {
            ready(dan, "solo")
                .into_iter()
                .find(|machine| Some(*machine) != not)
        })
    };
    let first = await_holder("solo runs", None);
    let endpoints = all[first].shell("journalctl -o cat | grep -m1 ^http:");
    let etcdctl = |line: &str| {
        attempt(
            dan,
            &format!("etcdctl --endpoints {} {line}", endpoints.trim()),
        )
    };
    let await_members = |what, without| {
        let expected = BTreeSet::from_iter((0..4).filter(|machine| *machine != without));
        expect(all, what, || {
            (BTreeSet::from_iter(ready(dan, "solo-etcd")) == expected).then_some(())?;
            let list = etcdctl("endpoint health").and_then(|_| etcdctl("member list"))?;
            (list.lines().count() == 3
                && expected
                    .iter()
                    .all(|machine| list.contains(&format!(".{}.", NAMES[*machine]))))
            .then_some(())
        });
    };
    await_members("the founders are members", 3);
    expect(all, "etcd accepts a write", || etcdctl("put founded once"));

    Work::signal(&all[first], AGENT, "STOP");
    let second = await_holder("solo leaves the frozen agent", Some(first));
    Work::signal(&all[first], AGENT, "CONT");
    await_members("the agent is back", 3);

    Work::offer(dan, "--memory 2G --cpus 2");
    nets[second].unplug();
    await_holder("solo leaves the isolated machine", Some(second));
    await_members("dan replaces the isolated member", second);
    nets[second].plug();
    expect(all, "the replaced member ends", || {
        attempt(
            &all[second],
            "test ! -e /run/hopmesh-work-runner/home/solo-etcd-?",
        )
    });

    dan.shell(&format!("hopmesh work drain {}", NAMES[first]));
    await_members(
        "the replaced founder joins in place of a drained member",
        first,
    );
    assert_eq!(
        expect(all, "etcd answers", || etcdctl("get founded")),
        "founded\nonce\n"
    );

    dan.shell("hopmesh work stop solo");
    expect(all, "the etcd and its data are gone", || {
        all.iter().all(is_empty).then_some(())
    });
    let ticks: String = all
        .iter()
        .map(|machine| machine.shell("journalctl -q -o cat"))
        .collect();
    let runs = Vec::from_iter(BTreeMap::from_iter(
        ticks
            .lines()
            .filter_map(|line| line.strip_prefix("tick ")?.split_once(' ')),
    ));
    assert!(
        runs.len() >= 3 && runs.windows(2).all(|pair| pair[0].1 < pair[1].0),
        "{runs:?}"
    );
}

/// Waits until Patroni can fail over.
fn await_standbys(all: &[Booted]) {
    expect(
        all,
        "two standbys follow, one of them synchronously",
        || {
            let states = query(
                &all[0],
                "select sync_state from pg_stat_replication where state = 'streaming' order by 1",
            )?;
            let cluster = attempt(&all[0], "curl -fsm 5 http://db.home.internal:8008/cluster")?;
            (states == "async\nsync\n"
                && cluster.contains("sync_standby")
                && ready(&all[0], "db-etcd").len() == 3)
                .then_some(())
        },
    );
}

fn query(machine: &Booted, sql: &str) -> Option<String> {
    let leader = format!(
        "host={HOSTS} user=postgres password=of-the-test target_session_attrs=read-write \
         connect_timeout=2"
    );
    attempt(
        machine,
        &format!("timeout 20 /usr/lib/postgresql/15/bin/psql '{leader}' -Atc \"{sql}\""),
    )
}

/// The numbers that a machine has written, each with the ordinal of the replica.
fn acknowledged(machine: &Booted) -> Vec<(String, usize)> {
    let log = std::fs::read_to_string(machine.path("root/acknowledged")).unwrap_or_default();
    let writes = log.lines().filter_map(|line| line.split_once(' '));
    writes
        .filter_map(|(number, host)| Some((number.to_owned(), host.get(..1)?.parse().ok()?)))
        .collect()
}

/// An etcd is refused until the submitter has received three offers.
fn submit(all: &[Booted], words: &[&str]) {
    expect(all, "the workload is accepted", || {
        let done = all[0].run(&[&["hopmesh", "work", "run"], words].concat());
        (!done.stderr.contains("needs 3 machines")).then(|| done.ok())
    });
}

/// The machines with a healthy replica, by ordinal.
fn ready(witness: &Booted, workload: &str) -> Vec<usize> {
    let list: Value = attempt(witness, "hopmesh work list --json")
        .and_then(|text| text.parse().ok())
        .unwrap_or_default();
    let replicas = list["replicas"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|one| one["workload"] == workload && one["phase"] == "ready");
    replicas
        .filter_map(|one| NAMES.iter().position(|name| one["node"] == *name))
        .collect()
}

/// Whether a machine has neither the process nor the data of a member.
fn is_empty(machine: &Booted) -> bool {
    machine
        .shell(
            "grep -sx etcd /proc/[0-9]*/comm; find /var/lib/private /var/lib/hopmesh-work* -name \
             'member-*'; true",
        )
        .is_empty()
}

fn attempt(machine: &Booted, line: &str) -> Option<String> {
    Some(machine.run(&["sh", "-c", line]))
        .filter(|done| done.code == Some(0))
        .map(|done| done.stdout)
}

/// Waits for a result, and prints the time that it took.
fn expect<T>(all: &[Booted], what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    while start.elapsed() < PATIENCE {
        if let Some(found) = look() {
            println!("{what}: {:.1?}", start.elapsed());
            return found;
        }
        std::thread::sleep(POLL);
    }
    let lists = all.iter().filter_map(|machine| {
        Some(
            machine
                .spawn(&["hopmesh", "work", "list"])?
                .done(PATIENCE)
                .stdout,
        )
    });
    panic!("timeout: {what}\n{}", lists.collect::<String>());
}

mod long {
    use super::*;

    #[test]
    fn patroni_loses_no_acknowledged_write() {
        let lab = Lab::new();
        let nets = [0, 1, 2].map(|index| lab.machine(NAMES[index]));
        let mut all = Work::start(nets.each_ref());
        all[0].put(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../postgres.toml"),
            "postgres.toml",
        );
        submit(
            &all,
            &[
                "db",
                "--exclusive",
                "--volume",
                "/srv/db",
                "--memory",
                "1G",
                "--env",
                "PASSWORD=of-the-test",
                "./postgres.toml",
            ],
        );
        let hosts = expect(&all, "three replicas run", || {
            Some(ready(&all[0], "db")).filter(|hosts| hosts.len() == 3)
        });
        assert_eq!(BTreeSet::from_iter(&hosts).len(), 3);
        // Every machine writes, so an isolated leader has a client too.
        let write = |machine: &Booted| {
            drop(
                machine
                    .run(&[
                        "systemd-run",
                        "--unit=writer",
                        "python3",
                        "-uc",
                        WRITER,
                        HOSTS,
                    ])
                    .ok(),
            )
        };
        all.iter().for_each(write);
        let await_leader = |all: &[Booted], what, not: Option<usize>| {
            let witness = not.map_or(0, |machine| (machine + 1) % 3);
            expect(all, what, || {
                acknowledged(&all[witness])
                    .last()
                    .map(|write| hosts[write.1])
                    .filter(|leader| Some(*leader) != not)
            })
        };

        await_standbys(&all);
        let first = await_leader(&all, "writes succeed", None);
        all[first].power_off();
        await_leader(
            &all,
            "writes succeed without the killed leader",
            Some(first),
        );
        all[first].power_on();
        write(&all[first]);

        await_standbys(&all);
        let second = expect(&all, "all machines write to one leader", || {
            let leaders = all
                .each_ref()
                .map(|machine| acknowledged(machine).last().map(|write| hosts[write.1]));
            leaders[0].filter(|_| leaders == [leaders[0]; 3])
        });
        nets[second].unplug();
        await_leader(
            &all,
            "writes succeed without the isolated leader",
            Some(second),
        );
        nets[second].plug();

        await_standbys(&all);
        let writes = Vec::from_iter(all.iter().flat_map(acknowledged));
        let rows = expect(&all, "the leader answers", || {
            query(&all[0], "select n from numbers")
        });
        let rows = BTreeSet::from_iter(rows.lines());
        let lost = Vec::from_iter(
            writes
                .iter()
                .filter(|write| !rows.contains(write.0.as_str())),
        );
        assert!(
            lost.is_empty(),
            "no acknowledged write may be lost: {lost:?}"
        );
        println!("{} acknowledged writes", writes.len());
        // A shutdown would wait for PostgreSQL.
        all.iter().for_each(Booted::power_off);
    }
}
