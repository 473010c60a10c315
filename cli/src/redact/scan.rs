//! Finds the parts of a text that may have to be masked.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Shortest run of letters and digits that counts as a key or an ID, in characters. 16 bytes have 22 characters in
/// base64, 26 in base32 and 32 in hexadecimal.
const SECRET_LENGTH_MIN: usize = 22;
/// Longest text form of an IPv6 address, which ends in an IPv4 address.
const IPV6_LENGTH_MAX: usize = 45;
/// Length of a MAC address in text form.
const MAC_LENGTH: usize = 17;

/// A part of a text that may be sensitive.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Piece {
    Address(IpAddr),
    Mac,
    Host,
    /// A string that looks like a key, an ID or an invite.
    Secret,
}

/// The sensitive piece that starts at `at`, and its length.
pub(super) fn find(text: &str, at: usize, hosts: &[String]) -> Option<(Piece, usize)> {
    let rest = &text[at..];
    let before = text[..at].bytes().next_back();
    let begins_word = !before.is_some_and(|byte| byte.is_ascii_alphanumeric());
    if begins_word && let Some(length) = host(rest, hosts) {
        return Some((Piece::Host, length));
    }
    if begins_word && let Some(length) = mac(rest) {
        return Some((Piece::Mac, length));
    }
    if let Some((address, length)) = ipv6(rest, before).or_else(|| ipv4(rest, before)) {
        return Some((Piece::Address(address), length));
    }
    // Any character may precede a key, even the letter of an escape sequence in JSON.
    Some((Piece::Secret, secret(rest, before)?))
}

fn host(rest: &str, hosts: &[String]) -> Option<usize> {
    let fits = |host: &&String| {
        let head = rest.as_bytes().get(..host.len());
        let behind = rest.as_bytes().get(host.len());
        head.is_some_and(|head| head.eq_ignore_ascii_case(host.as_bytes()))
            && !behind.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
    };
    hosts.iter().find(fits).map(String::len)
}

/// Matches six pairs of hexadecimal digits, separated by colons or hyphens.
fn mac(rest: &str) -> Option<usize> {
    let bytes = rest.as_bytes().get(..MAC_LENGTH)?;
    let between = bytes[2];
    let fits =
        |(at, byte): (usize, &u8)| if at % 3 == 2 { *byte == between } else { byte.is_ascii_hexdigit() };
    let goes_on =
        rest.as_bytes().get(MAC_LENGTH).is_some_and(|byte| byte.is_ascii_hexdigit() || *byte == b':');
    (matches!(between, b':' | b'-') && !goes_on && bytes.iter().enumerate().all(fits)).then_some(MAC_LENGTH)
}

/// Matches the longest prefix of `rest` that is an IPv6 address.
fn ipv6(rest: &str, before: Option<u8>) -> Option<(IpAddr, usize)> {
    let is_part = |byte: u8| byte.is_ascii_hexdigit() || matches!(byte, b':' | b'.');
    // An address cannot start in the middle of a number. The `n` of an escaped newline in JSON may precede it.
    if before.is_some_and(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let run = rest.bytes().take(IPV6_LENGTH_MAX).take_while(|byte| is_part(*byte)).count();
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

/// Matches four numbers separated by dots, including forms with leading zeros, which standard parsers reject.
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

/// Matches a run of characters from the base64, base32 and hexadecimal alphabets that is too long and too mixed to be a
/// word or a path.
fn secret(rest: &str, before: Option<u8>) -> Option<usize> {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'_' | b'-');
    if before.is_some_and(is_part) {
        return None;
    }
    let run = rest.bytes().take_while(|byte| is_part(*byte)).count();
    let padding = rest[run..].bytes().take_while(|byte| *byte == b'=').count();
    let word = &rest[..run];
    let has = |is: fn(&u8) -> bool| word.bytes().any(|byte| is(&byte));
    // Base64 contains upper-case and lower-case letters. Without both, each part between hyphens, slashes, `+` and `_`
    // is measured separately.
    let is_mixed = has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
    let plain = |part: &str| part.len() < SECRET_LENGTH_MIN;
    let is_words = !is_mixed && padding == 0 && word.split(['/', '+', '-', '_']).all(plain);
    let is_invite = word.to_ascii_lowercase().contains(super::INVITE) && run > super::INVITE.len();
    ((run >= SECRET_LENGTH_MIN && !is_words) || is_invite).then_some(run + padding)
}
