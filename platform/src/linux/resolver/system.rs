//! Paths of the host's resolver settings, below the real root or that of a test.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::{search, text};
use crate::host::Zone;

/// The paths of `resolvconf` on Debian, Arch and Alpine.
const RESOLVCONF: [&str; 4] = [
    "usr/sbin/resolvconf",
    "sbin/resolvconf",
    "usr/bin/resolvconf",
    "bin/resolvconf",
];
/// Targets of the resolv.conf link that may be edited like a plain file.
const PLAIN_TARGETS: [&str; 2] = ["run/NetworkManager/resolv.conf", "run/connman/resolv.conf"];
/// The files in which local stub resolvers list their servers, in the format of resolv.conf.
const UPSTREAM_LISTS: [&str; 2] = [
    "run/systemd/resolve/resolv.conf",
    "run/NetworkManager/no-stub-resolv.conf",
];
/// The addresses of these stub resolvers.
const STUBS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53)),
    IpAddr::V4(Ipv4Addr::LOCALHOST),
];

/// A host: the root of its file system, and its system bus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct System {
    /// The directory that stands for `/`.
    pub root: PathBuf,
    /// The D-Bus address of the system bus.
    pub bus: String,
}

impl Default for System {
    /// This machine.
    fn default() -> Self {
        Self {
            root: "/".into(),
            bus: "unix:path=/run/dbus/system_bus_socket".into(),
        }
    }
}

impl System {
    pub(super) fn resolv_conf(&self) -> PathBuf {
        self.root.join("etc/resolv.conf")
    }

    /// The file that the C library reads: resolv.conf, or the target of its link.
    pub(super) fn resolv_conf_target(&self) -> PathBuf {
        let path = self.resolv_conf();
        let Ok(target) = fs::read_link(&path) else {
            return path;
        };
        // Absolute links are relative to the host's root, which is not `/` in tests.
        match target.strip_prefix("/") {
            Ok(inside) => self.root.join(inside),
            Err(_) => self.root.join("etc").join(target),
        }
    }

    /// The file to edit as a plain one: resolv.conf, or the copy of NetworkManager or ConnMan if it
    /// links to that.
    pub(super) fn plain_file(&self) -> PathBuf {
        let target = self.resolv_conf_target();
        if PLAIN_TARGETS.iter().any(|plain| target.ends_with(plain)) {
            target
        } else {
            self.resolv_conf()
        }
    }

    /// The content of resolv.conf as the C library reads it. Returns `None` if the file or the
    /// target of its link does not exist.
    pub(super) fn resolv_conf_text(&self) -> Option<Vec<u8>> {
        fs::read(self.resolv_conf_target()).ok()
    }

    /// The search list in resolv.conf, in order.
    pub(super) fn search_list(&self) -> Vec<String> {
        self.resolv_conf_text()
            .and_then(|text| search::domains(&text))
            .unwrap_or_default()
    }

    /// The domain of the host's name. The C library searches it if resolv.conf has no list.
    pub(super) fn implied_domain(&self) -> Option<String> {
        let name = fs::read_to_string(self.root.join("proc/sys/kernel/hostname")).ok()?;
        let (_, domain) = name.trim().split_once('.')?;
        Zone::new(domain.trim_end_matches('.')).map(|domain| domain.to_string())
    }

    /// Where the C library sends its queries, in order.
    pub(super) fn socket_addresses(&self) -> Vec<SocketAddr> {
        self.resolv_conf_text()
            .map_or(vec![], |text| text::socket_addresses(&text))
    }

    /// The servers that the C library uses, in order, except link-local ones.
    pub(super) fn servers(&self) -> Vec<IpAddr> {
        self.resolv_conf_text()
            .map_or(vec![], |text| text::servers(&text).collect())
    }

    /// The servers that the C library uses, and those behind systemd-resolved and NetworkManager's
    /// dnsmasq.
    pub(in crate::linux) fn all_servers(&self) -> Vec<IpAddr> {
        self.all_texts()
            .flat_map(|text| text::servers(&text).collect::<Vec<_>>())
            .collect()
    }

    /// The servers behind the stub resolver that programs use. `None` if they use none that lists
    /// its servers.
    pub(super) fn servers_behind_stub(&self) -> Option<Vec<SocketAddr>> {
        let servers = self.servers();
        let mut stubs = STUBS.iter().zip(UPSTREAM_LISTS);
        let (_, list) = stubs.find(|(stub, _)| servers.contains(stub))?;
        Some(text::socket_addresses(
            &fs::read(self.root.join(list)).ok()?,
        ))
    }

    /// The domains that the host appends to short names, in lower case and without a final dot.
    pub(in crate::linux) fn search_domains(&self) -> Vec<String> {
        self.all_texts()
            .flat_map(|text| text::search_domains(&text))
            .collect()
    }

    fn all_texts(&self) -> impl Iterator<Item = Vec<u8>> {
        let behind_stubs = UPSTREAM_LISTS
            .iter()
            .filter_map(|path| fs::read(self.root.join(path)).ok());
        self.resolv_conf_text().into_iter().chain(behind_stubs)
    }

    /// Whether the C library queries systemd-resolved directly, through its NSS module.
    pub(super) fn has_nss_resolve(&self) -> bool {
        let switch = fs::read_to_string(self.root.join("etc/nsswitch.conf")).unwrap_or_default();
        let hosts = switch
            .lines()
            .find_map(|line| line.trim_start().strip_prefix("hosts:"));
        hosts.is_some_and(|sources| {
            sources
                .split_ascii_whitespace()
                .any(|source| source == "resolve")
        })
    }

    /// The program `resolvconf`, unless it is a link to systemd's `resolvectl`.
    pub(super) fn resolvconf(&self) -> Option<PathBuf> {
        let is_resolvectl = |path: &Path| {
            fs::read_link(path)
                .is_ok_and(|target| target.file_name().is_some_and(|name| name == "resolvectl"))
        };
        let found = RESOLVCONF
            .iter()
            .map(|path| self.root.join(path))
            .find(|path| path.exists());
        found.filter(|path| !is_resolvectl(path))
    }
}
