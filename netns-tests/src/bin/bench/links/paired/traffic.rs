//! The traffic of one run.

use std::fs::{self, File};
use std::net::IpAddr;
use std::thread::sleep;
use std::time::Duration;

use netns_tests::{
    DEADLINE, Lab, LinkConditions, Machine, Video, VideoQuality, median, peer, stop_ping_at_once,
};

use crate::iperf::Iperf;
use crate::peers::hopmesh;

/// An upload fills the link for this many seconds before the video starts.
const HEAD_START_S: u32 = 4;
/// The time for a QUIC server to listen.
const LISTENING: Duration = Duration::from_millis(500);

/// What crosses the link.
#[derive(Debug, Clone, Copy)]
pub(super) enum Traffic {
    /// A video of this many Mbit/s, with 30 frames a second.
    Video(u8, Upload),
    /// 100 kbit/s in each direction, in 50 packets a second.
    Call,
    /// A download with ngtcp2, which uses CUBIC.
    Quic,
    /// One cubic stream to each of this many peers, and pings to the first.
    Tcp(u8),
}

/// Where a cubic stream runs beside a video.
#[derive(Debug, Clone, Copy)]
pub(super) enum Upload {
    None,
    Inside,
    Outside,
}

/// The results of one run.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Figures {
    video: VideoQuality,
    /// Mbit/s of all downloads, and of the slowest.
    rate: f64,
    least_rate: f64,
    ping_p50_ms: f64,
    /// Packets that the first machine has sent twice.
    copies: f64,
}

/// Two members, and their mesh addresses.
struct Pair<'a> {
    a: &'a Machine,
    b: &'a Machine,
    addresses: [IpAddr; 2],
    seconds: u32,
}

impl Traffic {
    pub(super) fn run(self, link: &LinkConditions, is_shaped: bool, seconds: u32) -> Figures {
        let lab = Lab::new();
        let clean = LinkConditions {
            loss: 0.0,
            ..link.clone()
        };
        let [a, b] = &lab.wired(["a", "b"], &clean);
        let settings = format!("[shaping]\nenabled = {is_shaped}\n");
        let founder = hopmesh::node(a, &settings, &["up"]).v4.into();
        let join = |machine: &Machine| {
            let address = hopmesh::node(machine, &settings, &["join", &a.invite(&[])]).v4;
            a.await_ping(address.into(), DEADLINE);
            IpAddr::from(address)
        };

        let addresses = [founder, join(b)];
        let count = if let Self::Tcp(peers) = self {
            peers
        } else {
            1
        };
        let further: Vec<_> = (1..count).map(|number| behind(a, b, number)).collect();
        let mut peers = vec![(b, addresses[1])];
        peers.extend(further.iter().map(|(machine, _)| (machine, join(machine))));
        a.on_wire(|wire| wire.behave(link.clone()));

        let pair = Pair {
            a,
            b,
            addresses,
            seconds,
        };
        match self {
            Self::Video(mbit_s, upload) => pair.video(mbit_s, upload),
            Self::Call => pair.call(),
            Self::Quic => pair.quic(),
            Self::Tcp(_) => pair.tcp(&peers),
        }
    }

    /// A cell of the table. `of` returns the median of a figure.
    pub(super) fn describe(self, of: impl Fn(fn(&Figures) -> f64) -> f64) -> String {
        let rate = of(|run| run.rate);
        let ping = of(|run| run.ping_p50_ms);
        let broken = of(|run| run.video.broken_percent);
        let video = format!("**{broken:.1} %**, {:.0} ms", of(|run| run.video.p95_ms));
        match self {
            Self::Video(_, Upload::None) => video,
            Self::Video(_, Upload::Inside | Upload::Outside) => format!("{video}; {rate:.1}"),
            Self::Call => format!("{video}; {:.0} copies", of(|run| run.copies)),
            Self::Quic => format!("**{rate:.1}**"),
            Self::Tcp(1) => format!("**{rate:.1}**; {ping:.0} ms"),
            Self::Tcp(_) => {
                let least = of(|run| run.least_rate);
                format!("**{rate:.1}**, least {least:.1}; {ping:.0} ms")
            }
        }
    }
}

