//! Checks whether TUN interfaces can be created.

use std::io;

use rustix::io::Errno;

use crate::linux::inspect;
use crate::outcome::Outcome;

/// Checks that this process can open the TUN device.
#[must_use]
pub fn check_tun() -> Outcome {
    judge(inspect::tun_obstacle().as_ref())
}

fn judge(obstacle: Option<&io::Error>) -> Outcome {
    let Some(error) = obstacle else { return Outcome::ok("/dev/net/tun can be opened") };
    match error.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::NOENT) => Outcome::failed(
            "there is no /dev/net/tun",
            "load the module with `modprobe tun`; in a container, add the device (`--device /dev/net/tun`)",
        ),
        Some(Errno::NODEV | Errno::NXIO) => Outcome::failed(
            "/dev/net/tun has no driver",
            "load the module with `modprobe tun`; if there is none, boot the newest installed kernel",
        ),
        Some(Errno::PERM) => Outcome::failed(
            "this process has no access to /dev/net/tun, for example because of a container or a device policy",
            "allow the device 10:200 (`--device /dev/net/tun`, or `DeviceAllow=/dev/net/tun rw`)",
        ),
        Some(Errno::ACCESS) => Outcome::warning(
            "this user may not open /dev/net/tun",
            "run the doctor as root; Debian's default mode is 0666",
        ),
        _ => {
            Outcome::failed(format!("/dev/net/tun cannot be opened: {error}"), "check `dmesg` for the reason")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obstacle_has_a_remedy() {
        assert_eq!(judge(None).word(), "ok");
        for (errno, word, cure) in [
            (Errno::NOENT, "failed", "modprobe"),
            (Errno::NODEV, "failed", "kernel"),
            (Errno::PERM, "failed", "DeviceAllow"),
            (Errno::ACCESS, "warning", "root"),
            (Errno::IO, "failed", "dmesg"),
        ] {
            let outcome = judge(Some(&errno.into()));
            assert_eq!(outcome.word(), word, "{errno:?}");
            assert!(outcome.to_do().unwrap().contains(cure), "{outcome:?}");
        }
    }
}
