//! The life of a link, and the limits of a visitor. `paths` tests NATs, gateways and the DHT.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant, SystemTime};

use netns_tests::{DEADLINE, Done, Echo, Internet, Machine, as_nobody, hopmesh, wait_until};
use rustix::process::Signal;
use share_netns_tests::{Share, Visitor};

/// Expiry and `remove` must end live connections within this time.
const ENDED: Duration = Duration::from_secs(2);
const WEB: [&str; 3] = ["web", "--port", "8000"];

/// A public member with a service, and a machine without a node.
fn machines(internet: &Internet) -> (Machine, Machine, Echo) {
    let owner = internet.public("owner");
    owner.up();
    let echo = Echo::start(&owner, 8000);
    (owner, internet.public("friend"), echo)
}

#[track_caller]
fn assert_fails(done: Done, text: &str) {
    assert!(
        done.code == Some(1) && done.stderr.contains(text),
        "{done:?}"
    );
}

#[track_caller]
fn assert_rejected(machine: &Machine, link: &str, text: &str) {
    assert_fails(Visitor::launch(machine, link, &[]).done(DEADLINE), text);
}

#[track_caller]
fn await_reset(mut stream: TcpStream) {
    assert_eq!(
        stream.read(&mut [0]).map_err(|error| error.kind()),
        Err(ErrorKind::ConnectionReset)
    );
}

#[test]
fn stop_ends_live_connections_and_the_owner_sees_the_visitors() {
    let internet = Internet::new();
    let (owner, friend, _echo) = machines(&internet);
    let mut agent = Share::start(&owner, &[], &[]);
    let link = agent.create(&WEB);
    let other = agent.create(&["other", "--port", "8000"]);
    let [visitor, unaffected] = [&link, &other].map(|link| Visitor::open(&friend, link, &[]));
    let stream = visitor.must_echo();
    let visit = agent.list()[0]["visits"][0].take();
    assert!(
        visit["address"] == friend.underlay4().unwrap().to_string() && visit["connections"] == 1,
        "{visit}"
    );

    owner.json(&["share", "remove", "web"]);
    let start = Instant::now();
    await_reset(stream);
    eprintln!("stop took {:?}", start.elapsed());
    assert!(start.elapsed() < ENDED);
    assert_fails(visitor.process.done(DEADLINE), "stopped sharing");
    unaffected.must_echo();

    agent.restart();
    assert_rejected(&friend, &link, "stopped sharing");
    let logged = agent.list()[0]["visits"][0].take();
    assert!(
        logged["first_unix"] == visit["first_unix"] && logged["connections"] == 0,
        "{logged}"
    );
}

#[test]
fn down_pauses_links_and_leave_ends_them() {
    let internet = Internet::new();
    let (owner, friend, _echo) = machines(&internet);
    let mut agent = Share::start(&owner, &[], &[]);
    let link = agent.create(&WEB);
    assert_eq!(owner.status()["shares"][0]["name"], "web");
    let visitor = Visitor::open(&friend, &link, &[]);
    let stream = visitor.must_echo();
    owner.json(&["down"]);
    owner.ended(DEADLINE);
    await_reset(stream);
    assert_rejected(&friend, &link, "its node is down");
    owner.up();
    visitor.await_output("reconnected");
    visitor.must_echo();
    owner.json(&["leave", "--force"]);
    owner.ended(DEADLINE);
    assert_fails(visitor.process.done(DEADLINE), "stopped sharing");

    // An agent that misses the end of the membership does not revive its links in the next one.
    agent.service.kill();
    owner.up();
    agent.restart();
    let link = agent.create(&WEB);
    agent.service.kill();
    owner.json(&["leave", "--force"]);
    owner.ended(DEADLINE);
    owner.up();
    agent.restart();
    assert_rejected(&friend, &link, "stopped sharing");
    assert_eq!(owner.status()["shares"], serde_json::json!([]));
}

#[test]
fn the_owner_enforces_the_expiry() {
    let internet = Internet::new();
    let (owner, friend, _echo) = machines(&internet);
    let agent = Share::start(&owner, &[], &[]);
    let link = agent.create(&[&WEB[..], &["--for", "6s"]].concat());
    let [visitor, mut frozen] = [(); 2].map(|()| Visitor::open(&friend, &link, &[]));
    let stream = visitor.must_echo();
    let _held = frozen.must_echo();
    // This visitor does not leave by itself.
    frozen.process.signal(Signal::STOP);
    let expiry = SystemTime::UNIX_EPOCH
        + Duration::from_secs(agent.list()[0]["expires_unix"].as_u64().unwrap());
    await_reset(stream);
    wait_until("the service has no clients", DEADLINE, || {
        owner
            .run(&["ss", "-Htn", "state", "established", "sport", "8000"])
            .ok()
            .is_empty()
            .then_some(())
    });
    eprintln!("expiry took {:?}", expiry.elapsed());
    assert!(expiry.elapsed().unwrap() < ENDED);
    assert_fails(visitor.process.done(DEADLINE), "expired");
    assert_rejected(&friend, &link, "expired");
    assert_eq!(agent.list()[0]["state"], "expired");
}

