//! The list of all keys with their allowed values, and suggestions for misspelt ones.

use std::ops::Range;

use toml::de::{DeTable, DeValue};

use crate::error::{self, ConfigError};

/// A key of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Name of the table, without brackets.
    pub table: &'static str,
    /// Name of the key.
    pub name: &'static str,
    /// The allowed values, as the end of a sentence that starts with "expected".
    pub allowed: &'static str,
}

impl Key {
    /// Whether this is a key of `[[service]]`.
    pub(crate) fn is_in_list(&self) -> bool {
        self.table == LIST
    }
}

impl std::fmt::Display for Key {
    /// The usual notation, such as `log.level`. All keys of a service are shown as `service`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_in_list() {
            f.write_str(LIST)
        } else {
            write!(f, "{}.{}", self.table, self.name)
        }
    }
}

/// The only table that can occur several times, written as `[[service]]`.
const LIST: &str = "service";
/// The keys that each service needs, because they have no default.
const REQUIRED: [&str; 2] = ["name", "port"];

const INTERFACES: &str =
    "the names of at most 32 network interfaces, such as [\"wwan0\", \"usb*\"]";

const fn key(table: &'static str, name: &'static str, allowed: &'static str) -> Key {
    Key {
        table,
        name,
        allowed,
    }
}

