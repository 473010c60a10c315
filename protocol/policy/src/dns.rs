//! The DNS records and name servers that admins have entered.
//!
//! They are files in the versions of the policy, so they are signed, replicated, merged and handed
//! over like its rules. Each name has its own file, so that concurrent changes of different names
//! never conflict.
//!
//! | file | each line |
//! |---|---|
//! | `DNS records of printer`, `DNS records of git.example.com.` | `A 192.0.2.1`, `AAAA 2001:db8::1`, `CNAME nas`, `TXT any text` |
//! | `name servers of office.example.`, `name servers of .` | the name of a machine, or an address |
//!
//! A reader skips the files and lines that it cannot parse.

mod entry;

use crate::files;
use crate::limits::{
    DNS_DOMAINS_MAX, DNS_NAMES_MAX, DNS_SERVERS_MAX, DNS_TEXT_LENGTH_MAX, DNS_VALUES_MAX,
};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;
use wire::Name;
use wire::policy::PolicyFiles;

pub use entry::{DomainName, Kind, Server, Value};

const RECORDS: &str = "DNS records of ";
const SERVERS: &str = "name servers of ";

/// All entries of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entries {
    /// The records of each name.
    pub records: BTreeMap<DomainName, Vec<Value>>,
    /// The name servers of each domain, in order.
    pub servers: BTreeMap<DomainName, Vec<Server>>,
}

/// An admin's change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds a record.
    Add(DomainName, Value),
    /// Replaces all records of a name with this one.
    Replace(DomainName, Value),
    /// Removes the records of a name: all, those of one kind, or the one with this value.
    Remove(DomainName, Option<Kind>, Option<Value>),
    /// Replaces the name servers of a domain. Without any, the domain resolves as usual again.
    Forward(DomainName, Vec<Server>),
}

/// Why an entry or a change is invalid. The text says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DnsError {
    /// The text is not a name.
    #[error(
        "{0:?} is not a DNS name: use letters, digits, hyphens and underscores, with dots between \
         labels"
    )]
    Name(String),
    /// The name contains `wpad`, `isatap` or `localhost`.
    #[error("{0} has a special meaning to browsers or the operating system: choose another name")]
    Reserved(String),
    /// The domain is a part of the zone.
    #[error("every machine answers for {0} itself: add a record with `hopmesh dns add` instead")]
    InZone(String),
    /// The name is the zone itself.
    #[error("{0} is the zone itself: choose a name below it")]
    Zone(String),
    /// The type is unknown.
    #[error("{0:?} is not a type of record: use A, AAAA, CNAME or TXT")]
    Kind(String),
    /// The value does not match the type.
    #[error("{0:?} is not an address of this type: use A for IPv4, and AAAA for IPv6")]
    Address(String),
    /// The text of a TXT record is invalid.
    #[error("the text of a TXT record must be one line of 1 to {DNS_TEXT_LENGTH_MAX} bytes")]
    Text,
    /// The text is not a name server.
    #[error("{0:?} is not a name server: use the name of a machine, or an address without a port")]
    Server(String),
    /// The address does not lead into the mesh.
    #[error(
        "{0} is neither the address of a machine nor in an approved subnet: see \
         `hopmesh route --help` to reach its subnet"
    )]
    OutsideMesh(IpAddr),
    /// A name would have a CNAME and other records (RFC 1034 section 3.6.2).
    #[error(
        "the name already has the record `{0}`, and a CNAME must be a name's only record: add \
         --replace, or remove that one first"
    )]
    Alias(Value),
    /// Aliases would lead back to their start.
    #[error("this CNAME would lead back to itself: choose another target")]
    Loop,
    /// There is nothing to remove.
    #[error("there is no such entry: `hopmesh dns` lists all, and name servers need --forward")]
    NotFound,
    /// A limit is reached: its number, and what it counts.
    #[error("there can be at most {0} {1}: remove some")]
    TooMany(usize, &'static str),
}

impl Entries {
    /// Reads the entries in a version of the policy, up to the limits.
    #[must_use]
    pub fn read(files: &PolicyFiles) -> Self {
        let records =
            || read_files(files, RECORDS, DNS_VALUES_MAX).filter(|(name, _)| !name.is_root());
        let inside = records()
            .filter(|(name, _)| name.in_zone().is_some())
            .take(DNS_NAMES_MAX);
        let outside = records()
            .filter(|(name, _)| name.in_zone().is_none())
            .take(DNS_DOMAINS_MAX);
        let servers = read_files(files, SERVERS, DNS_SERVERS_MAX)
            .filter(|(name, _)| name.in_zone().is_none());
        Self {
            records: inside.chain(outside).collect(),
            servers: servers.take(DNS_DOMAINS_MAX).collect(),
        }
    }

    /// The names in the zone that records occupy, so that no new machine or service may take them.
    pub fn reserved_names(&self) -> impl Iterator<Item = Name> {
        self.records.keys().filter_map(DomainName::reserved_name)
    }

    /// The names in the zone to which aliases lead.
    pub fn alias_targets(&self) -> impl Iterator<Item = Name> {
        self.records
            .values()
            .flatten()
            .filter_map(|value| match value {
                Value::Cname(target) => target.reserved_name(),
                Value::A(_) | Value::Aaaa(_) | Value::Txt(_) => None,
            })
    }

