//! The highest rate at which datagrams still arrive, and the rate that arrives when the sender does
//! not limit itself.

use super::Subject;
use crate::figure::{Figure, Figures};
use crate::iperf::{Datagrams, Iperf};

/// Maximum share of lost datagrams in a successful attempt.
const LOSS_MAX: f64 = 0.01;
/// A short stall of the machine can cause losses up to this share, so such an attempt is repeated
/// once.
const LOSS_DOUBTFUL: f64 = 0.06;
/// Maximum number of attempts, which is more than the search needs.
const STEPS: usize = 8;
const STEPS_QUICK: usize = 4;
/// The search ends when the ratio between the lowest failed and the highest successful rate is
/// below this.
const NEAR: f64 = 1.05;
/// Duration of an attempt in seconds.
const SECONDS: u32 = 2;
const SECONDS_QUICK: u32 = 1;

/// Datagrams with 64 bytes of payload.
pub(super) fn small(subject: &Subject<'_>) -> Figures {
    measure(subject, 64, 1e-3, [Figure::Udp64, Figure::Flood64])
}

/// Datagrams with 1200 bytes of payload.
pub(super) fn large(subject: &Subject<'_>) -> Figures {
    measure(
        subject,
        1200,
        1200.0 * 8.0 / 1e6,
        [Figure::Udp1200, Figure::Flood1200],
    )
}

fn measure(subject: &Subject<'_>, size: u32, unit: f64, [best, flood]: [Figure; 2]) -> Figures {
    let seconds = if subject.is_quick {
        SECONDS_QUICK
    } else {
        SECONDS
    };
    let steps = if subject.is_quick { STEPS_QUICK } else { STEPS };
    let send = |pps: Option<f64>| {
        let [a, b] = subject.machines;
        // iperf3 interprets a rate of 0 as unlimited.
        let rate = pps
            .map_or(0, |pps| (pps * f64::from(size) * 8.0) as u64)
            .to_string();
        let args = ["-u", "-l", &size.to_string(), "-b", &rate];
        let end = Iperf::start(a, b, subject.tunnel.targets[1], seconds, &args).end();
        Datagrams::read(&end).expect("iperf3 tells what was lost")
    };
    let flooded = send(None);
    let mut figures = vec![(flood, flooded.delivered_pps * unit)];
    figures.extend(search(flooded, steps, |pps| send(Some(pps))).map(|pps| (best, pps * unit)));
    figures
}

/// The highest rate in packets per second with a loss of at most [`LOSS_MAX`]. Searches by
/// bisection on a logarithmic scale, between a rate that should arrive and the rate of a flood.
/// Returns `None` if no attempt succeeded.
fn search(flood: Datagrams, steps: usize, mut send: impl FnMut(f64) -> Datagrams) -> Option<f64> {
    if flood.loss <= LOSS_MAX {
        return Some(flood.delivered_pps);
    }
    let mut low = flood.delivered_pps.max(1000.0) / 2.0;
    let mut high = flood.offered_pps;
    let mut best: Option<f64> = None;
    for _ in 0..steps {
        let pps = (low * high).sqrt();
        let mut tried = send(pps);
        if (LOSS_MAX..LOSS_DOUBTFUL).contains(&tried.loss) {
            tried = send(pps);
        }
        if tried.loss <= LOSS_MAX {
            best = Some(best.unwrap_or(0.0).max(tried.delivered_pps));
            low = pps;
        } else {
            high = pps;
            // No rate has succeeded yet, so continue at lower rates.
            if best.is_none() && high / low < NEAR {
                low /= 4.0;
            }
        }
        if best.is_some() && high / low < NEAR {
            break;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrived(offered: f64, delivered: f64) -> Datagrams {
        Datagrams {
            offered_pps: offered,
            delivered_pps: delivered,
            loss: 1.0 - delivered / offered,
        }
    }

    /// The search result for a tunnel that delivers up to `capacity`, and only `overloaded` if more
    /// is sent.
    fn found(capacity: f64, overloaded: f64) -> Option<f64> {
        let send = |pps: f64| arrived(pps, if pps <= capacity { pps } else { overloaded });
        search(send(200_000.0), STEPS, send)
    }

    #[test]
    fn the_highest_rate_is_found_whether_a_flood_collapses_or_not() {
        for (capacity, overloaded) in [
            (50_000.0, 50_000.0),
            (50_000.0, 9_000.0),
            (120_000.0, 30_000.0),
        ] {
            let found = found(capacity, overloaded).unwrap();
            assert!(
                found <= capacity && found > capacity / 1.06,
                "{capacity} {overloaded}: {found}"
            );
        }
        assert_eq!(
            found(300_000.0, 0.0),
            Some(200_000.0),
            "a flood without loss must give the highest rate"
        );
        assert_eq!(found(1.0, 0.0), None);
    }

    #[test]
    fn a_run_with_one_stall_is_retried() {
        let mut stalls = 1;
        let found = search(arrived(100_000.0, 40_000.0), STEPS, |pps| {
            let stalled = pps <= 60_000.0 && stalls > 0;
            stalls -= i32::from(stalled);
            arrived(
                pps,
                if pps > 60_000.0 {
                    30_000.0
                } else if stalled {
                    pps * 0.97
                } else {
                    pps
                },
            )
        });
        assert!(found.unwrap() > 56_000.0, "{found:?}");
    }
}
