//! The kernel's switches for IPv4 forwarding, IPv6 forwarding and packet marks. They apply to the network namespace.
//!
//! The forwarding switches also change others (`ip-sysctl.rst` in the kernel's documentation): those of each interface,
//! and whether ICMP redirects are accepted. We restore these too. A machine that forwards IPv6 ignores router
//! advertisements by default, and would lose its own default route. We therefore enable them explicitly on each
//! interface that accepted them before.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Error, Result, anyhow};
use ipnet::IpNet;

const IPV4: &str = "/proc/sys/net/ipv4/ip_forward";
const IPV4_INTERFACES: &str = "/proc/sys/net/ipv4/conf";
const IPV4_REDIRECTS: &str = "/proc/sys/net/ipv4/conf/all/accept_redirects";
const IPV4_MARKS: &str = "/proc/sys/net/ipv4/conf/all/src_valid_mark";
const IPV6: &str = "/proc/sys/net/ipv6/conf/all/forwarding";
const IPV6_INTERFACES: &str = "/proc/sys/net/ipv6/conf";

/// Whether the kernel supports IPv6.
pub(in crate::linux) fn has_ipv6() -> bool {
    Path::new(IPV6).exists()
}

/// Whether an interface accepts only packets whose replies would leave through it (`rp_filter`, RFC 3704).
pub(in crate::linux) fn is_strict() -> bool {
    with_one(IPV4_INTERFACES, "rp_filter").next().is_some()
}

/// A kernel switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Switch {
    /// Forwards IPv4.
    V4,
    /// Forwards IPv6.
    V6,
    /// Considers packet marks when checking the route back to a source address.
    Marks,
}

impl Switch {
    pub(super) const ALL: [Self; 3] = [Self::V4, Self::V6, Self::Marks];

    /// The address family that the switch forwards, as nft names it.
    pub(super) fn family(self) -> Option<&'static str> {
        match self {
            Self::V4 => Some("ipv4"),
            Self::V6 => Some("ipv6"),
            Self::Marks => None,
        }
    }

    pub(super) fn path(self) -> &'static str {
        match self {
            Self::V4 => IPV4,
            Self::V6 => IPV6,
            Self::Marks => IPV4_MARKS,
        }
    }

    /// Whether this switch forwards the packets of a prefix.
    pub(super) fn forwards(self, prefix: &IpNet) -> bool {
        self == if prefix.addr().is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Whether [`Switch::changes`] may list this file.
    pub(super) fn has_file(self, path: &str) -> bool {
        path == self.path()
            || match self {
                Self::V4 => path.starts_with(IPV4_INTERFACES) && path != IPV4_MARKS,
                Self::V6 => path.starts_with(IPV6_INTERFACES),
                Self::Marks => false,
            }
    }

    /// Whether the switch is on.
    pub(super) fn is_on(self) -> Result<bool> {
        Ok(read(Path::new(self.path()))? != "0")
    }

    /// The files that [`Switch::turn_on`] changes, and their current values. The switch itself is the last. It is
    /// restored first, because changing it also changes the others.
    pub(super) fn changes(self) -> Result<Vec<(String, String)>> {
        let change = |path: PathBuf| Ok((path.display().to_string(), read(&path)?));
        let mut changes: Vec<PathBuf> = match self {
            Self::V4 => with_one(IPV4_INTERFACES, "forwarding").chain([IPV4_REDIRECTS.into()]).collect(),
            Self::V6 => with_one(IPV6_INTERFACES, "forwarding").chain(accept_ra_files()).collect(),
            Self::Marks => vec![],
        };
        changes.push(self.path().into());
        changes.into_iter().map(change).collect()
    }

    /// Turns it on.
    pub(super) fn turn_on(self) -> Result<()> {
        if self == Self::V6 {
            accept_ra_files().try_for_each(|path| set(&path, "2"))?;
        }
        set(Path::new(self.path()), "1")
    }
}

/// The files for interfaces that accept router advertisements only while they do not forward.
fn accept_ra_files() -> impl Iterator<Item = PathBuf> {
    with_one(IPV6_INTERFACES, "accept_ra")
}

/// The files with this name, for all interfaces where their value is 1.
fn with_one(interfaces: &str, name: &'static str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(interfaces).into_iter().flatten();
    let files = entries.filter_map(move |entry| Some(entry.ok()?.path().join(name)));
    files.filter(|path| read(path).is_ok_and(|value| value == "1"))
}

fn read(path: &Path) -> Result<String> {
    Ok(fs::read_to_string(path).map_err(|error| failure(path, &error))?.trim_end().to_owned())
}

/// Sets a switch. Ignores switches of interfaces that no longer exist.
pub(super) fn set(path: &Path, value: &str) -> Result<()> {
    match fs::write(path, value) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome.map_err(|error| failure(path, &error)),
    }
}

fn failure(path: &Path, error: &io::Error) -> Error {
    let remedy =
        "if hopmesh runs as a service, its unit must allow this (`hopmesh install` creates one that does)";
    anyhow!("cannot set {}: {error}; {remedy}", path.display())
}
