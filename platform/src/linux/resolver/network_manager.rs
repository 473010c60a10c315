//! NetworkManager with `dns=dnsmasq`: a settings file makes its dnsmasq send us queries for our zones.
//!
//! If the file remains after our process has ended, mesh names fail to resolve and all others still work.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use crate::linux::durable;
use zbus::wire::OwnedVariant;

use super::bus::{Bus, Object};
use super::error::ResolverError;
use super::file::remove_if_there;
use super::journal::{self, Undo};
use super::system::System;
use crate::host::{Journal, ResolverPlan};

const MANAGER: Object = Object {
    service: "org.freedesktop.NetworkManager",
    path: "/org/freedesktop/NetworkManager",
    interface: "org.freedesktop.NetworkManager",
    unit: "NetworkManager",
};
const DNS_PROPERTIES: Object = Object {
    path: "/org/freedesktop/NetworkManager/DnsManager",
    interface: "org.freedesktop.DBus.Properties",
    ..MANAGER
};
const DNS_MANAGER: &str = "org.freedesktop.NetworkManager.DnsManager";
/// `NM_MANAGER_RELOAD_FLAG_DNS_FULL`: restarts dnsmasq, so that it reads its settings files again.
const RELOAD_DNS_FULL: u32 = 4;

/// Whether NetworkManager is running and resolves names with dnsmasq.
pub(super) async fn has_dnsmasq(bus: &Bus) -> bool {
    if !bus.has_owner(MANAGER.service).await {
        return false;
    }
    let Ok(answer) = bus.call(DNS_PROPERTIES, "Get", &(DNS_MANAGER, "Mode")).await else { return false };
    let mode = answer.body().deserialize::<OwnedVariant>();
    mode.is_ok_and(|mode| String::try_from(mode).is_ok_and(|mode| mode == "dnsmasq"))
}

pub(super) async fn apply(
    host: &System,
    plan: &ResolverPlan,
    state: &dyn Journal,
) -> Result<(), ResolverError> {
    journal::write(state, &Undo::Dnsmasq { interface: plan.interface.clone() })?;
    let path = path(host, &plan.interface);
    write(&path, &settings(plan)).map_err(|source| ResolverError::File { path, source })?;
    reload(&Bus::connect(host).await?).await
}

/// Whether our settings file for an interface exists.
pub(super) fn is_configured(host: &System, interface: &str) -> bool {
    path(host, interface).exists()
}

pub(super) async fn undo(host: &System, interface: &str) -> Result<(), ResolverError> {
    let path = path(host, interface);
    durable::remove_leftovers(&path);
    remove_if_there(&path).map_err(|source| ResolverError::File { path, source })?;
    // If the bus or NetworkManager is not running, no dnsmasq has read the file.
    let Ok(bus) = Bus::connect(host).await else { return Ok(()) };
    if bus.has_owner(MANAGER.service).await { reload(&bus).await } else { Ok(()) }
}

async fn reload(bus: &Bus) -> Result<(), ResolverError> {
    bus.call(MANAGER, "Reload", &(RELOAD_DNS_FULL,)).await.map(drop)
}

fn settings(plan: &ResolverPlan) -> String {
    let mut text =
        format!("# Names of the mesh on {}, written by hopmesh; removed when it stops.\n", plan.interface);
    for zone in &plan.zones {
        for server in &plan.servers {
            writeln!(text, "server=/{zone}/{server}").expect("writing to memory does not fail");
        }
        // dnsmasq may be set up to reject private addresses in responses (DNS rebinding protection). Allow them for our
        // zones.
        writeln!(text, "rebind-domain-ok=/{zone}/").expect("writing to memory does not fail");
    }
    // Added to the servers of other links, which are unreachable while an exit is in use. dnsmasq prefers servers that
    // respond.
    for server in plan.servers.iter().filter(|_| plan.is_everything) {
        writeln!(text, "server={server}").expect("writing to memory does not fail");
    }
    text
}

fn path(host: &System, interface: &str) -> PathBuf {
    host.dnsmasq_directory().join(format!("hopmesh-{interface}.conf"))
}

/// dnsmasq must never read half a file: it refuses to start if a line is cut short.
fn write(path: &Path, text: &str) -> io::Result<()> {
    durable::create_directory(path.parent().expect("the file is in dnsmasq's directory"), 0o755)?;
    durable::write(path, text.as_bytes(), durable::PUBLIC)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Zone;

    #[test]
    fn dnsmasq_gets_the_zones_and_no_default_server() {
        let plan = ResolverPlan {
            interface: "hm0".into(),
            index: 7,
            servers: vec!["127.0.0.77".parse().unwrap(), "fd77::1".parse().unwrap()],
            zones: vec![Zone::new("home.internal").unwrap(), Zone::new("77.10.in-addr.arpa").unwrap()],
            is_everything: false,
        };
        let all = settings(&ResolverPlan { is_everything: true, ..plan.clone() });
        assert!(all.ends_with("/\nserver=127.0.0.77\nserver=fd77::1\n"), "{all}");
        let settings = settings(&plan);
        let lines: Vec<&str> = settings.lines().skip(1).collect();
        assert_eq!(
            lines,
            [
                "server=/home.internal/127.0.0.77",
                "server=/home.internal/fd77::1",
                "rebind-domain-ok=/home.internal/",
                "server=/77.10.in-addr.arpa/127.0.0.77",
                "server=/77.10.in-addr.arpa/fd77::1",
                "rebind-domain-ok=/77.10.in-addr.arpa/",
            ]
        );
    }
}