/// All keys, in the order of `example.toml`.
pub const KEYS: &[Key] = &[
    key(
        "node",
        "name",
        "one DNS label: 1 to 63 letters, digits and inner hyphens",
    ),
    key(
        "listen",
        "port",
        "a UDP port from 1 to 65535, or 0 to pick a free one and keep it",
    ),
    key("stream", "enabled", "true or false"),
    key("stream", "force", "true or false"),
    key(
        "stream",
        "listen",
        "a TCP port from 1 to 65535, or 0 to accept no streams",
    ),
    key(
        "stream",
        "url",
        "a URL of at most 100 characters, like \"wss://mesh.example.org\"",
    ),
    key(
        "stream",
        "proxy",
        "an HTTP proxy, like \"http://proxy.example.org:3128\"",
    ),
    key("hop", "enabled", "true or false"),
    key("hop", "max_rate", "a number of Mbit/s, or 0 for no limit"),
    key("exit", "max_rate", "a number of Mbit/s, or 0 for no limit"),
    key("shaping", "enabled", "true or false"),
    key(
        "shaping",
        "combine",
        "[], or the names of 2 to 4 different network interfaces, such as [\"eth0\", \"wlan0\"]",
    ),
    key("uplinks", "exclude", INTERFACES),
    key("uplinks", "metered", INTERFACES),
    key("speedtest", "enabled", "true or false"),
    key("interface", "mode", "\"tun\", \"userspace\" or \"auto\""),
    key(
        "interface",
        "name",
        "1 to 15 visible ASCII characters without '/', ':' and '%'",
    ),
    key("interface", "mtu", "a number of bytes from 1280 to 65475"),
    key("interface", "workers", "a number of threads from 1 to 16"),
    key("interface", "realtime", "true or false"),
    key(
        "network",
        "ipv4_range",
        "an IPv4 prefix of length 8 to 30 without host bits, like \"10.77.0.0/16\"",
    ),
    key(
        "addresses",
        "advertise",
        "hosts with ports, like home.example:41820, in a list of at most 6, of which 2 may be DNS \
         names of up to 94 characters",
    ),
    key(
        "addresses",
        "seeds",
        "at most 16 hosts with ports, like [\"host.example:41820\", \"192.0.2.1:41820\"]",
    ),
    key(
        "session",
        "rekey_after_s",
        "a number of seconds from 2 to 120",
    ),
    key("session", "require_post_quantum", "true or false"),
    key(
        "log",
        "level",
        "\"error\", \"warn\", \"info\", \"debug\" or \"trace\"",
    ),
    key("lan", "enabled", "true or false"),
    key("dht", "enabled", "true or false"),
    key(
        "dht",
        "bootstrap",
        "1 to 8 hosts with ports, like [\"dht.example:6881\", \"192.0.2.1:6881\"]",
    ),
    key("port_mapping", "enabled", "true or false"),
    key(
        "stun",
        "servers",
        "at most 8 hosts with ports, like [\"stun.example.org:3478\", \"[2001:db8::7]:3478\"]",
    ),
    key(
        "registry",
        "full_replication_max",
        "a number of records from 1000 to 1000000",
    ),
    key(
        "routes",
        "accept",
        "at most 64 prefixes without host bits, like [\"192.168.0.0/16\", \"fd00::/8\"], or [] \
         for none",
    ),
    key(
        "routes",
        "direct",
        "at most 64 prefixes without host bits, like [\"10.1.0.0/16\"], or [] for none",
    ),
    key(
        "inbound",
        "allow",
        "at most 64 entries like \"published\", \"everything\", \"ping\", \"tcp/22\" or \
         \"udp/53,6000-6100\", or [] for none",
    ),
    key("broadcast", "enabled", "true or false"),
    key("broadcast", "default_route", "true or false"),
    key("dns", "enabled", "true or false"),
    key(
        "dns",
        "suffix",
        "DNS labels separated by dots, at most 62 characters, like \"internal\"",
    ),
    key(
        "dns",
        "listen",
        "1 to 8 addresses with ports, like [\"127.0.0.1:5353\"]",
    ),
    key("dns", "host", "\"auto\" or \"off\""),
    key("dns", "short_names", "true or false"),
    key(
        "dns",
        "accept",
        "\"nothing\", \"zone\", \"domains\" or \"everything\"",
    ),
    key(
        "https",
        "certificates",
        "at most 32 absolute paths, like [\"/etc/letsencrypt/live/example.com/fullchain.pem\"]",
    ),
    key(
        "metrics",
        "listen",
        "a loopback address with a port, like \"127.0.0.1:9469\" or \"[::1]:9469\"",
    ),
    key(
        "proxy",
        "listen",
        "a loopback address with a port, like \"127.0.0.1:1080\" or \"[::1]:1080\"",
    ),
    key(
        "proxy",
        "allow",
        "at most 64 names or IDs of users, like [\"ada\", \"1001\"], or [\"everyone\"]",
    ),
    key("viewers", "enabled", "true or false"),
    key(
        "desktop",
        "users",
        "at most 64 names or IDs of users, like [\"ada\", \"1001\"]",
    ),
    key("guests", "for_users", "true or false"),
    key(
        "ssh",
        "accounts",
        "at most 64 pairs of a user and a local account, like [\"ana=ada\", \"ana=1001\"]",
    ),
    key(
        LIST,
        "name",
        "one DNS label: 1 to 63 letters, digits and inner hyphens",
    ),
    key(LIST, "port", "a port from 1 to 65535"),
    key(
        LIST,
        "to",
        "a host with a port, like \"192.168.1.9:631\" or \"nas.office:445\"",
    ),
    key(LIST, "proxy_loopback", "true or false"),
    key(LIST, "proxy_protocol", "true or false"),
    key(LIST, "server_uid", "a user ID, as `id -u NAME` prints it"),
    key(LIST, "https", "true or false"),
    key(LIST, "https_port", "a port from 1 to 65535"),
    key(LIST, "keep_port_open", "true or false"),
    key(LIST, "identity_headers", "true or false"),
    key(LIST, "protocol", "\"tcp\" or \"udp\""),
    key(LIST, "version", "1 to 16 letters, digits, dots and hyphens"),
    key(
        LIST,
        "labels",
        "at most 16 keys with text values, like { zone = \"eu\" }; keys contain lower-case \
         letters, digits, '-', '.' and '_'",
    ),
    key(
        LIST,
        "health",
        "\"none\", \"listening\", \"tcp\", or \"http:\" and a path, like \"http:/healthz\"",
    ),
    key(LIST, "ttl_s", "a number of seconds from 5 to 3600"),
    key(
        LIST,
        "with",
        "at most 24 names or IDs of machines, like [\"laptop\"], or [\"any\"]",
    ),
];

