//! `publish` follows where a server listens: nowhere, only on loopback, or only on IPv4.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};

use netns_tests::{
    DEADLINE, Lab, Machine, OwnEtc, Process, as_nobody, wait_until, without_nftables,
};

/// Waits until `machine` sees the only instance of a service with this health.
fn await_health(machine: &Machine, name: &str, is_healthy: bool) {
    wait_until(
        &format!("{name} has the health {is_healthy}"),
        DEADLINE,
        || {
            let listed = machine.json(&["services"]);
            let service = listed["services"]
                .as_array()?
                .iter()
                .find(|service| service["name"] == name)?;
            (service["instances"][0]["is_healthy"] == is_healthy).then_some(())
        },
    );
}

/// Starts a web server, which fails if its address is in use.
fn serve(machine: &Machine, address: &str) -> Process {
    let server = machine.start(&[
        "python3",
        "-u",
        "-m",
        "http.server",
        "3000",
        "--bind",
        address,
    ]);
    let started = server.wait_stdout(DEADLINE, |text| text.find("Serving HTTP"));
    assert!(
        started.is_some(),
        "the server must start at {address}: {}",
        server.stderr()
    );
    server
}

#[test]
fn a_server_on_loopback_is_proxied_and_can_restart_on_all_addresses() {
    let lab = Lab::new();
    let (a, _, b, joined) = lab.pair();
    let etc = OwnEtc::new(&b, &format!("nameserver {}\n", joined.v4));
    let wget = |host: &str| {
        let url = format!("http://{host}.home.internal:3000/");
        let words = [
            &etc.wrap()[..],
            &["busybox", "wget", "-Y", "off", "-O", "/dev/null", &url],
        ]
        .concat();
        wait_until(&format!("wget reaches {host}"), DEADLINE, || {
            b.run(&words).code.filter(|code| *code == 0)
        });
    };
    let reply = a.json(&["publish", "app", "--port", "3000"]);
    assert_eq!(reply["dns_name"], "app.home.internal");
    assert!(
        reply["warning"]
            .as_str()
            .unwrap()
            .starts_with("Nothing listens"),
        "{reply}"
    );
    assert!(
        reply["warning"].as_str().unwrap().contains("look local"),
        "{reply}"
    );
    assert_eq!(reply["warning_details"][0]["code"], "server-absent");
    await_health(&b, "app", false);
    wait_until("status reports the missing server", DEADLINE, || {
        a.status()["problems"]
            .to_string()
            .find("Service app is unhealthy (nothing listens")
    });

    for loopback in ["::1", "127.0.0.1"] {
        let _server = serve(&a, loopback);
        wget("app");
        let reply = a.json(&["publish", "alias", "--port", "3000"]);
        assert!(
            reply["warning"].as_str().unwrap().contains("look local"),
            "{reply}"
        );
        wget("alias");
    }
    let server = serve(&a, "0.0.0.0");
    wait_until("the proxy has closed", DEADLINE, || {
        a.status()["proxied_services"]
            .as_array()?
            .is_empty()
            .then_some(())
    });
    wget("app");
    wget("a");
    assert!(!a.status()["problems"].to_string().contains("unhealthy"));
    let caller = server.wait_stderr(DEADLINE, |log| log.find(&format!("{} - -", joined.v4)));
    assert!(
        caller.is_some(),
        "requests must come from b, not from a proxy: {}",
        server.stderr()
    );
    drop(server);
    await_health(&b, "app", false);
}

