//! The parts of `hopmesh doctor` and `hopmesh bug-report` that depend on the system.
//!
//! **Must never** change anything, or send anything to other machines.

use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;

use ipnet::IpNet;

use crate::outcome::{Outcome, Trouble};
use crate::{process, service, subprocess};

/// The port of the sockets that look up routes. They send nothing.
const DISCARD_PORT: u16 = 9;
/// An address that only a default route contains (RFC 5737).
const FAR_AWAY: [u8; 4] = [203, 0, 113, 1];

/// The headings and commands of a bug report.
#[cfg(target_os = "macos")]
const REPORTS: [(&str, &[&str]); 3] = [
    ("addresses", &["ifconfig"]),
    ("routes", &["netstat", "-rn"]),
    ("resolver", &["scutil", "--dns"]),
];
#[cfg(windows)]
const REPORTS: [(&str, &[&str]); 3] = [
    ("addresses", &["ipconfig", "/all"]),
    ("routes", &["route", "print"]),
    ("resolver", &["netsh", "namespace", "show", "policy"]),
];

/// Remedies that name the programs of this system.
pub mod advice {
    const IS_WINDOWS: bool = cfg!(windows);

    /// Corrects the clock.
    pub const SET_CLOCK: &str =
        "let the system set the time automatically, in the settings for date and time";
    /// Keeps the clock synchronised.
    pub const SYNCHRONISE_CLOCK: &str = SET_CLOCK;
    /// Finds out why the resolver does not ask the daemon.
    pub const INSTALL_RESOLVER: &str = if IS_WINDOWS {
        "check with `netsh namespace show effectivepolicy` whether a group policy overrides our \
         rules"
    } else {
        "check with `scutil --dns` whether another VPN or a profile overrides the files in \
         /etc/resolver"
    };
    /// Why the host does not redirect a port.
    pub const NO_REDIRECT: &str = "this system cannot redirect ports: use --userspace,";
    /// Finds the cause of an I/O error.
    pub const CHECK_DISK: &str = if IS_WINDOWS {
        "run `chkdsk`: the disk may be damaged"
    } else {
        "run `diskutil verifyVolume /`: the disk may be damaged"
    };

    /// The command that sets the MTU of `interface`, in bytes.
    #[must_use]
    pub fn set_mtu(interface: &str, mtu: u32) -> String {
        if IS_WINDOWS {
            return format!("netsh interface ipv4 set subinterface {interface} mtu={mtu}");
        }
        format!("ifconfig {interface} mtu {mtu}")
    }

    /// The command that lists the processes that use a TCP or UDP port.
    #[must_use]
    pub fn list_port_users(port: u16) -> String {
        if IS_WINDOWS {
            format!("netstat -ano | findstr :{port}")
        } else {
            format!("lsof -nP -i :{port}")
        }
    }
}

/// Checks that TUN interfaces can be created.
#[must_use]
pub fn check_tun() -> Outcome {
    if cfg!(target_os = "macos") {
        return Outcome::ok("macOS has utun interfaces");
    }
    let Ok(library) = std::env::current_exe().map(|own| own.with_file_name("wintun.dll")) else {
        return Outcome::skipped("cannot find the folder of this program");
    };
    if library.is_file() {
        return Outcome::ok(format!("{} exists", library.display()));
    }
    Outcome::warning(
        format!("there is no {}", library.display()),
        "copy it there from the download on wintun.net, or use `hopmesh up --userspace`",
    )
}

/// Only Linux has capabilities.
#[must_use]
pub fn check_capabilities(_pid: Option<u32>) -> Outcome {
    Outcome::ok("this system has none")
}

/// Checks that the network's ranges (`ours`) are routed to `interface`.
#[must_use]
pub fn check_routes(ours: &[IpNet], interface: &str) -> Outcome {
    let check = |range: &IpNet| {
        // Without an address of this family, the node has reported the reason already.
        let other = interface_to(range.hosts().nth(1)?).filter(|found| found != interface)?;
        Some(Outcome::failed(
            format!("packets for {range} leave through {other} instead of {interface}"),
            "stop the VPN that has this route, or restart the daemon",
        ))
    };
    let found = ours.iter().filter_map(check).collect();
    Outcome::worst(found, || {
        Outcome::ok("no other interface gets the packets for the network's ranges")
    })
}

/// The interface of the default route, if there is one.
#[must_use]
pub fn default_interface() -> Option<String> {
    interface_to(FAR_AWAY.into())
}

/// The interface with the source address that the system chooses for `destination`.
fn interface_to(destination: IpAddr) -> Option<String> {
    let socket = UdpSocket::bind(if destination.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })
    .ok()?;
    socket.connect((destination, DISCARD_PORT)).ok()?;
    let source = socket.local_addr().ok()?.ip();
    let mut addresses = if_addrs::get_if_addrs().ok()?.into_iter();
    addresses
        .find(|address| address.ip() == source)
        .map(|address| address.name)
}

/// Always `None`: programs on this system always ask DNS servers.
#[must_use]
pub fn dns_obstacle() -> Option<Trouble> {
    None
}

/// Always false, because it is unknown. The comparison of versions notices an upgrade.
#[must_use]
pub fn is_replaced(_pid: u32) -> bool {
    false
}

/// Always `None`: `hopmesh up` installs the service for its own daemon.
#[must_use]
pub fn service_program(_network: &str) -> Option<PathBuf> {
    None
}

/// Headings with their texts: the system, its network settings, and the service of the node in
/// `network`. The texts contain addresses and host names.
#[must_use]
pub fn describe_system(network: &str) -> Vec<(&'static str, String)> {
    let system = format!("{} {}\n", process::system_name(), std::env::consts::ARCH);
    let service = format!(
        "starts at boot: {}\nrunning: {}\nlog: {}\n",
        service::is_enabled(network),
        service::is_active(network),
        service::show_log(network)
    );
    let reports = REPORTS.map(|(heading, command)| {
        (
            heading,
            subprocess::run(command[0], &command[1..]).unwrap_or_else(|why| format!("{why}\n")),
        )
    });
    [("system", system), ("unit", service)]
        .into_iter()
        .chain(reports)
        .collect()
}
