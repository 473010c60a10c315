//! Describes the machine for `hopmesh bug-report`.

use crate::linux::{subprocess, systemd};

/// Number of lines to include from the journal.
const JOURNAL_LINES: &str = "500";

/// Headings with their texts: the system, its network settings, and the service and log of the node in `network`. The
/// texts contain addresses and host names.
#[must_use]
pub fn describe_system(network: &str) -> Vec<(&'static str, String)> {
    let unit = systemd::unit(network);
    let properties = "--property=ActiveState,SubState,Result,NRestarts,ExecStart";
    let journal =
        ["--unit", &unit, "--lines", JOURNAL_LINES, "--no-pager", "--output=short-iso", "--no-hostname"];
    vec![
        ("system", system()),
        ("unit", output_of("systemctl", &["show", properties, &unit])),
        ("addresses", output_of("ip", &["address"])),
        ("routes", in_both_families(&["route", "show", "table", "all"])),
        ("rules", in_both_families(&["rule"])),
        ("firewall", output_of("nft", &["list", "ruleset"])),
        ("journal", output_of("journalctl", &journal)),
    ]
}

fn system() -> String {
    let os = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = os.lines().find(|line| line.starts_with("PRETTY_NAME=")).unwrap_or("no /etc/os-release");
    format!("{}{name}", output_of("uname", &["--kernel-name", "--kernel-release", "--machine"]))
}

/// The output of `ip` for IPv4, and then for IPv6.
fn in_both_families(arguments: &[&str]) -> String {
    output_of("ip", arguments) + &output_of("ip", &[&["-6"], arguments].concat())
}

/// The output of a program, or its error.
fn output_of(program: &str, arguments: &[&str]) -> String {
    subprocess::run(program, arguments).unwrap_or_else(|why| format!("{why}\n"))
}