#[test]
fn uses_survive_a_restart_and_a_returning_visitor_is_not_a_new_one() {
    let internet = Internet::new();
    let (owner, friend, _echo) = machines(&internet);
    let mut agent = Share::start(&owner, &[], &[]);
    let link = agent.create(&[&WEB[..], &["--uses", "2"]].concat());
    let pasted = format!(
        "Try \"{}\n  {}\".\n",
        link[..80].to_uppercase(),
        &link[80..]
    );
    let with_state = || {
        let arguments = ["open", "--port", "9000", "--bootstrap", "127.0.0.1:9"];
        let visitor = Visitor::adopt(
            &friend,
            friend.launch(&[], &arguments, Some(pasted.as_bytes())),
        );
        assert_eq!(
            visitor.must_echo().peer_addr().unwrap().to_string(),
            "127.0.0.1:9000"
        );
    };
    with_state();
    let staying = Visitor::open(&friend, &link, &[]);
    agent.restart();
    assert_rejected(&friend, &link, "used up");
    staying.await_output("reconnected");
    staying.must_echo();
    with_state();
    assert_eq!(agent.list()[0]["uses"], 2);
}

#[test]
fn mistakes_are_explained() {
    let internet = Internet::new();
    let (owner, friend, echo) = machines(&internet);
    let agent = Share::start(&owner, &[], &[]);
    let link = agent.create(&WEB);
    let altered = format!(
        "{}{}{}",
        &link[..100],
        if &link[100..101] == "a" { 'b' } else { 'a' },
        &link[101..]
    );
    assert_rejected(&friend, &altered, "altered");
    assert_rejected(&friend, &link[..link.len() - 8], "incomplete");
    assert_rejected(&friend, &owner.invite(&[]), "hopmesh join");
    assert_fails(owner.hopmesh(&["share", "nothing"]), "does not publish");
    assert_fails(
        owner.hopmesh(&["share", "3000"]),
        "hopmesh share app --port 3000",
    );
    assert_fails(owner.hopmesh(&["share", "remove", "nothing"]), "not shared");

    let [folder, state] =
        [hopmesh().with_file_name(""), owner.state_dir()].map(|path| path.display().to_string());
    let _ = owner.run(&["chmod", "o+x", &state]).ok();
    let command = ["./hopmesh-share", "--state-dir", &state, "list"];
    assert_fails(
        owner.run(&[&["env", "-C", &folder][..], &as_nobody(), &command].concat()),
        "may not",
    );

    drop(echo);
    let Visitor {
        address, process, ..
    } = Visitor::open(&friend, &link, &[]);
    let _reset = friend.enter(|| TcpStream::connect(address));
    assert!(
        process
            .wait_stderr(DEADLINE, |text| text.find("service does not answer"))
            .is_some()
    );
}

#[test]
fn a_visitor_that_scans_finds_nothing_but_the_service() {
    let internet = Internet::new();
    let [owner, member, friend] =
        ["alexandra", "bartholomew", "friend"].map(|name| internet.public(name));
    let mesh = [owner.up(), member.join(&owner.invite(&[]))];
    let echo = Echo::start(&owner, 8000);
    let private = [&owner, &member].map(|machine| Echo::start(machine, 8001));
    owner.json(&["publish", "photographs", "--port", "8000"]);
    member.json(&["publish", "accounts", "--port", "8001"]);
    let agent = Share::start(&owner, &[], &[]);
    wait_until(
        "the owner rejects the other member's service",
        DEADLINE,
        || {
            owner
                .hopmesh(&["share", "accounts"])
                .stderr
                .find("runs on bartholomew")
        },
    );
    wait_until("the new node has claimed its name", DEADLINE, || {
        (owner.hopmesh(&["services", "resolve", "photographs"]).code == Some(0)).then_some(())
    });
    let link = agent.create(&["photographs"]);
    let capture = friend.capture("udp");
    let routes = friend.run(&["ip", "route"]).ok();
    let visitor = Visitor::open(&friend, &link, &[]);

    // It has one local port and no route. Requests for other targets are only data for the service.
    let listeners = friend.run(&["ss", "-Htln"]).ok();
    assert!(
        listeners.lines().count() == 1 && listeners.contains(" 127.0.0.1:"),
        "{listeners}"
    );
    assert_eq!(friend.run(&["ip", "route"]).ok(), routes);
    for address in mesh
        .iter()
        .flat_map(|up| [8000, 8001].map(|port| (up.v4, port).into()))
    {
        assert!(
            friend
                .enter(|| TcpStream::connect_timeout(&address, Duration::from_millis(200)))
                .is_err()
        );
        Echo::check(
            &visitor.must_echo(),
            format!("CONNECT {address} HTTP/1.1\r\n\r\n").as_bytes(),
        );
    }
    assert!(
        private
            .iter()
            .all(|echo| echo.process.stdout() == "listening\n")
    );
    assert!(
        echo.process
            .wait_stdout(DEADLINE, |text| text.find("127.88."))
            .is_some(),
        "a visitor must not have a mesh identity"
    );
    assert_eq!(owner.status()["peers"].as_array().unwrap().len(), 1);

    let decoded = friend.run(&[
        "sh",
        "-c",
        &format!(
            "echo {} | base32 -d | od -An -vtu1",
            link[9..].to_uppercase()
        ),
    ]);
    let mut seen: Vec<u8> = decoded
        .ok()
        .split_whitespace()
        .map(|byte| byte.parse().unwrap())
        .collect();
    assert!(
        seen.windows(4)
            .any(|window| window == owner.underlay4().unwrap().octets())
    );
    seen.extend([capture.stop(), visitor.process.stdout().into()].concat());
    let addresses = mesh
        .iter()
        .flat_map(|up| [up.v4.octets().to_vec(), up.v6.octets().to_vec()]);
    for secret in
        addresses.chain(["alexandra", "bartholomew", "photographs", "accounts"].map(Vec::from))
    {
        assert!(
            !seen.windows(secret.len()).any(|window| window == secret),
            "{secret:?}"
        );
    }
}

