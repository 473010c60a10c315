//! Identifies the machine behind a mesh address.

use std::net::IpAddr;

use node::WhoIs;
use wire::user::Owner;
use wire::{Claims, Name};

use super::{Control, Error, Node, Result};

/// A machine of the network. A packet's source address proves it: every node drops packets with a
/// forged one.
///
/// ```no_run
/// # async fn example(listener: hopmesh::Listener) -> hopmesh::Result<()> {
/// let (stream, caller) = listener.accept().await?;
/// if caller.has_tag("billing") {
///     println!("{} may read invoices", caller.name);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// Its name. That of a guest is `GUEST.HOST`, so it never equals a member's. Another machine
    /// can get a name later.
    pub name: String,
    /// Its public key as text, which no other machine can have. That of a guest is `KEY.HOST_ID`,
    /// because its host can claim any key for it.
    pub id: String,
    /// The tags that an admin has given it.
    pub tags: Vec<String>,
    /// The user to whom it belongs. A machine has either tags or a user. Any account on the machine
    /// can act as that user, and another person can get the name after the user's removal.
    pub user: Option<String>,
    /// The groups of that user.
    pub groups: Vec<String>,
    /// Whether it is a stock WireGuard client behind a member.
    pub is_guest: bool,
    /// Whether it has joined an open network with the link, as any stranger can.
    pub is_public: bool,
}

impl Identity {
    /// Whether an admin has given it this tag.
    #[must_use]
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    /// Whether its user is in this group.
    #[must_use]
    pub fn is_in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }

    fn of(machine: WhoIs) -> Self {
        match machine {
            WhoIs::Node(claims, owner) => Self::of_member(&claims, owner.as_ref()),
            WhoIs::Guest(guest, tags, owner) => Self {
                name: format!("{}.{}", guest.name, guest.host_name),
                id: format!("{}.{}", guest.key, guest.host),
                tags: texts(&tags),
                user: owner.as_ref().map(|it| it.user.to_string()),
                groups: owner.map(|it| texts(&it.groups)).unwrap_or_default(),
                is_guest: true,
                is_public: false,
            },
        }
    }

    fn of_member(claims: &Claims, owner: Option<&Owner>) -> Self {
        Self {
            name: claims.name.to_string(),
            id: claims.node.to_string(),
            tags: texts(&claims.tags),
            user: owner.map(|it| it.user.to_string()),
            groups: owner.map(|it| texts(&it.groups)).unwrap_or_default(),
            is_guest: false,
            is_public: claims.roles.is_public(),
        }
    }
}

fn texts(names: &[Name]) -> Vec<String> {
    names.iter().map(Name::to_string).collect()
}

impl Node {
    /// The identity under which others see this node.
    pub async fn identity(&self) -> Result<Identity> {
        self.control
            .call(|driver| {
                let owner = driver.node.users().own();
                Ok(Identity::of_member(
                    driver.node.membership().claims(),
                    owner.as_ref(),
                ))
            })
            .await
    }

    /// The machine with this mesh address, such as the sender of a datagram.
    ///
    /// # Errors
    /// [`Error::NotFound`] if no member or guest has it.
    pub async fn whois(&self, address: IpAddr) -> Result<Identity> {
        whois(&self.control, address).await
    }
}

pub(super) async fn whois(control: &Control, address: IpAddr) -> Result<Identity> {
    let machine = control
        .call(move |driver| Ok(driver.node.naming().who_is(address)))
        .await?;
    let unknown = || {
        Error::NotFound(format!(
            "no machine of this network has the address {address}"
        ))
    };
    machine.map(Identity::of).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use node::ZoneGuest;
    use wire::{GuestKey, NodeId};

    use super::*;

    #[test]
    fn a_host_cannot_give_its_guest_the_id_of_another_machine() {
        let id_on = |host| {
            let guest = ZoneGuest {
                name: "phone".parse().unwrap(),
                host: NodeId([host; 32]),
                host_name: "host".parse().unwrap(),
                v4: None,
                v6: Ipv6Addr::LOCALHOST,
                key: GuestKey([5; 32]),
            };
            Identity::of(WhoIs::Guest(guest, vec![], None)).id
        };
        assert_ne!(id_on(1), NodeId([5; 32]).to_string());
        assert_ne!(id_on(1), id_on(2));
    }
}
