//! Finds the router's device descriptions with SSDP.
//!
//! Any device on the LAN can claim to be a gateway. Only the gateway of our default route is used.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};
use url::Url;

use super::address_of;
use crate::reach::limits::{LOCATIONS_MAX, SEARCH_REPEAT, SEARCH_WAIT};
use crate::reach::port_mapping::{GatewayLink, RouterResponse};

/// The port on which devices listen for searches.
const SSDP_PORT: u16 = 1900;
/// The multicast group for searches.
const SSDP_GROUP: Ipv4Addr = Ipv4Addr::new(239, 255, 255, 250);
/// What we search for. Later versions answer a search for the first one.
const TARGETS: [&str; 3] = [
    "urn:schemas-upnp-org:device:InternetGatewayDevice:1",
    "urn:schemas-upnp-org:service:WANIPConnection:1",
    "urn:schemas-upnp-org:service:WANPPPConnection:1",
];

/// A search in progress.
pub(super) struct Search {
    socket: UdpSocket,
    gateway: Ipv4Addr,
    /// When to send the requests, or to repeat them.
    next_send: Instant,
    until: Instant,
    found: Vec<Url>,
    /// Another device that has answered.
    stranger: Option<IpAddr>,
}

impl Search {
    /// Sends nothing yet. `None` if the routing rules let no search reach the gateway.
    pub(super) async fn open(network: GatewayLink) -> Option<Self> {
        // Multicast from a bound address ignores the routing rules, which are all that is left of a
        // kill switch after a flush of nftables.
        let probe = UdpSocket::bind((network.local, 0)).await.ok()?;
        probe.connect((network.gateway, SSDP_PORT)).await.ok()?;

        let now = Instant::now();
        Some(Self {
            socket: UdpSocket::bind((network.local, 0)).await.ok()?,
            gateway: network.gateway,
            next_send: now,
            until: now + SEARCH_WAIT,
            found: vec![],
            stranger: None,
        })
    }

    /// The URL of another description of the gateway. `None` when the search is over.
    pub(super) async fn next(&mut self) -> Option<Url> {
        let mut bytes = [0; 1500];
        while self.found.len() < LOCATIONS_MAX {
            let deadline = self.next_send.min(self.until);
            match timeout_at(deadline, self.socket.recv_from(&mut bytes)).await {
                Ok(Ok((length, from))) => {
                    if let Some(location) = self.handle_reply(&bytes[..length], from) {
                        return Some(location);
                    }
                }
                // Windows reports here that the gateway's port is closed.
                Ok(Err(_)) => {}
                Err(_) if deadline == self.until => break,
                Err(_) => self.send().await,
            }
            // Replies that have waited during a download are still read, but no flood is.
            if Instant::now() > self.until + SEARCH_WAIT {
                break;
            }
        }
        None
    }

    /// The response to report if the search has found nothing.
    pub(super) fn failure(&self) -> RouterResponse {
        self.stranger.map_or(RouterResponse::Silent, |other| {
            RouterResponse::refused(format!("{other} responded, which is not our router"))
        })
    }

    /// Some access points block multicast, and some routers ignore unicast. The unicast comes
    /// first: this machine's firewall then takes the gateway's reply to the multicast for its
    /// answer.
    async fn send(&mut self) {
        self.next_send = Instant::now() + SEARCH_REPEAT;
        for to in [self.gateway, SSDP_GROUP] {
            for target in TARGETS {
                let request = format!(
                    "M-SEARCH * HTTP/1.1\r\nHOST: {to}:{SSDP_PORT}\r\nMAN: \"ssdp:discover\"\r\n\
                     MX: 2\r\nST: {target}\r\n\r\n"
                );
                let sent = self.socket.send_to(request.as_bytes(), (to, SSDP_PORT));
                let _other_way_may_work = sent.await;
            }
        }
    }

    fn handle_reply(&mut self, reply: &[u8], from: SocketAddr) -> Option<Url> {
        let location = location(reply)?;
        let described = address_of(&location)?.ip();
        if let Some(other) = [from.ip(), described]
            .iter()
            .find(|ip| **ip != self.gateway)
        {
            self.stranger = Some(*other);
            return None;
        }
        if self.found.contains(&location) {
            return None;
        }
        self.found.push(location.clone());
        Some(location)
    }
}

fn location(reply: &[u8]) -> Option<Url> {
    let reply = String::from_utf8_lossy(reply);
    let mut headers = reply.lines().filter_map(|line| line.split_once(':'));
    let (_, url) = headers.find(|(name, _)| name.eq_ignore_ascii_case("location"))?;
    url.trim().parse().ok()
}
