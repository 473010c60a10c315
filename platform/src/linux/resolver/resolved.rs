//! systemd-resolved: routes queries for our zones to the mesh interface, and queries for all names
//! while an exit is in use.
//!
//! Nothing needs to be undone after a kill -9: systemd-resolved drops the settings with the link,
//! and the TUN disappears with our process.
//!
//! Our search domain must come first, but systemd-resolved lists its links' domains in random order,
//! and has no setting for that. We therefore move our domain to the front of its file.

use std::net::IpAddr;

use anyhow::{Context, Result};
use serde::Serialize;
use zbus::fdo::Error::UnknownMethod;
use zbus::{DynamicType, OwnedObjectPath};

use super::bus::{Bus, Object, Properties};
use super::system::System;
use super::{file, search};
use crate::host::{ResolverPlan, Zone};

const MANAGER: Object = Object {
    service: "org.freedesktop.resolve1",
    path: "/org/freedesktop/resolve1",
    interface: "org.freedesktop.resolve1.Manager",
    unit: "systemd-resolved",
};
/// The interface of a link's object.
const LINK: &str = "org.freedesktop.resolve1.Link";
/// The interface that every D-Bus service implements.
const PEER: Object = Object {
    interface: "org.freedesktop.DBus.Peer",
    ..MANAGER
};
/// The resolv.conf that systemd-resolved generates, relative to the host's root.
const STUB_FILE: &str = "run/systemd/resolve/stub-resolv.conf";
/// The error if the link has already disappeared.
const NO_SUCH_LINK: &str = "org.freedesktop.resolve1.NoSuchLink";
/// Address families, with the kernel's numbers.
const AF_INET: i32 = 2;
const AF_INET6: i32 = 10;

/// Features to turn off on our link, whatever the host's global settings are: our zones are not
/// signed, our server has no TLS, and LLMNR and multicast DNS queries must not reach the mesh.
const SWITCHED_OFF: [&str; 4] = [
    "SetLinkDNSSEC",
    "SetLinkDNSOverTLS",
    "SetLinkLLMNR",
    "SetLinkMulticastDNS",
];

/// Whether systemd-resolved is running, or is started by the call.
pub(super) async fn answers(bus: &Bus) -> bool {
    bus.call(&PEER, "Ping", &()).await.is_ok()
}

/// Returns whether the plan has yielded the other names to DNS over TLS.
pub(super) async fn apply(bus: &Bus, wanted: &ResolverPlan) -> Result<bool> {
    let plan = &without_downgrade(bus, wanted).await?;
    let index = index(plan);
    // Set the zones before the servers: systemd-resolved would send every query to a link that has
    // servers but no zones.
    bus.call(&MANAGER, "SetLinkDomains", &(index, domains(plan)))
        .await?;
    set_if_known(bus, "SetLinkDefaultRoute", &(index, plan.is_everything)).await?;
    for method in SWITCHED_OFF {
        set_if_known(bus, method, &(index, "no")).await?;
    }
    // Not SetLinkDNSEx: the port is always 53, and every version supports this method.
    let servers: Vec<(i32, Vec<u8>)> = plan.servers.iter().map(bytes).collect();
    bus.call(&MANAGER, "SetLinkDNS", &(index, servers)).await?;
    // The cache may contain negative responses of other servers for our names.
    let _entries_expire_anyway = bus.call(&MANAGER, "FlushCaches", &()).await;
    Ok(plan != wanted)
}

/// Whether the link still has everything that [`apply`] has set. Servers and domains that the owner
/// has added may stay.
pub(super) async fn has_settings(bus: &Bus, plan: &ResolverPlan) -> Result<bool> {
    let plan = &without_downgrade(bus, plan).await?;
    let mut link = link_properties(bus, index(plan)).await?;
    let servers: Vec<(i32, Vec<u8>)> = link.remove("DNS").context("no servers")?.try_into()?;
    let listed: Vec<(String, bool)> = link.remove("Domains").context("no domains")?.try_into()?;
    let is_listed = |(domain, _): &(&str, bool)| listed.iter().any(|(other, _)| other == domain);

    // Old versions lack these properties.
    let is_default: Option<bool> = link
        .remove("DefaultRoute")
        .and_then(|value| value.try_into().ok());
    let modes = SWITCHED_OFF
        .iter()
        .filter_map(|method| link.remove(method.trim_start_matches("SetLink")));
    let modes: Vec<String> = modes.filter_map(|mode| mode.try_into().ok()).collect();

    let has_servers = plan
        .servers
        .iter()
        .all(|server| servers.contains(&bytes(server)));
    Ok(has_servers
        && domains(plan).iter().all(is_listed)
        && is_default.is_none_or(|is_default| is_default == plan.is_everything)
        && modes.iter().all(|mode| mode == "no"))
}

