//! `bench userspace`: compares a node in userspace mode with one that has a TUN device. Both talk
//! to a kernel peer.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};

use netns_tests::bench::{host, page};
use netns_tests::{
    DEADLINE, Internet, Lab, LinkConditions, Machine, Process, Underlay, Up, iperf_server,
    peak_rss_kib,
};

use crate::arguments::Arguments;
use crate::iperf::{Iperf, Stream};
use crate::pair;
use crate::peers::hopmesh::node;

const MODES: [&str; 2] = ["TUN", "userspace"];
const IPERF_PORT: u16 = 5201;
const CONNECTIONS: usize = 1000;
/// Bytes that each of the connections carries in each direction.
const EXCHANGED: usize = 64 << 10;
/// The slow link is measured for this many times as long, because TCP needs a second or two to fill
/// it.
const SLOW_FACTOR: u32 = 3;

/// The measured node, and its peer.
struct Line {
    near: Machine,
    peer: Machine,
    peer_up: Up,
    is_userspace: bool,
}

/// Prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let mut text =
        "| one TCP stream, Mbit/s | TUN | userspace | ratio |\n|---|---|---|---|\n".to_owned();
    let mut rows = |name: &str, lines: &[Line; 2], is_ipv6: bool, seconds: u32| {
        for (direction, words) in [("sending", &[][..]), ("receiving", &["-R"])] {
            let rates = pair::in_turn(arguments.rounds, MODES, |mode| {
                lines[mode].mbit_s(is_ipv6, seconds, words)
            });
            let [kernel, ours] = rates
                .each_ref()
                .map(|rates| pair::middle(rates, |rate| *rate));
            let ratio = pair::ratio(&rates, |rate| *rate);
            text += &format!("| {name}, {direction} | {kernel:.1} | {ours:.1} | {ratio:.2} |\n");
        }
    };
    let labs = [Lab::new(), Lab::new()];
    let fast = [0, 1].map(|mode| Line::start(labs[mode].crossover(["near", "peer"]), mode));
    rows("veth, IPv4", &fast, false, arguments.seconds);
    rows("veth, IPv6", &fast, true, arguments.seconds);

    let internets = [Internet::new(), Internet::new()];
    let slow = [0, 1].map(|mode| {
        let near = internets[mode].public_on("near", Underlay::V4, Some(&cable()));
        Line::start(
            [near, internets[mode].public_on("peer", Underlay::V4, None)],
            mode,
        )
    });
    rows(
        "50 Mbit/s, 30 ms",
        &slow,
        false,
        SLOW_FACTOR * arguments.seconds,
    );

    let megabytes = fast[1].megabytes_for_connections();
    text += &format!(
        "\nWith {CONNECTIONS} open connections, each of which has carried {} KiB in both \
         directions, the node used at most {megabytes:.0} MB.\n{} alternating rounds of {} s, or \
         {} s on the slow link. {}\n",
        EXCHANGED >> 10,
        arguments.rounds,
        arguments.seconds,
        SLOW_FACTOR * arguments.seconds,
        host::machine()
    );
    println!("{text}");
    if arguments.writes {
        page::write("userspace", &text)
    } else {
        Ok(())
    }
}

/// A link that loses frames only when its queue of one round trip overflows.
fn cable() -> LinkConditions {
    LinkConditions::limited(50, 30, 30)
}

impl Line {
    /// `mode` is a position in [`MODES`].
    fn start([near, peer]: [Machine; 2], mode: usize) -> Self {
        let is_userspace = mode == 1;
        let peer_up = node(&peer, "", &["up"]);
        let settings = if is_userspace {
            "[interface]\nmode = \"userspace\"\n"
        } else {
            ""
        };
        let near_up = node(&near, settings, &["join", &peer.invite(&[])]);
        peer.await_ping(near_up.v4.into(), DEADLINE);
        Self {
            near,
            peer,
            peer_up,
            is_userspace,
        }
    }

    fn mbit_s(&self, is_ipv6: bool, seconds: u32, words: &[&str]) -> f64 {
        let target: IpAddr = if is_ipv6 {
            self.peer_up.v6.into()
        } else {
            self.peer_up.v4.into()
        };
        let _forward = self.is_userspace.then(|| self.forward(target));
        let dialled = if self.is_userspace {
            Ipv4Addr::LOCALHOST.into()
        } else {
            target
        };
        let words = [&["-C", "cubic"], words].concat();
        let run = Iperf::with_server(
            &self.near,
            iperf_server(&self.peer, target),
            dialled,
            seconds,
            &words,
        );
        Stream::read(&run.end())
            .expect("iperf3 reports what arrived")
            .gbit_s
            * 1e3
    }

    /// The most memory that the node needs for many connections.
    fn megabytes_for_connections(&self) -> f64 {
        let _forward = self.forward(self.peer_up.v4.into());
        let listener = self
            .peer
            .enter(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, IPERF_PORT)));
        let listener = listener.expect("iperf3 has ended");
        let connect = |_| {
            let client = self
                .near
                .enter(|| TcpStream::connect((Ipv4Addr::LOCALHOST, IPERF_PORT)));
            [
                client.expect("the port is forwarded"),
                listener.accept().expect("the node connects").0,
            ]
        };
        let open: Vec<[TcpStream; 2]> = (0..CONNECTIONS).map(connect).collect();
        let mut data = vec![1; EXCHANGED];
        for [client, server] in &open {
            for (mut from, mut to) in [(client, server), (server, client)] {
                from.write_all(&data)
                    .and_then(|()| to.read_exact(&mut data))
                    .expect("the data must arrive");
            }
        }
        peak_rss_kib(self.near.pid()) as f64 * 1024.0 / 1e6
    }

    fn forward(&self, target: IpAddr) -> Process {
        let to = std::net::SocketAddr::new(target, IPERF_PORT).to_string();
        let process = self
            .near
            .launch(&[], &["forward", &IPERF_PORT.to_string(), &to], None);
        assert!(
            process
                .wait_stdout(DEADLINE, |text| text.find('\n'))
                .is_some(),
            "{}",
            process.stderr()
        );
        process
    }
}
