//! Throughput of TCP streams, and their CPU usage.

use super::Subject;
use crate::figure::{Figure, Figures};
use crate::iperf::{Iperf, Stream};

/// Use the same congestion control on every kernel.
const CONGESTION_CONTROL: [&str; 2] = ["-C", "cubic"];

/// One stream, and the CPU time per gigabyte.
pub(super) fn forward(subject: &Subject<'_>) -> Figures {
    let before = subject.cpu_s();
    let stream = run(subject, &[]);
    let cpu_s = subject.cpu_s() - before;
    let mut figures = vec![(Figure::Tcp, stream.gbit_s)];
    if !subject.tunnel.daemons.is_empty() {
        figures.push((Figure::CpuPerGb, cpu_s / (stream.bytes / 1e9)));
    }
    figures
}

/// One stream in the opposite direction.
pub(super) fn reverse(subject: &Subject<'_>) -> Figures {
    vec![(Figure::TcpReverse, run(subject, &["-R"]).gbit_s)]
}

/// Four streams.
pub(super) fn four(subject: &Subject<'_>) -> Figures {
    vec![(Figure::TcpFour, run(subject, &["-P", "4"]).gbit_s)]
}

fn run(subject: &Subject<'_>, args: &[&str]) -> Stream {
    let [a, b] = subject.machines;
    let end = Iperf::start(
        a,
        b,
        subject.tunnel.targets[1],
        subject.seconds,
        &[&CONGESTION_CONTROL, args].concat(),
    )
    .end();
    Stream::read(&end).expect("iperf3 tells what arrived")
}