#[test]
fn a_proxied_service_carries_many_and_half_closed_connections() {
    let internet = Internet::new();
    let (owner, friend, _echo) = machines(&internet);
    owner.json(&["publish", "web", "--port", "80", "--to", "127.0.0.1:8000"]);
    let agent = Share::start(&owner, &[], &[]);
    let visitor = Visitor::open(&friend, &agent.create(&["web"]), &[]);
    Echo::check(
        &visitor.must_echo(),
        &(0..1_000_000)
            .flat_map(u32::to_be_bytes)
            .collect::<Vec<_>>(),
    );
    // More than a visitor may have at a time.
    for _ in 0..150 {
        let mut stream = visitor.must_echo();
        let mut rest = String::new();
        stream
            .write_all(b"last")
            .and_then(|()| stream.shutdown(Shutdown::Write))
            .unwrap();
        stream.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "last");
    }
}

#[test]
fn a_udp_service_answers_each_client_at_all_sizes() {
    let internet = Internet::new();
    let (owner, friend, _echo) = machines(&internet);
    owner.json(&["publish", "game", "--port", "8000", "--protocol", "udp"]);
    owner.json(&[
        "publish",
        "proxied",
        "--port",
        "81",
        "--protocol",
        "udp",
        "--to",
        "127.0.0.1:8000",
    ]);
    let agent = Share::start(&owner, &[], &[]);
    for arguments in [
        &["game"][..],
        &["proxied"],
        &["local", "--port", "8000", "--udp"],
    ] {
        let visitor = Visitor::open(&friend, &agent.create(arguments), &[]);
        let clients = [1, 2].map(|byte| {
            (
                byte,
                friend
                    .enter(|| std::net::UdpSocket::bind("127.0.0.1:0"))
                    .unwrap(),
            )
        });
        for size in [0, 1, 1400, 65_507].into_iter().chain(1140..1180) {
            for (byte, client) in &clients {
                client.send_to(&vec![*byte; size], visitor.address).unwrap();
            }
            for (byte, client) in &clients {
                let mut buffer = vec![0; 65_536];
                let length = client
                    .set_read_timeout(Some(DEADLINE))
                    .and_then(|()| client.recv(&mut buffer))
                    .unwrap();
                assert!(
                    buffer[..length] == vec![*byte; size],
                    "{length} of {size} bytes"
                );
            }
        }
    }
}

#[test]
fn a_terminal_shows_a_qr_code_that_fits_its_width() {
    let internet = Internet::new();
    let owner = internet.public("owner");
    owner.up();
    let _agent = Share::start(&owner, &[], &[]);
    let program = hopmesh().display().to_string();
    let state = owner.state_dir().display().to_string();
    let terminal = [
        "/usr/bin/python3",
        "-c",
        "import pty, sys; pty.spawn(sys.argv[1:])",
    ];
    let text = owner
        .run(
            &[
                &terminal[..],
                &[&program, "--state-dir", &state, "share"],
                &WEB,
            ]
            .concat(),
        )
        .ok();
    eprintln!("{text}");
    // Escape sequences around each row set its colours.
    let rows = text.lines().filter_map(|line| line.get(line.find('█')?..));
    let code: Vec<_> = rows.filter_map(|row| row.split('\x1b').next()).collect();
    assert!(code.len() > 20 && code.iter().all(|line| line.chars().count() <= 80));
    assert!(text.contains("hopmesh open hopshare1"));
}
