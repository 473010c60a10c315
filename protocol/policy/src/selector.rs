//! The entries of `from` and `to`.

use crate::ssh;
use crate::{Ports, Resource, Traffic};
use ipnet::IpNet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use wire::Name;
use wire::packet::protocol::TCP;

/// The text of [`Selector::SameOwner`].
const SAME_OWNER: &str = "same-owner";

/// A set of parties. `None` in place of a name stands for `*`.
///
/// A node denies all traffic if it cannot parse the policy. So a new kind of entry needs a new
/// protocol revision, and `policy set` must name the machines that lack it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Selector {
    /// All nodes and guests.
    Everyone,
    Node(Option<Name>),
    Tag(Name),
    /// The devices of a user.
    User(Option<Name>),
    /// The devices of all users in a group.
    Group(Name),
    /// For each source, the devices of its own user. Only a destination.
    SameOwner,
    /// The replicas of a set.
    Work(Name),
    /// Any member can add a guest under any free name, so a guest's name counts only together with
    /// its host.
    Guest {
        name: Option<Name>,
        host: Option<Name>,
    },
    /// Hosts behind subnet routers.
    Net(IpNet),
    /// The instances of a service. Only a destination.
    Service(Option<Name>),
    /// The internet behind an exit. Only a destination.
    Exit(Option<Name>),
    /// Matches no party. Only a destination.
    Resource(Resource),
    /// One local account of some nodes. Only a source, and only for resources and SSH.
    Account(Box<Selector>, u32),
}

/// An entry of `to`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Destination {
    pub(crate) selector: Selector,
    /// `None` if the entry names no ports.
    pub(crate) ports: Option<Ports>,
    /// The account that it grants for SSH.
    pub(crate) account: Option<ssh::Account>,
    /// The entry as it was written.
    pub(crate) text: String,
}

impl Selector {
    /// Parses an entry of `from`.
    pub(crate) fn source(text: &str) -> Result<Self, String> {
        // Nodes of 0.3 would deny everything after such a source, so it cannot be trimmed.
        if text.trim_ascii() != text && !text.contains("uid/") {
            return Err(format!("{text:?}: remove the space around the name"));
        }
        let (machines, uid) = split_user(text)?;
        match (machines.parse()?, uid) {
            (Self::Service(_) | Self::Exit(_) | Self::Resource(_) | Self::SameOwner, _) => Err(
                format!("{text} can only be a destination: name a node or a tag as the source"),
            ),
            (Self::Guest { .. } | Self::Net(_), Some(_)) => Err(format!(
                "{text:?}: only nodes know their users, so write {machines}"
            )),
            (selector, Some(uid)) => Ok(Self::Account(Box::new(selector), uid)),
            (selector, None) => Ok(selector),
        }
    }

    pub(crate) fn uid(&self) -> Option<u32> {
        if let Self::Account(_, uid) = self {
            Some(*uid)
        } else {
            None
        }
    }

    pub(crate) fn without_account(&self) -> &Self {
        if let Self::Account(machines, _) = self {
            machines
        } else {
            self
        }
    }

    /// Whether it selects machines, and not only guests.
    pub(crate) fn can_match_nodes(&self) -> bool {
        matches!(
            self.without_account(),
            Self::Everyone
                | Self::Node(_)
                | Self::Tag(_)
                | Self::User(_)
                | Self::Group(_)
                | Self::SameOwner
        )
    }

    pub(crate) fn resource(&self) -> Option<&Resource> {
        if let Self::Resource(resource) = self {
            Some(resource)
        } else {
            None
        }
    }

    /// The node name that this selector depends on.
    pub(crate) fn node_name(&self) -> Option<&Name> {
        match self {
            Self::Node(name) | Self::Guest { host: name, .. } | Self::Exit(name) => name.as_ref(),
            Self::Everyone
            | Self::Tag(_)
            | Self::User(_)
            | Self::Group(_)
            | Self::SameOwner
            | Self::Work(_)
            | Self::Net(_)
            | Self::Service(_)
            | Self::Resource(_) => None,
            Self::Account(machines, _) => machines.node_name(),
        }
    }
}