/// The plan without the other names, if it yields to DNS over TLS and the host uses that.
async fn without_downgrade(bus: &Bus, plan: &ResolverPlan) -> Result<ResolverPlan> {
    let yields = plan.is_everything && plan.yields_to_tls && uses_tls(bus).await?;
    Ok(ResolverPlan {
        is_everything: plan.is_everything && !yields,
        ..plan.clone()
    })
}

/// Whether DNS over TLS is on, globally or for a link with a server (org.freedesktop.resolve1(5)).
async fn uses_tls(bus: &Bus) -> Result<bool> {
    let is_on = |properties: &mut Properties| {
        let mode = properties.remove("DNSOverTLS").map(String::try_from);
        matches!(mode, Some(Ok(mode)) if mode != "no")
    };
    let mut manager = bus
        .properties(MANAGER.service, MANAGER.path, MANAGER.interface)
        .await?;
    let servers: Vec<(i32, i32, Vec<u8>)> =
        manager.remove("DNS").context("no servers")?.try_into()?;
    let mut uses_tls = is_on(&mut manager);
    // The global servers have the index 0.
    for (index, ..) in servers.into_iter().filter(|(index, ..)| *index != 0) {
        uses_tls |= is_on(&mut link_properties(bus, index).await?);
    }
    Ok(uses_tls)
}

async fn link_properties(bus: &Bus, index: i32) -> Result<Properties> {
    let reply = bus.call(&MANAGER, "GetLink", &(index,)).await?;
    let path: OwnedObjectPath = reply.body().deserialize()?;
    bus.properties(MANAGER.service, &path, LINK).await
}

/// The domains of our link. The flag means that a domain only routes queries, and is not searched.
fn domains(plan: &ResolverPlan) -> Vec<(&str, bool)> {
    // The root zone takes precedence over other links that are used by default only because no link
    // has it.
    let everything = plan.is_everything.then_some(".");
    let zones = plan.zones.iter().map(Zone::as_str).chain(everything);
    let search = plan.search.iter().map(|domain| (domain.as_str(), false));
    zones.map(|zone| (zone, true)).chain(search).collect()
}

pub(super) async fn revert(bus: &Bus, plan: &ResolverPlan) -> Result<()> {
    let Err(failed) = bus.call(&MANAGER, "RevertLink", &(index(plan),)).await else {
        return Ok(());
    };
    let is_gone = matches!(&failed.error, zbus::Error::MethodError(name, ..) if name.as_str() == NO_SUCH_LINK);
    if is_gone { Ok(()) } else { Err(failed.into()) }
}

/// Whether programs search one of the host's own domains before ours, and [`put_ours_first`] would
/// change that.
pub(super) fn is_misordered(host: &System) -> bool {
    host.resolv_conf_target().ends_with(STUB_FILE)
        && host
            .resolv_conf_text()
            .is_some_and(|text| search::with_ours_first(&text) != text)
}

/// Needs no journal, because only the order changes, and systemd-resolved writes the file again
/// after any change.
pub(super) fn put_ours_first(host: &System) -> Result<()> {
    file::edit(&host.root.join(STUB_FILE), |found| {
        Ok(search::with_ours_first(found))
    })
}

/// Calls a method that old versions do not have.
async fn set_if_known(
    bus: &Bus,
    method: &'static str,
    body: &(impl Serialize + DynamicType),
) -> Result<()> {
    let Err(failed) = bus.call(&MANAGER, method, body).await else {
        return Ok(());
    };
    let is_unknown =
        matches!(&failed.error, zbus::Error::FDO(it) if matches!(**it, UnknownMethod(_)));
    if is_unknown {
        Ok(())
    } else {
        Err(failed.into())
    }
}

fn index(plan: &ResolverPlan) -> i32 {
    i32::try_from(plan.index).expect("the kernel's indices are positive 32-bit numbers")
}

fn bytes(server: &IpAddr) -> (i32, Vec<u8>) {
    match server {
        IpAddr::V4(address) => (AF_INET, address.octets().to_vec()),
        IpAddr::V6(address) => (AF_INET6, address.octets().to_vec()),
    }
}
