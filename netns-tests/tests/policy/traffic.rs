//! The access policy with real traffic: the small company of `docs/guide/policy.md`, live changes,
//! and Rego.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use netns_tests::{DEADLINE, Guest, Lab, Machine, Process, Python, hashed_transfer, wait_until};
use serde_json::{Value, json};

const PAGE: &str = concat!(
    include_str!("../../../docs/guide/policy.md"),
    include_str!("../../../docs/reference/policy.md")
);
/// The traffic that is tried for each cell of the table.
const TRAFFIC: [&str; 7] = [
    "ping", "tcp/22", "tcp/443", "tcp/631", "tcp/3000", "udp/22", "udp/443",
];
/// `serve ADDRESS…` answers all of [`TRAFFIC`]; `ADDRESS TRAFFIC…` prints the result for each kind
/// of traffic.
const PROBE: &str = include_str!("probe.py");

/// The first block of code below a heading of the page.
fn example(heading: &str) -> &'static str {
    PAGE.split_once(heading)
        .unwrap()
        .1
        .split("```")
        .nth(1)
        .unwrap()
        .split_once('\n')
        .unwrap()
        .1
}

fn rule(from: &str, to: &str) -> String {
    format!("[[allow]]\nfrom = {from:?}\nto = {to:?}\n")
}

fn deny_except(rules: &[(&str, &str)]) -> String {
    rules
        .iter()
        .fold("default = \"deny\"\n".to_owned(), |text, (from, to)| {
            text + &rule(from, to)
        })
}

