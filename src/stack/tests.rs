//! Two stacks, and a thread that carries their packets as the worker and the mesh would.

mod by_hand;

use std::iter::once;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use platform::device::Device;
use platform::host::{HostState, Interface, KillSwitch, Routing, Table};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use wire::offload::{OFFLOAD_LENGTH, Offload};
use wire::packet::Packet;
use wire::record::AdvertisedRoute;

use super::ip::{Header, Place};
use super::*;
use crate::store::StateDirectory;

/// Dropping it stops both stacks.
struct Pair {
    a: Stack,
    b: Stack,
    is_stopped: Arc<AtomicBool>,
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
    }
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

async fn apply(stack: &Stack, desired: HostState) {
    let folder = tempfile::tempdir().unwrap();
    let journal = StateDirectory::open(&folder.path().join("state")).unwrap();
    stack.host().apply(&desired, &journal).await.unwrap();
}

fn host_state(number: u8, table: Table, served: Vec<AdvertisedRoute>) -> HostState {
    let addresses = [format!("10.7.0.{number}/16"), format!("fd07::{number}/48")];
    let addresses = Some(addresses.map(|text| text.parse().unwrap()).into());
    let interface = Interface {
        name: String::new(),
        is_public_member: false,
        mtu: 1400,
        addresses,
    };
    HostState {
        interface: Some(interface),
        routing: Some(Routing {
            table,
            served,
            ..Routing::default()
        }),
        ..HostState::default()
    }
}

async fn node(number: u8) -> (StackDevice, Stack) {
    let (device, stack) = open().unwrap();
    let exit = AdvertisedRoute::exit("0.0.0.0/0".parse().unwrap());
    apply(&stack, host_state(number, Table::default(), vec![exit])).await;
    (device, stack)
}

/// The next packets of a device, in segments with their checksums.
fn take(device: &StackDevice) -> Vec<Vec<u8>> {
    let mut buffer = vec![0; OFFLOAD_LENGTH + 65_535];
    let mut packets = vec![];
    if let Ok((offload, length)) = device.recv(&mut buffer) {
        let packet = &mut buffer[OFFLOAD_LENGTH..][..length];
        fastpath::whole_packets(offload, packet, |packet| packets.push(packet.to_vec()));
    }
    assert!(packets.iter().all(|packet| packet.len() <= 1400));
    packets
}

/// `carry` may change each packet, or drop it by returning false.
async fn pair_with(mut carry: impl FnMut(&mut Vec<u8>) -> bool + Send + 'static) -> Pair {
    let (first, a) = node(1).await;
    let (second, b) = node(2).await;
    let pair = Pair {
        a,
        b,
        is_stopped: Arc::default(),
    };
    let is_stopped = pair.is_stopped.clone();
    std::thread::spawn(move || {
        while !is_stopped.load(Relaxed) {
            for (from, to) in [(&first, &second), (&second, &first)] {
                for mut packet in take(from) {
                    if carry(&mut packet) {
                        let _dropped = to.send(Offload::NONE, &mut once(&packet[..]));
                    }
                }
            }
            std::thread::sleep(Duration::from_micros(50));
        }
    });
    pair
}

async fn pair() -> Pair {
    pair_with(|_| true).await
}

async fn connect(from: &Stack, listener: &TcpListener, to: &str) -> (TcpStream, TcpStream) {
    let accept = async { listener.next().await.unwrap().accept().unwrap() };
    let (client, server) = tokio::join!(from.connect(address(to)), accept);
    (client.unwrap(), server)
}

/// Sends `length` bytes, closes that direction, and gets them back.
async fn echo((mut client, mut server): (TcpStream, TcpStream), length: usize) {
    let sent: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
    let serve = async move {
        let mut all = vec![];
        server.read_to_end(&mut all).await.unwrap();
        server.write_all(&all).await.unwrap();
    };
    let mut received = vec![];
    let call = async {
        client.write_all(&sent).await.unwrap();
        client.shutdown().await.unwrap();
        client.read_to_end(&mut received).await.unwrap();
    };
    tokio::join!(serve, call);
    assert!(received == sent);
}

