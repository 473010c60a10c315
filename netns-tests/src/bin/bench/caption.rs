//! Describes the settings and the versions of a comparison. Without them, a table is meaningless.

use netns_tests::bench::host;

use crate::arguments::Arguments;
use crate::figure::{Figure, Samples};
use crate::peers::Peer;

/// The text below the table.
pub(crate) fn describe(arguments: &Arguments, columns: &[(&Peer, &Samples)]) -> String {
    let Arguments {
        rounds,
        seconds,
        offload,
        mtu,
        veth_mtu,
        is_quick,
        ..
    } = arguments;
    let quick = if *is_quick {
        " Short measurements (--quick) without repetitions."
    } else {
        ""
    };
    let mtu = mtu.map_or_else(|| "default".to_owned(), |mtu| mtu.to_string());
    let foreign = columns
        .iter()
        .filter_map(|(_, samples)| samples.median(Figure::Foreign))
        .fold(0.0, f64::max);
    let versions: Vec<String> = columns
        .iter()
        .map(|(peer, _)| peer.version())
        .filter(|version| !version.is_empty())
        .collect();
    let failed: Vec<&str> = columns
        .iter()
        .filter(|(_, samples)| samples.is_empty())
        .map(|(peer, _)| peer.name)
        .collect();
    let failed = if failed.is_empty() {
        String::new()
    } else {
        format!(" Failed: {}.", failed.join(", "))
    };
    format!(
        "{rounds} rounds, TCP streams of {seconds} s, cubic, underlay {veth_mtu} with offload {}, \
         tunnel MTU {mtu}.{quick} Other programs used up to {foreign:.1} % of the machine (median \
         per peer).{failed} {}\nVersions: {}.\n",
        offload.name(),
        host::machine(),
        versions.join("; "),
    )
}
