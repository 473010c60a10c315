//! A service on three nginx servers that are restarted in turn, while a client sends requests
//! continuously.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, OwnEtc, Process, Up, wait_until};
use rustix::process::Signal;

/// Maximum time from a change of health until the client sees it: the guaranteed 15 s, and a
/// reserve for a busy machine.
const DETECTED: Duration = Duration::from_secs(15 + 45);
/// Number of client rounds that must succeed while an instance is stopped.
const ROUNDS_AWAY: usize = 10;
/// Prints one line per round: the DNS status from the server `$0`, whether each returned address
/// answers, and whether a request by name succeeds. Each request uses exactly one address, because
/// curl would try the others after a failure.
const CLIENT: &str = r#"
ask() { curl --silent --max-time 5 --output /dev/null "$@" http://web.home.internal/ && echo ok || echo failed; }
while sleep 0.1; do
    said=$(dig +noall +comments +answer +time=5 +tries=1 @"$0" web.home.internal A)
    line=$(echo "$said" | sed -n 's/.*status: \([A-Z]*\),.*/\1/p')
    for address in $(echo "$said" | sed -n 's/^web.*[[:space:]]A[[:space:]]*//p'); do
        line="$line $address=$(ask --resolve "web.home.internal:80:$address")"
    done
    echo "$line name=$(ask)"
done"#;

/// One round of the client.
#[derive(Debug)]
struct Round {
    status: String,
    /// The addresses in the DNS response, and whether a request to each succeeded.
    answers: BTreeMap<Ipv4Addr, bool>,
    by_name: bool,
}

impl Round {
    fn read(line: &str) -> Option<Self> {
        let (status, rest) = line.split_once(' ')?;
        let mut requests: Vec<(&str, bool)> = rest
            .split(' ')
            .filter_map(|one| one.split_once('='))
            .map(|(who, end)| (who, end == "ok"))
            .collect();
        let (_, by_name) = requests.pop()?;
        let answers = requests
            .into_iter()
            .filter_map(|(who, end)| Some((who.parse().ok()?, end)))
            .collect();
        Some(Self {
            status: status.to_owned(),
            answers,
            by_name,
        })
    }
}

/// The rounds so far. An incomplete last line is ignored.
fn rounds(text: &str) -> Vec<Round> {
    let whole = text
        .split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n'));
    whole
        .map(|line| Round::read(line).unwrap_or_else(|| panic!("no round of a client: {line:?}")))
        .collect()
}

/// Waits for a round that `fits`, after the first `after` rounds, and returns its number.
fn await_round(client: &Process, what: &str, after: usize, fits: impl Fn(&Round) -> bool) -> usize {
    let found = client.wait_stdout(DETECTED, |text| {
        rounds(text)
            .iter()
            .enumerate()
            .skip(after)
            .find(|(_, round)| fits(round))
            .map(|(number, _)| number)
    });
    found.unwrap_or_else(|| panic!("not seen by the client: {what}\n{}", client.stdout()))
}

/// Starts nginx on port 80 of a node's mesh addresses and waits until it listens. It is a single
/// process, which ends with the test.
fn nginx(machine: &Machine, up: &Up) -> Process {
    let folder = machine.folder().to_str().expect("the path must be UTF-8");
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {folder}/{kind};\n"))
        .concat();
    let v4 = up.v4;
    let v6 = up.v6;
    let name = machine.name();
    let conf = format!(
        "daemon off;\nmaster_process off;\npid {folder}/nginx.pid;\nerror_log stderr \
         notice;\nevents {{}}\n\
         http {{\naccess_log off;\n{temporary}server {{ listen {v4}:80; listen [{v6}]:80; \
         location / {{ return 200 \"{name}\\n\"; }} }}\n}}\n"
    );
    let path = format!("{folder}/nginx.conf");
    fs::write(&path, conf).expect("the test's folder must be writable");
    let nginx = machine.start(&["nginx", "-p", folder, "-c", &path]);
    let listens = |text: &str| text.contains("event method").then_some(());
    assert!(
        nginx.wait_stderr(DEADLINE, listens).is_some(),
        "nginx does not start: {}",
        nginx.stderr()
    );
    nginx
}

/// Three machines that publish `web`, each with an nginx server. The first owns the name.
fn servers(lab: &Lab) -> Vec<(Machine, Up, Process)> {
    let mut servers: Vec<(Machine, Up, Process)> = Vec::new();
    for name in ["a", "b", "c"] {
        let machine = lab.machine(name);
        let up = match servers.first() {
            None => machine.up(),
            Some((first, ..)) => machine.join(&first.invite(&[])),
        };
        let server = nginx(&machine, &up);
        let publish = [
            "publish",
            "web",
            "--port",
            "80",
            "--health",
            "http:/",
            "--allow-publisher",
            "any",
        ];
        let own = if servers.is_empty() {
            &publish[..]
        } else {
            &publish[..6]
        };
        wait_until(&format!("{name} may publish web"), DEADLINE, || {
            (machine.hopmesh(own).code == Some(0)).then_some(())
        });
        servers.push((machine, up, server));
    }
    servers
}

#[test]
fn a_rolling_restart_is_not_noticed_once_it_is_detected() {
    let lab = Lab::new();
    let mut servers = servers(&lab);
    let machine = lab.machine("client");
    let etc = OwnEtc::new(&machine, "nameserver 192.0.2.53\n");
    let wrap = etc.wrap();
    let join = [
        "join",
        &servers[0].0.invite(&[]),
        "--machine-name",
        "client",
    ];
    let own = machine
        .adopt(machine.launch(&wrap, &join, None))
        .v4
        .to_string();

    // Use only the name, as a user would. The host's resolver queries the daemon.
    let page = wait_until("the name resolves to a server", DEADLINE, || {
        let done = machine.run(
            &[
                &wrap[..],
                &["curl", "--silent", "http://web.home.internal/"],
            ]
            .concat(),
        );
        (done.code == Some(0)).then_some(done.stdout)
    });
    assert!(["a\n", "b\n", "c\n"].contains(&page.as_str()), "{page:?}");

    wait_until(
        "the client's DNS server returns all three",
        DEADLINE,
        || {
            let at = format!("@{own}");
            let done = machine.run(&[
                "dig",
                "+short",
                "+time=5",
                "+tries=1",
                &at,
                "web.home.internal",
                "A",
            ]);
            (done.stdout.lines().count() == servers.len()).then_some(())
        },
    );
    let client = machine.start(&[&wrap[..], &["sh", "-c", CLIENT, &own]].concat());
    let mut begun = await_round(&client, "all three", 0, |round| round.answers.len() == 3);
    let mut undetected: Vec<(Ipv4Addr, Range<usize>)> = Vec::new();
    for (machine, up, server) in &mut servers {
        let stopped = rounds(&client.stdout()).len();
        server.signal(Signal::QUIT);
        let name = machine.name();
        let left = await_round(&client, &format!("{name} has left"), stopped, |round| {
            !round.answers.contains_key(&up.v4)
        });
        undetected.push((up.v4, stopped..left));
        await_round(&client, "more rounds", left + ROUNDS_AWAY, |_| true);
        let again = rounds(&client.stdout()).len();
        *server = nginx(machine, up);
        begun = await_round(&client, &format!("{name} is back"), again, |round| {
            round.answers.len() == 3
        });
    }
    await_round(
        &client,
        "rounds after the last one",
        begun + ROUNDS_AWAY,
        |_| true,
    );
    check(&rounds(&client.stdout()), &undetected);
}

/// Checks that requests failed only at stopped instances, and only until they disappeared from the
/// DNS responses.
fn check(rounds: &[Round], undetected: &[(Ipv4Addr, Range<usize>)]) {
    for (number, round) in rounds.iter().enumerate() {
        let said = || format!("round {number}: {round:?}, undetected {undetected:?}");
        assert!(
            round.status == "NOERROR" && !round.answers.is_empty(),
            "{}",
            said()
        );
        let excused = undetected
            .iter()
            .find(|(_, when)| when.contains(&number))
            .map(|(who, _)| *who);
        for (who, succeeded) in &round.answers {
            assert!(*succeeded || excused == Some(*who), "{}", said());
        }
        assert!(round.by_name || excused.is_some(), "{}", said());
    }
    for (who, when) in undetected {
        let failed = rounds[when.clone()]
            .iter()
            .any(|round| round.answers.get(who) == Some(&false));
        assert!(
            failed,
            "the client must notice that {who} was stopped: {undetected:?}"
        );
    }
    eprintln!(
        "{} rounds, stopped and not yet detected in {undetected:?}",
        rounds.len()
    );
}