    /// The machines that are name servers.
    pub fn machines(&self) -> impl Iterator<Item = &Name> {
        self.servers
            .values()
            .flatten()
            .filter_map(|server| match server {
                Server::Machine(name) => Some(name),
                Server::Address(_) => None,
            })
    }

    /// The records of `name` with another one.
    fn with_record(&self, name: &DomainName, value: &Value) -> Result<Vec<Value>, DnsError> {
        let mut values = self.records.get(name).cloned().unwrap_or_default();
        let is_alias = value.kind() == Kind::Cname;
        let excludes =
            |other: &&Value| *other != value && (is_alias || other.kind() == Kind::Cname);
        if let Some(other) = values.iter().find(excludes) {
            return Err(DnsError::Alias(other.clone()));
        }
        if matches!(value, Value::Cname(target) if self.leads_to(target, name)) {
            return Err(DnsError::Loop);
        }

        if values.is_empty() {
            let is_inside = name.in_zone().is_some();
            let count = self
                .records
                .keys()
                .filter(|other| other.in_zone().is_some() == is_inside)
                .count();
            match is_inside {
                true => check_limit(count + 1, DNS_NAMES_MAX, "names with records in the zone")?,
                false => check_limit(
                    count + 1,
                    DNS_DOMAINS_MAX,
                    "names with records outside the zone",
                )?,
            }
        }

        if !values.contains(value) {
            values.push(value.clone());
        }
        check_limit(values.len(), DNS_VALUES_MAX, "DNS records of one name")?;
        Ok(values)
    }

    /// Whether the aliases that start at `from` reach `to`.
    fn leads_to(&self, from: &DomainName, to: &DomainName) -> bool {
        let chain = std::iter::successors(Some(from), |name| {
            match self.records.get(*name)?.first()? {
                Value::Cname(target) => Some(target),
                Value::A(_) | Value::Aaaa(_) | Value::Txt(_) => None,
            }
        });
        // Concurrent changes may have created a loop elsewhere.
        chain.take(self.records.len() + 1).any(|name| name == to)
    }
}

impl Change {
    /// Whether it only removes something.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        match self {
            Self::Add(..) | Self::Replace(..) => false,
            Self::Remove(..) => true,
            Self::Forward(_, servers) => servers.is_empty(),
        }
    }

    /// The files after this change.
    ///
    /// # Errors
    /// [`DnsError`].
    pub fn apply(&self, files: &PolicyFiles) -> Result<PolicyFiles, DnsError> {
        let entries = Entries::read(files);
        match self {
            Self::Add(name, value) => Ok(write_file(
                files,
                RECORDS,
                name,
                &entries.with_record(name, value)?,
            )),
            Self::Replace(name, value) => {
                let without = files::with(files, &format!("{RECORDS}{name}"), "");
                Self::Add(name.clone(), value.clone()).apply(&without)
            }
            Self::Remove(name, kind, value) => {
                let mut values = entries.records.get(name).cloned().unwrap_or_default();
                let is_selected = |other: &mut Value| {
                    kind.is_none_or(|kind| other.kind() == kind)
                        && value.as_ref().is_none_or(|it| it == other)
                };
                if values.extract_if(.., is_selected).count() == 0 {
                    return Err(DnsError::NotFound);
                }
                Ok(write_file(files, RECORDS, name, &values))
            }
            Self::Forward(domain, servers) => {
                check_limit(servers.len(), DNS_SERVERS_MAX, "name servers of one domain")?;
                match entries.servers.contains_key(domain) {
                    true => {}
                    false if servers.is_empty() => return Err(DnsError::NotFound),
                    false => check_limit(
                        entries.servers.len() + 1,
                        DNS_DOMAINS_MAX,
                        "forwarded domains",
                    )?,
                }
                Ok(write_file(files, SERVERS, domain, servers))
            }
        }
    }
}

/// The name whose records are in this file; `None` for other files.
#[must_use]
pub fn records_in(file: &str) -> Option<&str> {
    Some(file.strip_prefix(RECORDS)?.trim_end_matches('.'))
}

/// The domain whose name servers are in this file, as people write it; `None` for other files.
#[must_use]
pub fn servers_in(file: &str) -> Option<&str> {
    let domain = file.strip_prefix(SERVERS)?.trim_end_matches('.');
    Some(if domain.is_empty() {
        DomainName::EVERYTHING
    } else {
        domain
    })
}

fn check_limit(count: usize, limit: usize, subject: &'static str) -> Result<(), DnsError> {
    if count <= limit {
        Ok(())
    } else {
        Err(DnsError::TooMany(limit, subject))
    }
}

fn read_files<T: FromStr>(
    files: &PolicyFiles,
    prefix: &str,
    lines_max: usize,
) -> impl Iterator<Item = (DomainName, Vec<T>)> {
    files.iter().filter_map(move |(file, text)| {
        let name = file.strip_prefix(prefix)?.parse().ok()?;
        let lines: Vec<T> = text
            .lines()
            .filter_map(|line| line.parse().ok())
            .take(lines_max)
            .collect();
        (!lines.is_empty()).then_some((name, lines))
    })
}

fn write_file(
    files: &PolicyFiles,
    prefix: &str,
    name: &DomainName,
    lines: &[impl ToString],
) -> PolicyFiles {
    let text: String = lines.iter().map(|line| line.to_string() + "\n").collect();
    files::with(files, &format!("{prefix}{name}"), &text)
}

#[cfg(test)]
mod tests;
