//! Tunnels and a plain TCP stream that share links, in virtual time. Each tunnel carries a download
//! and 20 pings a second. A video takes the first tunnel, or the bare link if there is none.
//!
//! Every run checks that no packet is delivered twice.

use crate::link::{Conditions, Link, ms};
use crate::tcp::Tcp;
use crate::video::{Video, VideoFigures};
use shaper::{Copying, PEER_BYTES_MAX, Packet, Receiver, Sender};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::datagram::{Report, ShapedContent, ShapedHeader};

const STEP: Duration = Duration::from_micros(200);
/// The length of a segment of the download, without and with the outer headers.
const PACKET_LENGTH: usize = 1440;
const DATAGRAM_LENGTH: usize = 1500;
const ICMP: u8 = 1;
const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;

/// A packet from 10.0.0.1 to 10.0.0.2 that ends with a number: a TCP segment of this port, or else
/// a ping.
pub(crate) fn packet(port: Option<u16>, number: u64) -> Packet {
    match port {
        Some(port) => packet_of(TCP, port, PACKET_LENGTH, number),
        None => packet_of(ICMP, 0, 84, number),
    }
}

pub(crate) fn packet_of(protocol: u8, port: u16, length: usize, number: u64) -> Packet {
    let mut bytes = vec![
        0x45, 0, 0, 0, 0, 0, 0, 0, 64, protocol, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2,
    ];
    bytes[2..4].copy_from_slice(&(length as u16).to_be_bytes());
    bytes.resize(length - 8, 0);
    bytes[20..22].copy_from_slice(&port.to_be_bytes());
    bytes[32] = 0x50;
    bytes.extend(number.to_be_bytes());
    Packet::new(bytes, 0, ShapedContent::Packet).unwrap()
}

pub(crate) fn number_of(packet: &[u8]) -> u64 {
    u64::from_be_bytes(*packet.last_chunk().unwrap())
}

pub(crate) fn start() -> Instant {
    #[expect(
        clippy::disallowed_methods,
        reason = "virtual time counts from any instant"
    )]
    Instant::now()
}

enum Datagram {
    Shaped {
        tunnel: usize,
        counter: u32,
        header: ShapedHeader,
        payload: Vec<u8>,
    },
    Tcp,
    /// A packet of the frame with this number.
    Video(u64),
}

/// The number of a tunnel, and a report for its sender.
type EncodedReport = (usize, Vec<u8>);

/// A set of small numbers.
#[derive(Default)]
struct Numbers(Vec<bool>);

impl Numbers {
    /// Returns whether the number is new.
    fn insert(&mut self, number: u64) -> bool {
        let position = number as usize;
        self.0.resize(self.0.len().max(position + 1), false);
        !std::mem::replace(&mut self.0[position], true)
    }
}

struct Tunnel {
    sender: Sender<usize>,
    receiver: Receiver<usize, Vec<u8>>,
    has_download: bool,
    counter: u32,
    /// The counters that the session has accepted.
    replay_window: Numbers,
    /// Segments that were offered, that have left the queue, and that were delivered.
    offered: u64,
    taken: u64,
    delivered: Numbers,
    pings: Vec<Instant>,
    next_timer: Option<Instant>,
    measured: Measured,
}

#[derive(Default)]
struct Measured {
    segments: u64,
    reordered: u64,
    repairs: u64,
    copies: u64,
    pings: u64,
    ping_delays: BTreeMap<u64, Duration>,
}

/// The result of a tunnel. Rates are in Mbit/s with the outer headers, and delays in milliseconds,
/// one way.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Figures {
    pub(crate) rate: f64,
    pub(crate) ping_p50: f64,
    pub(crate) ping_p99: f64,
    pub(crate) ping_loss_percent: f64,
    /// Segments that were delivered after a later one, and retransmissions per hundred segments.
    pub(crate) reordered: u64,
    pub(crate) repair_percent: f64,
    pub(crate) copies: u64,
}

/// The results of a run.
#[derive(Debug, Clone)]
pub(crate) struct Results {
    pub(crate) tunnels: Vec<Figures>,
    pub(crate) tcp_rate: f64,
    pub(crate) video: VideoFigures,
    /// Of all datagrams on the first link.
    pub(crate) loss_percent: f64,
}

pub(crate) struct World {
    epoch: Instant,
    now: Instant,
    /// For each path, the link to the receivers and the one back.
    links: Vec<(Link<Datagram>, Link<EncodedReport>)>,
    tunnels: Vec<Tunnel>,
    pub(crate) tcp: Option<Tcp>,
    pub(crate) video: Option<Video>,
}