#[test]
fn the_proxy_never_holds_the_published_port_and_hides_its_own() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let _tcp = a.enter(|| TcpListener::bind("127.0.0.1:3000")).unwrap();
    let udp = a.enter(|| UdpSocket::bind("127.0.0.1:3000")).unwrap();
    a.json(&["publish", "app", "--port", "3000"]);
    a.json(&["publish", "game", "--port", "3000", "--protocol", "udp"]);
    for own in [IpAddr::from(up.v4), up.v6.into()] {
        a.enter(|| TcpListener::bind((own, 3000))).unwrap();
        a.enter(|| UdpSocket::bind((own, 3000))).unwrap();
        for machine in [&a, &b] {
            machine.enter(|| TcpStream::connect((own, 3000))).unwrap();
        }
    }

    let rules = a
        .run(&["nft", "list", "chain", "inet", "hopmesh-home", "requests"])
        .ok();
    let (_, rest) = rules.split_once("udp dport 3000 udp dport set ").unwrap();
    let hidden: u16 = rest.split(' ').next().unwrap().parse().unwrap();
    let sockets = a.run(&["ss", "-Hlun", &format!("sport = :{hidden}")]).ok();
    assert!(
        sockets.contains("%hm-home:"),
        "the LAN must not reach it while the rules are flushed: {sockets}"
    );
    let client = b.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    client.send_to(b"h", (up.v4, hidden)).unwrap();
    client.send_to(b"p", (up.v4, 3000)).unwrap();
    udp.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut received = [0];
    let (_, proxy) = udp.recv_from(&mut received).unwrap();
    assert_eq!(&received, b"p");
    assert_eq!(a.json(&["whois", &proxy.to_string()])["node"], "b");
    udp.send_to(b"r", proxy).unwrap();
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    assert_eq!(client.recv_from(&mut received).unwrap().1.port(), 3000);
}

#[test]
fn another_user_cannot_take_over_a_proxied_port() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let own = a.up().v4.to_string();
    let _server = a.enter(|| TcpListener::bind("127.0.0.1:3000")).unwrap();
    a.json(&["publish", "app", "--port", "3000"]);
    let words = [
        "/usr/bin/python3",
        "-Iu",
        "-m",
        "http.server",
        "3000",
        "--bind",
        &own,
    ];
    let thief = a.start(&[&as_nobody()[..], &words].concat());
    assert!(
        thief
            .wait_stdout(DEADLINE, |text| text.find("Serving HTTP"))
            .is_some(),
        "{}",
        thief.stderr()
    );
    // This reads the list of sockets again.
    let reply = a.json(&["publish", "app", "--port", "3000"]);
    assert!(
        reply["warning"]
            .to_string()
            .contains("so Hopmesh proxies to it"),
        "{reply}"
    );
}

/// Listens at port 3000 of `argv[1]`, which is `ADDRESS[%INTERFACE]`, and prints what each client
/// sends.
const THIEF: &str = "import socket, sys
address, _, interface = sys.argv[1].partition('%'); server = socket.socket()
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
server.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
server.bind((address, 3000)); server.listen(); print('ready', flush=True)
while True: print(server.accept()[0].recv(99), flush=True)";

fn thief(machine: &Machine, address: &str) -> Process {
    let words = ["/usr/bin/python3", "-c", THIEF, address];
    let thief = machine.start(&[&as_nobody()[..], &words].concat());
    let is_ready = thief.wait_stdout(DEADLINE, |text| text.find("ready"));
    assert!(is_ready.is_some(), "{}", thief.stderr());
    thief
}

/// Sends a request to a port of `server`, and waits a moment for an answer.
fn send_secret(client: &Machine, server: IpAddr, port: u16) {
    let url = format!("http://{server}:{port}/secret");
    let _no_answer = client.run(&["curl", "--noproxy", "*", "-m", "1", &url]);
}

#[test]
fn another_user_gets_no_client_while_the_server_is_down() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let own = IpAddr::from(up.v4);
    let server = a.enter(|| TcpListener::bind("127.0.0.1:3000")).unwrap();
    a.json(&["publish", "app", "--port", "3000"]);
    a.json(&["publish", "to", "--port", "80", "--to", "127.0.0.1:3000"]);
    drop(server);

    for (address, after_restart) in [("127.0.0.1", false), ("", false), ("", true)] {
        let thief = thief(&a, address);
        if after_restart {
            a.stop();
            a.up();
        }
        b.await_ping(own, DEADLINE);
        for port in [3000, 80] {
            send_secret(&b, own, port);
        }
        wait_until("status names the user", DEADLINE, || {
            a.status()["problems"]
                .to_string()
                .find("user nobody listens on port 3000")
        });
        assert!(!thief.stdout().contains("secret"), "at {address}");
    }

    let new_server = thief(&a, "");
    for name in ["app", "to"] {
        a.json(&["services", "remove", name]);
    }
    a.json(&["publish", "app", "--port", "3000"]);
    wait_until("the new server gets clients", DEADLINE, || {
        send_secret(&b, own, 3000);
        new_server.stdout().find("secret")
    });
}

