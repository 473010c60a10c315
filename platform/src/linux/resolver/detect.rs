//! Detects how this host resolves names, and reasons not to change its DNS settings.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use super::bus::Bus;
use super::system::System;
use super::{network_manager, resolved};

/// The addresses of systemd-resolved's stub listener.
const STUBS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53)),
    IpAddr::V4(Ipv4Addr::new(127, 0, 0, 54)),
];
/// Targets of the /etc/resolv.conf link if systemd-resolved should be used. It may not be running.
const STUB_FILES: [&str; 2] = [
    "systemd/resolve/stub-resolv.conf",
    "lib/systemd/resolv.conf",
];
/// The target if programs bypass systemd-resolved.
const UPLINK_FILE: &str = "systemd/resolve/resolv.conf";
/// Identifies both implementations of `resolvconf`: Debian's in the target of the link, openresolv
/// in the file.
const RESOLVCONF: &str = "resolvconf";

/// Words in the comments of a generated resolv.conf, and the program that writes them.
/// NetworkManager, dhcpcd and ConnMan are not listed: they write the file only when a connection
/// changes and never revert an edit, so we add our lines again afterwards. The words of
/// systemd-resolved in a regular file only show that it is a copy.
const WRITERS: [(&str, &str); 3] = [
    ("resolvconf", "resolvconf"),
    ("netconfig", "netconfig"),
    ("wsl", "WSL"),
];

/// How a host resolves names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResolverKind {
    /// systemd-resolved.
    Resolved,
    /// NetworkManager's dnsmasq.
    NetworkManager,
    /// The C library, with a resolv.conf that `resolvconf` writes.
    Resolvconf,
    /// The C library, with a resolv.conf that a DHCP client or no program manages.
    File,
    /// The host uses a method that we do not change.
    Nothing(Obstacle),
}

/// Why a host's DNS settings are not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// systemd-resolved should resolve names, but does not respond.
    #[error(
        "/etc/resolv.conf refers to systemd-resolved, which does not respond: run \
         `systemctl start systemd-resolved`"
    )]
    ResolvedSilent,
    /// systemd-resolved is running, but programs do not use it.
    #[error(
        "/etc/resolv.conf bypasses systemd-resolved: run \
         `ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf`"
    )]
    ResolvedBypassed,
    /// The program with this name manages the file.
    #[error("/etc/resolv.conf is managed by {0}: install systemd-resolved")]
    Managed(&'static str),
    /// The file is a link to this unknown target.
    #[error("/etc/resolv.conf links to {}, which hopmesh does not support: install systemd-resolved", .0.display())]
    Link(PathBuf),
    /// The file does not exist.
    #[error(
        "there is no /etc/resolv.conf: create it with your network's DNS server, or install \
         systemd-resolved"
    )]
    Missing,
}

/// Detects how `host` resolves names.
pub(super) async fn detect(host: &System) -> ResolverKind {
    let link = fs::read_link(host.resolv_conf()).ok();
    let leads_to = |place: &str| {
        link.as_ref()
            .is_some_and(|link| link.to_string_lossy().contains(place))
    };
    let servers = host.servers();
    let bus = Bus::connect(host).await.ok();

    let to_stub = STUB_FILES.into_iter().any(leads_to) || lists_stub(host);
    if to_stub || leads_to(UPLINK_FILE) {
        let answers = if let Some(bus) = &bus {
            resolved::answers(bus).await
        } else {
            false
        };
        // A container may have a copy of its host's file, and another server may use the address.
        // If systemd-resolved runs here, it would read our server from the file, and send our
        // queries back to us.
        let is_elsewhere = link.is_none() && !host.root.join("run").join(UPLINK_FILE).exists();
        match answers {
            true if to_stub || host.has_nss_resolve() => return ResolverKind::Resolved,
            true => return ResolverKind::Nothing(Obstacle::ResolvedBypassed),
            false if is_elsewhere => {}
            false => return ResolverKind::Nothing(Obstacle::ResolvedSilent),
        }
    }

    if let Some(bus) = &bus
        && servers.iter().any(IpAddr::is_loopback)
        && network_manager::has_dnsmasq(bus).await
    {
        return ResolverKind::NetworkManager;
    }

    let Some(text) = host.resolv_conf_text() else {
        return ResolverKind::Nothing(link.map_or(Obstacle::Missing, Obstacle::Link));
    };
    let writer = writer(&text);
    if host.resolvconf().is_some() && (leads_to(RESOLVCONF) || writer == Some(RESOLVCONF)) {
        return ResolverKind::Resolvconf;
    }

    match (writer, link) {
        (Some(by), _) => ResolverKind::Nothing(Obstacle::Managed(by)),
        (None, Some(target)) if host.plain_file() == host.resolv_conf() => {
            ResolverKind::Nothing(Obstacle::Link(target))
        }
        (None, _) => ResolverKind::File,
    }
}

/// Whether resolv.conf lists an address of systemd-resolved.
pub(super) fn lists_stub(host: &System) -> bool {
    host.servers().iter().any(|server| STUBS.contains(server))
}

/// The program that a comment in the file names as its manager.
fn writer(text: &[u8]) -> Option<&'static str> {
    let text = String::from_utf8_lossy(text).to_ascii_lowercase();
    let is_notice = |line: &str| {
        line.contains("generated") || line.contains("managed") || line.contains("dynamic")
    };
    let claims = |line: &&str| line.starts_with(['#', ';']) && is_notice(line);
    let claim = |line: &str| WRITERS.into_iter().find(|(word, _)| line.contains(word));
    text.lines()
        .filter(claims)
        .find_map(claim)
        .map(|(_, writer)| writer)
}

#[cfg(test)]
mod tests;
