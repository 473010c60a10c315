//! A printer without Hopmesh gets a name: a node next to it proxies connections from the mesh, and
//! nothing else.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, Underlay, Up, wait_until};
use serde_json::Value;

/// The port of the printer itself.
const PRINTS: u16 = 9100;
/// The port of the published service.
const PORT: u16 = 631;
/// The published port for the printer's status queries.
const SNMP: u16 = 161;
/// The printer's own port for these queries.
const AGENT: u16 = 1161;

/// A printer with only IPv4. It reads a complete page before it answers, and echoes datagrams.
fn printer(lab: &Lab) -> (Machine, Ipv4Addr) {
    let printer = lab.machine_on("printer", Underlay::V4);
    let own = printer
        .underlay4()
        .expect("the machine must have an IPv4 address");
    let (pages, agent) = printer.enter(|| {
        let pages = TcpListener::bind((own, PRINTS)).expect("the port is free");
        (
            pages,
            UdpSocket::bind((own, AGENT)).expect("the port is free"),
        )
    });
    std::thread::spawn(move || {
        for page in pages.incoming().flatten() {
            std::thread::spawn(move || print(page));
        }
    });
    std::thread::spawn(move || {
        let mut datagram = [0; 2048];
        while let Ok((length, from)) = agent.recv_from(&mut datagram) {
            let _lost = agent.send_to(&datagram[..length], from);
        }
    });
    (printer, own)
}

fn print(mut stream: TcpStream) -> io::Result<()> {
    let mut page = Vec::new();
    stream.read_to_end(&mut page)?;
    stream.write_all(&[b"printed ", &page[..]].concat())
}

fn connect(from: &Machine, to: SocketAddr) -> io::Result<TcpStream> {
    let stream = from.enter(|| TcpStream::connect_timeout(&to, DEADLINE))?;
    stream.set_read_timeout(Some(DEADLINE))?;
    Ok(stream)
}

