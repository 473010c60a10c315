//! A stream of UDP whose sender ignores losses, as that of a call, a game or a camera does.

use std::net::{IpAddr, UdpSocket};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::{Machine, quantile};

/// The longest payload of a packet, in bytes.
const PART_LENGTH: usize = 1200;
/// The receiver waits this long for the last frame.
const LATE: Duration = Duration::from_secs(2);
/// Bytes of the sockets' buffers, so that only the network loses packets.
const BUFFER: usize = 8 << 20;

/// A running stream. Each frame is one burst of packets.
pub struct Video(JoinHandle<VideoQuality>);

/// What has arrived of a stream.
#[derive(Debug, Clone, Copy, Default)]
pub struct VideoQuality {
    /// The frames that lack a packet, in per cent.
    pub broken_percent: f64,
    /// The 95th percentile of the one-way delay of the others, in milliseconds.
    pub p95_ms: f64,
    /// The frames that have got more packets than were sent.
    pub duplicates: usize,
}

/// The frames of a stream.
#[derive(Clone, Copy)]
struct Plan {
    start: Instant,
    interval: Duration,
    frames: u32,
    /// The packets of a frame, and their length in bytes.
    parts: usize,
    length: usize,
}

impl Video {
    /// Starts a stream of `mbit_s` to an address of the machine `to`.
    ///
    /// # Panics
    /// If a socket cannot be opened.
    #[must_use]
    pub fn start(
        (from, to): (&Machine, &Machine),
        address: IpAddr,
        mbit_s: f64,
        frames_per_s: u32,
        seconds: u32,
    ) -> Self {
        let receiver = socket(to, address);
        let sender = socket(from, [0; 4].into());
        let target = receiver.local_addr().expect("the socket is bound");
        sender.connect(target).expect("there is a route");

        let frame_length = (mbit_s * 125e3) as usize / frames_per_s as usize;
        let plan = Plan {
            start: Instant::now(),
            interval: Duration::from_secs(1) / frames_per_s,
            frames: frames_per_s * seconds,
            parts: (frame_length / PART_LENGTH).max(1),
            length: frame_length.min(PART_LENGTH),
        };
        Self(thread::spawn(move || {
            thread::scope(|scope| {
                scope.spawn(|| plan.send(&sender));
                plan.receive(&receiver)
            })
        }))
    }

    /// Waits for the end of the stream.
    ///
    /// # Panics
    /// If its thread has panicked.
    #[must_use]
    pub fn end(self) -> VideoQuality {
        self.0.join().expect("the stream does not panic")
    }
}

fn socket(on: &Machine, address: IpAddr) -> UdpSocket {
    let socket = on.enter(|| UdpSocket::bind((address, 0)));
    let socket = socket.expect("the machine has the address");
    rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER)
        .expect("the lab runs as root");
    socket
}

impl Plan {
    /// Each packet starts with the number of its frame, and the microseconds at which it was sent.
    fn send(self, socket: &UdpSocket) {
        let mut packet = vec![0; self.length];
        for number in 0..self.frames {
            thread::sleep((self.interval * number).saturating_sub(self.start.elapsed()));
            let sent_us = self.start.elapsed().as_micros() as u32;
            packet[..4].copy_from_slice(&number.to_le_bytes());
            packet[4..8].copy_from_slice(&sent_us.to_le_bytes());
            for _ in 0..self.parts {
                let _counts_as_lost = socket.send(&packet);
            }
        }
    }

    fn receive(self, socket: &UdpSocket) -> VideoQuality {
        socket
            .set_read_timeout(Some(LATE / 10))
            .expect("the timeout is not zero");

        let mut parts = vec![0; self.frames as usize];
        let mut delays_ms = vec![];
        let mut packet = [0; PART_LENGTH];
        while self.start.elapsed() < self.interval * self.frames + LATE {
            if socket.recv(&mut packet).is_err() {
                continue;
            }
            let (&[number, sent_us, ..], _) = packet.as_chunks() else {
                unreachable!("the buffer is longer than two numbers");
            };
            let arrived = &mut parts[u32::from_le_bytes(number) as usize];
            *arrived += 1;
            if *arrived == self.parts {
                let sent = Duration::from_micros(u32::from_le_bytes(sent_us).into());
                delays_ms.push((self.start.elapsed() - sent).as_secs_f64() * 1e3);
            }
        }

        VideoQuality {
            broken_percent: 100.0 - 100.0 * delays_ms.len() as f64 / f64::from(self.frames),
            p95_ms: quantile(&delays_ms, 0.95),
            duplicates: parts.iter().filter(|parts| **parts > self.parts).count(),
        }
    }
}
