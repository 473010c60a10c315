//! Checks that TUN interfaces can be created and that the C library asks DNS servers, and describes
//! the machine.

use std::fs::{self, File};
use std::io;

use rustix::io::Errno;

use crate::linux::{systemd, tun};
use crate::outcome::{Outcome, Trouble};
use crate::subprocess;

/// Number of lines to include from the journal.
const JOURNAL_LINES: &str = "500";

/// Checks that this process can open the TUN device.
#[must_use]
pub fn check_tun() -> Outcome {
    judge_tun(
        File::options()
            .read(true)
            .write(true)
            .open(tun::DEVICE)
            .err()
            .as_ref(),
    )
}

fn judge_tun(obstacle: Option<&io::Error>) -> Outcome {
    let Some(error) = obstacle else {
        return Outcome::ok("/dev/net/tun can be opened");
    };
    match Errno::from_io_error(error) {
        Some(Errno::NOENT) => Outcome::failed(
            "there is no /dev/net/tun",
            "load the module with `modprobe tun`; in a container, add the device \
             (`--device /dev/net/tun`)",
        ),
        Some(Errno::NODEV | Errno::NXIO) => Outcome::failed(
            "/dev/net/tun has no driver",
            "load the module with `modprobe tun`; if there is none, boot the newest installed \
             kernel",
        ),
        Some(Errno::PERM) => Outcome::failed(
            "this process has no access to /dev/net/tun, for example because of a container or a \
             device policy",
            "allow the device 10:200 (`--device /dev/net/tun`, or `DeviceAllow=/dev/net/tun rw`)",
        ),
        Some(Errno::ACCESS) => Outcome::warning(
            "this user may not open /dev/net/tun",
            "run the doctor as root; Debian's default mode is 0666",
        ),
        _ => Outcome::failed(
            format!("/dev/net/tun cannot be opened: {error}"),
            "check `dmesg` for the reason",
        ),
    }
}

/// The reason why programs on this machine ask no DNS server, if there is one.
#[must_use]
pub fn dns_obstacle() -> Option<Trouble> {
    judge_hosts(&hosts_line(
        &fs::read_to_string("/etc/nsswitch.conf").ok()?,
    )?)
}

fn hosts_line(text: &str) -> Option<String> {
    let line = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("hosts:"))?;
    Some(line.split('#').next().unwrap_or_default().trim().to_owned())
}

fn judge_hosts(hosts_line: &str) -> Option<Trouble> {
    let asks_dns = hosts_line
        .split_whitespace()
        .any(|source| matches!(source, "dns" | "resolve"));
    (!asks_dns).then(|| Trouble {
        reason: "/etc/nsswitch.conf does not use DNS for hosts".to_owned(),
        to_do: "add `dns` (or `resolve`, with systemd-resolved) to its `hosts:` line".to_owned(),
    })
}

/// Headings with their texts: the system, its network settings, and the service and log of the node
/// in `network`. The texts contain addresses and host names.
#[must_use]
pub fn describe_system(network: &str) -> Vec<(&'static str, String)> {
    let unit = systemd::unit(network);
    let properties = "--property=ActiveState,SubState,Result,NRestarts,ExecStart";
    let journal = [
        "--unit",
        &unit,
        "--lines",
        JOURNAL_LINES,
        "--no-pager",
        "--output=short-iso",
        "--no-hostname",
    ];

    vec![
        ("system", system()),
        ("unit", output_of("systemctl", &["show", properties, &unit])),
        ("addresses", output_of("ip", &["address"])),
        (
            "routes",
            in_both_families(&["route", "show", "table", "all"]),
        ),
        ("rules", in_both_families(&["rule"])),
        ("firewall", output_of("nft", &["list", "ruleset"])),
        ("journal", output_of("journalctl", &journal)),
    ]
}

fn system() -> String {
    let os = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = os
        .lines()
        .find(|line| line.starts_with("PRETTY_NAME="))
        .unwrap_or("no /etc/os-release");
    format!(
        "{}{name}",
        output_of("uname", &["--kernel-name", "--kernel-release", "--machine"])
    )
}

/// The output of `ip` for IPv4, and then for IPv6.
fn in_both_families(arguments: &[&str]) -> String {
    output_of("ip", arguments) + &output_of("ip", &[&["-6"], arguments].concat())
}

/// The output of a program, or its error.
fn output_of(program: &str, arguments: &[&str]) -> String {
    subprocess::run(program, arguments).unwrap_or_else(|why| format!("{why}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_obstacle_has_a_remedy() {
        assert_eq!(judge_tun(None).word(), "ok");
        for (errno, word, cure) in [
            (Errno::NOENT, "failed", "modprobe"),
            (Errno::NODEV, "failed", "kernel"),
            (Errno::PERM, "failed", "DeviceAllow"),
            (Errno::ACCESS, "warning", "root"),
            (Errno::IO, "failed", "dmesg"),
        ] {
            let outcome = judge_tun(Some(&errno.into()));
            assert_eq!(outcome.word(), word, "{errno:?}");
            assert!(outcome.to_do().unwrap().contains(cure), "{outcome:?}");
        }
    }

    #[test]
    fn the_hosts_line_is_found_without_its_comment() {
        let text = "passwd: files\n hosts:  files dns # as usual\n";
        assert_eq!(hosts_line(text).as_deref(), Some("files dns"));
        assert_eq!(hosts_line("passwd: files\n"), None);
    }

    #[test]
    fn a_hosts_line_without_dns_is_an_obstacle() {
        assert_eq!(judge_hosts("files resolve [!UNAVAIL=return] dns"), None);
        assert!(
            judge_hosts("files myhostname")
                .unwrap()
                .reason
                .contains("nsswitch")
        );
    }
}