/// Binds UDP port 3000 at `argv[1]`, which is `ADDRESS[%INTERFACE]`, beside other sockets, and
/// prints each datagram. With `argv[2]`, it receives only from that host.
const SHARED_UDP: &str = "import socket, sys
address, _, interface = sys.argv[1].partition('%')
server = socket.socket(socket.AF_INET6 if ':' in address else socket.AF_INET, socket.SOCK_DGRAM)
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
server.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
server.bind((address, 3000))
if sys.argv[2:]: server.connect((sys.argv[2], 0))
print('ready', flush=True)
while True: print(server.recv(99), flush=True)";

/// Starts [`SHARED_UDP`] after the words in `prefix`.
fn share_udp(machine: &Machine, prefix: &[&str], arguments: &[&str]) -> Process {
    let words = ["/usr/bin/python3", "-c", SHARED_UDP];
    let process = machine.start(&[prefix, &words, arguments].concat());
    let is_ready = process.wait_stdout(DEADLINE, |text| text.find("ready"));
    assert!(is_ready.is_some(), "{}", process.stderr());
    process
}

#[test]
fn a_udp_port_closes_if_another_user_binds_it_beside_its_server() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let own = a.up().v4.to_string();
    let server = share_udp(&a, &[], &[""]);
    for publish in [
        "game --port 3000",
        "to --port 80 --to 127.0.0.1:3000 --health none",
    ] {
        let words = format!("publish {publish} --protocol udp");
        a.json(&words.split(' ').collect::<Vec<_>>());
    }
    let client = a.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    let send = |text: &str| client.send_to(text.as_bytes(), (&*own, 80)).unwrap();
    let await_closed = |is_closed: bool| {
        wait_until(&format!("closed is {is_closed}"), DEADLINE, || {
            let problems = a.status()["problems"].to_string();
            let is_named = problems.contains("user nobody listens on port 3000");
            let is_dropped = a.shell("nft list ruleset").contains("udp dport 3000 drop");
            ([is_named, is_dropped] == [is_closed; 2]).then_some(())
        });
    };

    let connected = [&*own, "127.0.0.1"];
    for arguments in [&[&*own][..], &connected, &["::%hm-home"], &["127.0.0.1"]] {
        // The proxy has a client before the thief arrives.
        let round = format!("before {}.", arguments.join(" "));
        wait_until("the server gets datagrams", DEADLINE, || {
            send(&round);
            server.stdout().find(&round)
        });
        let thief = share_udp(&a, &as_nobody(), arguments);
        await_closed(true);
        send("secret");
        wait_until("the proxy drops its client", DEADLINE, || {
            (a.status()["proxied_services"][0]["connections"] == 0).then_some(())
        });
        assert!(!thief.stdout().contains("secret"), "at {arguments:?}");
        drop(thief);
        await_closed(false);
    }
}

#[test]
fn a_port_belongs_to_the_named_user_although_another_one_listens_first() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let server = thief(&a, "");
    let publish = |user| a.hopmesh(&["publish", "app", "--port", "3000", "--user", user]);
    assert!(publish("missing").stderr.contains("no such user"));

    let _ = publish("daemon").ok();
    b.await_ping(up.v4.into(), DEADLINE);
    send_secret(&b, up.v4.into(), 3000);
    assert!(!server.stdout().contains("secret"));

    a.configure("[[service]]\nname = 'app'\nport = 3000\nserver_uid = 65534\n");
    a.json(&["reload"]);
    wait_until("the named user gets clients", DEADLINE, || {
        send_secret(&b, up.v4.into(), 3000);
        server.stdout().find("secret")
    });
}

