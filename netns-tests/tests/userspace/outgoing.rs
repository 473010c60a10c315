//! The proxy, `forward` and `nc`: who may use them, and where their traffic goes.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, OwnEtc, Process, as_nobody, refused, wait_until};

/// Answers each TCP connection to port 7, after its end, and each datagram with the client's
/// address and its data.
const ECHO: &str = r#"
import socket, threading
tcp = socket.create_server(("", 7))
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("", 7))
def datagrams():
    while True:
        data, client = udp.recvfrom(9999)
        udp.sendto(client[0].encode() + b" " + data, client)
threading.Thread(target=datagrams).start()
print("ready", flush=True)
while True:
    connection, client = tcp.accept()
    with connection:
        connection.sendall(client[0].encode() + b" " + connection.makefile("rb").read())
"#;

/// Sends "hi" to port 7 of the host `argv[2]`, in the way `argv[1]`, and prints the answer or
/// "refused".
const CLIENT: &str = r#"
import socket, sys
way, host = sys.argv[1], sys.argv[2].encode()
target = bytes([3, len(host)]) + host + b"\0\7"
def stream(port):
    return socket.create_connection(("127.0.0.1", port), 20)
def socks(command):
    tcp = stream(1080)
    tcp.sendall(b"\5\1\0\5" + command + b"\0" + target)
    reply = tcp.recv(2) + tcp.recv(10)
    assert reply[3] == 0
    return tcp, int.from_bytes(reply[-2:], "big")
def finish(tcp):
    tcp.sendall(b"hi")
    tcp.shutdown(socket.SHUT_WR)
    return tcp.makefile("rb").read()
def datagram(header, port):
    udp = socket.socket(type=socket.SOCK_DGRAM)
    udp.settimeout(1)
    for _ in range(int(sys.argv[3])):
        udp.sendto(header + b"hi", ("127.0.0.1", port))
        try: return udp.recv(9999)[10 if header else 0:]
        except TimeoutError: pass
    assert False
try:
    if way == "socks":
        answer = finish(socks(b"\1")[0])
    elif way == "socks-udp":
        tcp, port = socks(b"\3")
        answer = datagram(b"\0\0\0" + target, port)
    elif way == "http":
        tcp = stream(1080)
        tcp.sendall(b"CONNECT " + host + b":7 HTTP/1.1\r\n\r\n")
        head, answer = finish(tcp).split(b"\r\n\r\n")
        assert b" 200 " in head
    elif way == "forward":
        answer = finish(stream(7007))
    else:
        answer = datagram(b"", 7007)
    print(answer.decode())
except (AssertionError, OSError):
    print("refused")
"#;

/// Sends to the forwarded port in the name of that port itself, of a server at port 5323, and of the
/// port `argv[1]`, whose socket stays open.
const FORGER: &str = r#"
import socket, sys, time
def forge(port):
    udp = socket.socket(type=socket.SOCK_DGRAM)
    udp.bind(("127.0.0.2", port))
    source = bytes([0, 0, 0, 0, 127, 0, 0, 1, 0, 0, 0, 0])
    udp.sendmsg([b"forged"], [(socket.IPPROTO_IP, 8, source)], 0, ("127.0.0.1", 7007))
    return udp
forge(7007).close()
for _ in range(20): forge(5323).close()
kept = forge(int(sys.argv[1]))
print("sent", flush=True)
time.sleep(600)
"#;

const WAYS: [&str; 5] = ["socks", "socks-udp", "http", "forward", "forward-udp"];
pub(super) const OTHER_USER: [&str; 6] = [
    "setpriv",
    "--reuid",
    "60001",
    "--regid",
    "60001",
    "--clear-groups",
];

fn echo(machine: &Machine) -> Process {
    let server = machine.start(&["python3", "-c", ECHO]);
    server
        .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
        .expect("the server must start");
    server
}

/// Forwards port 7007 for both protocols.
fn forward(machine: &Machine, options: &[&str]) -> [Process; 2] {
    [&[][..], &["--udp"]].map(|protocol| {
        let run = machine.launch(
            &[],
            &[&["forward", "7007", "a:7"], protocol, options].concat(),
            None,
        );
        let is_open = run.wait_stdout(DEADLINE, |text| {
            text.contains("127.0.0.1:7007").then_some(())
        });
        assert!(is_open.is_some(), "{}", run.stderr());
        run
    })
}

