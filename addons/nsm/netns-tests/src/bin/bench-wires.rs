//! `bench wires`: compares TCP through a virtual wire with TCP through the mesh, and times the
//! opening of many wires.

use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Instant;

use netns_tests::bench::{self, Options, host, page};
use netns_tests::{DEADLINE, Lab, Machine, Process, iperf_tcp, median, quantile, rss_kib};
use nsm_netns_tests::Nsm;

const WIRES: usize = 1000;
/// The services, each with the options of its offer and the endpoint's address.
const SERVICES: [(&str, &[&str], [u8; 4]); 2] = [
    ("ip", &["--addresses", "172.20.0.0/16"], [172, 20, 0, 1]),
    (
        "ethernet",
        &["--addresses", "172.21.0.0/16", "--ethernet"],
        [172, 21, 0, 1],
    ),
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
    let (a, up, b, _) = lab.pair();
    let managers = [&a, &b].map(Nsm::start);
    let server = a.container("s");
    let client = b.container("c");
    let seconds = arguments.seconds.to_string();
    let gbit_s = |from, to, address: IpAddr| {
        let report = iperf_tcp(from, to, address, &["--time", &seconds]);
        report["end"]["sum_received"]["bits_per_second"]
            .as_f64()
            .expect("iperf3 reports a rate")
            / 1e9
    };
    let mut text =
        "| payload | TCP, Gbit/s | of the mesh in the same round |\n|---|---|---|\n".to_owned();
    let mut agents = vec![];
    for (service, options, endpoint) in SERVICES {
        agents.push(agent(&a, &server, &[&["offer", service], options].concat()));
        agents.push(agent(&b, &client, &["connect", service]));
        let round = |_| {
            (
                gbit_s(&client, &server, endpoint.into()),
                gbit_s(&b, &a, up.v4.into()),
            )
        };
        let (rates, shares): (Vec<_>, Vec<_>) = (0..arguments.rounds)
            .map(round)
            .map(|(wire, mesh)| (wire, 100.0 * wire / mesh))
            .unzip();
        text += &format!(
            "| {service} | {:.1} | {:.0} % |\n",
            median(&rates),
            median(&shares)
        );
    }
    let open = |_| {
        let began = Instant::now();
        agents.push(agent(&b, &client, &["connect", "ip"]));
        began.elapsed().as_secs_f64() * 1e3
    };
    let times: Vec<f64> = (0..WIRES).map(open).collect();
    client.must_ping(SERVICES[0].2.into());
    let [node, manager] =
        [b.pid(), managers[1].manager.process.pid()].map(|pid| rss_kib(pid) / 1024);
    let p50 = median(&times);
    let p99 = quantile(&times, 0.99);
    text += &format!(
        "\n{WIRES} wires, one after another: `hopmesh wire connect` took {p50:.0} ms at p50 and \
         {p99:.0} ms at p99, including its own start.\n"
    );
    text += &format!(
        "The client's node then used {node} MiB, and its manager {manager} MiB. {} rounds. {}\n",
        arguments.rounds,
        host::machine()
    );
    println!("{text}");
    if arguments.writes {
        page::write("wires", &text)
    } else {
        Ok(())
    }
}

/// Starts `hopmesh wire` and waits for its result.
fn agent(on: &Machine, inside: &Machine, command: &[&str]) -> Process {
    let process = on.launch(
        &[],
        &[
            &["wire"],
            command,
            &["--foreground", "--netns", inside.namespace()],
        ]
        .concat(),
        None,
    );
    assert!(
        process
            .wait_stdout(DEADLINE, |text| text.find('\n'))
            .is_some(),
        "{}",
        process.stderr()
    );
    process
}
