//! The kernel's switches for IPv4 forwarding, IPv6 forwarding and packet marks. They apply to the
//! network namespace.
//!
//! The forwarding switches also change others (`ip-sysctl.rst` in the kernel's documentation):
//! those of each interface, and whether ICMP redirects are accepted. We restore these too. A
//! machine that forwards IPv6 ignores router advertisements by default, and would lose its own
//! default route. We therefore enable them explicitly on each interface that accepted them before.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Error, Result, anyhow};
use ipnet::IpNet;
use problem::Loss;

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

/// Whether an interface accepts only packets whose replies would leave through it (`rp_filter`, RFC
/// 3704).
pub(in crate::linux) fn is_strict() -> bool {
    with_one(IPV4_INTERFACES, "rp_filter").next().is_some()
}

/// Whether an interface accepts only packets to whose source it has a route: `rp_filter` in either
/// mode.
pub(in crate::linux) fn checks_sources() -> bool {
    let mut files = files_of(IPV4_INTERFACES, "rp_filter");
    files.any(|path| read(&path).is_ok_and(|value| value != "0"))
}

/// A kernel switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
        self == if prefix.addr().is_ipv4() {
            Self::V4
        } else {
            Self::V6
        }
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

    /// The files that [`Switch::turn_on`] changes, and their current values. The switch itself is
    /// the last. It is restored first, because changing it also changes the others.
    pub(super) fn changes(self) -> Result<Vec<(String, String)>> {
        let change = |path: PathBuf| Ok((path.display().to_string(), read(&path)?));
        let mut changes: Vec<PathBuf> = match self {
            Self::V4 => with_one(IPV4_INTERFACES, "forwarding")
                .chain([IPV4_REDIRECTS.into()])
                .collect(),
            Self::V6 => with_one(IPV6_INTERFACES, "forwarding")
                .chain(accept_ra_files())
                .collect(),
            Self::Marks => vec![],
        };
        changes.push(self.path().into());
        changes.into_iter().map(change).collect()
    }

    /// Whether the switch is off, and we may change that.
    pub(super) fn can_turn_on(self) -> bool {
        self.is_on().is_ok_and(|is_on| !is_on)
            && File::options().write(true).open(self.path()).is_ok()
    }

    /// Turns the switch on if it is off, and restores the settings of single interfaces that depend
    /// on it. Unless the switch `is_ours`, these belong to other programs, except for those of the
    /// interface `mesh`. Returns whether anything has changed.
    pub(super) fn hold(self, mesh: &str, is_ours: bool) -> Result<bool> {
        let was_off = !self.is_on()?;
        if was_off {
            self.turn_on()?;
        }
        let (mut files, value): (Vec<PathBuf>, _) = match self {
            Self::V4 if is_ours => (files_of(IPV4_INTERFACES, "forwarding").collect(), "1"),
            Self::V4 => (
                vec![Path::new(IPV4_INTERFACES).join(mesh).join("forwarding")],
                "1",
            ),
            Self::V6 if is_ours => (accept_ra_files().collect(), "2"),
            Self::V6 | Self::Marks => return Ok(was_off),
        };
        files.retain(|path| read(path).is_ok_and(|found| found != value));
        files.iter().try_for_each(|path| set(path, value))?;
        Ok(was_off || !files.is_empty())
    }

    /// What does not work while the switch is off.
    pub(super) fn loss(self) -> Loss {
        match self {
            Self::V4 => Loss::Ipv4Forwarding,
            Self::V6 => Loss::Ipv6Forwarding,
            Self::Marks => Loss::Marks,
        }
    }

    fn turn_on(self) -> Result<()> {
        // Change no other setting for a switch that is read-only.
        let path = Path::new(self.path());
        File::options()
            .write(true)
            .open(path)
            .map_err(|error| refusal(path, "1", &error))?;
        if self == Self::V6 {
            accept_ra_files().try_for_each(|path| set(&path, "2"))?;
        }
        set(path, "1")
    }
}

/// The files for interfaces that accept router advertisements only while they do not forward.
fn accept_ra_files() -> impl Iterator<Item = PathBuf> {
    with_one(IPV6_INTERFACES, "accept_ra")
}

/// The files with this name, for all interfaces where their value is 1.
fn with_one(interfaces: &str, name: &'static str) -> impl Iterator<Item = PathBuf> {
    files_of(interfaces, name).filter(|path| read(path).is_ok_and(|value| value == "1"))
}

/// The files with this name, for all interfaces.
fn files_of(interfaces: &str, name: &'static str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(interfaces).into_iter().flatten();
    entries.filter_map(move |entry| Some(entry.ok()?.path().join(name)))
}

fn read(path: &Path) -> Result<String> {
    let unreadable = |error: io::Error| {
        anyhow!(
            "cannot read {}: {error}; check that the kernel supports it, and mount /proc",
            path.display()
        )
    };
    Ok(fs::read_to_string(path)
        .map_err(unreadable)?
        .trim_end()
        .to_owned())
}

/// Sets a switch. Ignores switches of interfaces that no longer exist, and read-only ones that have
/// this value.
pub(super) fn set(path: &Path, value: &str) -> Result<()> {
    let Err(error) = fs::write(path, value) else {
        return Ok(());
    };
    let is_harmless =
        error.kind() == io::ErrorKind::NotFound || read(path).is_ok_and(|found| found == value);
    if is_harmless {
        Ok(())
    } else {
        Err(refusal(path, value, &error))
    }
}

fn refusal(path: &Path, value: &str, error: &io::Error) -> Error {
    let name = path
        .strip_prefix("/proc/sys")
        .unwrap_or(path)
        .to_string_lossy()
        .replace('/', ".");
    anyhow!(
        "cannot set {name}: {error}; run `sysctl -w {name}={value}`, or start the container with \
         `--sysctl {name}={value}`"
    )
}
