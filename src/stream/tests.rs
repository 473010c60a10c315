//! Streams over loopback, between two nodes and with misbehaving clients.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::limits::{ACCEPTED_PER_PREFIX_MAX, DATAGRAM_LENGTH_MAX};
use super::outbound::SendError;
use super::*;

/// Maximum time to wait for anything that must happen.
const PATIENCE: Duration = Duration::from_secs(30);
/// A short deadline that a test waits for.
const SHORT: Duration = Duration::from_millis(100);

async fn next(streams: &mut Streams) -> StreamEvent {
    timeout(PATIENCE, streams.next_event())
        .await
        .expect("an event must arrive in time")
}

fn server(timing: Timing) -> (Streams, SocketAddr) {
    let server = StreamServer::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = (Ipv4Addr::LOCALHOST, server.port()).into();
    (Streams::with_timing(Some(server), timing), address)
}

/// The dialled and the dialling end, each with its number for the stream between them.
async fn pair() -> ((Streams, u32), (Streams, u32)) {
    let (mut there, address) = server(Timing::default());
    let mut here = Streams::new(None);
    let ours = here.dial(address).unwrap();
    assert_eq!(
        next(&mut here).await,
        StreamEvent::Opened {
            number: ours,
            remote: address.into(),
            dialled: true
        }
    );
    let StreamEvent::Opened {
        number: theirs,
        remote,
        dialled: false,
    } = next(&mut there).await
    else {
        panic!("not opened");
    };
    assert_eq!(remote.server().host, "127.0.0.1");
    ((there, theirs), (here, ours))
}

/// An upgraded client under the test's control.
async fn stranger(streams: &mut Streams, address: SocketAddr) -> (TcpStream, u32) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    assert!(
        upgrade::ask(&mut stream, &address.into())
            .await
            .unwrap()
            .is_empty()
    );
    let StreamEvent::Opened {
        number,
        dialled: false,
        ..
    } = next(streams).await
    else {
        panic!("not opened");
    };
    (stream, number)
}

/// A WebSocket frame from a client, with a mask of zeros.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![first];
    match u16::try_from(payload.len()) {
        Ok(length) if length < 126 => frame.push(0x80 | length as u8),
        Ok(length) => {
            frame.push(0xfe);
            frame.extend(length.to_be_bytes());
        }
        Err(_) => {
            frame.push(0xff);
            frame.extend((payload.len() as u64).to_be_bytes());
        }
    }
    frame.extend([0; 4]);
    frame.extend(payload);
    frame
}

/// Reads until the connection ends, possibly with a reset.
async fn read_to_end(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = vec![];
    let _reset = timeout(PATIENCE, stream.read_to_end(&mut bytes))
        .await
        .expect("the connection ends");
    bytes
}

