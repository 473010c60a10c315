//! Proxied services on loopback: real sockets, and a target played by the test.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv6Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::time::Instant;

use arc_swap::ArcSwap;
use node::{HealthCheck, Sharing, Zone, ZoneNode};
use wire::NodeId;

use super::limits::{ASSOCIATIONS_PER_SOURCE_MAX, ClientLimits};
use super::*;

/// Stands for the mesh address that other machines connect to.
const MESH: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 2));
const MESH_V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);
/// Longer than any step takes unless something is broken.
const PATIENCE: Duration = Duration::from_secs(20);

/// The real limit needs more file descriptors than a test may have.
const CONNECTIONS_PER_SOURCE_MAX: usize = 32;
const LIMITS: Limits = Limits {
    connections: ClientLimits {
        per_source: Some(CONNECTIONS_PER_SOURCE_MAX),
        ..WITH_TUN.connections
    },
    ..WITH_TUN
};

/// A dialer in a network of one node, which is called `b` and has the address 127.0.0.9.
fn dialer() -> UpstreamDialer {
    let mut zone = Zone::empty("home".parse().unwrap(), NodeId([1; 32]));
    let name: Name = "b".parse().unwrap();
    let v4 = [127, 0, 0, 9].into();
    Arc::make_mut(&mut zone.nodes).insert(
        name.clone(),
        ZoneNode {
            node: NodeId([2; 32]),
            v4,
            v6: Ipv6Addr::UNSPECIFIED,
        },
    );
    let guest = IpAddr::from([127, 0, 0, 10]);
    Arc::make_mut(&mut zone.addresses).extend([(IpAddr::V4(v4), name.clone()), (guest, name)]);
    UpstreamDialer::new(Network::System, Arc::new(ArcSwap::from_pointee(zone)))
}

fn proxied_services() -> ServiceProxy {
    ServiceProxy::by(vec![None], dialer(), &LIMITS, PATIENCE)
}

fn service(name: &str, protocol: Protocol, port: u16, target: impl ToString) -> PublishedService {
    PublishedService {
        name: name.parse().unwrap(),
        version: None,
        protocol,
        port,
        labels: BTreeMap::new(),
        ttl_s: 60,
        sharing: Sharing::Owner,
        health: HealthCheck::None,
        target: Some(target.to_string().parse().unwrap()),
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    }
}

/// A free port at the mesh address.
fn free_port() -> u16 {
    TcpListener::bind((MESH, 0))
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
}

