//! Masks sensitive data in a text: secrets, public IP addresses, MAC addresses and host names.
//!
//! This module does no I/O. The same value gets the same mask throughout a text, so that readers
//! can still correlate it. Private, loopback and mesh addresses are kept. **Invariant:** everything
//! that looks like a secret or a domain is masked; masking too much does no harm.

mod names;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// Every invite contains this, also one that begins with DNS names.
const INVITE: &str = "hopmesh1";
/// Shortest run of letters and digits that counts as a key or an ID, in characters. 16 bytes have
/// 22 characters in base64, 26 in base32 and 32 in hexadecimal.
const SECRET_LENGTH_MIN: usize = 22;
/// Longest text form of an IPv6 address, which ends in an IPv4 address.
const IPV6_LENGTH_MAX: usize = 45;
/// Length of a MAC address in text form.
const MAC_LENGTH: usize = 17;

/// The host names to mask and the prefixes to keep, in addition to the patterns that are always
/// masked.
#[derive(Debug, Clone)]
pub(crate) struct Redactor {
    /// Host names without a dot, in lower case. Nothing else distinguishes them from words.
    hosts: BTreeSet<String>,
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
        let hosts = hosts.into_iter();
        Self {
            hosts: hosts
                .map(|it| it.trim_end_matches('.').to_lowercase())
                .collect(),
            mesh: mesh.into_iter().collect(),
        }
    }

    /// Returns `text` with all sensitive data masked.
    #[must_use]
    pub(crate) fn mask(&self, text: &str) -> String {
        let mut hosts = self.hosts.clone();
        hosts.extend(names::labels(text).map(str::to_lowercase));

        let mut masks = Masks::default();
        let mut masked = String::with_capacity(text.len());
        let mut at = 0;
        while let Some(character) = text[at..].chars().next() {
            let Some((piece, length)) = find(text, at, &hosts) else {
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

/// A part of a text that may be sensitive.
#[derive(Debug, PartialEq, Eq)]
enum Piece {
    Address(IpAddr),
    Mac,
    Host,
    /// A string that looks like a key, an ID or an invite.
    Secret,
}

/// The sensitive piece that starts at `at`, and its length.
fn find(text: &str, at: usize, hosts: &BTreeSet<String>) -> Option<(Piece, usize)> {
    let rest = &text[at..];
    let before = text[..at].bytes().next_back();
    let begins_word = !text[..at].ends_with(char::is_alphanumeric) || text[..at].ends_with("\\n");
    if begins_word && let Some(length) = mac(rest) {
        return Some((Piece::Mac, length));
    }
    if let Some((address, length)) = ipv6(rest, before).or_else(|| ipv4(rest, before)) {
        return Some((Piece::Address(address), length));
    }
    // Any character may precede a key, even the letter of an escape sequence in JSON. A key may
    // also begin like a host name.
    if let Some(length) = secret(rest, before) {
        return Some((Piece::Secret, length));
    }
    if !begins_word {
        return None;
    }
    Some((Piece::Host, names::host(&text[..at], rest, hosts)?))
}

/// Matches six pairs of hexadecimal digits, separated by colons or hyphens.
fn mac(rest: &str) -> Option<usize> {
    let bytes = rest.as_bytes().get(..MAC_LENGTH)?;
    let between = bytes[2];
    let fits = |(at, byte): (usize, &u8)| {
        if at % 3 == 2 {
            *byte == between
        } else {
            byte.is_ascii_hexdigit()
        }
    };
    let goes_on = rest
        .as_bytes()
        .get(MAC_LENGTH)
        .is_some_and(|byte| byte.is_ascii_hexdigit() || *byte == b':');
    (matches!(between, b':' | b'-') && !goes_on && bytes.iter().enumerate().all(fits))
        .then_some(MAC_LENGTH)
}

/// Matches the longest prefix of `rest` that is an IPv6 address.
fn ipv6(rest: &str, before: Option<u8>) -> Option<(IpAddr, usize)> {
    let is_part = |byte: u8| byte.is_ascii_hexdigit() || matches!(byte, b':' | b'.');
    // An address cannot start in the middle of a number. The `n` of an escaped newline in JSON may
    // precede it.
    if before.is_some_and(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let run = rest
        .bytes()
        .take(IPV6_LENGTH_MAX)
        .take_while(|byte| is_part(*byte))
        .count();
    (3..=run).rev().find_map(|length| {
        let behind = rest.as_bytes().get(length);
        // In the Rust path `hopmesh::daemon`, `::dae` is not an address.
        if behind.is_some_and(u8::is_ascii_alphanumeric) {
            return None;
        }
        let address = rest[..length].parse::<Ipv6Addr>().ok()?;
        Some((address.into(), length))
    })
}

/// Matches four numbers separated by dots, including forms with leading zeros, which standard
/// parsers reject.
fn ipv4(rest: &str, before: Option<u8>) -> Option<(IpAddr, usize)> {
    if before.is_some_and(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let mut octets = [0; 4];
    let mut at = 0;
    for (number, octet) in octets.iter_mut().enumerate() {
        if number > 0 {
            (rest.as_bytes().get(at) == Some(&b'.')).then(|| at += 1)?;
        }
        let digits = rest[at..].bytes().take_while(u8::is_ascii_digit).count();
        *octet = rest[at..at + digits].parse().ok()?;
        at += digits;
    }
    Some((Ipv4Addr::from(octets).into(), at))
}

/// Matches a run of characters from the base64, base32 and hexadecimal alphabets that is too long
/// and too mixed to be a word or a path.
fn secret(rest: &str, before: Option<u8>) -> Option<usize> {
    let is_part =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'_' | b'-');
    if before.is_some_and(is_part) {
        return None;
    }
    let run = rest.bytes().take_while(|byte| is_part(*byte)).count();
    let padding = rest[run..].bytes().take_while(|byte| *byte == b'=').count();
    let word = &rest[..run];
    let has = |is: fn(&u8) -> bool| word.bytes().any(|byte| is(&byte));
    // Base64 contains upper-case and lower-case letters. Without both, each part between hyphens,
    // slashes, `+` and `_` is measured separately.
    let is_mixed = has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
    let plain = |part: &str| part.len() < SECRET_LENGTH_MIN;
    let is_words = !is_mixed && padding == 0 && word.split(['/', '+', '-', '_']).all(plain);
    let is_invite = word.to_ascii_lowercase().contains(INVITE) && run > INVITE.len();
    ((run >= SECRET_LENGTH_MIN && !is_words) || is_invite).then_some(run + padding)
}