async fn until(is_done: impl Fn() -> bool) {
    let deadline = clock::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(clock::now() < deadline, "the condition must become true");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn tcp_carries_data_to_a_peer_to_the_node_itself_and_to_a_forwarded_address() {
    let pair = pair().await;
    let listener = pair.b.listen(80).unwrap();
    let (forwarded, _) = pair.b.forwarded().unwrap();
    for (from, listener, to) in [
        (&pair.a, &listener, "10.7.0.2:80"),
        (&pair.a, &listener, "[fd07::2]:80"),
        (&pair.b, &listener, "10.7.0.2:80"),
        (&pair.a, &forwarded, "192.0.2.1:80"),
    ] {
        let (client, server) = connect(from, listener, to).await;
        assert_eq!(
            (server.local_addr(), server.peer_addr()),
            (address(to), client.local_addr())
        );
        echo((client, server), 1_500_000).await;
    }
    until(|| pair.a.lock().tcp.is_empty() && pair.b.lock().tcp.is_empty()).await;
}

#[tokio::test]
async fn tcp_repairs_lost_and_damaged_segments() {
    let mut count = 0;
    let pair = pair_with(move |packet| {
        count += 1;
        if count == 150 {
            *packet.last_mut().unwrap() ^= 1;
        }
        ![1, 60, 61, 70].contains(&count)
    });
    let pair = pair.await;
    let listener = pair.b.listen(80).unwrap();
    echo(connect(&pair.a, &listener, "10.7.0.2:80").await, 300_000).await;
}

#[tokio::test]
async fn tcp_survives_random_loss_in_both_directions_at_once() {
    let mut random = wire::SplitMix64::new(2);
    let pair = pair_with(move |_| random.below(100) > 0).await;
    let listener = pair.b.listen(80).unwrap();
    let (client, server) = connect(&pair.a, &listener, "[fd07::2]:80").await;
    let sent: Vec<u8> = (0..1_000_000).map(|at| (at % 251) as u8).collect();
    let exchange = async |stream: TcpStream| {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut received = vec![0; sent.len()];
        tokio::try_join!(writer.write_all(&sent), reader.read_exact(&mut received)).unwrap();
        assert!(received == sent);
    };
    tokio::join!(exchange(client), exchange(server));
}

#[tokio::test]
async fn a_closed_port_and_a_dropped_caller_are_refused() {
    let pair = pair().await;
    let call = async || {
        pair.a
            .connect(address("10.7.0.2:80"))
            .await
            .unwrap_err()
            .kind()
    };
    assert_eq!(call().await, ErrorKind::ConnectionRefused);
    let listener = pair.b.listen(80).unwrap();
    assert_eq!(pair.b.listen(80).unwrap_err().kind(), ErrorKind::AddrInUse);
    let (refused, _) = tokio::join!(call(), async { drop(listener.next().await) });
    assert_eq!(refused, ErrorKind::ConnectionRefused);
    drop(listener);
    pair.b.listen(80).unwrap();
}

#[tokio::test]
async fn a_reset_and_a_stopped_node_do_not_look_like_the_end_of_the_data() {
    let pair = pair().await;
    let listener = pair.b.listen(80).unwrap();
    let socket = pair.b.bind(0).unwrap();
    let (mut client, server) = connect(&pair.a, &listener, "10.7.0.2:80").await;
    server.reset();
    assert_eq!(
        client.read_u8().await.unwrap_err().kind(),
        ErrorKind::ConnectionReset
    );
    let (mut client, _server) = connect(&pair.a, &listener, "10.7.0.2:80").await;
    let (read, ()) = tokio::join!(client.read_u8(), async { drop(pair) });
    assert_eq!(read.unwrap_err().kind(), ErrorKind::NotConnected);
    assert_eq!(
        listener.next().await.unwrap_err().kind(),
        ErrorKind::NotConnected
    );
    assert_eq!(
        socket.recv_from(&mut []).await.unwrap_err().kind(),
        ErrorKind::NotConnected
    );
}

#[tokio::test]
async fn unread_data_outlasts_time_wait() {
    let pair = pair().await;
    let listener = pair.b.listen(80).unwrap();
    let (mut client, mut server) = connect(&pair.a, &listener, "10.7.0.2:80").await;
    client.shutdown().await.unwrap();
    server.read_to_end(&mut vec![]).await.unwrap();
    server.write_all(b"late").await.unwrap();
    drop(server);
    until(|| pair.b.lock().tcp.is_empty()).await;
    pair.a.change(|state| {
        let later = clock::now() + Duration::from_secs(3600);
        state.tcp.handle_timeout(later);
        while state.tcp.poll_segment(&mut [0; 200], later).is_some() {}
    });
    let mut received = String::new();
    client.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "late");
}