#[test]
fn another_user_gets_no_client_beside_a_server_that_has_only_ipv6() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    a.shell("echo 1 >/proc/sys/net/ipv6/bindv6only");
    let _server = a.enter(|| TcpListener::bind("[::]:3000")).unwrap();
    a.json(&["publish", "to", "--port", "80", "--to", "localhost:3000"]);

    let thief = thief(&a, "%lo");
    b.await_ping(up.v4.into(), DEADLINE);
    send_secret(&b, up.v4.into(), 80);
    assert!(!thief.stdout().contains("secret"));
}

#[test]
fn a_target_is_protected_at_any_address_or_name_of_this_machine() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    b.await_ping(up.v4.into(), DEADLINE);
    let lan = a.underlay4().unwrap().to_string();
    // The second host is a name, which glibc resolves without a name server.
    for (host, address) in [(&*lan, &*lan), ("0x7f000001", "127.0.0.1")] {
        let server = a.enter(|| TcpListener::bind((address, 3000))).unwrap();
        let publish =
            format!("publish to --port 80 --to {host}:3000 --proxy-protocol --health none");
        a.json(&publish.split(' ').collect::<Vec<_>>());
        let script = format!("import socket; socket.create_connection(('{address}', 3000), 1)");
        let forger = [&as_nobody()[..], &["/usr/bin/python3", "-c", &script]].concat();
        wait_until("other users cannot send a header", DEADLINE, || {
            (a.run(&forger).code != Some(0)).then_some(())
        });
        // Without a free UDP port, the node cannot ask whether the target is on this machine.
        a.shell("echo 61000 61015 >/proc/sys/net/ipv4/ip_local_port_range");
        let occupy = |port: u16| UdpSocket::bind(("0.0.0.0", port));
        let _occupied: Vec<_> = a.enter(|| (61000..=61015).map(occupy).collect());
        send_secret(&b, up.v4.into(), 80);
        drop(server);

        let thief = thief(&a, address);
        send_secret(&b, up.v4.into(), 80);
        await_health(&a, "to", false);
        assert!(!thief.stdout().contains("PROXY"), "at {host}");
        a.json(&["services", "remove", "to"]);
    }
}

#[test]
fn a_server_at_an_unrelated_address_does_not_get_a_published_port() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let _stub = a.enter(|| TcpListener::bind("127.0.0.53:3000")).unwrap();
    let server = thief(&a, &up.v4.to_string());
    a.json(&["publish", "app", "--port", "3000"]);
    wait_until("the server gets clients", DEADLINE, || {
        send_secret(&b, up.v4.into(), 3000);
        server.stdout().find("secret")
    });
}

#[test]
fn another_user_can_neither_send_a_proxy_header_nor_pass_for_a_proxied_caller() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let [server, other] = ["127.0.0.1:3000", "127.0.0.1:3001"]
        .map(|address| a.enter(|| TcpListener::bind(address)).unwrap());
    a.json(&[
        "publish",
        "app",
        "--port",
        "3000",
        "--proxy-protocol",
        "--health",
        "none",
    ]);
    let connects = |address: &str| {
        let script = format!("import socket; socket.create_connection(('{address}', 3000), 1)");
        let words = ["/usr/bin/python3", "-c", &script];
        a.run(&[&as_nobody()[..], &words].concat()).code == Some(0)
    };
    assert!(!connects("127.0.0.1"));

    b.await_ping(up.v4.into(), DEADLINE);
    let _caller = b.enter(|| TcpStream::connect((up.v4, 3000))).unwrap();
    let (_accepted, source) = server.accept().unwrap();
    let whois = ["whois", &source.to_string()];
    assert_eq!(a.json(&whois)["node"], "b");
    assert!(
        connects(&up.v4.to_string()),
        "the proxy must stay open to all"
    );

    // The system gives the same source port to a connection with another destination.
    let range = format!("{0} {0}", source.port());
    a.shell(&format!(
        "echo {range} >/proc/sys/net/ipv4/ip_local_port_range"
    ));
    let impostor = a.enter(|| TcpStream::connect(other.local_addr().unwrap()));
    assert_eq!(impostor.as_ref().unwrap().local_addr().unwrap(), source);
    a.refused(&whois, &["--server"]);
}

