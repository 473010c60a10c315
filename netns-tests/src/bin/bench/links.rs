//! `bench links`: one cubic stream and 20 pings a second over slow and lossy links, bare and
//! through each tunnel.

mod chart;
pub(crate) mod paired;

use std::net::IpAddr;
use std::thread::sleep;
use std::time::Duration;

use netns_tests::bench::{attempt, host, page};
use netns_tests::{
    DEADLINE, Lab, LinkConditions, Machine, Wire, median, quantile, stop_ping_at_once,
};

use crate::arguments::Arguments;
use crate::iperf::Iperf;
use crate::peers::{self, Peer, hopmesh};

/// Congestion control needs longer streams than the other measurements.
pub(crate) const SECONDS: &str = "20";
/// The tunnels, each with its title. The first is the bare link.
const TUNNELS: [(&str, &str); 5] = [
    ("veth", "bare link"),
    ("wireguard-go", "wireguard-go"),
    ("tailscale", "Tailscale"),
    ("nebula", "Nebula"),
    ("hopmesh", "Hopmesh"),
];
const PING_INTERVAL_MS: u32 = 50;
/// Time with pings alone before a measurement with several paths, in which Hopmesh compares them.
const SETTLING: Duration = Duration::from_secs(30);
/// Time for a node to notice a new address, which its invite must contain.
const NOTICING: Duration = Duration::from_secs(2);

/// The additions to the link between the two machines.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extra {
    Nothing,
    /// The link carries no UDP.
    NoUdp,
    /// A second cubic stream uses the link, outside the tunnel.
    Competitor,
    /// A third member has clean links to both, of 20 Mbit/s and 16 ms.
    Detour,
    /// There is a second link of 20 Mbit/s and 50 ms, which the owner combines with the first.
    Combined,
    /// There is such a link, and the first one fails. No stream runs.
    Failure,
}

struct Scenario {
    name: &'static str,
    link: Link,
    extra: Extra,
}

/// Mbit/s, the round trip in ms, the longest wait in the queue in ms, and the loss in per cent.
type Link = (u32, u64, u64, u32);

const CABLE: Link = (50, 30, 31, 0);
const SHALLOW: Link = (100, 30, 3, 0);

const SCENARIOS: [Scenario; 13] = [
    Scenario {
        name: "cable",
        link: CABLE,
        extra: Extra::Nothing,
    },
    Scenario {
        name: "shallow",
        link: SHALLOW,
        extra: Extra::Nothing,
    },
    Scenario {
        name: "bloated",
        link: (10, 30, 400, 0),
        extra: Extra::Nothing,
    },
    Scenario {
        name: "lossy",
        link: (50, 60, 60, 1),
        extra: Extra::Nothing,
    },
    Scenario {
        name: "bad",
        link: (20, 100, 100, 5),
        extra: Extra::Nothing,
    },
    Scenario {
        name: "no-udp",
        link: (20, 30, 33, 0),
        extra: Extra::NoUdp,
    },
    Scenario {
        name: "no-udp-lossy",
        link: (20, 30, 33, 1),
        extra: Extra::NoUdp,
    },
    Scenario {
        name: "beside-cable",
        link: CABLE,
        extra: Extra::Competitor,
    },
    Scenario {
        name: "beside-shallow",
        link: SHALLOW,
        extra: Extra::Competitor,
    },
    Scenario {
        name: "lossy-direct",
        link: (20, 20, 140, 10),
        extra: Extra::Detour,
    },
    Scenario {
        name: "slow-direct",
        link: (20, 200, 50, 0),
        extra: Extra::Detour,
    },
    Scenario {
        name: "two-uplinks",
        link: (20, 20, 140, 0),
        extra: Extra::Combined,
    },
    Scenario {
        name: "uplink-dies",
        link: (20, 20, 140, 0),
        extra: Extra::Failure,
    },
];

/// The results of one run. Rates are in Mbit/s, and times in ms.
#[derive(Debug, Clone, Copy, Default)]
struct Figures {
    rate: f64,
    competitor_rate: f64,
    ping_p50: f64,
    ping_p99: f64,
    ping_loss_percent: f64,
    /// The longest time between two replies.
    outage: f64,
}

/// The medians of a scenario, for each of [`TUNNELS`] that can run it.
type Row = (&'static Scenario, [Option<Figures>; TUNNELS.len()]);

/// Prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let Arguments {
        rounds, seconds, ..
    } = arguments;
    let method = format!("Rounds: {rounds}, of {seconds} s each. {}", host::machine());

    let rows: Vec<Row> = SCENARIOS
        .iter()
        .filter(|scenario| arguments.selects(scenario.name))
        .map(|scenario| (scenario, medians(scenario, arguments)))
        .collect();
    let tunnels = format!(
        "![The rates of the table as bars](links.svg)\n\n{}\n{method}\n",
        table(&rows)
    );
    println!("{tunnels}");

    if arguments.writes {
        page::write_file("links.svg", &chart::svg(&rows))?;
        page::write("links", &tunnels)?;
    }
    Ok(())
}