/// A further machine that `a` reaches through `b`, and its wire.
fn behind(a: &Machine, b: &Machine, number: u8) -> (Machine, netns_tests::Wire) {
    let machine = b.container(&format!("c{number}"));
    let wire = b.link_to(&machine, number, &LinkConditions::default());
    machine.ip(&format!("route add default via 10.200.{number}.1"));
    a.ip(&format!(
        "route add 10.200.{number}.0/24 via {}",
        b.underlay()[0]
    ));
    b.shell("echo 1 > /proc/sys/net/ipv4/ip_forward");
    (machine, wire)
}

impl Pair<'_> {
    fn video(&self, mbit_s: u8, upload: Upload) -> Figures {
        let target = match upload {
            Upload::None => None,
            Upload::Inside => Some(self.addresses[1]),
            Upload::Outside => Some(self.b.underlay()[0]),
        };
        let upload = target.map(|to| self.cubic(self.b, to, HEAD_START_S + self.seconds));
        sleep(Duration::from_secs(HEAD_START_S.into()));

        let machines = (self.a, self.b);
        let video = Video::start(machines, self.addresses[1], mbit_s.into(), 30, self.seconds);
        Figures {
            video: video.end(),
            rate: upload.map_or(0.0, Iperf::mbit_s),
            ..Figures::default()
        }
    }

    /// The figures are those of the worse direction.
    fn call(&self) -> Figures {
        let start = |machines, to| Video::start(machines, to, 0.1, 50, self.seconds);
        let there = start((self.a, self.b), self.addresses[1]);
        let back = start((self.b, self.a), self.addresses[0]).end();
        let there = there.end();

        let copies = peer(&self.a.status(), "b")["shaping"]["copies"].as_f64();
        Figures {
            video: VideoQuality {
                broken_percent: there.broken_percent.max(back.broken_percent),
                p95_ms: there.p95_ms.max(back.p95_ms),
                ..there
            },
            copies: copies.unwrap_or_default(),
            ..Figures::default()
        }
    }

    fn quic(&self) -> Figures {
        let (served, saved) = (self.a.folder(), self.b.folder());
        let file = File::create(served.join("large")).expect("the lab's folder is writable");
        file.set_len(1 << 30).expect("a sparse file needs no room");
        let (served, saved) = (served.display(), saved.display());
        let address = self.addresses[0];

        self.a.shell(&format!(
            "cd {served} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
             -subj /CN=a -keyout key.pem -out certificate.pem 2>&1"
        ));
        let serve =
            format!("cd {served} && exec gtlsserver -q {address} 4433 key.pem certificate.pem");
        let _server = self.a.start(&["sh", "-c", &serve]);
        sleep(LISTENING);

        let download =
            format!("exec gtlsclient -q --download {saved} {address} 4433 https://a/large");
        let _client = self.b.start(&["sh", "-c", &download]);
        sleep(Duration::from_secs(self.seconds.into()));
        let file = fs::metadata(self.b.folder().join("large")).expect("the download has begun");
        Figures {
            rate: file.len() as f64 * 8e-6 / f64::from(self.seconds),
            ..Figures::default()
        }
    }

    fn tcp(&self, peers: &[(&Machine, IpAddr)]) -> Figures {
        let pings = self.a.ping_on(self.addresses[1], 50);
        let start = |(to, address): &(&Machine, IpAddr)| self.cubic(to, *address, self.seconds);
        let streams: Vec<Iperf> = peers.iter().map(start).collect();
        let rates: Vec<f64> = streams.into_iter().map(Iperf::mbit_s).collect();
        Figures {
            rate: rates.iter().sum(),
            least_rate: rates.iter().copied().fold(f64::MAX, f64::min),
            ping_p50_ms: median(&stop_ping_at_once(pings).rtt_ms),
            ..Figures::default()
        }
    }

    fn cubic(&self, to: &Machine, address: IpAddr, seconds: u32) -> Iperf {
        Iperf::start(self.a, to, address, seconds, &["-C", "cubic"])
    }
}
