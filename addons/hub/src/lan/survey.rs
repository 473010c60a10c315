//! Recognises the LANs to which this machine is attached.
//!
//! Many LANs have the same prefix, and DHCP changes the machine's address. So a LAN is known by its
//! prefix together with the hardware address of its router.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use if_addrs::IfAddr;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::limits::{ROUTER_POLL, ROUTER_TIMEOUT};

/// The port of the discard service (RFC 863).
const DISCARD_PORT: u16 = 9;

/// One LAN, wherever and whenever this machine meets it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Site {
    prefix: String,
    mark: Mark,
}

/// The difference between two LANs with the same prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Mark {
    /// The hardware address of the router.
    Router(String),
    /// The interface of a LAN without a router, such as a bridge for containers.
    Interface(String),
}

/// A private address of this machine.
#[derive(Clone, PartialEq)]
struct Attachment {
    interface: String,
    address: IpNet,
    router: Option<Ipv4Addr>,
}

/// The attachments at one moment. The site of one is unknown until its router has answered.
#[derive(Clone, Default)]
pub struct Survey(Vec<(Attachment, Option<Site>)>);

impl Survey {
    /// Looks again. While an attachment stays the same, the failure of its router changes nothing.
    pub async fn renew(&self) -> Self {
        let deadline = Instant::now() + ROUTER_TIMEOUT;
        let mut asked = BTreeSet::new();
        loop {
            let neighbours = read("/proc/net/arp");
            let identify = |one: Attachment| {
                let site = one.site(&neighbours);
                (one, site)
            };
            let mut all = Vec::from_iter(attachments().into_iter().map(identify));

            let unknown = all.iter().filter(|(_, site)| site.is_none());
            let silent = BTreeSet::from_iter(unknown.filter_map(|(one, _)| one.router));
            if silent.is_empty() || Instant::now() >= deadline {
                for (one, site) in all.iter_mut().filter(|(_, site)| site.is_none()) {
                    let earlier = self.0.iter().find(|(earlier, _)| earlier == one);
                    *site = earlier.and_then(|(_, site)| site.clone());
                }
                return Self(all);
            }

            silent.difference(&asked).copied().for_each(resolve);
            asked = silent;
            sleep(ROUTER_POLL).await;
        }
    }

    /// The LANs that are recognised.
    pub fn sites(&self) -> BTreeSet<Site> {
        self.0.iter().filter_map(|(_, site)| site.clone()).collect()
    }

    /// The addresses of this machine in these LANs.
    pub fn addresses_in(&self, sites: &BTreeSet<Site>) -> impl Iterator<Item = IpAddr> {
        let inside = self.0.iter().filter(|(_, site)| is_among(site, sites));
        inside.map(|(one, _)| one.address.addr())
    }

    /// Whether a client is in a LAN that this machine only visits. Linux accepts its packets for
    /// every address of the machine, also for that of a bridge for containers.
    pub fn is_foreign(&self, client: IpAddr, sites: &BTreeSet<Site>) -> bool {
        let around = || self.0.iter().filter(|it| it.0.address.contains(&client));
        around().any(|(one, _)| one.router.is_some())
            && !around().any(|(_, site)| is_among(site, sites))
    }

    /// Whether the machine has left these LANs. Those without a router may travel with it, so they
    /// count only if there are no others.
    pub fn is_away_from(&self, sites: &BTreeSet<Site>) -> bool {
        let mut fixed = sites.clone();
        fixed.retain(|site| matches!(site.mark, Mark::Router(_)));
        let sites = if fixed.is_empty() { sites } else { &fixed };
        self.addresses_in(sites).next().is_none()
    }
}

impl Attachment {
    /// `neighbours` is the kernel's ARP table.
    fn site(&self, neighbours: &str) -> Option<Site> {
        let mark = match self.router {
            Some(router) => Mark::Router(hardware_address(neighbours, &self.interface, router)?),
            None => Mark::Interface(self.interface.clone()),
        };
        let prefix = self.address.trunc().to_string();
        Some(Site { prefix, mark })
    }
}

fn is_among(site: &Option<Site>, sites: &BTreeSet<Site>) -> bool {
    site.as_ref().is_some_and(|site| sites.contains(site))
}

/// The private addresses (RFC 1918, RFC 4193) of all interfaces but tunnels, such as those of
/// Hopmesh.
fn attachments() -> Vec<Attachment> {
    let routes = read("/proc/net/route");
    let attachment = |interface: &if_addrs::Interface| {
        let address = match &interface.addr {
            IfAddr::V4(it) if it.ip.is_private() => IpNet::new(it.ip.into(), it.prefixlen),
            IfAddr::V6(it) if it.ip.is_unique_local() => IpNet::new(it.ip.into(), it.prefixlen),
            IfAddr::V4(_) | IfAddr::V6(_) => return None,
        };
        // An address may have a label such as `eth0:1`.
        let name = interface.name.split(':').next()?;
        Some(Attachment {
            interface: name.into(),
            address: address.ok()?,
            router: router(&routes, name),
        })
    };
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let cables = interfaces.iter().filter(|interface| !interface.is_p2p());
    cables.filter_map(attachment).collect()
}

/// The private gateway of an interface's widest route (proc_net(5)).
fn router(routes: &str, interface: &str) -> Option<Ipv4Addr> {
    let address = |hex| {
        Some(Ipv4Addr::from(
            u32::from_str_radix(hex, 16).ok()?.to_ne_bytes(),
        ))
    };
    let mut gateways = vec![];
    for line in routes.lines() {
        if let [name, _, gateway, _, _, _, _, mask, ..] =
            Vec::from_iter(line.split_whitespace())[..]
            && name == interface
        {
            gateways.extend(address(mask).zip(address(gateway).filter(Ipv4Addr::is_private)));
        }
    }
    gateways.into_iter().min().map(|(_, gateway)| gateway)
}

fn hardware_address(neighbours: &str, interface: &str, router: Ipv4Addr) -> Option<String> {
    neighbours.lines().find_map(|line| {
        let [ip, _, flags, hardware, _, name] = Vec::from_iter(line.split_whitespace())[..] else {
            return None;
        };
        (name == interface && ip.parse() == Ok(router) && flags != "0x0").then(|| hardware.into())
    })
}

/// Makes the kernel ask for the hardware address of a router.
fn resolve(router: Ipv4Addr) {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0));
    let _stays_unknown = socket.and_then(|socket| socket.send_to(&[], (router, DISCARD_PORT)));
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}
