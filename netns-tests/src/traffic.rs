//! Generates traffic between two machines: iperf3 to measure throughput, a hashed stream to check
//! the content, and single datagrams.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use ::wire::SplitMix64;
use ring::digest::{Context, Digest, SHA256};
use serde_json::Value;

use crate::{Machine, Process};

/// A stream that makes no progress for this long has failed.
const STALL: Duration = Duration::from_secs(20);
/// Maximum time until iperf3 listens.
const LISTENS: Duration = Duration::from_secs(10);

/// Runs iperf3 over TCP with additional arguments and returns its JSON output.
///
/// # Panics
/// If iperf3 fails.
#[must_use]
pub fn iperf_tcp(from: &Machine, to: &Machine, address: IpAddr, args: &[&str]) -> Value {
    iperf(from, to, address, args)
}

/// Runs iperf3 over UDP with additional arguments and returns its JSON output.
///
/// # Panics
/// If iperf3 fails.
#[must_use]
pub fn iperf_udp(from: &Machine, to: &Machine, address: IpAddr, args: &[&str]) -> Value {
    iperf(from, to, address, &[&["-u"], args].concat())
}

fn iperf(from: &Machine, to: &Machine, address: IpAddr, args: &[&str]) -> Value {
    let _server = iperf_server(to, address);
    let address = address.to_string();
    let text = from
        .run(&[&["iperf3", "-J", "-c", &address], args].concat())
        .ok();
    serde_json::from_str(&text).expect("iperf3 -J prints JSON")
}

/// Starts an iperf3 server for one run.
///
/// # Panics
/// If it does not listen in time.
#[must_use]
pub fn iperf_server(on: &Machine, address: IpAddr) -> Process {
    let server = on.start(&[
        "iperf3",
        "-s",
        "-1",
        "-B",
        &address.to_string(),
        "--forceflush",
    ]);
    let listening = |said: &str| said.contains("Server listening").then_some(());
    let ready = server.wait_stdout(LISTENS, listening);
    assert!(
        ready.is_some(),
        "iperf3 is not listening on {address}: {}{}",
        server.stdout(),
        server.stderr()
    );
    server
}

/// Sends `size` random bytes over TCP in blocks of random size, and checks that both ends compute
/// the same SHA-256.
///
/// # Panics
/// If the stream breaks or stalls, or if the hashes differ.
pub fn hashed_transfer(from: &Machine, to: &Machine, address: IpAddr, size: usize) {
    let listener =
        to.enter(|| TcpListener::bind((address, 0)).expect("a mesh address can be listened on"));
    let target = listener
        .local_addr()
        .expect("the socket has a local address");
    let receiver = std::thread::spawn(move || receive(&listener));
    let sent = from.enter(|| send(target, size));
    let (received, count) = receiver
        .join()
        .expect("the receiver panics only on a broken stream");
    assert_eq!(count, size, "all bytes must arrive");
    assert_eq!(
        sent.as_ref(),
        received.as_ref(),
        "the SHA-256 of {size} bytes must match"
    );
}

fn send(target: SocketAddr, size: usize) -> Digest {
    let mut stream = TcpStream::connect_timeout(&target, STALL).expect("the mesh carries TCP");
    stream
        .set_write_timeout(Some(STALL))
        .expect("the timeout is not zero");
    let mut rng = SplitMix64::new(size as u64);
    let mut hash = Context::new(&SHA256);
    let mut block = vec![0; 1 << 18];
    let mut left = size;
    while left > 0 {
        // The block size varies, so that some data leaves in large superpackets and some in single
        // segments.
        let most = if rng.below(4) == 0 { 2000 } else { block.len() };
        let part = &mut block[..left.min(rng.below(most) + 1)];
        rng.fill(part);
        hash.update(part);
        stream.write_all(part).expect("the stream goes on");
        left -= part.len();
    }
    hash.finish()
}

fn receive(listener: &TcpListener) -> (Digest, usize) {
    let (mut stream, _) = listener.accept().expect("the sender connects");
    stream
        .set_read_timeout(Some(STALL))
        .expect("the timeout is not zero");
    let mut hash = Context::new(&SHA256);
    let mut block = vec![0; 1 << 18];
    let mut count = 0;
    loop {
        let size = stream.read(&mut block).expect("the stream goes on");
        if size == 0 {
            return (hash.finish(), count);
        }
        hash.update(&block[..size]);
        count += size;
    }
}

/// Sends datagrams with the source address `source` to `target`, then others from `honest` until
/// one of those arrives. Returns the datagrams that arrived before.
///
/// # Panics
/// If no datagram from `honest` arrives.
#[must_use]
pub fn receives(
    from: &Machine,
    to: &Machine,
    source: IpAddr,
    honest: IpAddr,
    target: IpAddr,
) -> Vec<Vec<u8>> {
    let inbox = to.enter(|| UdpSocket::bind((target, 0)).expect("a mesh address can be bound"));
    inbox
        .set_read_timeout(Some(Duration::from_millis(100)))
        .expect("the timeout is not zero");
    let address = inbox.local_addr().expect("the socket has a local address");
    let (alien, known) = from.enter(|| {
        let bind = |ip| {
            UdpSocket::bind((ip, 0)).unwrap_or_else(|error| panic!("cannot bind {ip}: {error}"))
        };
        (bind(source), bind(honest))
    });
    for _ in 0..10 {
        // The kernel may report an ICMP error from the node for an earlier datagram.
        let _refused = alien.send_to(b"alien", address);
    }
    let mut arrived = Vec::new();
    let mut buffer = [0; 64];
    for _ in 0..100 {
        let _refused = known.send_to(b"last", address);
        while let Ok(size) = inbox.recv(&mut buffer) {
            if &buffer[..size] == b"last" {
                return arrived;
            }
            arrived.push(buffer[..size].to_vec());
        }
    }
    panic!("not even an honest datagram arrived from {honest} at {target}")
}