impl World {
    /// One tunnel over these paths.
    pub(crate) fn new(paths: &[Conditions], seed: u64) -> Self {
        let mut world = Self::bare(paths, seed);
        world.add_tunnel();
        world
    }

    /// These paths without a tunnel.
    pub(crate) fn bare(paths: &[Conditions], seed: u64) -> Self {
        let now = start();
        let link = |(path, conditions): (usize, &Conditions)| {
            let seed = seed << 8 | (path as u64) << 1;
            (
                Link::new(*conditions, seed, now),
                Link::new(*conditions, seed | 1, now),
            )
        };
        let links = paths.iter().enumerate().map(link).collect();
        Self {
            epoch: now,
            now,
            links,
            tunnels: vec![],
            tcp: None,
            video: None,
        }
    }

    pub(crate) fn add_tunnel(&mut self) {
        let mut sender = Sender::new(self.epoch, self.now);
        sender.set_paths(0..self.links.len(), self.now);
        self.tunnels.push(Tunnel {
            sender,
            // The receiver's clock has another origin.
            receiver: Receiver::new(self.now),
            has_download: true,
            counter: 0,
            replay_window: Numbers::default(),
            offered: 0,
            taken: 0,
            delivered: Numbers::default(),
            pings: vec![],
            next_timer: None,
            measured: Measured::default(),
        });
    }

    /// Sets whether the first tunnel carries a download.
    pub(crate) fn set_download(&mut self, has_download: bool) {
        self.tunnels[0].has_download = has_download;
    }

    pub(crate) fn set_copying(&mut self, copying: Copying) {
        self.tunnels[0].sender.set_copying(copying);
    }

    pub(crate) fn set_conditions(&mut self, path: usize, conditions: Conditions) {
        let (there, back) = &mut self.links[path];
        (there.conditions, back.conditions) = (conditions, conditions);
    }

    /// Runs for this time, and returns its results.
    pub(crate) fn run(&mut self, seconds: f64) -> Results {
        let end = self.now + ms(seconds * 1e3);
        (self.links[0].0.sent, self.links[0].0.lost) = (0, 0);
        while self.now < end {
            self.now += STEP;
            self.step();
        }
        let rate = |segments: u64| segments as f64 * DATAGRAM_LENGTH as f64 * 8e-6 / seconds;
        let figures = |tunnel: &mut Tunnel| {
            let Measured {
                segments,
                reordered,
                repairs,
                copies,
                pings,
                ping_delays,
            } = std::mem::take(&mut tunnel.measured);
            let mut delays: Vec<f64> = ping_delays
                .values()
                .map(|delay| delay.as_secs_f64() * 1e3)
                .collect();
            delays.sort_by(f64::total_cmp);
            let percentile = |percent| {
                delays
                    .get(delays.len() * percent / 100)
                    .copied()
                    .unwrap_or(f64::MAX)
            };
            Figures {
                rate: rate(segments),
                ping_p50: percentile(50),
                ping_p99: percentile(99),
                ping_loss_percent: 100.0 - 100.0 * delays.len() as f64 / pings as f64,
                reordered,
                repair_percent: 100.0 * repairs as f64 / segments as f64,
                copies,
            }
        };
        Results {
            tunnels: self.tunnels.iter_mut().map(figures).collect(),
            tcp_rate: self
                .tcp
                .as_mut()
                .map_or(0.0, |tcp| rate(std::mem::take(&mut tcp.delivered))),
            video: self
                .video
                .as_mut()
                .map(|video| video.take_figures(self.now))
                .unwrap_or_default(),
            loss_percent: 100.0 * self.links[0].0.lost as f64 / self.links[0].0.sent as f64,
        }
    }