/// Prints a page: sends all data and closes the sending direction before the answer arrives.
fn prints(from: &Machine, to: SocketAddr) -> io::Result<String> {
    let mut stream = connect(from, to)?;
    stream.write_all(b"a page")?;
    stream.shutdown(Shutdown::Write)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Timeout after which no answer is expected from a neighbour.
const SILENCE: Duration = Duration::from_secs(1);

/// Sends a datagram and returns the response, or the error if the port is closed.
fn echo(from: &Machine, to: SocketAddr) -> io::Result<Vec<u8>> {
    echo_within(DEADLINE, from, to)
}

fn echo_within(patience: Duration, from: &Machine, to: SocketAddr) -> io::Result<Vec<u8>> {
    let any: IpAddr = if to.is_ipv4() {
        [0, 0, 0, 0].into()
    } else {
        [0u16; 8].into()
    };
    let socket = from.enter(|| UdpSocket::bind((any, 0)))?;
    socket.connect(to)?;
    socket.set_read_timeout(Some(patience))?;
    socket.send(b"toner?")?;
    let mut datagram = vec![0; 64];
    let length = socket.recv(&mut datagram)?;
    datagram.truncate(length);
    Ok(datagram)
}

fn at(up: &Up, port: u16) -> [SocketAddr; 2] {
    up.addresses().map(|address| SocketAddr::new(address, port))
}

fn resolved(machine: &Machine, name: &str) -> Option<Value> {
    let done = machine.hopmesh(&["services", "resolve", name]);
    (done.code == Some(0)).then(|| serde_json::from_str(&done.stdout).expect("JSON"))
}

/// The answers of the machine's own DNS server.
fn dig(machine: &Machine, server: Ipv4Addr, name: &str, kind: &str) -> Vec<IpAddr> {
    let at = format!("@{server}");
    let done = machine.run(&["dig", "+short", "+time=1", "+tries=1", &at, name, kind]);
    done.stdout
        .lines()
        .filter_map(|line| line.parse().ok())
        .collect()
}

/// Checks that a machine on the local network gets no answer, even if it has a route to the mesh
/// addresses.
fn nothing_is_open_to_the_office(office: &Machine, a: &Machine, up: &Up) {
    let v4 = a
        .underlay4()
        .expect("the machine must have an IPv4 address");
    let v6 = a
        .underlay6()
        .expect("the machine must have an IPv6 address");
    office.ip(&format!(
        "route add {} via {v4}\nroute add {} via {v6}",
        up.v4, up.v6
    ));
    office.must_ping(v4.into());
    office.must_ping(v6.into());
    for place in at(up, PORT) {
        let connected = office.enter(|| TcpStream::connect_timeout(&place, SILENCE));
        assert!(
            connected.is_err_and(|error| error.kind() == ErrorKind::TimedOut),
            "{place}"
        );
    }
    for place in at(up, SNMP) {
        assert!(echo_within(SILENCE, office, place).is_err(), "{place}");
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "the steps share one network")]
fn a_proxied_printer_has_a_name_that_only_members_can_use() {
    let lab = Lab::new();
    let (printer, own) = printer(&lab);
    let (a, up, b, joined) = lab.pair();
    let to = format!("{own}:{PRINTS}");
    let port = PORT.to_string();
    let publish = ["publish", "printer", "--port", &port, "--to"];
    let said = a.json(&[&publish[..], &[&to]].concat());
    assert_eq!(said["to"], to.as_str());
    let lost = format!("{own}:9");
    let _ = a.json(&["publish", "scanner", "--port", "6566", "--to", &lost]);
    let refused = |arguments: &[&str], words: &str| {
        let done = a.hopmesh(arguments);
        assert!(
            done.code != Some(0) && done.stderr.contains(words),
            "{done:?}"
        );
    };
    refused(
        &[&publish[..], &[&format!("{}:80", joined.v4)]].concat(),
        "is a machine of the network",
    );
    refused(
        &[&publish[..], &["224.0.0.251:5353"]].concat(),
        "is not the address of a single machine",
    );
    refused(
        &["publish", "other", "--port", &port, "--to", &to],
        &format!("ss -lnp sport = :{PORT}"),
    );

    let found = wait_until("the printer is found", DEADLINE, || resolved(&b, "printer"));
    assert_eq!(found["instances"][0]["port"], PORT);
    let name = "printer.home.internal";
    let mut addresses = dig(&b, joined.v4, name, "A");
    addresses.extend(dig(&b, joined.v4, name, "AAAA"));
    assert_eq!(addresses, up.addresses());
    for from in [&b, &a] {
        for place in at(&up, PORT) {
            let page = prints(from, place).expect("the printer must be reachable");
            assert_eq!(page, "printed a page", "{place}");
        }
    }
    assert!(
        resolved(&b, "scanner").is_none(),
        "a service that was never healthy must not resolve"
    );
    let error = prints(&b, at(&up, 6566)[0]).expect_err("the connection must fail");
    // The error depends on which call meets the reset.
    let resets = [
        ErrorKind::ConnectionReset,
        ErrorKind::BrokenPipe,
        ErrorKind::NotConnected,
    ];
    assert!(resets.contains(&error.kind()), "{error}");

    let instance = |of: &Machine| of.json(&["services"])["services"][0]["instances"][0].clone();
    assert_eq!(instance(&a)["to"], to.as_str());
    assert_eq!(
        (&instance(&b)["node"], &instance(&b)["to"]),
        (&"a".into(), &Value::Null)
    );
    assert_eq!(a.status()["proxied_services"][0]["proxied"], 4);
    assert!(a.status()["proxied_services"][1]["unreachable"].as_u64() > Some(0));

    // The published service is restored after a restart, together with the one in the
    // configuration, and also works at a new mesh address.
    a.stop();
    a.configure(&format!(
        "[[service]]\nname = 'snmp'\nport = {SNMP}\nprotocol = 'udp'\nto = '{own}:{AGENT}'\n"
    ));
    let up = a.up();
    b.must_ping(up.v4.into());
    for place in at(&up, SNMP) {
        assert_eq!(
            echo(&b, place).expect("the UDP service must answer"),
            b"toner?",
            "{place}"
        );
    }
    nothing_is_open_to_the_office(&lab.machine("office"), &a, &up);
    let [x, y, z, _] = up.v4.octets();
    let moved = Up {
        v4: Ipv4Addr::new(x, y, z, 201),
        ..up
    };
    let _ = a.json(&["assign", "a", &moved.v4.to_string()]);
    wait_until("it prints at its new address", DEADLINE, || {
        prints(&b, at(&moved, PORT)[0]).ok()
    });

    let mut open = connect(&b, at(&moved, PORT)[1]).expect("the service must still be reachable");
    open.set_read_timeout(Some(Duration::from_millis(10)))
        .expect("the timeout is not zero");
    let error = open
        .read(&mut [0])
        .expect_err("the idle connection must have no data");
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
    open.set_read_timeout(Some(DEADLINE))
        .expect("the timeout is not zero");
    let _ = a.json(&["services", "remove", "printer"]);
    let error = open
        .read(&mut [0])
        .expect_err("the connection must be closed");
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    for place in at(&moved, PORT) {
        let error = connect(&b, place).expect_err("the port must be closed after `unpublish`");
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{place}");
    }
    drop(printer);
}