/// Waits until all places are free.
async fn until_empty(streams: &Streams) {
    let empty = async {
        while streams.counts() != (0, 0) {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, empty)
        .await
        .expect("all places are given back");
}

#[tokio::test]
async fn datagrams_of_every_length_go_both_ways() {
    let ((mut there, theirs), (mut here, ours)) = pair().await;
    for length in [0, 1, 125, 126, 1420, 65_507, 65_535] {
        let bytes: Vec<u8> = (0..length).map(|i| (i % 251) as u8).collect();
        here.sender().try_send(ours, bytes.clone()).unwrap();
        assert_eq!(
            next(&mut there).await,
            StreamEvent::Datagram {
                number: theirs,
                bytes: bytes.clone()
            }
        );
        there.sender().try_send(theirs, bytes.clone()).unwrap();
        assert_eq!(
            next(&mut here).await,
            StreamEvent::Datagram {
                number: ours,
                bytes
            }
        );
    }
    assert_eq!((there.counts(), here.counts()), ((1, 0), (0, 1)));
}

/// The settings of a node whose URL is on this port of the loopback address.
fn settings(port: u16) -> config::Stream {
    config::Stream {
        url: format!("wss://127.0.0.1:{port}/a").parse().ok(),
        ..config::Stream::default()
    }
}

#[tokio::test]
async fn a_url_is_dialled_with_tls_on_the_port_that_also_accepts_plain_streams() {
    let (mut there, address) = server(Timing::default());
    let mut here = Streams::new(None);
    let url = StreamAddress::Url(settings(address.port()).url.unwrap());
    let ours = here.dial(url.clone()).unwrap();
    assert_eq!(
        next(&mut here).await,
        StreamEvent::Opened {
            number: ours,
            remote: url,
            dialled: true
        }
    );
    let StreamEvent::Opened { number, .. } = next(&mut there).await else {
        panic!("not opened")
    };
    let bytes = vec![7; DATAGRAM_LENGTH_MAX];
    here.sender().try_send(ours, bytes.clone()).unwrap();
    assert_eq!(
        next(&mut there).await,
        StreamEvent::Datagram {
            number,
            bytes: bytes.clone()
        }
    );
    there.sender().try_send(number, bytes.clone()).unwrap();
    assert_eq!(
        next(&mut here).await,
        StreamEvent::Datagram {
            number: ours,
            bytes
        }
    );
    let _plain = stranger(&mut there, address).await;
}

/// The settings of a node that takes the port of `listener`, and whose URL has another one.
fn behind_web_server(listener: TcpListener) -> config::Stream {
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    config::Stream {
        listen: Some(port),
        ..settings(443)
    }
}

#[tokio::test]
async fn a_nearby_client_that_is_no_reverse_proxy_keeps_its_limit() {
    for uses_tls in [false, true] {
        let free = behind_web_server(TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).await.unwrap());
        let port = free.listen.unwrap();
        let own = if uses_tls { free } else { settings(port) };
        let mut there = Streams::new(StreamServer::configured(&own, 0).0);
        let to = match uses_tls {
            true => StreamAddress::Url(settings(port).url.unwrap()),
            false => StreamAddress::Ip((Ipv4Addr::LOCALHOST, port).into()),
        };
        let here = Streams::new(None);
        for _ in 0..ACCEPTED_PER_PREFIX_MAX {
            let _number = here.dial(to.clone()).unwrap();
            assert!(matches!(next(&mut there).await, StreamEvent::Opened { .. }));
        }
        let mut late = Streams::new(None);
        let _number = late.dial(to).unwrap();
        assert!(
            matches!(next(&mut late).await, StreamEvent::Closed { .. }),
            "TLS: {uses_tls}"
        );
    }
}

#[tokio::test]
async fn the_url_of_a_member_does_not_lead_to_this_machines_loopback() {
    let (_there, address) = server(Timing::default());
    let mut here = Streams::new(None);
    for host in ["127.0.0.1", "localhost"] {
        let url = StreamAddress::Url(format!("wss://{host}:{}", address.port()).parse().unwrap());
        let number = here.dial_member(url, vec![], |_| false).unwrap();
        assert_eq!(
            next(&mut here).await,
            StreamEvent::Closed {
                number,
                reason: CloseReason::NoAddress
            }
        );
    }
}

#[tokio::test]
async fn a_taken_port_of_the_url_is_explained_and_a_reverse_proxy_may_open_many_streams() {
    let web_server = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).await.unwrap();
    let settings = settings(web_server.local_addr().unwrap().port());
    let (_, problem) = StreamServer::configured(&settings, 0);
    assert!(
        problem
            .unwrap()
            .to_string()
            .contains("`reverse_proxy /a 127.0.0.1:0`")
    );
    let settings = behind_web_server(web_server);
    let (server, problem) = StreamServer::configured(&settings, 0);
    assert_eq!(problem, None);
    let mut there = Streams::new(server);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, there.port().unwrap()));
    let mut clients = vec![];
    for _ in 0..3 * ACCEPTED_PER_PREFIX_MAX {
        clients.push(stranger(&mut there, address).await);
    }
    there.stop_listening().await;
    assert_eq!(there.counts(), (clients.len(), 0));
    assert_eq!(StreamServer::configured(&settings, 0).1, None);
}