fn target() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // On a listener, the read timeout applies to `accept`.
    socket2::SockRef::from(&listener)
        .set_read_timeout(Some(PATIENCE))
        .unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn accept(listener: &TcpListener) -> TcpStream {
    let stream = listener.accept().unwrap().0;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

fn connect(address: IpAddr, port: u16) -> TcpStream {
    let stream = TcpStream::connect((address, port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// Sends a byte, to verify that both are connected to each other.
fn talk(client: &mut TcpStream, there: &mut TcpStream) {
    client.write_all(b"x").unwrap();
    there.read_exact(&mut [0]).unwrap();
}

fn udp(address: &str) -> UdpSocket {
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

fn hear(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut buffer = vec![0; 65_536];
    let (length, from) = socket.recv_from(&mut buffer).unwrap();
    buffer.truncate(length);
    (buffer, from)
}

/// Waits for an effect of another thread.
fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "{what}");
        std::thread::yield_now();
    }
}

/// Whether the connection was reset instead of closed.
fn is_reset(stream: &mut TcpStream) -> bool {
    stream
        .read(&mut [0])
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

#[test]
fn connections_of_both_families_reach_the_target_and_can_half_close() {
    let (listener, address) = target();
    let port = free_port();
    let mut proxied_services = proxied_services();
    proxied_services
        .open(
            &service("printer", Protocol::Tcp, port, address),
            &[MESH, MESH_V6],
        )
        .unwrap();
    for mesh in [MESH, MESH_V6] {
        let mut client = connect(mesh, port);
        client.write_all(b"question").unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut printer = accept(&listener);
        let mut asked = Vec::new();
        printer.read_to_end(&mut asked).unwrap();
        assert_eq!(asked, b"question", "a half-close must be forwarded");
        printer.write_all(&vec![7; 1 << 20]).unwrap();
        drop(printer);
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).unwrap();
        assert_eq!(
            answer.len(),
            1 << 20,
            "the other direction must deliver all its data"
        );
    }
    until("places are given back", || {
        proxied_services.taken() == (0, 0)
    });
    assert_eq!(
        proxied_services.counters(),
        Counters {
            passed: 2,
            ..Counters::default()
        }
    );
}

#[test]
fn a_connection_that_cannot_be_proxied_fails_at_once() {
    let (listener, address) = target();
    let port = free_port();
    drop(listener);
    let mut proxied_services = proxied_services();
    proxied_services
        .open(&service("printer", Protocol::Tcp, port, address), &[MESH])
        .unwrap();
    assert!(is_reset(&mut connect(MESH, port)));
    until("it is counted", || {
        proxied_services.counters()
            == Counters {
                unreached: 1,
                ..Counters::default()
            }
    });
}

#[test]
fn a_withdrawn_service_closes_its_connections_and_releases_its_port() {
    let (listener, address) = target();
    let port = free_port();
    let mut proxied_services = proxied_services();
    let printer = service("printer", Protocol::Tcp, port, address);
    proxied_services.keep([&printer].into_iter(), &[MESH]);
    let mut client = connect(MESH, port);
    let mut there = accept(&listener);
    talk(&mut client, &mut there);
    // Connections of an unchanged service are not interrupted.
    proxied_services.keep([&printer].into_iter(), &[MESH]);
    talk(&mut client, &mut there);
    proxied_services.keep([].into_iter(), &[MESH]);
    assert!(is_reset(&mut client) && is_reset(&mut there));
    until("nobody listens", || {
        TcpStream::connect((MESH, port)).is_err()
    });
    assert_eq!(proxied_services.views().count(), 0);
    for _ in 0..50 {
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            proxied_services
                .open(
                    &service("printer", protocol, port, address),
                    &[MESH, MESH_V6],
                )
                .unwrap();
        }
    }
}

#[test]
fn changes_of_target_and_addresses_take_effect() {
    let (first, to_first) = target();
    let (second, to_second) = target();
    let port = free_port();
    let mut proxied_services = proxied_services();
    proxied_services
        .open(&service("printer", Protocol::Tcp, port, to_first), &[MESH])
        .unwrap();
    let mut before = connect(MESH, port);
    let mut there = accept(&first);
    talk(&mut before, &mut there);
    proxied_services
        .open(&service("printer", Protocol::Tcp, port, to_second), &[MESH])
        .unwrap();
    assert!(
        is_reset(&mut before),
        "connections to the old target must be reset"
    );
    let mut client = connect(MESH, port);
    let mut there = accept(&second);
    talk(&mut client, &mut there);
    let moved = IpAddr::from([127, 0, 0, 3]);
    proxied_services.keep(
        [&service("printer", Protocol::Tcp, port, to_second)].into_iter(),
        &[moved],
    );
    assert!(
        is_reset(&mut client) && is_reset(&mut there),
        "connections at the old address must be reset"
    );
    until("nobody listens there", || {
        TcpStream::connect((MESH, port)).is_err()
    });
    let _client = connect(moved, port);
    let _there = accept(&second);
}

#[test]
fn the_connection_limit_of_one_source_does_not_affect_others() {
    let (listener, address) = target();
    let port = free_port();
    let mut proxied_services = proxied_services();
    proxied_services
        .open(&service("printer", Protocol::Tcp, port, address), &[MESH])
        .unwrap();
    let mut open: Vec<_> = (0..CONNECTIONS_PER_SOURCE_MAX)
        .map(|_| (connect(MESH, port), accept(&listener)))
        .collect();
    assert!(is_reset(&mut connect(MESH, port)));
    assert_eq!(proxied_services.counters().refused, 1);
    let other = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    other
        .bind(&SocketAddr::from(([127, 0, 0, 4], 0)).into())
        .unwrap();
    other.connect(&SocketAddr::new(MESH, port).into()).unwrap();
    let _another = accept(&listener);
    open.pop();
    until("a place is given back", || {
        proxied_services.taken().0 == CONNECTIONS_PER_SOURCE_MAX
    });
    let _client = connect(MESH, port);
    let _there = accept(&listener);
}

#[test]
fn each_udp_client_gets_only_its_own_replies_from_the_target() {
    let printer = udp("127.0.0.1:0");
    let port = free_port();
    let mut proxied_services = proxied_services();
    let syslog = service("syslog", Protocol::Udp, port, printer.local_addr().unwrap());
    proxied_services.open(&syslog, &[MESH, MESH_V6]).unwrap();
    let clients = [
        (udp("127.0.0.1:0"), MESH),
        (udp("127.0.0.1:0"), MESH),
        (udp("[::1]:0"), MESH_V6),
    ];
    let mut seen = Vec::new();
    for (number, (client, mesh)) in clients.iter().enumerate() {
        let length = [3, 0, 60_000][number];
        client
            .send_to(&vec![u8::try_from(number).unwrap(); length], (*mesh, port))
            .unwrap();
        let (datagram, from) = hear(&printer);
        assert_eq!(datagram, vec![u8::try_from(number).unwrap(); length]);
        seen.push(from);
    }
    let stranger = udp("127.0.0.1:0");
    for (client, from) in clients.iter().map(|(client, _)| client).zip(&seen).rev() {
        stranger.send_to(b"forged", from).unwrap();
        printer.send_to(&from.port().to_be_bytes(), from).unwrap();
        assert_eq!(
            hear(client).0,
            from.port().to_be_bytes(),
            "each client must get only the target's reply"
        );
    }
    clients[0].0.send_to(b"again", (MESH, port)).unwrap();
    assert_eq!(
        hear(&printer),
        (b"again".to_vec(), seen[0]),
        "the client must keep its upstream socket"
    );
    assert_eq!(proxied_services.taken(), (0, 3));
    proxied_services.keep([].into_iter(), &[MESH, MESH_V6]);
    until("clients are forgotten", || {
        proxied_services.taken() == (0, 0)
    });
}

#[test]
fn idle_clients_expire_and_a_closed_port_is_not_fatal() {
    let printer = udp("127.0.0.1:0");
    let port = free_port();
    let address = printer.local_addr().unwrap();
    let mut proxied_services =
        ServiceProxy::by(vec![None], dialer(), &LIMITS, Duration::from_millis(100));
    proxied_services
        .open(&service("syslog", Protocol::Udp, port, address), &[MESH])
        .unwrap();
    let client = udp("127.0.0.1:0");
    client.send_to(b"one", (MESH, port)).unwrap();
    let (_, first) = hear(&printer);
    until("it is forgotten", || proxied_services.taken() == (0, 0));
    client.send_to(b"two", (MESH, port)).unwrap();
    assert_ne!(
        hear(&printer).1,
        first,
        "an expired client must get a new socket"
    );
    drop(printer);
    client.send_to(b"into the void", (MESH, port)).unwrap();
    let again = UdpSocket::bind(address).unwrap();
    again.set_read_timeout(Some(PATIENCE)).unwrap();
    client.send_to(b"three", (MESH, port)).unwrap();
    while hear(&again).0 != b"three" {}
}

#[test]
fn a_source_with_too_many_ports_gives_up_its_oldest() {
    let printer = udp("127.0.0.1:0");
    let port = free_port();
    let mut proxied_services = proxied_services();
    let target = printer.local_addr().unwrap();
    proxied_services
        .open(&service("syslog", Protocol::Udp, port, target), &[MESH])
        .unwrap();
    let clients: Vec<_> = (0..=ASSOCIATIONS_PER_SOURCE_MAX)
        .map(|_| udp("127.0.0.1:0"))
        .collect();
    let mut seen = Vec::new();
    for client in &clients {
        client.send_to(b"x", (MESH, port)).unwrap();
        seen.push(hear(&printer).1);
    }
    let counters = Counters {
        passed: clients.len() as u64,
        refused: 1,
        unreached: 0,
    };
    assert_eq!(
        (proxied_services.counters(), proxied_services.taken().1),
        (counters, ASSOCIATIONS_PER_SOURCE_MAX)
    );
    clients[1].send_to(b"x", (MESH, port)).unwrap();
    assert_eq!(
        hear(&printer).1,
        seen[1],
        "the second client must keep its socket"
    );
    clients[0].send_to(b"x", (MESH, port)).unwrap();
    assert_ne!(
        hear(&printer).1,
        seen[0],
        "the oldest client must get a new socket"
    );
}

#[test]
fn a_port_in_use_is_reported_with_a_remedy_and_retried() {
    let (listener, address) = target();
    let taken = TcpListener::bind((MESH, 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    let mut proxied_services = proxied_services();
    let printer = service("printer", Protocol::Tcp, port, address);
    let error = proxied_services.open(&printer, &[MESH]).unwrap_err();
    assert!(matches!(error, ProxyError::InUse(_)));
    let said = error.to_string();
    assert!(
        said.contains(&format!("ss -lnp sport = :{port}")) && said.contains("another --port"),
        "{said}"
    );
    proxied_services.keep([&printer].into_iter(), &[MESH]);
    let problem = proxied_services.views().next().unwrap().problem;
    assert_eq!(
        (problem, proxied_services.serves(&printer)),
        (Some(said), false)
    );
    drop(taken);
    proxied_services.keep([&printer].into_iter(), &[MESH]);
    assert!(proxied_services.serves(&printer));
    let _client = connect(MESH, port);
    let _there = accept(&listener);
    let other = service("other", Protocol::Tcp, port, address);
    assert!(
        matches!(
            proxied_services.open(&other, &[MESH]),
            Err(ProxyError::InUse(_))
        ),
        "a port of another of our services must be refused too"
    );
    let beside = service("beside", Protocol::Udp, port, address);
    proxied_services
        .open(&beside, &[MESH])
        .expect("UDP is another matter");
}

#[test]
fn a_mesh_node_is_refused_as_target_by_address_or_name() {
    let mut proxied_services = proxied_services();
    let own = [MESH, MESH_V6, IpAddr::from([127, 0, 0, 1])];
    for target in [
        "127.0.0.9:80",
        "127.0.0.2:80",
        "[::1]:80",
        "[::ffff:127.0.0.9]:80",
    ] {
        let error = proxied_services
            .open(&service("loop", Protocol::Tcp, free_port(), target), &own)
            .unwrap_err();
        assert!(
            matches!(error, ProxyError::UpstreamDialer(DialError::Node(_))),
            "{target}: {error}"
        );
    }
    proxied_services
        .open(
            &service("guest", Protocol::Tcp, free_port(), "127.0.0.10:80"),
            &own,
        )
        .unwrap();
    // The target is found to be a node only when the name is resolved.
    let port = free_port();
    proxied_services
        .open(
            &service("name", Protocol::Tcp, port, format!("localhost:{port}")),
            &own,
        )
        .unwrap();
    assert!(is_reset(&mut connect(MESH, port)));
    until("it is counted", || {
        proxied_services.counters().unreached == 1
    });
}

#[test]
fn a_server_learns_its_caller_from_the_header_and_from_whois() {
    let (listener, address) = target();
    let port = free_port();
    let mut proxied_services = proxied_services();
    let web = service("web", Protocol::Tcp, port, address)
        .with_proxy_header()
        .unwrap();
    proxied_services.open(&web, &[MESH_V6]).unwrap();
    let client = connect(MESH_V6, port);
    let mut server = accept(&listener);
    let source = server.peer_addr().unwrap();
    let callers = proxied_services.callers();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let find =
        |server, protocol| Vec::from_iter(runtime.block_on(callers.find(source, server, protocol)));
    assert_eq!(find(None, None), [MESH_V6]);
    assert_eq!(find(Some(address), Some(Protocol::Tcp)), [MESH_V6]);
    assert!(
        find(Some(source), None).is_empty(),
        "a connection to another server must not match"
    );
    assert!(
        find(None, Some(Protocol::Udp)).is_empty(),
        "a datagram must not match"
    );

    let mut header = [0; 52];
    server.read_exact(&mut header).unwrap();
    assert_eq!(&header[..16], b"\r\n\r\n\0\r\nQUIT\n\x21\x21\0\x24");
    assert_eq!(header[16..48], [Ipv6Addr::LOCALHOST.octets(); 2].concat());
    assert_eq!(
        header[48..],
        [client.local_addr().unwrap().port(), port]
            .map(u16::to_be_bytes)
            .concat()
    );
    drop((client, server));
    until("the caller is forgotten", || find(None, None).is_empty());
}

#[test]
fn names_are_resolved_for_each_connection() {
    let (listener, address) = target();
    let port = free_port();
    let mut proxied_services = proxied_services();
    let named = format!("localhost:{}", address.port());
    proxied_services
        .open(&service("printer", Protocol::Tcp, port, &named), &[MESH])
        .unwrap();
    let _client = connect(MESH, port);
    let _there = accept(&listener);
    // Listens on both address families, because the resolver may prefer either.
    let v4 = UdpSocket::bind(address).unwrap();
    let v6 = UdpSocket::bind((MESH_V6, address.port()));
    proxied_services
        .open(&service("syslog", Protocol::Udp, port, &named), &[MESH])
        .unwrap();
    let client = udp("127.0.0.1:0");
    // The second datagram arrives while the name is being resolved.
    for text in [b"1", b"2"] {
        client.send_to(text, (MESH, port)).unwrap();
    }
    let heard = |socket: &UdpSocket| {
        let mut buffer = [0; 8];
        socket.set_nonblocking(true).unwrap();
        socket.recv(&mut buffer).ok().map(|_| buffer[0])
    };
    let mut all = Vec::new();
    until("both come, in order", || {
        all.extend(heard(&v4));
        all.extend(v6.iter().filter_map(heard));
        all == b"12"
    });
}

#[test]
fn a_loopback_proxy_leaves_its_port_free_and_lasts_until_its_last_service_is_withdrawn() {
    let (listener, address) = target();
    let [app, db] = ["app", "db"].map(|name| PublishedService {
        proxies_loopback: true,
        ..service(name, Protocol::Tcp, address.port(), address)
    });
    let mut proxied_services = proxied_services();
    assert!(matches!(
        proxied_services.open(&db, &[MESH]),
        Err(ProxyError::NoRedirect)
    ));
    proxied_services.can_redirect = true;
    proxied_services.open(&db, &[MESH]).unwrap();
    let redirect = proxied_services.redirects()[0];
    assert_eq!(redirect.published, SocketAddr::new(MESH, address.port()));
    TcpListener::bind(redirect.published).unwrap();
    let mut client = connect(MESH, redirect.port);
    let mut server = accept(&listener);
    proxied_services.keep([&app].into_iter(), &[MESH]);
    assert_eq!(proxied_services.redirects(), [redirect]);
    talk(&mut client, &mut server);
    proxied_services.keep(std::iter::empty(), &[MESH]);
    assert!(is_reset(&mut client));
}
