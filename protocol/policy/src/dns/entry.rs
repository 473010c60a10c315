//! The parts of DNS entries. `FromStr` and `Display` use the form in the policy's files.

use super::DnsError;
use crate::limits::DNS_TEXT_LENGTH_MAX;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use wire::{Name, NameError};

/// Maximum length of a name in text form, in bytes (RFC 1035 section 2.3.4).
const NAME_LENGTH_MAX: usize = 253;
/// The root, below which all names lie.
const ROOT: &str = ".";

/// A name in lower case. As in a zone file, it is relative to the zone unless it ends in a dot:
/// machines may have different suffixes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub struct DomainName(String);

impl DomainName {
    /// How people write the root.
    pub const EVERYTHING: &str = "everything";

    /// Parses the name of a record as people write it: one label in the zone, or a full name.
    ///
    /// # Errors
    /// [`DnsError::Name`], [`DnsError::Reserved`]; [`DnsError::Zone`] for the zone itself.
    pub fn of_record(text: &str, zone: &str) -> Result<Self, DnsError> {
        let lower = text.to_ascii_lowercase();
        let full = lower.strip_suffix('.').unwrap_or(&lower);
        let name = match full
            .strip_suffix(zone)
            .map(|rest| rest.strip_suffix('.').ok_or(rest))
        {
            Some(Err("")) => return Err(DnsError::Zone(zone.to_owned())),
            Some(Ok(relative)) => check_labels(relative).map(|()| relative.to_owned()),
            _ if lower.contains('.') => check_labels(full).map(|()| format!("{full}.")),
            _ => check_labels(full).map(|()| full.to_owned()),
        };
        name.map(Self)
    }

    /// Parses a domain outside the zone as people write it. [`Self::EVERYTHING`] and `.` are the
    /// root.
    ///
    /// # Errors
    /// [`DnsError::Name`], [`DnsError::Reserved`], [`DnsError::InZone`].
    pub fn of_domain(text: &str, zone: &str) -> Result<Self, DnsError> {
        if text == Self::EVERYTHING || text == ROOT {
            return Ok(Self(ROOT.to_owned()));
        }
        let domain = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        check_labels(&domain)?;
        if format!(".{domain}").ends_with(&format!(".{zone}")) {
            return Err(DnsError::InZone(domain));
        }
        Ok(Self(domain + "."))
    }

    /// Whether this is the root.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.0 == ROOT
    }

    /// The labels before the zone; `None` for a name outside it.
    #[must_use]
    pub fn in_zone(&self) -> Option<&str> {
        (!self.0.ends_with('.')).then_some(&self.0)
    }

    /// The full name without a final dot. It is empty for the root.
    #[must_use]
    pub fn full(&self, zone: &str) -> String {
        self.0
            .strip_suffix('.')
            .map_or_else(|| format!("{}.{zone}", self.0), str::to_owned)
    }

    /// The name of a machine or service that would conflict with this one. Names such as
    /// `_acme-challenge.web` conflict with none, because they are no host names.
    #[must_use]
    pub fn reserved_name(&self) -> Option<Name> {
        let relative = self
            .in_zone()
            .filter(|relative| !relative.starts_with('_'))?;
        relative.rsplit('.').next()?.parse().ok()
    }
}

impl FromStr for DomainName {
    type Err = DnsError;

    fn from_str(text: &str) -> Result<Self, DnsError> {
        if text != ROOT {
            check_labels(text.strip_suffix('.').unwrap_or(text))?;
        }
        Ok(Self(text.to_ascii_lowercase()))
    }
}

/// Labels are those of host names, and may also contain underscores (RFC 8552). An address is not a
/// name.
fn check_labels(name: &str) -> Result<(), DnsError> {
    let invalid = || DnsError::Name(name.to_owned());
    for label in name.split('.') {
        match label.replace('_', "0").parse::<Name>() {
            Ok(_) => {}
            Err(NameError::Reserved) => return Err(DnsError::Reserved(label.to_owned())),
            Err(_) => return Err(invalid()),
        }
    }
    if name.len() <= NAME_LENGTH_MAX && name.parse::<Ipv4Addr>().is_err() {
        Ok(())
    } else {
        Err(invalid())
    }
}