/// Splits a source such as `node:ana uid/1000` into the machines and the local user.
///
/// # Errors
/// A message for the user if anything else follows the machines.
pub fn split_user(text: &str) -> Result<(&str, Option<u32>), String> {
    let Some((machines, user)) = text.split_once(' ') else {
        return Ok((text, None));
    };
    match user
        .trim()
        .strip_prefix("uid/")
        .and_then(|uid| uid.parse().ok())
    {
        Some(uid) => Ok((machines, Some(uid))),
        None => Err(format!(
            "{text:?}: a source can only be followed by a user's number, such as uid/1000; only \
             destinations have ports"
        )),
    }
}

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = |name: &str| {
            name.parse::<Name>()
                .map_err(|error| format!("{text:?}: {error}"))
        };
        let pattern = |text: &str| (text != "*").then(|| name(text)).transpose();

        match text.split_once(':') {
            None if text == "everyone" || text == "*" => Ok(Self::Everyone),
            None if text == SAME_OWNER => Ok(Self::SameOwner),
            Some(("user", user)) => pattern(user).map(Self::User),
            Some(("group", group)) => name(group).map(Self::Group),
            Some(("node", node)) => pattern(node).map(Self::Node),
            Some(("tag", tag)) => name(tag).map(Self::Tag),
            Some(("work", set)) => name(set).map(Self::Work),
            Some(("guest", "*")) => Ok(Self::Guest {
                name: None,
                host: None,
            }),
            Some(("guest", guest)) => {
                let no_host =
                    || format!("{text:?} does not name the guest's host: write {text}@MACHINE");
                let (guest, host) = guest.split_once('@').ok_or_else(no_host)?;
                Ok(Self::Guest {
                    name: pattern(guest)?,
                    host: Some(name(host)?),
                })
            }
            Some(("net", prefix)) => parse_prefix(prefix).map(Self::Net),
            Some(("service", service)) => pattern(service).map(Self::Service),
            Some(("exit", node)) => pattern(node).map(Self::Exit),
            Some(_) if Resource::has_kind(text) => text.parse().map(Self::Resource),
            Some(_) | None => Err(format!(
                "{text:?} is not understood: write everyone, node:NAME, tag:NAME, user:NAME, \
                 group:NAME, {SAME_OWNER}, work:NAME, guest:NAME@MACHINE, net:PREFIX, \
                 service:NAME, exit:MACHINE, ssh:ACCOUNT or a resource ({})",
                Resource::forms()
            )),
        }
    }
}

fn parse_prefix(text: &str) -> Result<IpNet, String> {
    match text
        .parse()
        .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
    {
        Ok(prefix) if prefix == prefix.trunc() => Ok(prefix),
        Ok(prefix) => Err(format!(
            "{text} has host bits: write net:{} or net:{}",
            prefix.trunc(),
            prefix.addr()
        )),
        Err(_) => Err(format!(
            "{text:?} is not an address or a prefix, such as 192.168.1.0/24"
        )),
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pattern = |name: &Option<Name>| name.as_ref().map_or("*", Name::as_str).to_owned();
        match self {
            Self::Everyone => f.write_str("everyone"),
            Self::Node(name) => write!(f, "node:{}", pattern(name)),
            Self::Work(set) => write!(f, "work:{set}"),
            Self::Tag(tag) => write!(f, "tag:{tag}"),
            Self::User(user) => write!(f, "user:{}", pattern(user)),
            Self::Group(group) => write!(f, "group:{group}"),
            Self::SameOwner => f.write_str(SAME_OWNER),
            Self::Guest { host: None, .. } => f.write_str("guest:*"),
            Self::Guest {
                name,
                host: Some(host),
            } => write!(f, "guest:{}@{host}", pattern(name)),
            Self::Net(prefix) => write!(f, "net:{prefix}"),
            Self::Service(name) => write!(f, "service:{}", pattern(name)),
            Self::Exit(name) => write!(f, "exit:{}", pattern(name)),
            Self::Resource(resource) => resource.fmt(f),
            Self::Account(machines, uid) => write!(f, "{machines} uid/{uid}"),
        }
    }
}

impl Destination {
    /// Parses one end of a question: a selector, or else the bare name of a service.
    pub(crate) fn of_question(text: &str) -> Result<Self, String> {
        text.parse().or_else(|_| format!("service:{text}").parse())
    }

    fn for_ssh(selector: Selector, account: ssh::Account, text: String) -> Result<Self, String> {
        if !selector.can_match_nodes() {
            return Err(format!(
                "{text:?}: only machines with Hopmesh have SSH by identity, so name them with node:, \
                 tag:, user: or group:"
            ));
        }
        Ok(Self {
            selector,
            ports: Some(Traffic::new(TCP, ssh::PORT).into()),
            account: Some(account),
            text,
        })
    }

    /// Whether it grants something that no default does.
    pub(crate) fn is_privileged(&self) -> bool {
        self.account.is_some()
            || self
                .selector
                .resource()
                .is_some_and(Resource::is_privileged)
    }
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // Spaces can be part of a topic.
        let text = text.trim();
        if Resource::has_kind(text) {
            return Ok(Self {
                selector: text.parse()?,
                ports: None,
                account: None,
                text: text.to_owned(),
            });
        }
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let (selector, ports) = match text.split_once(' ') {
            _ if text.starts_with(ssh::PREFIX) => {
                return Self::for_ssh(Selector::Node(None), text.parse()?, text);
            }
            Some((servers, account)) if account.contains(ssh::PREFIX) => {
                return Self::for_ssh(servers.parse()?, account.parse()?, text);
            }
            Some((selector, ports)) => (selector.parse()?, Some(ports.parse()?)),
            None => (text.parse()?, None),
        };
        Ok(Self {
            selector,
            ports,
            account: None,
            text,
        })
    }
}
