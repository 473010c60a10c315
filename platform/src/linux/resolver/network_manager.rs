//! NetworkManager with `dns=dnsmasq`: a settings file makes its dnsmasq send us queries for our
//! zones.
//!
//! NetworkManager accepts search domains only for connections that it manages, and dnsmasq waits
//! longer for a silent server than programs do. For short names, we therefore also add our lines to
//! the resolv.conf that NetworkManager writes, as to a bare one.
//!
//! If the file remains after our process has ended, mesh names fail to resolve and all others still
//! work.
//!
//! NetworkManager also knows which interfaces are metered.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use zbus::wire::{OwnedObjectPath, OwnedVariant};

use super::bus::{Bus, Object};
use super::error::file_error;
use super::file;
use super::journal::{JOURNAL, Undo};
use super::system::System;
use crate::durable;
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

const DEVICE: &str = "org.freedesktop.NetworkManager.Device";
/// `NM_METERED_YES` and `NM_METERED_GUESS_YES`.
const METERED: [u32; 2] = [1, 3];

/// The names of the interfaces that NetworkManager reports as metered; none if it does not run.
pub(crate) async fn metered_interfaces(host: &System) -> Result<Vec<String>> {
    if !host.root.join("run/NetworkManager").exists() {
        return Ok(vec![]);
    }
    let bus = Bus::connect(host).await?;
    if !bus.has_owner(MANAGER.service).await {
        return Ok(vec![]);
    }

    let answer = bus.call(&MANAGER, "GetDevices", &()).await?;
    let mut names = vec![];
    for device in answer.body().deserialize::<Vec<OwnedObjectPath>>()? {
        let mut properties = bus
            .properties(MANAGER.service, device.as_str(), DEVICE)
            .await?;
        let metered = properties.remove("Metered").map(u32::try_from);
        if metered.transpose()?.is_some_and(|it| METERED.contains(&it)) {
            // A modem's own name is that of its control port.
            let name = properties.remove("IpInterface").map(String::try_from);
            names.extend(name.transpose()?);
        }
    }
    Ok(names)
}

/// Whether NetworkManager is running and resolves names with dnsmasq.
pub(super) async fn has_dnsmasq(bus: &Bus) -> bool {
    if !bus.has_owner(MANAGER.service).await {
        return false;
    }
    let Ok(answer) = bus
        .call(&DNS_PROPERTIES, "Get", &(DNS_MANAGER, "Mode"))
        .await
    else {
        return false;
    };
    let mode = answer.body().deserialize::<OwnedVariant>();
    mode.is_ok_and(|mode| String::try_from(mode).is_ok_and(|mode| mode == "dnsmasq"))
}

pub(super) async fn apply(host: &System, plan: &ResolverPlan, state: &dyn Journal) -> Result<()> {
    JOURNAL.write(
        state,
        &Undo::Dnsmasq {
            interface: plan.interface.clone(),
        },
    )?;
    // A reload makes NetworkManager write resolv.conf. If two networks reloaded it to repair their
    // lines, each would remove those of the other forever.
    if !is_installed(host, plan) {
        let path = path(host, &plan.interface);
        // dnsmasq must never read half a file: it refuses to start if a line is cut short.
        durable::install(&path, &settings(plan)).map_err(|error| file_error(&path, &error))?;
        reload(&Bus::connect(host).await?).await?;
    }
    // Full names work without the lines.
    if !needs_lines(plan) {
        file::remove_marked(host, &plan.interface)?;
    } else if let Err(error) = file::add_marked(host, plan) {
        tracing::warn!("short names do not work on this machine: {error}");
    }
    Ok(())
}

/// Whether dnsmasq has the settings of `plan`.
pub(super) fn is_installed(host: &System, plan: &ResolverPlan) -> bool {
    fs::read_to_string(path(host, &plan.interface)).is_ok_and(|text| text == settings(plan))
}

/// Whether `plan` needs our lines in resolv.conf. dnsmasq alone cannot prefer our server to those
/// of the connections.
pub(super) fn needs_lines(plan: &ResolverPlan) -> bool {
    plan.search.is_some() || plan.is_everything
}

pub(super) async fn undo(host: &System, interface: &str) -> Result<()> {
    file::remove_marked(host, interface)?;
    let path = path(host, interface);
    durable::remove_leftovers(&path);
    // On a read-only file system, the kernel returns an error even if the file does not exist.
    if let Err(error) = fs::remove_file(&path)
        && fs::symlink_metadata(&path).is_ok()
    {
        return Err(file_error(&path, &error));
    }
    // If the bus or NetworkManager is not running, no dnsmasq has read the file.
    let Ok(bus) = Bus::connect(host).await else {
        return Ok(());
    };
    if bus.has_owner(MANAGER.service).await {
        reload(&bus).await
    } else {
        Ok(())
    }
}

async fn reload(bus: &Bus) -> Result<()> {
    Ok(bus
        .call(&MANAGER, "Reload", &(RELOAD_DNS_FULL,))
        .await
        .map(drop)?)
}

fn settings(plan: &ResolverPlan) -> String {
    let interface = &plan.interface;
    let mut text =
        format!("# Names of the mesh on {interface}, written by hopmesh; removed when it stops.\n");

    for zone in &plan.zones {
        text.extend(
            plan.servers
                .iter()
                .map(|server| format!("server=/{zone}/{server}\n")),
        );
        // dnsmasq may be set up to reject private addresses in responses (DNS rebinding
        // protection). Allow them for our zones.
        text += &format!("rebind-domain-ok=/{zone}/\n");
    }

    // Added to the servers of other links, which are unreachable while an exit is in use. dnsmasq
    // prefers servers that respond.
    if plan.is_everything {
        text.extend(
            plan.servers
                .iter()
                .map(|server| format!("server={server}\n")),
        );
    }
    text
}

/// Our settings file for an interface.
pub(super) fn path(host: &System, interface: &str) -> PathBuf {
    host.root.join(format!(
        "etc/NetworkManager/dnsmasq.d/hopmesh-{interface}.conf"
    ))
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
            zones: vec![
                Zone::new("home.internal").unwrap(),
                Zone::new("77.10.in-addr.arpa").unwrap(),
            ],
            is_everything: false,
            yields_to_tls: false,
            search: None,
        };
        let all = settings(&ResolverPlan {
            is_everything: true,
            ..plan.clone()
        });
        assert!(
            all.ends_with("/\nserver=127.0.0.77\nserver=fd77::1\n"),
            "{all}"
        );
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