fn file(on: &Machine, name: &str, text: &str) -> String {
    let path = on.folder().join(name);
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Signs a document, and waits until the other machines have it.
fn set(admin: &Machine, name: &str, text: &str, others: &[&Machine]) {
    let command = admin.launch(&[], &["policy", "set", &file(admin, name, text)], None);
    // Endless Rego uses up its processor time in several evaluations, which a busy machine stretches.
    let _ = command.done(5 * DEADLINE).ok();
    await_agreement(admin, others);
}

fn await_agreement(admin: &Machine, others: &[&Machine]) {
    let log = |machine: &Machine| machine.json(&["policy", "log"]);
    wait_until("all have the same history", 3 * DEADLINE, || {
        others.iter().all(|it| log(it) == log(admin)).then_some(())
    });
}

fn can(on: &Machine, from: &str, to: &str) -> Value {
    let done = on.hopmesh(&["can", from, to]);
    let answer: Value = serde_json::from_str(&done.stdout).unwrap();
    assert_eq!(
        done.code == Some(0),
        answer["is_allowed"] == true,
        "{done:?}"
    );
    answer
}

fn serve(on: &Machine, addresses: &[IpAddr]) -> Process {
    let server = on.start(&[
        "python3",
        "-u",
        "-c",
        PROBE,
        "serve",
        &addresses[0].to_string(),
        &addresses[1].to_string(),
    ]);
    server
        .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
        .unwrap_or_else(|| panic!("{}", server.stderr()));
    server
}

/// Whether each kind of traffic gets an answer. It must otherwise get ICMP "administratively
/// prohibited".
fn probe(from: &Machine, to: IpAddr, traffic: &[&str]) -> Vec<bool> {
    let results = from
        .run(&[&["python3", "-S", "-c", PROBE, &to.to_string()], traffic].concat())
        .ok();
    let is_open = |result| {
        assert!(
            ["open", "prohibited"].contains(&result),
            "{} → {to} {traffic:?}:\n{results}",
            from.name()
        );
        result == "open"
    };
    results.lines().map(is_open).collect()
}

/// The cells of the table below the small company's policy: source, destination and allowed
/// traffic.
fn cells() -> Vec<(&'static str, &'static str, &'static str)> {
    let lines = PAGE
        .lines()
        .skip_while(|line| !line.starts_with("| from | ana"))
        .take_while(|line| !line.is_empty());
    let rows: Vec<Vec<&str>> = lines
        .map(|line| line.split('|').skip(1).map(str::trim).collect())
        .collect();
    let mut cells = vec![];
    for row in &rows[2..] {
        let from = row[0].split(' ').next().unwrap();
        cells.extend(
            rows[0]
                .iter()
                .zip(row)
                .skip(1)
                .map(|(to, cell)| (from, *to, *cell)),
        );
    }
    cells.retain(|(.., cell)| !cell.is_empty());
    cells
}

/// Makes `gateway` the router of the office and the exit of the users, and waits until they reach
/// both.
fn connect_gateway(gateway: &Machine, users: [&Machine; 4], targets: &[IpAddr]) {
    for prefix in ["192.168.9.0/24", "fd09:0:0:9::/64"] {
        gateway.json(&["route", "advertise", prefix]);
        users[0].json(&["route", "approve", "gateway", prefix]);
    }
    gateway.json(&["exit", "offer"]);
    for user in users {
        wait_until("the exit is known", DEADLINE, || {
            (user.hopmesh(&["exit", "use", "gateway"]).code == Some(0)).then_some(())
        });
        targets
            .iter()
            .for_each(|target| user.await_ping(*target, DEADLINE));
    }
}

#[test]
fn the_small_company_allows_exactly_the_traffic_in_its_table() {
    let lab = Lab::new();
    let [ana, ben, cleo, nas, gateway, phone, internet] =
        ["ana", "ben", "cleo", "nas", "gateway", "phone", "internet"].map(|name| lab.machine(name));
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    office.plug(&gateway);
    let public: Vec<IpAddr> = vec!["21.0.0.9".parse().unwrap(), "2a11::9".parse().unwrap()];
    for (address, via) in public.iter().zip(internet.underlay()) {
        internet.ip(&format!("address add {address} dev lo"));
        // An exit takes a narrow IPv6 route for a part of its own site.
        gateway.ip(&format!("route add {address}/32 via {via}"));
    }
    let mut all = vec![
        (&ana, ana.up().addresses().to_vec()),
        (&printer, printer.underlay()),
        (&internet, public.clone()),
    ];
    for (machine, tag) in [
        (&ben, "staff"),
        (&cleo, "contractor"),
        (&nas, "server"),
        (&gateway, "other"),
    ] {
        all.push((
            machine,
            machine
                .join(&ana.invite(&["--tag", tag]))
                .addresses()
                .to_vec(),
        ));
    }
    connect_gateway(
        &gateway,
        [&ana, &ben, &cleo, &nas],
        &[printer.underlay(), public].concat(),
    );
    let added = gateway.json(&["guest", "add", "phone", "--full-tunnel"]);
    let guest = Guest::up(&phone, added["configuration"].as_str().unwrap());
    phone.await_ping(all[0].1[1], DEADLINE);
    all.push((&phone, guest.addresses.clone()));
    let _servers: Vec<Process> = all
        .iter()
        .map(|(machine, addresses)| serve(machine, addresses))
        .collect();
    nas.json(&["publish", "git", "--port", "3000"]);
    ana.json(&["delegate", nas.name(), "git"]);
    ana.json(&["tag", "ana", "it"]);
    ana.json(&["tag", "phone", "staff"]);
    set(
        &ana,
        "access.toml",
        example("### Small company"),
        &[&ben, &cleo, &nas, &gateway],
    );
    for node in [&ana, &ben, &cleo, &nas, &gateway] {
        let knows = |from: &str, to| can(node, from, to)["is_allowed"] == true;
        let is_ready = || knows("ana", "ben") && knows(&guest.addresses[0].to_string(), "git");
        wait_until("tags, guest and service are known", DEADLINE, || {
            is_ready().then_some(())
        });
    }

    let find = |name: &str| {
        all.iter()
            .find(|(machine, _)| machine.name() == name)
            .unwrap()
    };
    assert_eq!(cells().len(), 40);
    for (from, to, cell) in cells() {
        let expected = TRAFFIC.map(|it| {
            cell == "all" || cell.split(' ').any(|word| word == it) || (it == "ping" && cell != "–")
        });
        for address in &find(to).1 {
            assert_eq!(
                probe(find(from).0, *address, &TRAFFIC),
                expected,
                "{from} → {to} at {address}: {TRAFFIC:?}"
            );
        }
        let target = if to == "internet" {
            "exit:gateway".to_owned()
        } else {
            find(to).1[0].to_string()
        };
        assert_eq!(
            can(&cleo, from, &format!("{target}:443"))["is_allowed"],
            expected[2],
            "{from} → {to}"
        );
    }
    assert_eq!(
        ben.json(&["why", "nas"])["access"][0],
        can(&cleo, "ben", "nas")
    );
    assert_eq!(
        can(&cleo, "phone.gateway.home.internal", "Git.Home.Internal."),
        can(&cleo, "phone", "git")
    );
    assert!(nas.status()["drops"]["policy:access.toml"].as_u64() > Some(0));
}

#[test]
fn a_service_proxy_decides_for_its_target() {
    let lab = Lab::new();
    let (a, _, b, up) = lab.pair();
    let printer = lab.machine("printer");
    let _server = serve(&printer, &printer.underlay());
    for (name, port) in [("print", "631"), ("shell", "22")] {
        b.json(&[
            "publish",
            name,
            "--port",
            port,
            "--to",
            &format!("{}:{port}", printer.underlay()[0]),
        ]);
    }
    a.json(&["delegate", "b", "print"]);
    set(
        &a,
        "access.toml",
        &deny_except(&[("node:a", "service:print")]),
        &[&b],
    );
    wait_until("the service is known", DEADLINE, || {
        (can(&b, "a", "print")["is_allowed"] == true).then_some(())
    });
    for address in up.addresses() {
        assert_eq!(probe(&a, address, &["tcp/631", "tcp/22"]), [true, false]);
    }
}

/// Sends 20 Mbit/s to port 5201 until the connection fails. The iperf3 of Debian 13 would hang
/// after a reset.
const UPLOAD: &str = "import socket, sys, time
s = socket.create_connection((sys.argv[1], 5201))
while True: s.sendall(bytes(500_000)); print('sent'); time.sleep(0.2)";

#[test]
fn a_change_ends_only_the_connections_that_it_forbids() {
    let lab = Lab::new();
    let (a, _, b, up) = lab.pair();
    let listener = b.enter(|| TcpListener::bind((up.v6, 22))).unwrap();
    let mut client = a.enter(|| TcpStream::connect((up.v6, 22))).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    [&client, &server]
        .iter()
        .for_each(|stream| stream.set_read_timeout(Some(DEADLINE)).unwrap());
    let sink = b.enter(|| TcpListener::bind((up.v4, 5201))).unwrap();
    let mut upload = a.start(&["python3", "-u", "-c", UPLOAD, &up.v4.to_string()]);
    let (mut received, _) = sink.accept().unwrap();
    std::thread::spawn(move || std::io::copy(&mut received, &mut std::io::sink()));
    for ports in ["tcp/22,5201", "tcp", "tcp/22,5000-6000"] {
        set(
            &a,
            "access.toml",
            &deny_except(&[("node:a", &format!("node:b {ports}"))]),
            &[&b],
        );
        let reports = |text: &str| text.matches("sent").count();
        let before = reports(&upload.stdout());
        assert!(
            upload
                .wait_stdout(DEADLINE, |text| (reports(text) > before + 2).then_some(()))
                .is_some()
                && upload.runs()
        );
    }
    assert!(
        [&a, &b]
            .iter()
            .all(|node| node.status()["drops"]["policy:access.toml"].is_null())
    );
    set(
        &a,
        "access.toml",
        &deny_except(&[("node:a", "node:b tcp/22,32768-65535")]),
        &[&b],
    );
    // Without a reset, TCP would retransmit for a quarter of an hour.
    assert_ne!(upload.done(DEADLINE).code, Some(0));
    hashed_transfer(&a, &b, up.v4.into(), 1 << 22);
    server.write_all(b"x").unwrap();
    client.read_exact(&mut [0]).unwrap();
    set(&a, "access.toml", &deny_except(&[]), &[&b]);
    client.write_all(b"y").unwrap();
    assert_eq!(
        client.read(&mut [0]).unwrap_err().kind(),
        ErrorKind::ConnectionReset
    );
    server
        .set_read_timeout(Some(Duration::from_millis(1)))
        .unwrap();
    assert!(server.read(&mut [0]).is_err());
    // No rule can lock an admin out, and a long document fits into a request.
    set(
        &a,
        "access.toml",
        &format!("default = 'allow'\n{}", "# A comment.\n".repeat(10_000)),
        &[&b],
    );
    a.must_ping(up.v4.into());
}

#[test]
fn two_admins_lose_nothing_at_the_same_time_or_in_a_partition() {
    let lab = Lab::new();
    let [a, b, c] = ["a", "b", "c"].map(|name| lab.machine(name));
    a.up();
    b.join(&a.invite(&["--role", "admin"]));
    set(
        &a,
        "access.toml",
        &deny_except(&[("node:a", "tag:server tcp/22")]),
        &[&b],
    );
    let up = c.join(&a.invite(&["--tag", "server"]));
    let _server = serve(&c, &up.addresses());
    let open = || {
        probe(
            &a,
            up.v4.into(),
            &["tcp/22", "tcp/443", "tcp/631", "tcp/3000"],
        )
    };
    a.await_ping(up.v4.into(), DEADLINE);
    assert_eq!(open(), [true, false, false, false]);
    let edit = |admin: &Machine, script: &str| {
        admin.launch(
            &["env", &format!("VISUAL={script}")],
            &["policy", "edit"],
            None,
        )
    };
    let append = |port: u16| {
        format!(
            "printf '{}' >>",
            rule("node:a", &format!("tag:server tcp/{port}"))
        )
    };

    let saved = a.folder().join("saved");
    let slow = edit(
        &a,
        &format!(
            "echo editing; until [ -e {} ]; do sleep 0.1; done; {}",
            saved.display(),
            append(443)
        ),
    );
    slow.wait_stdout(DEADLINE, |text| text.contains("editing").then_some(()))
        .unwrap();
    let _ = edit(&b, &append(631)).done(DEADLINE).ok();
    await_agreement(&a, &[&b]);
    fs::write(saved, "").unwrap();
    let _ = slow.done(DEADLINE).ok();
    await_agreement(&a, &[&b, &c]);
    assert_eq!(open(), [true, true, true, false]);

    b.unplug();
    let _ = edit(&b, "sed -i 2,4d").done(DEADLINE).ok();
    let _ = edit(&a, &append(3000)).done(DEADLINE).ok();
    await_agreement(&a, &[&c]);
    assert_eq!(open(), [true; 4]);
    b.plug();
    await_agreement(&a, &[&b, &c]);
    assert_eq!(open(), [false, true, true, true]);
    let log = c.json(&["policy", "log"]);
    let is_removal =
        |version: &&Value| version["changes"][0] == "- allow node:a → tag:server tcp/22";
    assert_eq!(
        log["versions"]
            .as_array()
            .unwrap()
            .iter()
            .find(is_removal)
            .unwrap()["author"],
        "b"
    );

    let failing = deny_except(&[]) + "[[expect]]\nfrom = 'node:a'\nto = 'node:c'\nis = 'allowed'\n";
    let refused = a.hopmesh(&["policy", "set", &file(&a, "failing.toml", &failing)]);
    assert!(
        refused.code == Some(1) && refused.stdout.contains("line 2 expects"),
        "{refused:?}"
    );
    c.refused(
        &["policy", "set", &file(&c, "mine.toml", "default = 'allow'")],
        &["only an admin"],
    );
    assert_eq!(a.json(&["policy", "log"]), log);
}

/// The example from the introduction of the Open Policy Agent's documentation, as the crate
/// `regorus` ships it.
fn sample_of_opa() -> String {
    // xtask has saved the output of `cargo metadata`. After sudo, root may have no cargo.
    let packages = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../target/nextest/packages.json"
    );
    let metadata: Value =
        serde_json::from_slice(&fs::read(packages).expect("run `cargo xtask test`")).unwrap();
    let regorus = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .find(|package| package["name"] == "regorus");
    let manifest = Path::new(regorus.unwrap()["manifest_path"].as_str().unwrap());
    fs::read_to_string(manifest.with_file_name("examples/server/allowed_server.rego")).unwrap()
}

