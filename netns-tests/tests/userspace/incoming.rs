//! Traffic that arrives at a node in userspace: it reaches the published ports, and nothing else.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};

use netns_tests::{DEADLINE, Lab, Machine, Process, Up, anonymous_kib, wait_until};

use super::outgoing::OTHER_USER;

/// Port 8080 expects the PROXY protocol, and answers with the caller and the port that it has
/// dialled.
const NGINX: &str = "daemon off; master_process off; pid nginx.pid; error_log stderr notice; events {}
http {
    access_log off;
    server { listen 127.0.0.1:8080 proxy_protocol; return 200 '$proxy_protocol_addr $proxy_protocol_server_port'; }
    server { listen [::1]:8081; return 200 'hello $http_hopmesh_caller'; }
}";
/// The number of connections that one peer can keep open, and the memory that the node may need for
/// them, without its code.
const CONNECTIONS: usize = 1000;
const MEMORY_KIB_MAX: u64 = 60_000_000 / 1024;

/// The founder `a` with a TUN device, and `u` in userspace.
fn pair(lab: &Lab) -> (Machine, Up, Machine, Up) {
    let [a, u] = ["a", "u"].map(|name| lab.machine(name));
    let founder = a.up();
    let joined = u.join_userspace(&a.invite(&[]));
    for address in joined.addresses() {
        a.await_ping(address, DEADLINE);
    }
    (a, founder, u, joined)
}

fn nginx(machine: &Machine) -> Process {
    fs::write(machine.folder().join("nginx.conf"), NGINX).unwrap();
    let nginx = machine.start(&[
        "nginx",
        "-p",
        machine.folder().to_str().unwrap(),
        "-c",
        "nginx.conf",
    ]);
    assert!(
        nginx
            .wait_stderr(DEADLINE, |log| log.find("event method"))
            .is_some(),
        "{}",
        nginx.stderr()
    );
    nginx
}

fn curl(from: &Machine, address: IpAddr, port: u16) -> String {
    from.run(&[
        "curl",
        "-sS",
        "--noproxy",
        "*",
        &format!("http://{}", SocketAddr::new(address, port)),
    ])
    .ok()
}

fn await_healthy(on: &Machine, name: &str) {
    wait_until(&format!("{name} is healthy"), DEADLINE, || {
        (on.hopmesh(&["services", "resolve", name]).code == Some(0)).then_some(())
    });
}

pub(super) fn connect(from: &Machine, to: impl Into<SocketAddr>) -> Result<TcpStream, ErrorKind> {
    let to = to.into();
    let stream = from
        .enter(|| TcpStream::connect_timeout(&to, DEADLINE))
        .map_err(|error| error.kind())?;
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    Ok(stream)
}

/// Exchanges datagrams between `from` and `server`, which it reaches at `to`. Returns the source
/// that the server sees.
pub(super) fn exchange_datagrams(from: &Machine, to: SocketAddr, server: &UdpSocket) -> SocketAddr {
    let client = from
        .enter(|| UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }))
        .unwrap();
    for socket in [&client, server] {
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
    }
    // This needs fragments.
    let mut datagram = [7; 3000];
    client.send_to(&datagram, to).unwrap();
    let (length, source) = server.recv_from(&mut datagram).unwrap();
    server.send_to(&datagram[..length], source).unwrap();
    assert_eq!(
        client.recv_from(&mut datagram).unwrap(),
        (datagram.len(), to)
    );
    source
}

#[test]
fn only_published_ports_of_a_userspace_node_are_open() {
    let lab = Lab::new();
    let (a, _, u, joined) = pair(&lab);
    u.json(&["ping", "a"]);
    let _private = u.enter(|| TcpListener::bind("[::]:5432")).unwrap();
    let reply = u.json(&["publish", "web", "--port", "80"]);
    assert!(
        reply["warning"].to_string().contains("Nothing listens"),
        "{reply}"
    );
    for address in joined.addresses() {
        assert_eq!(
            connect(&a, (address, 5432)).err(),
            Some(ErrorKind::ConnectionRefused)
        );
        assert_eq!(
            connect(&a, (address, 80)).err(),
            Some(ErrorKind::ConnectionRefused),
            "it has no server"
        );
    }

    let web = u.enter(|| TcpListener::bind("127.0.0.1:80")).unwrap();
    let game = u.enter(|| UdpSocket::bind("[::1]:7000")).unwrap();
    u.json(&["publish", "game", "--port", "7000", "--protocol", "udp"]);
    await_healthy(&a, "web");
    await_healthy(&a, "game");
    for address in joined.addresses() {
        let mut client = connect(&a, (address, 80)).unwrap();
        client.write_all(b"x").unwrap();
        // A health check may have connected first.
        let is_client =
            |mut server: &TcpStream| server.read(&mut [0]).is_ok_and(|length| length == 1);
        let server = web
            .incoming()
            .flatten()
            .find(|server| is_client(server))
            .unwrap();
        let source = server.peer_addr().unwrap().to_string();
        assert_eq!(u.json(&["whois", &source])["node"], "a");
        assert_eq!(
            u.json(&[
                "whois",
                &source,
                "--server",
                "127.0.0.1:80",
                "--protocol",
                "tcp"
            ])["node"],
            "a"
        );
        u.refused(
            &["whois", &source, "--server", "127.0.0.1:81"],
            &["no open connection"],
        );
        let source = exchange_datagrams(&a, (address, 7000).into(), &game);
        assert_eq!(u.json(&["whois", &source.to_string()])["node"], "a");
    }

    u.json(&["services", "remove", "web"]);
    wait_until("the port is closed", DEADLINE, || {
        connect(&a, (joined.v4, 80)).err()
    });
}