#[tokio::test]
async fn another_thread_sends_and_a_slow_receiver_loses_nothing_that_was_queued() {
    const COUNT: u32 = 20_000;
    let ((mut there, theirs), (here, ours)) = pair().await;
    let sender = here.sender();
    let thread = std::thread::spawn(move || {
        let mut full = 0;
        for i in 0..COUNT {
            let bytes = i.to_be_bytes().repeat(256);
            while let Err(error) = sender.try_send(ours, bytes.clone()) {
                assert_eq!(error, SendError::Full);
                full += 1;
                std::thread::yield_now();
            }
        }
        (full, sender.dropped())
    });
    for i in 0..COUNT {
        let bytes = i.to_be_bytes().repeat(256);
        assert_eq!(
            next(&mut there).await,
            StreamEvent::Datagram {
                number: theirs,
                bytes
            }
        );
    }
    let (full, dropped) = thread.join().unwrap();
    assert_eq!(full, dropped);
}

#[tokio::test]
async fn a_full_queue_drops_and_counts() {
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let here = Streams::new(None);
    let number = here.dial(silent.local_addr().unwrap()).unwrap();
    let sender = here.sender();
    let queued = (0..)
        .take_while(|_| sender.try_send(number, vec![0; 1000]).is_ok())
        .count();
    assert_eq!(
        (queued, sender.dropped()),
        (limits::QUEUE_BYTES_MAX / 1000, 1)
    );
    assert_eq!(sender.try_send(number, vec![0; 1000]), Err(SendError::Full));
    assert_eq!(sender.dropped(), 2);
}

#[tokio::test]
async fn datagrams_sent_before_the_stream_opens_arrive() {
    let (mut there, address) = server(Timing::default());
    let here = Streams::new(None);
    let number = here.dial(address).unwrap();
    here.sender().try_send(number, b"early".to_vec()).unwrap();
    assert!(matches!(next(&mut there).await, StreamEvent::Opened { .. }));
    assert!(
        matches!(next(&mut there).await, StreamEvent::Datagram { bytes, .. } if bytes == b"early")
    );
}

#[tokio::test]
async fn a_slow_request_is_disconnected() {
    let (there, address) = server(Timing {
        handshake: SHORT,
        ..Timing::default()
    });
    for said in [&b""[..], b"GET /hopmesh HTTP/1.1\r\nHost: x\r\n"] {
        let mut slow = TcpStream::connect(address).await.unwrap();
        slow.write_all(said).await.unwrap();
        assert_eq!(read_to_end(&mut slow).await, b"");
    }
    until_empty(&there).await;
}

#[tokio::test]
async fn garbage_is_refused_without_an_event() {
    let (mut there, address) = server(Timing::default());
    for garbage in [
        vec![0xff; 3000],
        vec![b'\n'; 10_000],
        b"GET /other HTTP/1.1\r\n\r\n".to_vec(),
    ] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let _cut_off = stream.write_all(&garbage).await;
        let _end = stream.shutdown().await;
        let said = read_to_end(&mut stream).await;
        assert!(
            said.starts_with(b"HTTP/1.1 404 "),
            "{}",
            String::from_utf8_lossy(&said)
        );
    }
    until_empty(&there).await;
    let _good = stranger(&mut there, address).await;
}

#[tokio::test]
async fn accepts_sixteen_streams_per_address_and_dials_at_most_sixteen() {
    let (mut there, address) = server(Timing::default());
    let here = Streams::new(None);
    let numbers: Vec<_> = (0..16).map(|_| here.dial(address).unwrap()).collect();
    assert_eq!(here.dial(address), None);
    for _ in 0..16 {
        assert!(matches!(next(&mut there).await, StreamEvent::Opened { .. }));
    }
    assert_eq!((there.counts(), here.counts()), ((16, 0), (0, 16)));
    let mut one_more = TcpStream::connect(address).await.unwrap();
    assert!(upgrade::ask(&mut one_more, &address.into()).await.is_err());
    here.close(numbers[3]);
    assert!(matches!(
        next(&mut there).await,
        StreamEvent::Closed {
            reason: CloseReason::Ended,
            ..
        }
    ));
    let _again = stranger(&mut there, address).await;
}