/// Checks the answer that a user gets from `host`. Without a `source`, the user must be refused.
fn expect(machine: &Machine, user: [&str; 6], (way, host): (&str, &str), source: Option<String>) {
    let attempts = if source.is_some() { "20" } else { "1" };
    let answer = machine
        .run(
            &[
                &user[..],
                &["/usr/bin/python3", "-c", CLIENT, way, host, attempts],
            ]
            .concat(),
        )
        .ok();
    assert_eq!(
        answer.trim(),
        source.map_or("refused".to_owned(), |source| format!("{source} hi")),
        "{way} {host}"
    );
}

#[test]
fn other_users_need_permission_and_never_reach_this_machine() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.up();
    let own = Some(b.join_userspace(&a.invite(&[])).v4.to_string());
    let _servers = [echo(&a), echo(&b)];
    let private = forward(&b, &[]);
    for way in WAYS {
        expect(&b, as_nobody(), (way, "a"), own.clone());
        expect(&b, OTHER_USER, (way, "a"), None);
    }
    expect(
        &b,
        as_nobody(),
        ("socks", "localhost"),
        Some("127.0.0.1".to_owned()),
    );
    let page = b.run_as_nobody(&[
        "curl",
        "-s",
        "-w",
        "%{http_code}",
        "-H",
        "Host: a:7",
        "http://127.0.0.1:1080/",
    ]);
    assert!(
        page.ok().ends_with("400"),
        "a request that a web page can send must not be forwarded"
    );

    drop(private);
    b.configure("[proxy]\nallow = ['60001']\n");
    b.json(&["reload"]);
    let _shared = forward(&b, &["--allow", "everyone"]);
    for way in WAYS {
        expect(&b, OTHER_USER, (way, "a"), own.clone());
    }
    for host in [
        "localhost",
        "0.0.0.0",
        "::ffff:127.0.0.1",
        &b.underlay4().unwrap().to_string(),
    ] {
        expect(&b, OTHER_USER, ("socks", host), None);
    }
    expect(&b, OTHER_USER, ("socks-udp", "127.0.0.1"), None);
}

#[test]
fn a_busy_udp_flow_follows_its_target_to_a_new_address() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    let [first, second, ..] = a.up().v4.octets();
    b.join_userspace(&a.invite(&[]));
    let _server = echo(&a);
    let _ports = forward(&b, &[]);
    let client = b.enter(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
    client
        .set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    let await_echo = |word: &str| {
        wait_until(word, DEADLINE, || {
            let mut answer = [0; 64];
            client.send_to(word.as_bytes(), "127.0.0.1:7007").unwrap();
            let length = client.recv(&mut answer).ok()?;
            answer[..length].ends_with(word.as_bytes()).then_some(())
        });
    };
    await_echo("before");
    let moved = format!("{first}.{second}.0.60");
    a.json(&["assign", "a", &moved]);
    wait_until("b knows the new address", DEADLINE, || {
        b.hopmesh(&["ip", "a"]).stdout.find(&moved)
    });
    await_echo("after");
}

#[test]
fn a_killed_node_resets_its_connections_and_forward_resumes_after_its_restart() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    a.up();
    let own = b.join_userspace(&a.invite(&[])).v4.to_string();
    let _server = echo(&a);
    let ports = forward(&b, &[]);
    let listener = a.enter(|| TcpListener::bind("[::]:8")).unwrap();
    let download = b.launch(&[], &["nc", "a", "8"], Some(b""));
    let (mut accepted, _) = listener.accept().unwrap();
    accepted.write_all(b"a part").unwrap();
    download
        .wait_stdout(DEADLINE, |text| text.find("a part"))
        .unwrap();
    b.kill();
    assert_eq!(
        download.done(DEADLINE).code,
        Some(1),
        "a part must not look like the whole"
    );
    b.run_node(&["up"]);
    for (port, way) in ports.iter().zip(["forward", "forward-udp"]) {
        port.wait_stdout(DEADLINE, |text| {
            text.match_indices("127.0.0.1:7007").nth(1).map(drop)
        })
        .unwrap();
        wait_until("b knows a", DEADLINE, || {
            b.hopmesh(&["ping", "a"]).code.filter(|code| *code == 0)
        });
        expect(&b, as_nobody(), (way, "a"), Some(own.clone()));
    }
}

