//! Compares the versions of the command, the daemon and the unit, and looks for peers with a later
//! version.

use std::path::PathBuf;

use platform::{doctor, process};
use wire::Revision;

use super::{Inputs, Outcome};

/// Maximum number of peers to name. Further ones are only counted.
const NAMED_MAX: usize = 3;

/// Facts about programs; `None` if unknown.
#[derive(Debug, Default)]
struct VersionFacts {
    ours: &'static str,
    /// The version of the daemon.
    daemon: Option<String>,
    /// Whether the executable of the running daemon was replaced.
    is_replaced: bool,
    /// The executable that the unit starts.
    unit: Option<PathBuf>,
    /// The executable of this command.
    called: Option<PathBuf>,
    /// Peers that reported their highest protocol revision.
    peers: Vec<(String, u32)>,
}

pub(super) fn check(inputs: &Inputs) -> Outcome {
    let status = inputs.answers().ok().map(|answers| &answers.status);
    let revision_of = |peer: &api::Peer| Some((peer.name.clone(), peer.revision_highest?));
    let unit = if inputs.is_userspace() {
        None
    } else {
        doctor::service_program(&inputs.network)
    };

    judge(&VersionFacts {
        ours: env!("CARGO_PKG_VERSION"),
        daemon: status.map(|status| status.version.clone()),
        peers: status
            .into_iter()
            .flat_map(|status| status.peers.iter().filter_map(revision_of))
            .collect(),
        is_replaced: inputs
            .daemon
            .is_some_and(|(pid, _)| doctor::is_replaced(pid)),
        unit,
        called: std::env::current_exe().ok(),
    })
}

fn judge(facts: &VersionFacts) -> Outcome {
    let VersionFacts {
        ours,
        daemon,
        is_replaced,
        unit,
        called,
        peers,
    } = facts;

    let mut found = Vec::new();
    if let Some(daemon) = daemon.as_ref().filter(|daemon| daemon != ours) {
        found.push(Outcome::warning(
            format!("the daemon has version {daemon}, but this command has {ours}"),
            "restart the daemon, so that both have the same version",
        ));
    }
    if *is_replaced {
        found.push(Outcome::warning(
            "the daemon's program was replaced after it started",
            "restart the daemon, so that it runs the new one",
        ));
    }

    // Units of earlier versions start the command, which becomes the daemon beside it.
    if let (Some(unit), Some(called)) = (unit, called)
        && unit != called
        && *unit != process::daemon_beside(called)
    {
        found.push(Outcome::warning(
            format!(
                "the unit starts {}, but this command is {}",
                unit.display(),
                called.display()
            ),
            "remove one of the two, or run `hopmesh install` so that the unit starts this one",
        ));
    }

    found.extend(judge_peers(peers));
    Outcome::worst(found, || match daemon {
        Some(_) if peers.is_empty() => Outcome::ok(format!(
            "daemon and command are both {ours}; peers' versions are unknown"
        )),
        Some(_) => Outcome::ok(format!(
            "daemon and command are both {ours}; no peer has a later protocol revision"
        )),
        None => Outcome::ok(format!(
            "this command is {ours}; the daemon's version is unknown"
        )),
    })
}

/// Warns if peers support later protocol revisions than this machine.
fn judge_peers(peers: &[(String, u32)]) -> Option<Outcome> {
    let ours = u32::from(Revision::CURRENT.number());
    let later: Vec<&(String, u32)> = peers.iter().filter(|(_, theirs)| *theirs > ours).collect();
    let latest = later.iter().map(|(_, theirs)| theirs).max()?;

    let names: Vec<&str> = later
        .iter()
        .take(NAMED_MAX)
        .map(|(name, _)| name.as_str())
        .collect();
    let more = later.len() - names.len();
    let more = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };

    Some(Outcome::warning(
        format!(
            "this machine is older than {}{more}: they support protocol revision {latest}, this \
             machine {ours}",
            names.join(", ")
        ),
        "upgrade Hopmesh on this machine, then restart the daemon",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_version_skew_between_command_daemon_and_unit() {
        let facts = |daemon: &str, is_replaced, unit: &str| VersionFacts {
            ours: "0.2.0",
            daemon: Some(daemon.to_owned()),
            is_replaced,
            unit: Some(unit.into()),
            called: Some("/usr/bin/hopmesh".into()),
            peers: vec![],
        };
        let bin = "/usr/bin/hopmeshd";
        assert_eq!(
            judge(&facts("0.2.0", false, "/usr/bin/hopmesh")).word(),
            "ok",
            "the unit of an earlier version must pass"
        );
        assert_eq!(judge(&facts("0.2.0", false, bin)).word(), "ok");
        assert_eq!(
            judge(&VersionFacts {
                ours: "0.2.0",
                ..VersionFacts::default()
            })
            .word(),
            "ok"
        );
        assert!(
            judge(&facts("0.1.0", false, bin))
                .reason()
                .contains("0.1.0")
        );
        assert!(
            judge(&facts("0.2.0", true, bin))
                .reason()
                .contains("replaced")
        );
        assert!(
            judge(&facts("0.2.0", false, "/usr/local/bin/hopmeshd"))
                .reason()
                .contains("/usr/local/bin")
        );
    }

    #[test]
    fn peers_of_a_later_version_are_named() {
        let beside = |peers: &[(&str, u32)]| {
            let peers = peers
                .iter()
                .map(|(name, revision)| ((*name).to_owned(), *revision))
                .collect();
            judge(&VersionFacts {
                ours: "0.2.0",
                daemon: Some("0.2.0".to_owned()),
                peers,
                ..VersionFacts::default()
            })
        };
        let ours = u32::from(Revision::CURRENT.number());
        let same = beside(&[("b", ours), ("c", 1)]);
        assert!(
            same.word() == "ok" && same.reason().contains("no peer has a later"),
            "{same:?}"
        );
        let late = beside(&[("b", ours), ("c", 900), ("d", 901)]);
        let expected_text =
            format!("older than c, d: they support protocol revision 901, this machine {ours}");
        assert!(
            late.word() == "warning" && late.reason().contains(&expected_text),
            "{late:?}"
        );
        let many: Vec<(&str, u32)> = ["b", "c", "d", "e", "f"].map(|name| (name, 900)).to_vec();
        assert!(
            beside(&many)
                .reason()
                .contains("older than b, c, d and 2 more")
        );
    }
}
