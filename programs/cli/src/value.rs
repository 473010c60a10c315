//! Parses values on the command line. A malformed value ends the command with exit status 2.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) use cmdline::arguments::label;
use ipnet::IpNet;
use wire::record::AppRecordName;

/// Maximum lifetime of an invite. The daemon has the same limit.
const EXPIRES_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Permitted TTLs of a lease.
const TTL: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(3600);
/// Maximum length of a text that identifies a node, in bytes: that of a DNS name.
const NODE_TEXT_MAX: usize = 255;

/// A tag, also in the form that rules use.
pub(super) fn tag(text: &str) -> Result<String, String> {
    label(text.strip_prefix("tag:").unwrap_or(text))
}

/// A text that identifies a node: a name, a mesh address or a prefix of its ID.
pub(super) fn node(text: &str) -> Result<String, String> {
    let names = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-.:".contains(&byte));
    if text.is_empty() || text.len() > NODE_TEXT_MAX || !names {
        return Err("expected a machine's name, mesh address or ID prefix".to_owned());
    }
    Ok(text.to_owned())
}

/// An IP address, possibly with a port, as programs print the address of a connection. The default
/// port is 0.
pub(super) fn address(text: &str) -> Result<SocketAddr, String> {
    let without_port = |_| text.parse().map(|ip: IpAddr| SocketAddr::new(ip, 0));
    let address = text.parse().or_else(without_port);
    address
        .map_err(|_| "expected an address like 10.7.0.2, 10.7.0.2:443 or [fd00::2]:443".to_owned())
}

/// A WireGuard public key: 32 bytes in base64 (RFC 4648).
pub(super) fn guest_key(text: &str) -> Result<[u8; 32], String> {
    let bytes = data_encoding::BASE64.decode(text.trim().as_bytes()).ok();
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .ok_or_else(|| "expected the output of `wg pubkey`: 44 characters that end in =".to_owned())
}

/// The prefix of a subnet, without host bits.
pub(super) fn prefix(text: &str) -> Result<IpNet, String> {
    let prefix: Option<IpNet> = text.parse().ok();
    prefix
        .filter(|prefix| prefix.trunc() == *prefix)
        .ok_or_else(|| {
            "expected a subnet without host bits, like 192.168.1.0/24 or fd00:1::/64".to_owned()
        })
}

/// The version of a service.
pub(super) fn version(text: &str) -> Result<String, String> {
    text.parse::<wire::service::Version>()
        .map(|version| version.to_string())
        .map_err(|error| error.to_string())
}

/// A label such as `zone=eu`.
pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        Some(_) | None => Err("expected a key and a value, like zone=eu".to_owned()),
    }
}

/// The lifetime of an invite, at most 30 days.
pub(super) fn expires(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("an invite must be valid for at least one second".to_owned()),
        duration if duration <= EXPIRES_MAX => Ok(duration),
        _ => Err("an invite can be valid for at most 30d".to_owned()),
    }
}

/// The TTL of a service.
pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = duration(text)?;
    if TTL.contains(&ttl) {
        Ok(ttl)
    } else {
        Err("the time to live must be between 5s and 1h".to_owned())
    }
}

/// The TTL of an application record in seconds. The daemon checks the limits.
pub(super) fn seconds(text: &str) -> Result<u32, String> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }
    let seconds = u32::try_from(duration(text)?.as_secs());
    seconds.map_err(|_| "a record can be put for at most 24h, or without --ttl for good".to_owned())
}

/// The name of an application record, such as notes/door.
pub(super) fn record(text: &str) -> Result<String, String> {
    text.parse::<AppRecordName>()
        .map(|name| name.to_string())
        .map_err(|error| error.to_string())
}

/// The name or the namespace of application records. Only names contain a slash.
pub(super) fn record_or_namespace(text: &str) -> Result<String, String> {
    if text.contains('/') {
        record(text)
    } else {
        label(text)
    }
}

