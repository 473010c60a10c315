//! Masks sensitive data in a text: secrets, public IP addresses, MAC addresses and host names.
//!
//! This module does no I/O. The same value gets the same mask throughout a text, so that readers can still correlate
//! it. Private, loopback and mesh addresses are kept. **Invariant:** everything that looks like a secret is masked;
//! masking too much does no harm.

mod scan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use scan::Piece;

/// The prefix of every invite.
const INVITE: &str = "hopmesh1";

/// The host names to mask and the prefixes to keep, in addition to the patterns that are always masked.
#[derive(Debug, Clone)]
pub(crate) struct Redactor {
    /// Host names in lower case. Longer names come first, so that `example` does not match the start of `example.org`.
    hosts: Vec<String>,
    mesh: Vec<IpNet>,
}

/// The masks assigned so far, by kind and by hidden value.
#[derive(Debug, Default)]
struct Masks(BTreeMap<&'static str, BTreeMap<String, usize>>);

impl Masks {
    fn of(&mut self, kind: &'static str, hidden: String) -> String {
        let known = self.0.entry(kind).or_default();
        let next = known.len() + 1;
        format!("{kind}-{}", known.entry(hidden).or_insert(next))
    }
}

impl Redactor {
    /// Masks `hosts` wherever they occur, and keeps addresses within the prefixes of `mesh`.
    pub(crate) fn new(
        hosts: impl IntoIterator<Item = String>,
        mesh: impl IntoIterator<Item = IpNet>,
    ) -> Self {
        let is_name = |host: &String| !host.is_empty() && host.parse::<IpAddr>().is_err();
        let hosts = hosts.into_iter().map(|host| host.trim_end_matches('.').to_ascii_lowercase());
        let mut hosts: Vec<String> = hosts.filter(is_name).collect();
        hosts.sort_by(|one, other| other.len().cmp(&one.len()).then(one.cmp(other)));
        hosts.dedup();
        Self { hosts, mesh: mesh.into_iter().collect() }
    }

    /// Returns `text` with all sensitive data masked.
    #[must_use]
    pub(crate) fn mask(&self, text: &str) -> String {
        let mut masks = Masks::default();
        let mut masked = String::with_capacity(text.len());
        let mut at = 0;
        while let Some(character) = text[at..].chars().next() {
            let Some((piece, length)) = scan::find(text, at, &self.hosts) else {
                masked.push(character);
                at += character.len_utf8();
                continue;
            };
            let written = &text[at..at + length];
            let lower = written.to_ascii_lowercase();
            masked += &match piece {
                Piece::Host => masks.of("host", lower),
                Piece::Secret if lower.contains(INVITE) => masks.of("invite", lower),
                Piece::Secret => masks.of("secret", written.to_owned()),
                Piece::Mac => masks.of("mac", lower.replace('-', ":")),
                Piece::Address(address) => match self.kind(address) {
                    Some(kind) => masks.of(kind, address.to_canonical().to_string()),
                    None => written.to_owned(),
                },
            };
            at += length;
        }
        masked
    }

    /// The kind of mask for an address; `None` keeps the address.
    fn kind(&self, address: IpAddr) -> Option<&'static str> {
        let address = address.to_canonical();
        if self.mesh.iter().any(|prefix| prefix.contains(&address)) {
            return None;
        }
        match address {
            IpAddr::V4(ip) => {
                let [first, second, ..] = ip.octets();
                // A netmask, or the version number of a program.
                let is_none = first == 0 || ip.is_broadcast() || (first == 255 && second == 255);
                let stays = sdk::is_private(address) || ip.is_multicast();
                (!(stays || is_none)).then_some("public-v4")
            }
            IpAddr::V6(ip) => {
                let stays = ip.is_loopback() || ip.is_unspecified() || ip.is_multicast();
                let is_local = ip.is_unique_local() || ip.is_unicast_link_local();
                match (stays, is_local, has_mac(ip)) {
                    (true, _, _) | (false, true, false) => None,
                    (false, true, true) => Some("local-v6"),
                    (false, false, _) => Some("public-v6"),
                }
            }
        }
    }
}

/// Whether the interface identifier is derived from a MAC address (EUI-64) and would reveal it.
fn has_mac(ip: Ipv6Addr) -> bool {
    let octets = ip.octets();
    octets[11..13] == [0xff, 0xfe]
}