#[test]
fn a_forged_source_does_not_make_a_datagram_the_owners() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up_userspace();
    let target = a.enter(|| UdpSocket::bind("127.0.0.1:7")).unwrap();
    target.set_read_timeout(Some(DEADLINE)).unwrap();
    let port = a.launch(&[], &["forward", "--udp", "7007", "127.0.0.1:7"], None);
    port.wait_stdout(DEADLINE, |text| text.find("127.0.0.1:7007"))
        .unwrap();
    let _of_root = ["127.0.0.1:5323", "127.0.0.1:47008"]
        .map(|address| a.enter(|| UdpSocket::bind(address)).unwrap());
    let forger = a.start(
        &[
            &OTHER_USER[..],
            &["/usr/bin/python3", "-c", FORGER, "47008"],
        ]
        .concat(),
    );
    assert!(
        forger
            .wait_stdout(DEADLINE, |text| text.find("sent"))
            .is_some(),
        "{}",
        forger.stderr()
    );
    let honest = a.enter(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
    honest.send_to(b"honest", "127.0.0.1:7007").unwrap();
    let mut first = [0; 6];
    target.recv(&mut first).unwrap();
    assert_eq!(&first, b"honest");
}

#[test]
fn status_names_the_user_who_has_taken_the_proxys_usual_port() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let script = "import socket, time; s = socket.create_server(('127.0.0.1', 1080)); \
        print('ready', flush=True); time.sleep(600)";
    let thief = a.start(&[&OTHER_USER[..], &["/usr/bin/python3", "-c", script]].concat());
    thief
        .wait_stdout(DEADLINE, |text| text.find("ready"))
        .unwrap();
    a.up_userspace();
    let problems = a.status()["problems"].to_string();
    assert!(problems.contains("has port 1080"), "{problems}");
}

#[test]
fn sharing_the_proxys_port_makes_nobody_its_owner() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.up();
    let joined = b.join_userspace(&a.invite(&[]));
    a.await_ping(joined.v4.into(), DEADLINE);
    let status = |from: &Machine, proxy: &str| {
        let curl = [
            "curl",
            "-s",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "--noproxy",
            "",
            "-x",
        ];
        from.run(&[&curl[..], &[proxy, "http://127.0.0.1:9/"]].concat())
            .stdout
    };
    assert_eq!(
        status(&b, "http://127.0.0.1:1080"),
        "502",
        "the owner reaches the closed port"
    );
    b.json(&["publish", "proxy", "--port", "1080"]);
    assert_eq!(status(&a, &format!("http://{}:1080", joined.v4)), "403");
    let port = b.launch(
        &[],
        &["forward", "--allow", "everyone", "7007", "localhost:1080"],
        None,
    );
    port.wait_stdout(DEADLINE, |text| text.find("127.0.0.1:7007"))
        .unwrap();
    assert_eq!(status(&b, "http://127.0.0.1:7007"), "000");
}

#[test]
fn nc_of_another_user_does_not_bypass_a_node_in_userspace() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.run_node(&["up", "--userspace"]);
    let _ = a
        .run(&["chmod", "a+x", &a.state_dir().to_string_lossy()])
        .ok();
    a.install(&as_nobody().map(str::to_owned), &a.public_binary());
    assert_eq!(a.status()["is_userspace"], true);
    a.refused(&["nc", "127.0.0.1", "9"], &["may not control"]);
}

#[test]
fn forward_nc_and_a_configured_proxy_work_with_a_tun_device() {
    let lab = Lab::new();
    let (a, _, b, joined) = lab.pair();
    let _server = echo(&a);
    assert!(b.status()["proxy"].is_null());
    b.configure("[proxy]\nlisten = '127.0.0.1:1080'\nallow = ['nobody']\n");
    b.json(&["reload"]);
    let _ports = forward(&b, &["--allow", "nobody"]);
    for way in WAYS {
        expect(&b, as_nobody(), (way, "a"), Some(joined.v4.to_string()));
    }
    assert_eq!(
        b.launch(&[], &["nc", "a", "7"], Some(b"hi"))
            .done(DEADLINE)
            .ok(),
        format!("{} hi", joined.v4)
    );
    refused(b.hopmesh(&["nc", "a", "8"]), &["a:8", "refused"]);
    refused(
        b.hopmesh(&["nc", "absent.home.internal", "7"]),
        &["no known address"],
    );
}