#[tokio::test]
async fn an_invalid_datagram_ends_the_stream() {
    let (mut there, address) = server(Timing::default());
    let too_long = frame(0x82, &[0; 65_536]);
    let too_long_in_parts = [frame(0x02, &[0; 40_000]), frame(0x80, &[0; 40_000])].concat();
    let unmasked = vec![0x82, 1, 7];
    for bytes in [
        frame(0x81, b"text"),
        frame(0xf2, b"reserved bits"),
        too_long,
        too_long_in_parts,
        unmasked,
    ] {
        let (mut stream, number) = stranger(&mut there, address).await;
        let _cut_off = stream.write_all(&bytes).await;
        let closed = StreamEvent::Closed {
            number,
            reason: CloseReason::NoDatagrams,
        };
        assert_eq!(next(&mut there).await, closed);
        read_to_end(&mut stream).await;
    }
    until_empty(&there).await;
}

#[tokio::test]
async fn a_datagram_may_come_in_parts_and_pings_are_answered_between_them() {
    let (mut there, address) = server(Timing::default());
    let (mut stream, number) = stranger(&mut there, address).await;
    for part in [
        frame(0x02, b"one "),
        frame(0x89, b"there?"),
        frame(0x80, b"datagram"),
    ] {
        stream.write_all(&part).await.unwrap();
    }
    let bytes = b"one datagram".to_vec();
    assert_eq!(
        next(&mut there).await,
        StreamEvent::Datagram { number, bytes }
    );
    let mut pong = [0; 8];
    timeout(PATIENCE, stream.read_exact(&mut pong))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(&pong, b"\x8a\x06there?");
}

#[tokio::test]
async fn both_ends_send_keepalive_pings() {
    let (mut there, address) = server(Timing {
        ping: SHORT,
        ..Timing::default()
    });
    let (mut stream, _) = stranger(&mut there, address).await;
    let mut ping = [1; 2];
    timeout(PATIENCE, stream.read_exact(&mut ping))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(ping, [0x89, 0]);

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let here = Streams::with_timing(
        None,
        Timing {
            ping: SHORT,
            ..Timing::default()
        },
    );
    let _number = here.dial(listener.local_addr().unwrap()).unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();
    upgrade::answer(&mut stream).await.unwrap();
    timeout(PATIENCE, stream.read_exact(&mut ping))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(ping, [0x89, 0x80], "a client's pings must be masked");
}

#[tokio::test]
async fn a_silent_stream_is_closed() {
    let (mut there, address) = server(Timing {
        idle: SHORT,
        ..Timing::default()
    });
    let (mut stream, number) = stranger(&mut there, address).await;
    assert_eq!(
        next(&mut there).await,
        StreamEvent::Closed {
            number,
            reason: CloseReason::Idle
        }
    );
    assert_eq!(read_to_end(&mut stream).await, b"");
}

#[tokio::test]
async fn a_stream_that_is_not_read_is_closed() {
    let (mut there, address) = server(Timing {
        write: SHORT,
        ..Timing::default()
    });
    let (_deaf, number) = stranger(&mut there, address).await;
    let sender = there.sender();
    let flood = async {
        loop {
            while sender.try_send(number, vec![0; 1400]).is_ok() {}
            tokio::task::yield_now().await;
        }
    };
    let closed = tokio::select! {
        closed = next(&mut there) => closed,
        () = flood => unreachable!("it never ends"),
    };
    assert_eq!(
        closed,
        StreamEvent::Closed {
            number,
            reason: CloseReason::Stuck
        }
    );
    assert_eq!(sender.try_send(number, vec![]), Err(SendError::NoStream));
}