/// A duration such as 30s, 10m, 1h or 7d. An overflow gives the longest one.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let malformed = || "expected a number and a unit, like 30s, 10m, 1h or 7d".to_owned();
    let unit_s = match text.chars().last() {
        Some('s') => 1,
        Some('m') => 60,
        Some('h') => 3600,
        Some('d') => 24 * 3600,
        _ => return Err(malformed()),
    };
    let digits = &text[..text.len() - 1];
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(malformed());
    }
    let seconds = digits
        .parse::<u64>()
        .ok()
        .and_then(|count| count.checked_mul(unit_s));
    Ok(seconds.map_or(Duration::MAX, Duration::from_secs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_one_number_and_one_unit() {
        for (text, seconds) in [
            ("30s", 30),
            ("10m", 600),
            ("1h", 3600),
            ("7d", 604_800),
            ("30d", 2_592_000),
        ] {
            assert_eq!(expires(text), Ok(Duration::from_secs(seconds)));
        }
        for text in [
            "", "s", "1", "1w", "1h30m", "-1h", "+1h", "1.5h", " 1h", "1é", "é", "0s", "31d",
        ] {
            assert!(expires(text).is_err(), "{text:?}");
        }
        assert!(expires("99999999999999999999d").is_err());
        assert!(expires("18446744073709551615d").is_err());
    }

    #[test]
    fn a_ttl_must_be_within_the_limits_of_a_lease() {
        assert_eq!(ttl("60s"), Ok(Duration::from_secs(60)));
        assert_eq!(ttl("1h"), Ok(Duration::from_secs(3600)));
        for text in ["0s", "4s", "61m", "60", "99999999999999999999d"] {
            assert!(ttl(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_record_lifetime_is_seconds_or_a_duration() {
        for (text, parsed) in [
            ("60", 60),
            ("60s", 60),
            ("10m", 600),
            ("0", 0),
            ("7d", 604_800),
        ] {
            assert_eq!(seconds(text), Ok(parsed), "{text}");
        }
        for text in [
            "",
            "soon",
            "-5",
            "1.5",
            "99999999999",
            "99999999999s",
            "99999999999999999999d",
        ] {
            assert!(seconds(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn records_have_a_namespace_and_a_name() {
        assert_eq!(record("notes/Door/1").as_deref(), Ok("notes/Door/1"));
        for text in ["", "notes", "notes/", "Notes/door", "notes/a b", "notes/é"] {
            assert!(record(text).is_err(), "{text:?}");
        }
        assert_eq!(record_or_namespace("Notes").as_deref(), Ok("notes"));
        assert_eq!(
            record_or_namespace("notes/Door").as_deref(),
            Ok("notes/Door")
        );
        assert!(record_or_namespace("notes/").is_err() && record_or_namespace("a b").is_err());
    }

    #[test]
    fn labels_are_key_value_pairs_with_any_value() {
        assert_eq!(pair("zone=eu"), Ok(("zone".to_owned(), "eu".to_owned())));
        assert_eq!(pair("k=a=b"), Ok(("k".to_owned(), "a=b".to_owned())));
        assert_eq!(pair("k="), Ok(("k".to_owned(), String::new())));
        for text in ["", "zone", "=eu"] {
            assert!(pair(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn nodes_are_named_by_plain_text() {
        for text in ["b", "web-1", "10.7.0.2", "fd00::2", "0f3a"] {
            assert_eq!(node(text).as_deref(), Ok(text));
        }
        for text in ["", "a b", "a\x1b", "../x", "é", &"x".repeat(256)] {
            assert!(node(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn addresses_may_have_a_port() {
        for (text, parsed) in [
            ("10.7.0.2", "10.7.0.2"),
            ("10.7.0.2:443", "10.7.0.2"),
            ("fd00::2", "fd00::2"),
            ("[fd00::2]:443", "fd00::2"),
            ("[::ffff:10.7.0.2]:443", "::ffff:10.7.0.2"),
        ] {
            let port = if text.ends_with(":443") { 443 } else { 0 };
            assert_eq!(
                address(text),
                Ok(SocketAddr::new(parsed.parse().unwrap(), port)),
                "{text}"
            );
        }
        for text in [
            "",
            "b",
            "10.7.0",
            "10.7.0.2:",
            "10.7.0.2:65536",
            "[fd00::2]",
            "10.7.0.2/16",
        ] {
            assert!(address(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn labels_become_lower_case() {
        assert_eq!(label("Laptop").as_deref(), Ok("laptop"));
        assert!(label("a.b").is_err());
        assert!(label("../etc").is_err());
    }
}