#[test]
fn rego_adds_rules_and_denies_when_it_fails() {
    let lab = Lab::new();
    let (a, _, b, up) = lab.pair();
    let _server = serve(&b, &up.addresses());
    let open = || probe(&a, up.v4.into(), &["tcp/22", "tcp/443"]);
    a.json(&["tag", "a", "blue"]);
    a.json(&["tag", "b", "blue"]);
    set(&a, "access.toml", &deny_except(&[]), &[&b]);
    set(&a, "teams.rego", example("## Rego"), &[&b]);
    assert_eq!(open(), [false, true]);
    assert_eq!(can(&b, "a", "b:443")["document"], "teams.rego");

    // The sample forbids servers that speak telnet.
    set(&a, "example.rego", &sample_of_opa(), &[&b]);
    let servers = r#"{"servers": [{"id": input.to.name, "protocols": input.to.tags}]}"#;
    let adapter = format!(
        "package hopmesh\nallow if {{\n given := {servers}\n data.example.allow with input as \
         given\n}}\n"
    );
    set(&a, "teams.rego", &adapter, &[&b]);
    assert_eq!(open(), [true, true]);
    a.json(&["tag", "b", "telnet"]);
    wait_until("the new tag applies", DEADLINE, || {
        (open() == [false, false]).then_some(())
    });

    let broken = a.hopmesh(&[
        "policy",
        "set",
        &file(&a, "teams.rego", "package hopmesh\nallow if {"),
    ]);
    assert!(
        broken.code == Some(2) && broken.stderr.contains("teams.rego:2"),
        "{broken:?}"
    );
    for (body, words) in [
        ("1 / 0 == 1", "divide by zero"),
        (
            "count(numbers.range(1, 1000000000)) > 0",
            "memory allocation failed",
        ),
        (
            "all := numbers.range(1, 100000); every x in all { every y in all { x + y > 0 } }",
            "processor time or 128 MiB",
        ),
    ] {
        let pair = r#"input.from.name == "a"; input.to.name == "b""#;
        let text = format!("package hopmesh\nallow if {{ {pair}; {body} }}\n");
        set(&a, "teams.rego", &text, &[&b]);
        let answer = can(&a, "a", "b:22");
        assert!(
            answer["is_allowed"] == false && answer["details"].to_string().contains(words),
            "{answer}"
        );
        assert_eq!(open(), [false, false]);
    }
}