/// The name of a table as it appears in the file, without the outer brackets.
pub(crate) fn heading(table: &'static str) -> &'static str {
    if table == LIST { "[service]" } else { table }
}

/// Returns an error for the first unknown table or key, or missing required key, in the order of
/// the text.
pub(crate) fn check(text: &str, document: &DeTable<'_>) -> Result<(), ConfigError> {
    let mut mistakes: Vec<(usize, String)> = Vec::new();
    for (table, value) in document {
        let at = table.span().start;
        let name = table.get_ref().as_ref();
        match (
            tables().find(|known| *known == name),
            tables_in(name, value.get_ref()),
        ) {
            (Some(name), Some(tables)) => {
                mistakes.extend(tables.iter().flat_map(|it| wrong_keys(name, at, it)))
            }
            (Some(name), None) => {
                let message = format!(
                    "`{name}` is a table: write [{}] and its keys below it",
                    heading(name)
                );
                mistakes.push((at, message));
            }
            (None, Some(_)) => mistakes.push((at, unknown_table(name))),
            (None, None) => mistakes.push((at, stray_key(name))),
        }
    }

    let first = mistakes.into_iter().min_by_key(|(at, _)| *at);
    first.map_or(Ok(()), |(at, message)| {
        Err(error::at_offset(text, at, message))
    })
}

/// Describes the unknown and missing keys of one table, each with its position in the text.
fn wrong_keys(name: &'static str, at: usize, table: &DeTable<'_>) -> Vec<(usize, String)> {
    let unknown = table
        .keys()
        .filter(|key| !keys_of(name).any(|known| known == key.get_ref()));
    let unknown = unknown.map(|key| (key.span().start, unknown_key(name, key.get_ref())));
    let first = table.keys().map(|key| key.span().start).min().unwrap_or(at);
    let missing = REQUIRED
        .into_iter()
        .filter(|key| name == LIST && !table.contains_key(*key));
    let missing = missing.map(|key| {
        (
            first,
            format!("this [{}] has no `{key}`: add it", heading(name)),
        )
    });
    unknown.chain(missing).collect()
}

/// Positions of a key's values in the text, in bytes.
pub(crate) fn spans(document: &DeTable<'_>, key: &Key) -> Vec<Range<usize>> {
    let tables = document
        .get(key.table)
        .and_then(|value| tables_in(key.table, value.get_ref()));
    let values = tables
        .into_iter()
        .flatten()
        .filter_map(|table| table.get(key.name));
    values.map(toml::Spanned::span).collect()
}

/// The tables with this name: one, or any number for `[[service]]`. Returns `None` if the value is
/// not a table.
fn tables_in<'d, 'i>(name: &str, value: &'d DeValue<'i>) -> Option<Vec<&'d DeTable<'i>>> {
    if name == LIST {
        value
            .as_array()?
            .iter()
            .map(|element| element.get_ref().as_table())
            .collect()
    } else {
        Some(vec![value.as_table()?])
    }
}

fn unknown_key(table: &'static str, name: &str) -> String {
    let hint = match (
        nearest(name, keys_of(table)),
        KEYS.iter().find(|key| key.name == name),
    ) {
        (Some(known), _) => format!(": did you mean `{known}`?"),
        (None, Some(elsewhere)) => format!(": it belongs in [{}].", heading(elsewhere.table)),
        (None, None) => ".".to_owned(),
    };
    let known = keys_of(table)
        .map(|known| format!("`{known}`"))
        .collect::<Vec<_>>()
        .join(", ");
    let heading = heading(table);
    format!(
        "unknown key `{}` in [{heading}]{hint} Keys of [{heading}]: {known}",
        error::shown(name)
    )
}

fn unknown_table(name: &str) -> String {
    let hint = nearest(name, tables()).map(|known| format!(": did you mean [{}]?", heading(known)));
    let known = tables()
        .map(|known| format!("[{}]", heading(known)))
        .collect::<Vec<_>>()
        .join(", ");
    format!(
        "unknown table [{}]{} The tables are {known}",
        error::shown(name),
        hint.as_deref().unwrap_or(".")
    )
}

/// Describes a key before the first table.
fn stray_key(name: &str) -> String {
    let known = nearest(name, KEYS.iter().map(|key| key.name));
    let key = KEYS.iter().find(|key| Some(key.name) == known);
    let hint = key.map(|key| format!(": did you mean `{}` in [{}]?", key.name, heading(key.table)));
    format!(
        "`{}` is not in a table{}",
        error::shown(name),
        hint.as_deref().unwrap_or(".")
    )
}

fn keys_of(table: &str) -> impl Iterator<Item = &'static str> {
    KEYS.iter()
        .filter(move |key| key.table == table)
        .map(|key| key.name)
}

fn tables() -> impl Iterator<Item = &'static str> {
    let mut last = "";
    KEYS.iter()
        .map(|key| key.table)
        .filter(move |table| std::mem::replace(&mut last, table) != *table)
}

/// The most similar known word, if one is near.
fn nearest(wanted: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    known
        .filter(|word| is_near(wanted, word))
        .min_by_key(|word| strsim::levenshtein(wanted, word))
}

/// A word may differ by two letters, or by a third of its length if it is long. Two swapped letters
/// count as two.
pub(crate) fn is_near(wanted: &str, word: &str) -> bool {
    strsim::levenshtein(wanted, word) <= (word.len() / 3).max(2)
}
