//! `bench topics`: compares the hub with mosquitto on one machine, and with bridged mosquitto
//! brokers on two. The bridge runs through the same mesh. One publisher sends to one subscriber,
//! with MQTT 3.1.1.

use std::io::{BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use hub_netns_tests::Hub;
use netns_tests::bench::{self, Options, host, page};
use netns_tests::{
    DEADLINE, Lab, Machine, Process, cpu_seconds_exact, median, quantile, rss_kib, wait_until,
};

const HUB_PORT: u16 = 1883;
/// The brokers' ports, each with its `set_tcp_nodelay` setting. One setting gives lower latency and
/// the other higher throughput; the better result is reported.
const MOSQUITTO: [(u16, bool); 2] = [(1884, true), (1885, false)];
/// By default, mosquitto has only 20 messages in flight, which would favour the hub. With
/// persistence, it saves its state every 30 minutes, and does not wait for the disk before it
/// acknowledges.
const SETTINGS: &str = "max_inflight_messages 1000\npersistence true";
const PAYLOAD: [u8; 64] = [0; 64];
/// Messages in one write. Two bursts are under way at a time, which is below both brokers' queue
/// limits.
const BURST: u16 = 200;
const LATENCY_SAMPLES: usize = 2000;

/// The first bytes of packets (MQTT 3.1.1, section 2.2).
const CONNECT: u8 = 0x10;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;

/// Messages per second, p50 and p99 in µs, and CPU time per message in µs.
type Figures = [f64; 4];

/// One row of the table.
#[derive(Clone, Copy)]
struct Case {
    machines: usize,
    qos: u8,
    /// Whether the subscriber has a persistent session.
    is_persistent: bool,
}

const CASES: [Case; 6] = [
    Case {
        machines: 1,
        qos: 0,
        is_persistent: false,
    },
    Case {
        machines: 1,
        qos: 1,
        is_persistent: false,
    },
    Case {
        machines: 1,
        qos: 1,
        is_persistent: true,
    },
    Case {
        machines: 2,
        qos: 0,
        is_persistent: false,
    },
    Case {
        machines: 2,
        qos: 1,
        is_persistent: false,
    },
    Case {
        machines: 2,
        qos: 1,
        is_persistent: true,
    },
];

fn main() -> ExitCode {
    bench::run(Options::USUAL, measure)
}

/// Prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
fn measure(arguments: &Options) -> Result<(), String> {
    let lab = Lab::new();
    let (a, _, b, joined) = lab.pair();
    let hubs = Hub::linked([&a, &b]);
    let idle_mb = rss_kib(hubs[0].pid()) as f64 * 1024.0 / 1e6;
    let bridged = MOSQUITTO.map(|(port, is_nodelay)| {
        let settings = format!("{SETTINGS}\nset_tcp_nodelay {is_nodelay}\nlistener {port}\n");
        let bridge = format!(
            "{settings}connection b\naddress {}:{port}\ntopic 2 out 1\ntopic 4 out 1\n",
            joined.v4
        );
        let brokers = [Hub::mosquitto(&b, &settings), Hub::mosquitto(&a, &bridge)];
        brokers[0]
            .wait_stderr(DEADLINE, |log| log.find("New bridge connected"))
            .expect("the bridge connects");
        (port, brokers)
    });
    let [first, second] = bridged
        .each_ref()
        .map(|(port, brokers)| (*port, brokers.each_ref().map(Process::pid)));
    let contenders = [(HUB_PORT, hubs.each_ref().map(Hub::pid)), first, second];

    let mut text = "| machines | QoS | session | messages/s | p50, µs | p99, µs | CPU, µs/message \
         |\n|---|---|---|---|---|---|---|\n"
        .to_owned();
    for case in CASES {
        let to = [&a, &b][case.machines - 1];
        let duration = Duration::from_secs(arguments.seconds.into());
        let round = |_| {
            contenders.map(|(port, pids)| Flow::open([&a, to], port, case).measure(pids, duration))
        };
        let rounds: Vec<[Figures; 3]> = (0..arguments.rounds).map(round).collect();
        let session = if case.is_persistent {
            "persistent"
        } else {
            "clean"
        };
        text += &format!("| {} | {} | {session} |", case.machines, case.qos);
        for (figure, digits) in [0, 0, 0, 1].into_iter().enumerate() {
            let [hub, first, second] = [0, 1, 2].map(|which| {
                median(
                    &rounds
                        .iter()
                        .map(|round| round[which][figure])
                        .collect::<Vec<_>>(),
                )
            });
            let other = if figure == 0 {
                first.max(second)
            } else {
                first.min(second)
            };
            text += &format!(
                " {hub:.digits$} / {other:.digits$} (× {:.2}) |",
                hub / other
            );
        }
        text += "\n";
    }
    text += &format!(
        "\nHub / mosquitto, medians of {} rounds. The idle hub used {idle_mb:.1} MB. {}\n",
        arguments.rounds,
        host::machine()
    );
    println!("{text}");
    if arguments.writes {
        page::write("topics", &text)
    } else {
        Ok(())
    }
}

/// A publisher and a subscriber of one topic.
struct Flow {
    publisher: Client,
    subscriber: Client,
    topic: u8,
    qos: u8,
    last_id: u16,
}

impl Flow {
    fn open(machines: [&Machine; 2], port: u16, case: Case) -> Self {
        // A persistent session outlives its flow, so it has a topic of its own. The even ones are
        // bridged.
        let topic = b'0' + case.machines as u8 + 2 * u8::from(case.is_persistent);
        let qos = case.qos;
        let publisher = Client::connect(machines[0], port, false);
        let mut subscriber = Client::connect(machines[1], port, case.is_persistent);
        subscriber.queue(SUBSCRIBE, &[&[0, 1, 0, 1, topic, qos]]);
        subscriber.read();
        Self {
            publisher,
            subscriber,
            topic,
            qos,
            last_id: 0,
        }
    }

    fn measure(mut self, pids: [u32; 2], duration: Duration) -> Figures {
        let one = |_| {
            let began = Instant::now();
            self.send(1);
            self.receive(1);
            began.elapsed().as_secs_f64() * 1e6
        };
        let until = Instant::now() + duration;
        let latencies: Vec<f64> = (0..LATENCY_SAMPLES)
            .take_while(|_| Instant::now() < until)
            .map(one)
            .collect();
        let cpu = || pids.map(cpu_seconds_exact).iter().sum::<f64>();
        let began = Instant::now();
        let cpu_before = cpu();
        let mut count = f64::from(BURST);
        self.send(BURST);
        while began.elapsed() < duration {
            self.send(BURST);
            self.receive(BURST);
            count += f64::from(BURST);
        }
        self.receive(BURST);
        [
            count / began.elapsed().as_secs_f64(),
            median(&latencies),
            quantile(&latencies, 0.99),
            (cpu() - cpu_before) / count * 1e6,
        ]
    }

    fn send(&mut self, count: u16) {
        for _ in 0..count {
            self.last_id = self.last_id % u16::MAX + 1;
            let id = &self.last_id.to_be_bytes()[..2 * usize::from(self.qos)];
            self.publisher.queue(
                PUBLISH | self.qos << 1,
                &[&[0, 1, self.topic], id, &PAYLOAD],
            );
        }
        self.publisher.flush();
    }

    /// With QoS 1, a message is complete when the publisher has its acknowledgement too.
    fn receive(&mut self, count: u16) {
        for _ in 0..count {
            let body = self.subscriber.read();
            if self.qos == 1 {
                self.subscriber.queue(PUBACK, &[&body[3..5]]);
            }
        }
        self.subscriber.flush();
        (0..count * u16::from(self.qos)).for_each(|_| drop(self.publisher.read()));
    }
}

/// A client for packets below 128 bytes. A library would take more time than the brokers.
struct Client {
    stream: BufReader<TcpStream>,
    queued: Vec<u8>,
}

impl Client {
    fn connect(machine: &Machine, port: u16, is_persistent: bool) -> Self {
        let stream = wait_until("the broker listens", DEADLINE, || {
            machine
                .enter(|| TcpStream::connect((Ipv4Addr::LOCALHOST, port)))
                .ok()
        });
        stream
            .set_nodelay(true)
            .and_then(|()| stream.set_read_timeout(Some(DEADLINE)))
            .expect("the socket must accept the option");
        let mut client = Self {
            stream: BufReader::with_capacity(1 << 16, stream),
            queued: vec![],
        };
        // The flags, no keepalive, and the client ID.
        let session: &[u8] = if is_persistent {
            b"\0\0\0\0\x01p"
        } else {
            b"\x02\0\0\0\0"
        };
        client.queue(CONNECT, &[b"\0\x04MQTT\x04", session]);
        assert_eq!(client.read()[1], 0, "the broker has refused the client");
        client
    }

    fn queue(&mut self, first: u8, parts: &[&[u8]]) {
        self.queued
            .extend([first, parts.iter().map(|part| part.len() as u8).sum()]);
        parts
            .iter()
            .for_each(|part| self.queued.extend_from_slice(part));
    }

    fn flush(&mut self) {
        self.stream
            .get_mut()
            .write_all(&self.queued)
            .expect("the write to the broker must succeed");
        self.queued.clear();
    }

    /// The body of the next packet.
    fn read(&mut self) -> Vec<u8> {
        if self.stream.buffer().is_empty() {
            self.flush();
        }
        let mut header = [0; 2];
        self.stream
            .read_exact(&mut header)
            .expect("no message is lost");
        let mut body = vec![0; header[1].into()];
        self.stream
            .read_exact(&mut body)
            .expect("the packet is complete");
        body
    }
}
