//! How people use this machine: whether they carry it around, and whether they sit in front of it.

use std::{env, fs};

/// The portable kinds of chassis in machine-info(5).
const PORTABLE_CHASSIS: [&str; 5] = ["laptop", "convertible", "tablet", "handset", "watch"];
/// The portable kinds of enclosure in SMBIOS: portable, laptop, notebook, hand held, sub notebook,
/// tablet, convertible and detachable.
const PORTABLE_ENCLOSURES: [u8; 8] = [8, 9, 10, 11, 14, 30, 31, 32];

/// Whether this machine is a laptop or the like. `hostnamectl chassis` overrides the firmware. Only
/// Linux tells.
#[must_use]
pub fn is_portable() -> bool {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    describes_portable(
        &read("/etc/machine-info"),
        &read("/sys/class/dmi/id/chassis_type"),
    )
}

fn describes_portable(machine_info: &str, enclosure: &str) -> bool {
    let mut lines = machine_info.lines();
    match lines.find_map(|line| line.strip_prefix("CHASSIS=")) {
        Some(chassis) => PORTABLE_CHASSIS.contains(&chassis.trim().trim_matches(['"', '\''])),
        None => (enclosure.trim().parse()).is_ok_and(|kind| PORTABLE_ENCLOSURES.contains(&kind)),
    }
}

/// Whether the user of this process has a desktop on this machine, and so can open a browser.
#[must_use]
pub fn has_desktop() -> bool {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    let has_display = !cfg!(target_os = "linux") || is_set("DISPLAY") || is_set("WAYLAND_DISPLAY");
    has_display && !is_set("SSH_CONNECTION")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_overrides_the_firmware() {
        for (machine_info, enclosure, is_portable) in [
            ("", "10\n", true),
            ("", "3\n", false),
            ("", "", false),
            ("ICON_NAME=x\nCHASSIS=\"laptop\"\n", "3\n", true),
            ("CHASSIS=server\n", "10\n", false),
        ] {
            let found = describes_portable(machine_info, enclosure);
            assert_eq!(found, is_portable, "{machine_info:?} {enclosure:?}");
        }
    }
}