#[test]
fn another_user_cannot_take_over_a_published_port() {
    let lab = Lab::new();
    let (a, _, u, joined) = pair(&lab);
    let server = u.enter(|| TcpListener::bind("127.0.0.1:3000")).unwrap();
    u.json(&["publish", "app", "--port", "3000"]);
    connect(&a, (joined.v4, 3000)).unwrap();
    drop(server);
    let script = "import socket, time; s = socket.create_server(('', 3000)); print('ready', \
        flush=True); time.sleep(600)";
    let thief = u.start(&[&OTHER_USER[..], &["/usr/bin/python3", "-c", script]].concat());
    thief
        .wait_stdout(DEADLINE, |text| text.find("ready"))
        .unwrap();
    wait_until("the port is closed", DEADLINE, || {
        connect(&a, (joined.v4, 3000)).err()
    });
    wait_until("app is unhealthy", DEADLINE, || {
        u.status()["problems"].to_string().find("unhealthy")
    });
}

#[test]
fn the_policy_applies_to_a_userspace_node() {
    let lab = Lab::new();
    let (a, _, u, joined) = pair(&lab);
    let _server = u.enter(|| TcpListener::bind("127.0.0.1:5000")).unwrap();
    u.json(&[
        "publish",
        "allowed",
        "--port",
        "80",
        "--to",
        "127.0.0.1:5000",
    ]);
    u.json(&[
        "publish",
        "denied",
        "--port",
        "81",
        "--to",
        "127.0.0.1:5000",
    ]);
    connect(&a, (joined.v4, 81)).unwrap();
    let policy = a.folder().join("policy.toml");
    fs::write(
        &policy,
        "default = 'deny'\n[[allow]]\nfrom = 'node:a'\nto = 'node:u tcp/80'\n",
    )
    .unwrap();
    a.json(&["policy", "set", policy.to_str().unwrap()]);
    wait_until("u has the policy", DEADLINE, || {
        (u.json(&["policy", "log"]) == a.json(&["policy", "log"])).then_some(())
    });
    assert!(connect(&a, (joined.v4, 81)).is_err());
    connect(&a, (joined.v4, 80)).unwrap();
}

#[test]
fn nginx_learns_the_caller_from_the_proxy_protocol_and_from_https() {
    let lab = Lab::new();
    let (a, founder, u, joined) = pair(&lab);
    let servers = [nginx(&a), nginx(&u)];
    for (machine, name) in [(&a, "kernel"), (&u, "user")] {
        machine.json(&[
            "publish",
            name,
            "--port",
            "8080",
            "--proxy-protocol",
            "--health",
            "http:/",
        ]);
        await_healthy(machine, name);
    }
    u.stop();
    u.up_userspace();
    a.await_ping(joined.v4.into(), DEADLINE);
    u.refused(
        &["publish", "plain", "--port", "8080"],
        &["--proxy-protocol"],
    );
    for (own, address) in founder.addresses().into_iter().zip(joined.addresses()) {
        assert_eq!(curl(&a, address, 8080), format!("{own} 8080"));
        assert_eq!(curl(&a, own, 8080), format!("{own} 8080"));
    }
    for server in &servers {
        assert!(!server.stderr().contains("[error]"), "{}", server.stderr());
    }

    let _ = u
        .launch(
            &[],
            &[
                "publish",
                "app",
                "--port",
                "8081",
                "--https",
                "--identity-headers",
            ],
            None,
        )
        .done(4 * DEADLINE)
        .ok();
    await_healthy(&a, "app");
    let resolve = format!("app.home.internal:443:{}", joined.v4);
    let page = a.run(&[
        "curl",
        "-sSk",
        "--noproxy",
        "*",
        "--resolve",
        &resolve,
        "https://app.home.internal",
    ]);
    assert_eq!(page.ok(), "hello a");
}

#[test]
fn one_peer_keeps_a_thousand_connections_to_a_userspace_node() {
    platform::process::raise_descriptor_limit();
    let lab = Lab::new();
    let (a, _, u, joined) = pair(&lab);
    let listener = u.enter(|| TcpListener::bind("127.0.0.1:5000")).unwrap();
    u.json(&["publish", "db", "--port", "5000"]);
    let open = |_| {
        (
            connect(&a, (joined.v4, 5000)).unwrap(),
            listener.accept().unwrap().0,
        )
    };
    let mut pairs: Vec<_> = (0..CONNECTIONS).map(open).collect();
    let mut message = [7; 20_000];
    for (client, server) in &mut pairs {
        server.set_read_timeout(Some(DEADLINE)).unwrap();
        client.write_all(&message).unwrap();
        server.read_exact(&mut message).unwrap();
        server.write_all(&message).unwrap();
        client.read_exact(&mut message).unwrap();
    }
    let used_kib = anonymous_kib(u.pid());
    assert!(used_kib <= MEMORY_KIB_MAX, "the node uses {used_kib} KiB");
}
