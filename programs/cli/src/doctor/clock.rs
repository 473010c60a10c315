//! Checks the clock. It determines when invites, links and leases expire.

use std::fs;
use std::time::UNIX_EPOCH;

use platform::doctor::advice;
use platform::{clock, inspect};
use wire::credential::CLOCK_SKEW_S;
use wire::rough_time;

use super::{Inputs, Outcome};

/// Clocks that differ by at most this many seconds count as equal. This covers the error of a time
/// service and a slow response.
const AGREEMENT_S: u64 = 30;
/// Maximum number of peers named in a message.
const NAMED_MAX: usize = 3;

/// Facts about the clock.
#[derive(Debug, Clone)]
struct ClockFacts {
    /// The current time, in seconds since 1970.
    now_s: u64,
    /// Modification time of the newest of our own files, in seconds since 1970. The true time
    /// cannot be earlier.
    written_s: u64,
    /// Whether a time service keeps the clock synchronised; `None` if the kernel does not provide
    /// this.
    is_synchronised: Option<bool>,
    /// Connected peers that reported their time, and by how many seconds their clocks are ahead of
    /// ours.
    peers: Vec<(String, i64)>,
}

pub(super) fn check(inputs: &Inputs) -> Outcome {
    let peers = inputs
        .answers()
        .map_or(vec![], |answers| reported_offsets(&answers.status));
    judge(&ClockFacts {
        now_s: clock::unix_s(),
        written_s: written_s(inputs),
        is_synchronised: inspect::is_clock_synchronised(),
        peers,
    })
}

fn reported_offsets(status: &api::StatusReply) -> Vec<(String, i64)> {
    let connected = status
        .peers
        .iter()
        .filter(|peer| peer.state() == api::PeerState::Connected);
    connected
        .filter_map(|peer| Some((peer.name.clone(), peer.clock_ahead_s?)))
        .collect()
}

/// Uses the modification times of the executable and the state directory. The executable contains
/// no build date, so that builds are reproducible.
fn written_s(inputs: &Inputs) -> u64 {
    let files = [
        std::env::current_exe().ok(),
        Some(inputs.paths.state_dir.clone()),
    ];
    let times = files
        .into_iter()
        .flatten()
        .filter_map(|path| fs::metadata(path).ok()?.modified().ok());
    times
        .filter_map(|time| time.duration_since(UNIX_EPOCH).ok())
        .map(|age| age.as_secs())
        .max()
        .unwrap_or(0)
}

fn judge(facts: &ClockFacts) -> Outcome {
    let ClockFacts {
        now_s,
        written_s,
        is_synchronised,
        peers,
    } = facts;

    if now_s.saturating_add(CLOCK_SKEW_S) < *written_s {
        return Outcome::failed(
            format!(
                "the clock is {} before the time when Hopmesh was installed or last wrote a file",
                rough_time(written_s - now_s)
            ),
            advice::SET_CLOCK,
        );
    }

    let by_peers = judge_peers(peers);
    let by_kernel = match is_synchronised {
        Some(true) => Outcome::ok(format!(
            "synchronized by a time service; {}",
            agreement(peers)
        )),
        Some(false) => Outcome::warning(
            "the clock is not synchronized; invites and links expire at the wrong time if it \
             drifts",
            advice::SYNCHRONISE_CLOCK,
        ),
        None => Outcome::skipped(format!(
            "the kernel does not report whether the clock is synchronized; {}",
            agreement(peers)
        )),
    };

    let found = by_peers.into_iter().chain([by_kernel]).collect();
    Outcome::worst(found, || Outcome::ok(agreement(peers)))
}

