//! The measurements of one peer in one round, in a separate lab.

use std::time::Duration;

use netns_tests::bench::attempt;
use netns_tests::{Lab, Machine};

use crate::arguments::Arguments;
use crate::figure::{Figure, Figures};
use crate::measures::{Measure, Subject};
use crate::meter::Meter;
use crate::peers::Peer;

/// Maximum time until the first packet passes through a tunnel.
const PATIENCE: Duration = Duration::from_secs(40);
/// If other processes use more than this share of the machine, the measurement is repeated once.
const NOISY: f64 = 0.02;
/// Maximum number of attempts.
const TRIES: usize = 2;

/// Returns the results of each measurement. A failed measurement prints its error and is omitted.
pub(crate) fn run(peer: &Peer, arguments: &Arguments) -> Vec<(&'static str, Figures)> {
    let lab = Lab::new();
    let machines = lab.crossover(["a", "b"]);
    let up = || {
        prepare(&machines, arguments);
        let tunnel = (peer.up)(&machines, arguments.mtu);
        machines[0].await_ping(tunnel.targets[1], PATIENCE);
        tunnel
    };
    let Some(tunnel) = attempt(up) else {
        eprintln!("{} did not start", peer.name);
        return Vec::new();
    };
    let Arguments {
        seconds, is_quick, ..
    } = *arguments;
    let subject = Subject {
        machines: &machines,
        tunnel: &tunnel,
        seconds,
        is_quick,
    };
    let mut all = Vec::new();
    for measure in &arguments.measures {
        match quietest(&subject, measure) {
            Some(figures) => all.push((measure.0, figures)),
            None => eprintln!("{}: {} failed", peer.name, measure.0),
        }
    }
    let foreign = mean_foreign(&all);
    all.push((
        "foreign",
        foreign
            .map(|share| (Figure::Foreign, share))
            .into_iter()
            .collect(),
    ));
    all
}

/// Sets the MTU and the offload of the cable.
fn prepare(machines: &[Machine; 2], arguments: &Arguments) {
    for machine in machines {
        machine.ip(&format!("link set eth0 mtu {}", arguments.veth_mtu));
        let features = arguments.offload.features();
        if !features.is_empty() {
            let _said = machine
                .run(&[&["ethtool", "-K", "eth0"], features].concat())
                .ok();
        }
    }
}

/// Runs a measurement, and repeats it if other processes disturbed it. Returns the least disturbed
/// result with the share of other processes.
fn quietest(subject: &Subject<'_>, (_, is_repeated, measure): &Measure) -> Option<Figures> {
    let tries = if *is_repeated && !subject.is_quick {
        TRIES
    } else {
        1
    };
    let mut best: Option<(Figures, f64)> = None;
    for _ in 0..tries {
        let meter = Meter::begin(&subject.tunnel.daemons);
        let Some(figures) = attempt(|| measure(subject)) else {
            continue;
        };
        let foreign = meter.foreign();
        if best.as_ref().is_none_or(|(_, least)| foreign < *least) {
            best = Some((figures, foreign));
        }
        if foreign <= NOISY {
            break;
        }
    }
    best.map(|(mut figures, foreign)| {
        if *is_repeated {
            figures.push((Figure::Foreign, foreign * 100.0));
        }
        figures
    })
}

/// The mean share of other processes during all measurements, in per cent.
fn mean_foreign(all: &[(&'static str, Figures)]) -> Option<f64> {
    let of = |figures: &Figures| {
        figures
            .iter()
            .find(|(figure, _)| *figure == Figure::Foreign)
            .map(|(_, v)| *v)
    };
    let shares: Vec<f64> = all.iter().filter_map(|(_, figures)| of(figures)).collect();
    (!shares.is_empty()).then(|| shares.iter().sum::<f64>() / shares.len() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_load_is_the_mean_of_the_measures_that_report_it() {
        let figures = |foreign| vec![(Figure::Tcp, 9.0), (Figure::Foreign, foreign)];
        let all = [
            ("tcp", figures(1.0)),
            ("ping", figures(4.0)),
            ("idle", vec![(Figure::IdleCpu, 7.0)]),
        ];
        assert_eq!(
            (mean_foreign(&all), mean_foreign(&all[2..])),
            (Some(2.5), None)
        );
    }
}