#[test]
fn the_proxy_follows_the_admins_records_and_name_servers() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.configure("[dns]\nenabled = false\n");
    let server = a.up().v4.to_string();
    let own = b.join_userspace(&a.invite(&[])).v4.to_string();
    let _echo = echo(&a);
    let record = format!("--host-record=nas.office.example,{server}");
    let _names = a.start(&[
        "dnsmasq",
        "--no-daemon",
        "-C",
        "/dev/null",
        "-R",
        "-z",
        "-a",
        &server,
        &record,
    ]);
    a.json(&["dns", "add", "git.example.org", "CNAME", "a"]);
    a.json(&["dns", "forward", "office.example", "a"]);
    for name in ["nas.office.example", "git.example.org"] {
        expect(&b, as_nobody(), ("socks-udp", name), Some(own.clone()));
    }
}

#[test]
fn nothing_bypasses_an_exit_neither_earlier_connections_nor_those_to_the_gateway() {
    let lab = Lab::new();
    let [a, b, gateway] = ["a", "b", "gateway"].map(|name| lab.machine(name));
    let [of_b, target] = [&b, &gateway].map(|machine| machine.underlay4().unwrap().to_string());
    b.ip(&format!("route replace default via {target}"));
    let _server = echo(&gateway);
    let listener = gateway.enter(|| TcpListener::bind("0.0.0.0:8")).unwrap();
    a.up();
    a.json(&["exit", "offer"]);
    let own = b.join_userspace(&a.invite(&[])).v4;
    expect(&b, as_nobody(), ("socks-udp", &target), Some(of_b));
    let earlier = b.launch(&[], &["nc", &target, "8"], Some(b""));
    let _accepted = listener.accept().unwrap();
    b.json(&[
        "publish",
        "far",
        "--port",
        "80",
        "--to",
        &format!("{target}:8"),
        "--health",
        "none",
    ]);
    a.await_ping(own.into(), DEADLINE);
    let mut proxied = super::incoming::connect(&a, (own, 80)).unwrap();
    let _accepted_too = listener.accept().unwrap();
    wait_until("the exit is known", DEADLINE, || {
        b.hopmesh(&["exit", "use", "a"])
            .code
            .filter(|code| *code == 0)
    });
    refused(earlier.done(DEADLINE), &["lost"]);
    let ended = proxied.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(ended, Err(ErrorKind::ConnectionReset));
    for way in ["socks", "socks-udp"] {
        expect(&b, as_nobody(), (way, &target), None);
    }
}

#[test]
fn an_exit_carries_the_proxys_connections_and_names() {
    let lab = Lab::new();
    let [a, b, outside] = ["a", "b", "outside"].map(|name| lab.machine(name));
    outside.roam();
    let _server = echo(&outside);
    let [of_a, of_b, target] =
        [&a, &b, &outside].map(|machine| machine.underlay4().unwrap().to_string());
    let record = format!("--host-record=far.example,{target}");
    let _names = a.start(&[
        "dnsmasq",
        "--no-daemon",
        "-C",
        "/dev/null",
        "-R",
        "-z",
        "-a",
        "127.0.0.1",
        &record,
    ]);
    let etc = OwnEtc::new(&a, "nameserver 127.0.0.1\n");
    a.adopt(a.launch(&etc.wrap(), &["up", "--machine-name", "a"], None));
    a.json(&["exit", "offer"]);
    b.join_userspace(&a.invite(&[]));
    expect(&b, as_nobody(), ("socks", &target), Some(of_b.clone()));
    let used = wait_until("the exit is known", DEADLINE, || {
        Some(b.hopmesh(&["exit", "use", "a"])).filter(|done| done.code == Some(0))
    });
    assert!(used.stdout.contains("\"is_userspace\":true"), "{used:?}");
    for way in ["socks-udp", "socks"] {
        expect(&b, as_nobody(), (way, "far.example"), Some(of_a.clone()));
    }
    a.stop();
    expect(&b, as_nobody(), ("socks-udp", &target), None);
    b.stop();
    b.json(&["exit", "use", "none"]);
    b.run_node(&["up"]);
    expect(&b, as_nobody(), ("socks", &target), Some(of_b));
}