/// A difference alone does not show which clock is wrong. Ours is, if most of the peers that
/// reported their time disagree with it and agree with each other.
fn judge_peers(peers: &[(String, i64)]) -> Option<Outcome> {
    let is_apart = |(_, ahead_s): &&(String, i64)| ahead_s.unsigned_abs() > CLOCK_SKEW_S;
    let apart: Vec<&(String, i64)> = peers.iter().filter(is_apart).collect();
    let (_, ahead_s) = apart.first()?;

    let agree = apart
        .iter()
        .filter(|(_, other)| other.abs_diff(*ahead_s) <= CLOCK_SKEW_S)
        .count();
    if agree >= 2 && agree * 2 > peers.len() {
        let side = if *ahead_s > 0 { "behind" } else { "ahead of" };
        let reason = format!(
            "the clock is {} {side} those of {agree} of {} peers",
            rough_time(ahead_s.unsigned_abs()),
            peers.len()
        );
        return Some(Outcome::failed(reason, advice::SET_CLOCK));
    }

    let each = apart.iter().take(NAMED_MAX).map(|(name, ahead_s)| {
        let side = if *ahead_s > 0 { "ahead of" } else { "behind" };
        format!(
            "the clock of {name} was {} {side} this one at the last handshake",
            rough_time(ahead_s.unsigned_abs())
        )
    });
    Some(Outcome::warning(
        each.collect::<Vec<_>>().join(", "),
        "set the clock that is wrong: until then, invites and links may expire at the wrong time",
    ))
}

/// Compares our clock with those of peers if none of them differs much.
fn agreement(peers: &[(String, i64)]) -> String {
    match peers
        .iter()
        .map(|(_, ahead_s)| ahead_s.unsigned_abs())
        .max()
    {
        None => "no peer has reported its time".to_owned(),
        Some(apart_s) if apart_s <= AGREEMENT_S => {
            format!("the clocks of {} peers agree", peers.len())
        }
        Some(apart_s) => {
            format!(
                "the clocks of {} peers differ by at most {}",
                peers.len(),
                rough_time(apart_s)
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time in autumn 2026.
    const DAY: u64 = 1_790_000_000;

    fn facts(now_s: u64, written_s: u64, is_synchronised: Option<bool>) -> ClockFacts {
        ClockFacts {
            now_s,
            written_s,
            is_synchronised,
            peers: vec![],
        }
    }

    fn beside(peers: &[(&str, i64)]) -> Outcome {
        let peers = peers
            .iter()
            .map(|&(name, ahead_s)| (name.to_owned(), ahead_s))
            .collect();
        judge(&ClockFacts {
            peers,
            ..facts(DAY, 0, Some(true))
        })
    }

    #[test]
    fn a_clock_behind_the_state_files_fails_and_an_unsynchronized_one_warns() {
        let judged = |now_s, written_s, kept| judge(&facts(now_s, written_s, kept));
        assert_eq!(judged(DAY, DAY - 5, Some(true)).word(), "ok");
        assert_eq!(
            judged(DAY - 3600, DAY, Some(true)).word(),
            "ok",
            "a difference within the tolerance must pass"
        );
        assert_eq!(judged(DAY - 3601, DAY, Some(true)).word(), "failed");
        assert_eq!(judged(DAY, 0, Some(false)).word(), "warning");
        assert_eq!(judged(DAY, 0, None).word(), "skipped");
        let flat = judged(0, DAY, Some(false));
        assert!(
            flat.word() == "failed" && flat.reason().contains("56 years"),
            "a clock that was reset to 1970 must fail: {flat:?}"
        );
    }

    #[test]
    fn peer_clocks_show_which_clock_is_wrong() {
        let describe = |outcome: &Outcome| format!("{}: {}", outcome.word(), outcome.reason());
        assert_eq!(
            describe(&beside(&[])),
            "ok: synchronized by a time service; no peer has reported its time"
        );
        assert_eq!(
            describe(&beside(&[("b", 3), ("c", -30)])),
            "ok: synchronized by a time service; the clocks of 2 peers agree"
        );
        let near = beside(&[("b", 3), ("c", -3600)]);
        assert_eq!(
            describe(&near),
            "ok: synchronized by a time service; the clocks of 2 peers differ by at most 60 minutes"
        );
        let one = beside(&[("b", 7200), ("c", 1)]);
        assert_eq!(
            describe(&one),
            "warning: the clock of b was 2 hours ahead of this one at the last handshake"
        );
        let alone = beside(&[("b", -3601)]);
        assert_eq!(
            describe(&alone),
            "warning: the clock of b was 60 minutes behind this one at the last handshake"
        );
        let ours = beside(&[("b", 7200), ("c", 7210), ("d", 0)]);
        assert_eq!(
            describe(&ours),
            "failed: the clock is 2 hours behind those of 2 of 3 peers"
        );
        let apart = beside(&[("b", 7200), ("c", -7200), ("d", 0)]);
        assert_eq!(
            apart.word(),
            "warning",
            "peers that disagree must only cause a warning: {apart:?}"
        );
    }
}
