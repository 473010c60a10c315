//! Memory usage of the larger daemon.

use netns_tests::{anonymous_kib, peak_rss_kib, rss_kib};

use super::Subject;
use crate::figure::{Figure, Figures};

/// Resident and anonymous memory of idle daemons. Those of Hopmesh answer a command first.
pub(super) fn idle(subject: &Subject<'_>) -> Figures {
    for machine in subject.machines.iter().filter(|machine| machine.runs()) {
        let _status = machine.status();
    }
    [
        largest(subject, Figure::RssIdle, rss_kib),
        largest(subject, Figure::AnonymousIdle, anonymous_kib),
    ]
    .concat()
}

/// Highest resident memory so far.
pub(super) fn peak(subject: &Subject<'_>) -> Figures {
    largest(subject, Figure::RssPeak, peak_rss_kib)
}

fn largest(subject: &Subject<'_>, figure: Figure, kib: fn(u32) -> u64) -> Figures {
    let largest = subject.tunnel.daemons.iter().map(|pid| kib(*pid)).max();
    largest
        .map(|kib| (figure, kib as f64 * 1024.0 / 1e6))
        .into_iter()
        .collect()
}