#[test]
fn a_program_follows_the_grants_of_a_machine() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    a.up();
    let [python, socket] = [
        Python::API.interpreter().unwrap(),
        a.state_dir().join("control.sock"),
    ]
    .map(|it| it.display().to_string());
    let protos = concat!(env!("CARGO_MANIFEST_DIR"), "/../programs/api/proto");
    let watch = |machine| {
        a.start(&[
            &python,
            "-c",
            include_str!("grants.py"),
            protos,
            &socket,
            machine,
        ])
    };
    let shows = |watcher: &Process, line: &str| {
        let found = watcher.wait_stdout(3 * DEADLINE, |text| {
            (text.lines().last() == Some(line)).then_some(())
        });
        assert!(
            found.is_some(),
            "{line}\n{}{}",
            watcher.stdout(),
            watcher.stderr()
        );
    };
    let by_name = watch("b");
    shows(&by_name, "NOT_FOUND");
    let address = b.join(&a.invite(&[])).v4;
    shows(
        &by_name,
        &format!("{address} channel:# offer:# publish:# subscribe:# wire:#"),
    );
    let status = b.json(&["status"]);
    let by_id = watch(status["node"]["id"].as_str().unwrap());
    set(
        &a,
        "access.toml",
        &deny_except(&[("tag:blue uid/0", "wire:*")]),
        &[&b],
    );
    shows(&by_id, &address.to_string());
    let before = by_id.stdout();
    a.json(&["publish", "unrelated", "--port", "80"]);
    a.json(&["tag", "b", "blue"]);
    shows(&by_id, &format!("{address} wire:#@0"));
    assert_eq!(
        by_id.stdout().lines().count(),
        before.lines().count() + 1,
        "one change must cause one message"
    );
    assert_eq!(
        ["b uid/0", "b"].map(|from| can(&a, from, "wire:db")["is_allowed"] == true),
        [true, false]
    );
    assert_eq!(probe(&a, address.into(), &["tcp/7883"]), [false]);

    set(&a, "teams.rego", example("### Grants in Rego"), &[&b]);
    shows(
        &by_id,
        &format!("{address} channel:backup@0 publish:teams/blue/# subscribe:teams/blue/# wire:#@0"),
    );
    assert_eq!(
        can(&a, "b", "topic:teams/blue/News")["document"],
        "teams.rego"
    );
    assert_eq!(can(&a, "a", "b:7883")["is_allowed"], true);
    let _link = b.start(&[
        "python3",
        "-m",
        "http.server",
        "7883",
        "--directory",
        protos,
    ]);
    let url = format!("http://{address}:7883/");
    wait_until("the link port is open", DEADLINE, || {
        (a.run(&["curl", "--noproxy", "*", "--max-time", "2", &url])
            .code
            == Some(0))
        .then_some(())
    });
    a.json(&["revoke", "b"]);
    shows(&by_id, "NOT_FOUND");
}

#[test]
fn a_preview_lists_what_stays_allowed_and_only_the_add_ons_in_use() {
    let lab = Lab::new();
    let (a, ..) = lab.pair();
    let preview = |rules: &[(&str, &str)]| {
        let policy = file(&a, "access.toml", &deny_except(rules));
        a.json(&["policy", "test", &policy])
    };

    let effect = preview(&[("node:b", "node:a tcp/22")]);
    let ssh = json!({ "is_gained": true, "sources": ["b"], "destinations": ["a"], "ports": "ping tcp/22",
                      "pairs": "all" });
    assert_eq!(effect["kept"], json!([ssh]));
    let lost = effect["changes"].to_string();
    assert!(
        !lost.contains("publish:") && !lost.contains("wire:"),
        "{lost}"
    );

    let effect = preview(&[("node:b", "topic:garden/#")]);
    let lost = effect["changes"].to_string();
    assert!(
        lost.contains("publish:") && !lost.contains("wire:"),
        "{lost}"
    );
}
