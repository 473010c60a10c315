//! Checks the capabilities of the daemon, and finds out which executables it and its service use.

use std::fs;
use std::path::{Path, PathBuf};

use crate::linux::systemd::{self, Systemd};
use crate::outcome::Outcome;
use crate::subprocess;

/// Required to configure addresses, routes and the interface. The numbers are those of
/// capabilities(7).
const NET_ADMIN: u32 = 12;
/// Required to listen on ports below 1024, such as 443 for streams.
const NET_BIND_SERVICE: u32 = 10;
/// The kernel appends this to the path of an executable that was deleted.
const DELETED: &str = " (deleted)";

/// Checks the capabilities of the daemon's process. `pid` is `None` if this user cannot see it.
#[must_use]
pub fn check_capabilities(pid: Option<u32>) -> Outcome {
    judge(pid.and_then(capabilities))
}

fn judge(effective: Option<u64>) -> Outcome {
    let Some(effective) = effective else {
        return Outcome::skipped("this user cannot see the daemon's process");
    };
    let has = |number: u32| effective & (1 << number) != 0;
    let grant = "add it to AmbientCapabilities= in the unit (`hopmesh install` does this), or run \
        `hopmesh up` as root";
    match (has(NET_ADMIN), has(NET_BIND_SERVICE)) {
        (true, true) => Outcome::ok("the daemon has CAP_NET_ADMIN and CAP_NET_BIND_SERVICE"),
        (false, _) => Outcome::failed("the daemon lacks CAP_NET_ADMIN", grant),
        (true, false) => Outcome::warning(
            "the daemon lacks CAP_NET_BIND_SERVICE, so it cannot use ports below 1024, such as \
             443 for streams",
            grant,
        ),
    }
}

/// The effective capabilities of a process, one bit each.
fn capabilities(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))?;
    u64::from_str_radix(line.trim(), 16).ok()
}

/// Whether the executable of a process was replaced after it started. `false` if this user cannot
/// see the process.
#[must_use]
pub fn is_replaced(pid: u32) -> bool {
    fs::read_link(format!("/proc/{pid}/exe"))
        .is_ok_and(|path| path.to_string_lossy().ends_with(DELETED))
}

/// The executable that the service of `network` starts. `None` if the service is not installed.
#[must_use]
pub fn service_program(network: &str) -> Option<PathBuf> {
    let systemd = Systemd::at(Path::new("/"));
    if !systemd.has_booted() || !systemd.has_unit() {
        return None;
    }
    started(
        &subprocess::run(
            "systemctl",
            &["show", "--property=ExecStart", &systemd::unit(network)],
        )
        .ok()?,
    )
}

/// Parses a line like `ExecStart={ path=/usr/bin/hopmeshd ; argv[]=… }`.
fn started(text: &str) -> Option<PathBuf> {
    let (path, _) = text.split_once("path=")?.1.split_once(" ;")?;
    Some(path.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_capabilities_are_named() {
        assert_eq!(
            judge(Some(0x1ff_ffff_ffff)).word(),
            "ok",
            "root's capabilities must suffice"
        );
        assert_eq!(
            judge(Some(0x1400)).word(),
            "ok",
            "the unit's capabilities must suffice"
        );
        assert_eq!(judge(Some(0x1000)).word(), "warning");
        assert!(judge(Some(0)).reason().contains("CAP_NET_ADMIN"));
        assert_eq!(judge(Some(0x400)).word(), "failed");
        assert_eq!(judge(None).word(), "skipped");
    }

    #[test]
    fn the_program_of_a_unit_is_parsed() {
        let shown = "ExecStart={ path=/usr/bin/hopmeshd ; argv[]=/usr/bin/hopmeshd up ; \
            ignore_errors=no }\n";
        assert_eq!(started(shown), Some("/usr/bin/hopmeshd".into()));
        assert_eq!(started("ExecStart=\n"), None);
    }

    #[test]
    fn reads_information_about_the_own_process() {
        assert!(capabilities(std::process::id()).is_some());
        assert!(!is_replaced(std::process::id()));
    }
}