    fn step(&mut self) {
        let now = self.now;
        for path in 0..self.links.len() {
            while let Some(datagram) = self.links[path].0.receive(now) {
                match (datagram, &mut self.tcp) {
                    (
                        Datagram::Shaped {
                            tunnel,
                            counter,
                            header,
                            payload,
                        },
                        _,
                    ) => {
                        self.tunnels[tunnel].receive(path, counter, header, payload, now);
                    }
                    (Datagram::Tcp, Some(tcp)) => {
                        tcp.handle_arrival(now, self.links[0].1.conditions)
                    }
                    (Datagram::Tcp, None) => {}
                    (Datagram::Video(frame), _) => {
                        self.video.as_mut().unwrap().receive(frame, now);
                    }
                }
            }
            while let Some((tunnel, report)) = self.links[path].1.receive(now) {
                self.tunnels[tunnel]
                    .sender
                    .handle_report(&Report::parse(&report).unwrap(), now);
                self.tunnels[tunnel].next_timer = Some(now);
            }
        }
        self.send_video();
        if let Some(tcp) = &mut self.tcp {
            tcp.run(
                || self.links[0].0.send(Datagram::Tcp, DATAGRAM_LENGTH, now),
                now,
            );
        }
        for (number, tunnel) in self.tunnels.iter_mut().enumerate() {
            tunnel.deliver(&mut self.video, now);
            while let Some((path, report)) = tunnel.receiver.poll_report(now) {
                let bytes = report.encode();
                let length = bytes.len() + DATAGRAM_LENGTH - PACKET_LENGTH;
                self.links[path].1.send((number, bytes), length, now);
            }
            tunnel.send(now, |path, counter, header, payload| {
                let datagram = Datagram::Shaped {
                    tunnel: number,
                    counter,
                    header,
                    payload: payload.to_vec(),
                };
                self.links[path].0.send(
                    datagram,
                    payload.len() + DATAGRAM_LENGTH - PACKET_LENGTH,
                    now,
                );
            });
        }
    }

    fn send_video(&mut self) {
        let now = self.now;
        for (frame, length) in self.video.iter_mut().flat_map(|video| video.send(now)) {
            if let Some(tunnel) = self.tunnels.first_mut() {
                let packet = packet_of(UDP, 1, length, frame);
                tunnel.sender.handle_packet(packet, PEER_BYTES_MAX, now);
                tunnel.next_timer = Some(now);
            } else {
                let length = length + DATAGRAM_LENGTH - PACKET_LENGTH;
                self.links[0].0.send(Datagram::Video(frame), length, now);
            }
        }
    }
}

impl Tunnel {
    fn send(&mut self, now: Instant, mut send: impl FnMut(usize, u32, ShapedHeader, &[u8])) {
        if self.pings.last().is_none_or(|last| now >= *last + ms(50.0)) {
            self.sender
                .handle_packet(packet(None, self.pings.len() as u64), PEER_BYTES_MAX, now);
            self.pings.push(now);
            self.measured.pings += 1;
        } else if self.next_timer.is_none_or(|at| now < at) {
            return;
        }
        loop {
            // After its slow start, the download always has a few segments in the queue.
            let slow_start = 10 + 2 * self.delivered.0.len() as u64;
            while self.has_download && self.offered < slow_start.min(self.taken + 3) {
                self.sender
                    .handle_packet(packet(Some(1), self.offered), PEER_BYTES_MAX, now);
                self.offered += 1;
            }
            let counter = self.counter + 1;
            let Some(transmit) = self.sender.poll_transmit(|| counter, now) else {
                break;
            };
            self.counter = counter;
            if transmit.payload.len() == PACKET_LENGTH {
                self.taken = self.taken.max(number_of(transmit.payload) + 1);
            }
            send(transmit.path, counter, transmit.header, transmit.payload);
        }
        let statistics = self.sender.take_statistics(now);
        self.measured.repairs += statistics.repairs;
        self.measured.copies += statistics.copies;
        self.taken += statistics.dropped;
        // Timers have a resolution of a millisecond.
        self.next_timer = self.sender.deadline().map(|at| at.max(now + ms(1.0)));
    }

    fn receive(
        &mut self,
        path: usize,
        counter: u32,
        header: ShapedHeader,
        payload: Vec<u8>,
        now: Instant,
    ) {
        let original = counter - u32::from(header.original_distance);
        if self.replay_window.insert(counter.into()) {
            let is_new = original == counter || self.replay_window.insert(original.into());
            let packet = (is_new && !payload.is_empty()).then_some(payload);
            self.receiver
                .handle_datagram(path, counter, header, packet, now);
        }
    }

    fn deliver(&mut self, video: &mut Option<Video>, now: Instant) {
        while let Some(packet) = self.receiver.poll_packet(PEER_BYTES_MAX, now) {
            let number = number_of(&packet);
            if packet[9] == UDP {
                video.as_mut().unwrap().receive(number, now);
            } else if packet[9] == TCP {
                self.measured.segments += 1;
                self.measured.reordered += u64::from(self.delivered.0.len() as u64 > number);
                assert!(
                    self.delivered.insert(number),
                    "segment {number} was delivered twice"
                );
            } else {
                let before = self
                    .measured
                    .ping_delays
                    .insert(number, now - self.pings[number as usize]);
                assert_eq!(before, None, "ping {number} was delivered twice");
            }
        }
    }
}