fn medians(scenario: &Scenario, arguments: &Arguments) -> [Option<Figures>; TUNNELS.len()] {
    let mut runs = [const { vec![] }; TUNNELS.len()];
    for round in 1..=arguments.rounds {
        for ((name, title), runs) in TUNNELS.into_iter().zip(&mut runs) {
            let can_run = match scenario.extra {
                Extra::NoUdp => !matches!(name, "wireguard-go" | "nebula"),
                Extra::Failure => name == "hopmesh",
                Extra::Nothing | Extra::Competitor | Extra::Detour | Extra::Combined => true,
            };
            if let Some(peer) = peers::selected(name, arguments)
                && can_run
            {
                eprintln!(
                    "{}, round {round} of {}: {title}",
                    scenario.name, arguments.rounds
                );
                runs.extend(attempt(|| run(scenario, peer, arguments.seconds)));
            }
        }
    }
    runs.map(|runs: Vec<Figures>| {
        let of = |figure: fn(&Figures) -> f64| median(&runs.iter().map(figure).collect::<Vec<_>>());
        (!runs.is_empty()).then(|| Figures {
            rate: of(|run| run.rate),
            competitor_rate: of(|run| run.competitor_rate),
            ping_p50: of(|run| run.ping_p50),
            ping_p99: of(|run| run.ping_p99),
            ping_loss_percent: of(|run| run.ping_loss_percent),
            outage: of(|run| run.outage),
        })
    })
}

fn run(scenario: &Scenario, peer: &Peer, seconds: u32) -> Figures {
    let (rate, round_trip_ms, queue_ms, loss_percent) = scenario.link;
    let clean = LinkConditions::limited(rate, round_trip_ms, queue_ms);
    let lab = Lab::new();
    let machines = lab.wired(["a", "b"], &clean);
    let [a, b] = &machines;
    for machine in machines.iter().filter(|_| scenario.extra == Extra::NoUdp) {
        machine.drop_incoming("iifname eth0 meta l4proto udp");
    }
    let tunnel = (peer.up)(&machines, None);
    let address = tunnel.targets[1];
    a.await_ping(address, DEADLINE);
    a.on_wire(|wire| {
        wire.behave(LinkConditions {
            loss: f64::from(loss_percent) / 100.0,
            ..clean
        })
    });
    let _paths = (peer.name == "hopmesh").then(|| add_paths(scenario.extra, &machines, address));
    let stream = |address| Iperf::start(a, b, address, seconds, &["-C", "cubic"]);
    let competitor = (scenario.extra == Extra::Competitor).then(|| {
        // On the bare link, both streams would need the same address and port.
        b.ip("addr add 10.200.255.1/32 dev eth0");
        a.ip("route add 10.200.255.1/32 dev eth0");
        stream([10, 200, 255, 1].into())
    });
    let pings = a.ping_on(address, PING_INTERVAL_MS);
    let rate = if scenario.extra == Extra::Failure {
        fail(a)
    } else {
        stream(address).mbit_s()
    };
    let pings = stop_ping_at_once(pings);
    Figures {
        rate,
        competitor_rate: competitor.map_or(0.0, Iperf::mbit_s),
        ping_p50: median(&pings.rtt_ms),
        ping_p99: quantile(&pings.rtt_ms, 0.99),
        ping_loss_percent: 100.0 * pings.lost().len() as f64 / f64::from(pings.sent),
        outage: pings.longest_gap_s() * 1e3,
    }
}

/// Adds the further links and machines of a scenario, and lets Hopmesh find them.
fn add_paths(extra: Extra, [a, b]: &[Machine; 2], address: IpAddr) -> (Vec<Wire>, Option<Machine>) {
    let added = match extra {
        Extra::Nothing | Extra::NoUdp | Extra::Competitor => return (vec![], None),
        Extra::Detour => {
            let c = a.container("c");
            let leg = LinkConditions::limited(20, 16, 40);
            let wires = vec![a.link_to(&c, 1, &leg), b.link_to(&c, 2, &leg)];
            sleep(NOTICING);
            hopmesh::node(&c, "", &["join", &a.invite(&[])]);
            (wires, Some(c))
        }
        Extra::Combined | Extra::Failure => (
            vec![a.link_to(b, 1, &LinkConditions::limited(20, 50, 47))],
            None,
        ),
    };
    if extra == Extra::Combined {
        let combine = "[shaping]\ncombine = ['eth0', 'eth1']\n";
        a.configure(&[hopmesh::OFFLINE, combine].concat());
        a.json(&["reload"]);
    }
    let pings = a.ping_on(address, PING_INTERVAL_MS);
    sleep(SETTLING);
    let _unused = stop_ping_at_once(pings);
    added
}

/// Lets the first link lose everything, and returns the rate of no stream.
fn fail(a: &Machine) -> f64 {
    sleep(Duration::from_secs(2));
    a.on_wire(|wire| {
        wire.behave(LinkConditions {
            loss: 1.0,
            ..LinkConditions::default()
        })
    });
    sleep(Duration::from_secs(3));
    0.0
}

fn table(rows: &[Row]) -> String {
    let titles = TUNNELS.map(|(_, title)| title).join(" | ");
    let rule = "---|".repeat(TUNNELS.len());
    let mut text =
        format!("| scenario | Mbit/s, round trip, queue, loss | {titles} |\n|---|---|{rule}\n");
    for (
        Scenario {
            name,
            link: (rate, round_trip, queue, loss),
            extra,
        },
        results,
    ) in rows
    {
        let cell = |figures: Figures| {
            let Figures {
                rate,
                competitor_rate,
                ping_p50,
                ping_p99,
                ping_loss_percent,
                outage,
            } = figures;
            match extra {
                Extra::Failure => format!("{outage:.0} ms between two replies"),
                Extra::Competitor => format!("**{rate:.1}** beside {competitor_rate:.1}"),
                Extra::Nothing | Extra::NoUdp | Extra::Detour | Extra::Combined => {
                    format!(
                        "**{rate:.1}**; {ping_p50:.0} / {ping_p99:.0} ms, {ping_loss_percent:.1} %"
                    )
                }
            }
        };
        let cells = results
            .map(|figures| figures.map_or("–".to_owned(), cell))
            .join(" | ");
        text +=
            &format!("| `{name}` | {rate}, {round_trip} ms, {queue} ms, {loss} % | {cells} |\n");
    }
    text
}