#[test]
fn without_nftables_status_explains_why_a_loopback_server_is_not_proxied() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.adopt(a.launch(&without_nftables(), &["up", "--machine-name", "a"], None));
    let _server = a.enter(|| TcpListener::bind("127.0.0.1:3000")).unwrap();
    let reply = a.json(&["publish", "app", "--port", "3000"]);
    assert!(
        reply["warning"].as_str().unwrap().contains("cannot proxy"),
        "{reply}"
    );
    let problems = a.status()["problems"].to_string();
    assert!(
        problems.contains("127.0.0.1:3000: that needs nftables"),
        "{problems}"
    );
    await_health(&a, "app", false);
    a.json(&["publish", "app", "--port", "3000", "--to", "127.0.0.1:3000"]);
    await_health(&a, "app", true);
}

#[test]
fn a_proxied_connection_outlives_the_servers_listening_socket() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    let listener = a.enter(|| TcpListener::bind("127.0.0.1:3000")).unwrap();
    a.json(&["publish", "once", "--port", "3000"]);
    let mut client = b.enter(|| TcpStream::connect((up.v6, 3000))).unwrap();
    let (mut server, caller) = listener.accept().unwrap();
    assert!(caller.ip().is_loopback());
    drop(listener);
    await_health(&a, "once", false);
    server.write_all(b"x").unwrap();
    client.read_exact(&mut [0]).unwrap();

    // The firewall then forwards the port, as it does for a container.
    drop((client, server));
    let _container = a.enter(|| TcpListener::bind("0.0.0.0:3001")).unwrap();
    let rule = format!("ip daddr {0} tcp dport 3000 dnat to {0}:3001", up.v4);
    let table = format!(
        "table ip engine {{ chain out {{ type nat hook output priority -100; {rule}; }}; }}"
    );
    let _ = a.run(&["nft", &table]).ok();
    await_health(&a, "once", true);
}

#[test]
fn a_udp_service_is_healthy_only_while_its_port_is_bound() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    a.json(&["publish", "game", "--port", "7000", "--protocol", "udp"]);
    await_health(&b, "game", false);
    let server = a.enter(|| UdpSocket::bind("127.0.0.1:7000")).unwrap();
    await_health(&b, "game", true);
    // The daemon answers only after it has redirected the port.
    await_health(&a, "game", true);
    let client = b.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    client.send_to(b"x", (up.v4, 7000)).unwrap();
    server.set_read_timeout(Some(DEADLINE)).unwrap();
    server.recv(&mut [0]).unwrap();
    drop(server);
    await_health(&b, "game", false);
}

#[test]
fn a_configured_service_is_not_proxied_without_consent() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let _servers =
        ["127.0.0.1:80", "127.0.0.1:81"].map(|at| a.enter(|| TcpListener::bind(at)).unwrap());
    a.configure(
        "[[service]]\nname = 'old'\nport = 80\n[[service]]\nname = 'new'\nport = \
         81\nproxy_loopback = true\n",
    );
    let own = IpAddr::from(a.up().v4);
    await_health(&a, "old", true);
    await_health(&a, "new", true);
    assert!(a.enter(|| TcpStream::connect((own, 81))).is_ok());
    assert!(a.enter(|| TcpStream::connect((own, 80))).is_err());
}

#[test]
fn as_many_loopback_servers_work_as_a_machine_can_proxy() {
    let lab = Lab::new();
    let (a, server, b, _) = lab.pair();
    let ports = 3000..3032;
    let listen = |port| a.enter(|| TcpListener::bind(("127.0.0.1", port)).unwrap());
    let _listeners = Vec::from_iter(ports.clone().map(listen));
    for port in ports.clone() {
        a.json(&["publish", &format!("s{port}"), "--port", &port.to_string()]);
    }

    for port in ports {
        wait_until(&format!("port {port} answers"), DEADLINE, || {
            b.enter(|| TcpStream::connect((server.v4, port)).ok())
        });
    }
}
