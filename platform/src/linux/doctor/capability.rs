//! Checks the capabilities of the daemon.

use crate::linux::inspect;
use crate::outcome::Outcome;

/// Required to configure addresses, routes and the interface. The numbers are those of capabilities(7).
const NET_ADMIN: u32 = 12;
/// Required to listen on ports below 1024, such as 443 for streams.
const NET_BIND_SERVICE: u32 = 10;

/// Checks the capabilities of the daemon's process. `pid` is `None` if this user cannot see it.
#[must_use]
pub fn check_capabilities(pid: Option<u32>) -> Outcome {
    judge(pid.and_then(inspect::capabilities))
}

fn judge(effective: Option<u64>) -> Outcome {
    let Some(effective) = effective else {
        return Outcome::skipped("this user cannot see the daemon's process");
    };
    let has = |number: u32| effective & (1 << number) != 0;
    let grant = "add it to AmbientCapabilities= in the unit (`hopmesh service install` does this), or run `hopmesh up` as root";
    match (has(NET_ADMIN), has(NET_BIND_SERVICE)) {
        (true, true) => Outcome::ok("the daemon has CAP_NET_ADMIN and CAP_NET_BIND_SERVICE"),
        (false, _) => Outcome::failed("the daemon lacks CAP_NET_ADMIN", grant),
        (true, false) => Outcome::warning(
            "the daemon lacks CAP_NET_BIND_SERVICE, so it cannot use ports below 1024, such as 443 for streams",
            grant,
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_capabilities_are_named() {
        assert_eq!(judge(Some(0x1ff_ffff_ffff)).word(), "ok", "root's capabilities must suffice");
        assert_eq!(judge(Some(0x1400)).word(), "ok", "the unit's capabilities must suffice");
        assert_eq!(judge(Some(0x1000)).word(), "warning");
        assert!(judge(Some(0)).reason().contains("CAP_NET_ADMIN"));
        assert_eq!(judge(Some(0x400)).word(), "failed");
        assert_eq!(judge(None).word(), "skipped");
    }
}