/// The type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum Kind {
    /// An IPv4 address.
    #[display("A")]
    A,
    /// An IPv6 address.
    #[display("AAAA")]
    Aaaa,
    /// An alias.
    #[display("CNAME")]
    Cname,
    /// A text.
    #[display("TXT")]
    Txt,
}

impl FromStr for Kind {
    type Err = DnsError;

    fn from_str(text: &str) -> Result<Self, DnsError> {
        let mut kinds = [Self::A, Self::Aaaa, Self::Cname, Self::Txt].into_iter();
        kinds
            .find(|kind| kind.to_string().eq_ignore_ascii_case(text))
            .ok_or_else(|| DnsError::Kind(text.to_owned()))
    }
}

/// The content of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// An IPv4 address.
    A(Ipv4Addr),
    /// An IPv6 address.
    Aaaa(Ipv6Addr),
    /// The target of an alias.
    Cname(DomainName),
    /// One line of text.
    Txt(String),
}

impl Value {
    /// Parses a value as people write it.
    ///
    /// # Errors
    /// [`DnsError`] if it does not match the type.
    pub fn new(kind: Kind, text: &str, zone: &str) -> Result<Self, DnsError> {
        Self::parse(kind, text, |target| DomainName::of_record(target, zone))
    }

    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::A(_) => Kind::A,
            Self::Aaaa(_) => Kind::Aaaa,
            Self::Cname(_) => Kind::Cname,
            Self::Txt(_) => Kind::Txt,
        }
    }

    /// The value as people write it, without its type.
    #[must_use]
    pub fn text(&self, zone: &str) -> String {
        match self {
            Self::A(address) => address.to_string(),
            Self::Aaaa(address) => address.to_string(),
            Self::Cname(target) => target.full(zone),
            Self::Txt(text) => text.clone(),
        }
    }

    fn parse(
        kind: Kind,
        text: &str,
        parse_name: impl FnOnce(&str) -> Result<DomainName, DnsError>,
    ) -> Result<Self, DnsError> {
        let no_address = |_| DnsError::Address(text.to_owned());
        let is_line =
            (1..=DNS_TEXT_LENGTH_MAX).contains(&text.len()) && !text.contains(char::is_control);
        match kind {
            Kind::A => text.parse().map(Self::A).map_err(no_address),
            Kind::Aaaa => text.parse().map(Self::Aaaa).map_err(no_address),
            Kind::Cname => parse_name(text).map(Self::Cname),
            Kind::Txt if is_line => Ok(Self::Txt(text.to_owned())),
            Kind::Txt => Err(DnsError::Text),
        }
    }
}

impl FromStr for Value {
    type Err = DnsError;

    fn from_str(line: &str) -> Result<Self, DnsError> {
        let (kind, text) = line.split_once(' ').unwrap_or((line, ""));
        Self::parse(kind.parse()?, text, str::parse)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cname(target) => write!(f, "{} {target}", self.kind()),
            Self::A(_) | Self::Aaaa(_) | Self::Txt(_) => {
                write!(f, "{} {}", self.kind(), self.text(""))
            }
        }
    }
}

/// A name server in the mesh, at port 53.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum Server {
    /// A member, at its current mesh address.
    Machine(Name),
    /// An address in an approved subnet.
    Address(IpAddr),
}

impl FromStr for Server {
    type Err = DnsError;

    fn from_str(text: &str) -> Result<Self, DnsError> {
        let machine = || {
            text.parse()
                .map(Self::Machine)
                .map_err(|_| DnsError::Server(text.to_owned()))
        };
        text.parse().map(Self::Address).or_else(|_| machine())
    }
}