#[tokio::test]
async fn a_closing_node_delivers_its_data_and_resets_open_connections() {
    let pair = pair().await;
    let listener = pair.b.listen(80).unwrap();
    let (mut client, mut server) = connect(&pair.a, &listener, "10.7.0.2:80").await;
    client.write_all(b"last").await.unwrap();
    pair.a.close().await;
    let mut received = vec![];
    assert_eq!(
        server.read_to_end(&mut received).await.unwrap_err().kind(),
        ErrorKind::ConnectionReset
    );
    assert_eq!(received, b"last");
}

#[tokio::test]
async fn a_delivery_fails_while_the_receiver_does_not_read() {
    let pair = pair().await;
    let listener = pair.b.listen(80).unwrap();
    let (mut client, mut server) = connect(&pair.a, &listener, "10.7.0.2:80").await;
    let mut data = vec![7; limits::BUFFER_LENGTH_MAX + 1000];
    client.write_all(&data).await.unwrap();
    let error = pair.a.deliver(Duration::from_millis(50)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    server.read_exact(&mut data).await.unwrap();
    pair.a.deliver(Duration::from_secs(60)).await.unwrap();
}

#[tokio::test]
async fn a_delivery_fails_if_the_receiver_resets_the_connection() {
    let pair = pair().await;
    let listener = pair.b.listen(80).unwrap();
    let (mut client, server) = connect(&pair.a, &listener, "10.7.0.2:80").await;
    client
        .write_all(&vec![7; limits::BUFFER_LENGTH_MAX * 3 / 2])
        .await
        .unwrap();
    drop(client);
    let delivery = pair.a.deliver(Duration::from_secs(60));
    let (delivered, ()) = tokio::join!(biased; delivery, async { server.reset() });
    assert_eq!(delivered.unwrap_err().kind(), ErrorKind::ConnectionReset);
    pair.a.deliver(Duration::from_secs(60)).await.unwrap();
}

#[tokio::test]
async fn a_delivery_reports_an_upload_that_was_lost_before_it() {
    let pair = pair().await;
    let listener = pair.b.listen(80).unwrap();
    let (mut client, server) = connect(&pair.a, &listener, "10.7.0.2:80").await;
    let upload = vec![0; limits::BUFFER_LENGTH_MAX * 3 / 2];
    client.write_all(&upload).await.unwrap();
    drop(client);
    server.reset();
    until(|| pair.a.lock().tcp.is_empty()).await;

    let error = pair.a.deliver(Duration::from_secs(60)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    pair.a.deliver(Duration::from_secs(60)).await.unwrap();
}

#[tokio::test]
async fn one_source_cannot_take_all_connections() {
    let (device, stack) = node(2).await;
    let _listener = stack.listen(80).unwrap();
    let is_refused = |source: &str, port: u16| {
        let segment = [port, 80, 0, 1, 0, 0, 0x5002, 1000, 0, 0].map(u16::to_be_bytes);
        let header = Header::new(source.parse().unwrap(), "10.7.0.2".parse().unwrap(), 6);
        let partial = wire::offload::PartialChecksum {
            start: 20,
            offset: 16,
        };
        let offload = Offload {
            checksum: Some(partial),
            segments: None,
        };
        device
            .send(
                offload,
                &mut once(&header.write(Place::WHOLE, segment.as_flattened())[..]),
            )
            .unwrap();
        !take(&device).is_empty()
    };
    assert!(!(1..=limits::INCOMING_MAX as u16 / 2).any(|port| is_refused("10.7.0.1", port)));
    assert!(is_refused("10.7.0.1", 60_000));
    assert!(!is_refused("10.7.0.3", 60_000));
}

#[tokio::test]
async fn an_icmp_error_ends_the_attempt_to_connect() {
    let (device, stack) = node(1).await;
    let report = async {
        let syn = take(&device).remove(0);
        let reason = wire::icmp::Unreachable::AdminProhibited;
        let error = wire::icmp::unreachable(&syn, "10.7.0.2".parse().unwrap(), reason).unwrap();
        device.send(Offload::NONE, &mut once(&error[..])).unwrap();
    };
    let (connected, ()) = tokio::join!(biased; stack.connect(address("10.7.0.2:80")), report);
    assert_eq!(connected.unwrap_err().kind(), ErrorKind::PermissionDenied);
}

#[tokio::test]
async fn udp_carries_empty_and_fragmented_datagrams() {
    let pair = pair().await;
    let client = pair.a.bind(0).unwrap();
    let server = pair.b.bind(53).unwrap();
    let mut buffer = vec![0; 65_536];
    for to in ["10.7.0.2:53", "[fd07::2]:53"].map(address) {
        for length in [0, 1352, 1373, 65_000] {
            let sent: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            client.send_to(&sent, to).await.unwrap();
            let (length, from, at) = server.recv_between(&mut buffer).await.unwrap();
            assert!(buffer[..length] == sent && at == to && from.port() == client.port());
        }
        assert_eq!(
            client.send_to(&buffer, to).await.unwrap_err().kind(),
            ErrorKind::InvalidInput
        );
    }
}

#[test]
fn overlapping_fragments_are_dropped() {
    let header = Header::new("10.7.0.1".parse().unwrap(), "10.7.0.2".parse().unwrap(), 17);
    let reassemble = |places: &[(usize, bool)]| {
        let mut reassembly = fragments::Reassembly::default();
        places.iter().find_map(|&(offset, is_last)| {
            let bytes = header.write(Place { offset, is_last }, &[7; 16]);
            reassembly.add(&Packet::parse(&bytes).unwrap(), &bytes, clock::now())
        })
    };
    assert_eq!(
        reassemble(&[(16, true), (0, false)]),
        Some(header.write(Place::WHOLE, &[7; 32]))
    );
    assert_eq!(reassemble(&[(0, false), (8, false), (16, true)]), None);
    assert_eq!(reassemble(&[(32, false), (16, true)]), None);
}

#[tokio::test]
async fn damaged_headers_never_stop_the_stack() {
    let (first, a) = node(1).await;
    let (second, b) = node(2).await;
    let listener = b.listen(80).unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    for to in ["10.7.0.2:80", "[fd07::2]:80"].map(address).repeat(30) {
        let a = a.clone();
        tasks.spawn(async move {
            a.bind(0)?.send_to(&[1; 3000], to).await?;
            a.connect(to).await?.write_all(&[1; 20_000]).await
        });
    }
    let mut accepted = vec![];
    let mut random = wire::SplitMix64::new(1);
    for _ in 0..2000 {
        tokio::select! {
            biased;
            incoming = listener.next() => accepted.push(incoming.unwrap().accept()),
            () = tokio::task::yield_now() => {}
        }
        for (from, to) in [(&first, &second), (&second, &first)] {
            for packet in take(from) {
                let mut damaged = packet.clone();
                damaged[random.below(packet.len().min(64))] = random.draw() as u8;
                // As if a peer had sent it with a valid checksum.
                let checksum = Some(wire::offload::PartialChecksum {
                    start: 0,
                    offset: 0,
                });
                let _dropped = to.send(
                    Offload {
                        checksum,
                        segments: None,
                    },
                    &mut once(&damaged[..]),
                );
                let _dropped = to.send(Offload::NONE, &mut once(&packet[..]));
            }
        }
    }
    assert!(accepted.len() >= 60);
}

#[tokio::test]
async fn the_longest_prefix_decides_and_a_kill_switch_blocks_the_rest() {
    let (_device, stack) = node(1).await;
    let prefixes = |text: &str| vec![text.parse().unwrap()];
    let table = Table {
        through: prefixes("192.168.0.0/16"),
        beside: prefixes("192.168.1.0/24"),
        ..Table::default()
    };
    let routes = || {
        let all = [
            "10.7.9.9",
            "::ffff:192.168.2.1",
            "192.168.1.1",
            "192.0.2.1",
            "127.0.0.1",
        ];
        all.map(|ip| stack.route(ip.parse().unwrap()))
    };
    apply(&stack, host_state(1, table, vec![])).await;
    assert_eq!(
        routes(),
        [
            Route::Mesh,
            Route::Mesh,
            Route::Outside,
            Route::Outside,
            Route::Outside
        ]
    );
    let closed = KillSwitch {
        name: String::new(),
        interface: None,
        lan: None,
        gateways: vec![],
        bridges: vec![],
        scope: platform::host::ExitScope::ALL,
    };
    stack.host().close_kill_switch(&closed).await.unwrap();
    apply(&stack, HostState::default()).await;
    assert_eq!(
        routes(),
        [
            Route::Mesh,
            Route::Mesh,
            Route::Blocked,
            Route::Blocked,
            Route::Outside
        ]
    );
}