#[tokio::test]
async fn closing_raises_an_event_only_at_the_other_end() {
    let ((mut there, theirs), (mut here, ours)) = pair().await;
    here.close(ours);
    here.close(ours);
    assert_eq!(
        next(&mut there).await,
        StreamEvent::Closed {
            number: theirs,
            reason: CloseReason::Ended
        }
    );
    until_empty(&here).await;
    until_empty(&there).await;
    here.close(ours);
    assert!(timeout(Duration::ZERO, here.next_event()).await.is_err());
    assert_eq!(
        here.sender().try_send(ours, vec![]),
        Err(SendError::NoStream)
    );
}

#[tokio::test]
async fn dropping_the_owner_closes_all_streams_and_the_port() {
    let ((there, _), (mut here, ours)) = pair().await;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, there.port().unwrap()));
    let mut half_way = TcpStream::connect(address).await.unwrap();
    while there.counts() != (2, 0) {
        tokio::task::yield_now().await;
    }
    drop(there);
    assert_eq!(
        next(&mut here).await,
        StreamEvent::Closed {
            number: ours,
            reason: CloseReason::Ended
        }
    );
    assert_eq!(read_to_end(&mut half_way).await, b"");
    StreamServer::bind(address).unwrap();
}

#[tokio::test]
async fn a_failed_dial_reports_its_reason() {
    let mut here = Streams::with_timing(
        None,
        Timing {
            dial: SHORT,
            ..Timing::default()
        },
    );
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();

    let number = here.dial(address).unwrap();
    assert_eq!(
        next(&mut here).await,
        StreamEvent::Closed {
            number,
            reason: CloseReason::NoAnswer
        }
    );
    let (_the_first, _) = listener.accept().await.unwrap();

    let mut here = Streams::new(None);
    for answer in ["HTTP/1.1 404 Not Found\r\n\r\n", "SSH-2.0-x\r\n", ""] {
        let number = here.dial(address).unwrap();
        let (mut web_server, _) = listener.accept().await.unwrap();
        web_server.write_all(answer.as_bytes()).await.unwrap();
        web_server.shutdown().await.unwrap();
        assert_eq!(
            next(&mut here).await,
            StreamEvent::Closed {
                number,
                reason: CloseReason::NoNode
            }
        );
    }

    drop(listener);
    let number = here.dial(address).unwrap();
    let reason = CloseReason::Os(io::ErrorKind::ConnectionRefused);
    assert_eq!(
        next(&mut here).await,
        StreamEvent::Closed { number, reason }
    );
    until_empty(&here).await;
}

#[tokio::test]
async fn a_dial_can_be_cancelled() {
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let mut here = Streams::new(None);
    let number = here.dial(silent.local_addr().unwrap()).unwrap();
    here.close(number);
    until_empty(&here).await;
    assert!(timeout(Duration::ZERO, here.next_event()).await.is_err());
}

#[tokio::test]
async fn a_port_in_use_falls_back_to_another_and_port_0_disables_listening() {
    let web_server = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).await.unwrap();
    let taken = web_server.local_addr().unwrap().port();
    let server = StreamServer::on_port(taken, 0).unwrap();
    assert!(![0, taken].contains(&server.port()));
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, server.port()));
    let mut there = Streams::new(Some(server));
    // IPv4 and IPv6 share one socket, but events never contain a mapped address.
    for address in [address, (Ipv6Addr::LOCALHOST, address.port()).into()] {
        let here = Streams::new(None);
        let _number = here.dial(address).unwrap();
        let StreamEvent::Opened { remote, .. } = next(&mut there).await else {
            panic!("not opened")
        };
        assert_eq!(remote.server().address(), Some(address.ip()));
        drop(here);
        assert!(matches!(next(&mut there).await, StreamEvent::Closed { .. }));
    }
    assert!(StreamServer::on_port(taken, taken).is_none());
    assert!(StreamServer::on_port(0, 0).is_none());
    assert_eq!(Streams::new(None).port(), None);
}
