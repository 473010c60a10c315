//! Admits machines to the network, and removes them.

use std::collections::BTreeSet;
use std::time::Duration;

use node::InviteRequest;
use platform::clock;
use wire::Name;
use wire::invite::InviteRole;

use super::error::parse;
use super::limits::INVITE_LIFE;
use super::{Error, Node, Result};

/// The terms of an invite. By default, one machine can become a permanent member within an hour.
///
/// ```no_run
/// # async fn example(node: hopmesh::Node) -> hopmesh::Result<()> {
/// let invite = node.invite(hopmesh::InviteTerms::new().uses(20).ephemeral().tag("worker")).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct InviteTerms {
    life: Duration,
    uses: Option<u32>,
    role: InviteRole,
    is_ephemeral: bool,
    name: Option<String>,
    tags: Vec<String>,
    services: Vec<String>,
}

impl Default for InviteTerms {
    fn default() -> Self {
        Self::new()
    }
}

impl InviteTerms {
    /// The default terms.
    pub fn new() -> Self {
        Self {
            life: INVITE_LIFE,
            uses: Some(1),
            role: InviteRole::Member,
            is_ephemeral: false,
            name: None,
            tags: vec![],
            services: vec![],
        }
    }

    /// Sets how long the invite is valid: from one second to 30 days. Memberships outlast it.
    pub fn expires_in(self, life: Duration) -> Self {
        Self { life, ..self }
    }

    /// Admits up to `uses` machines, from 1 to 1,000.
    pub fn uses(self, uses: u32) -> Self {
        Self {
            uses: Some(uses),
            ..self
        }
    }

    /// Admits any number of machines.
    pub fn reusable(self) -> Self {
        Self { uses: None, ..self }
    }

    /// Makes the machines members only while they run: they disappear when they stop, or some
    /// minutes after a crash.
    pub fn ephemeral(self) -> Self {
        Self {
            is_ephemeral: true,
            ..self
        }
    }

    /// Makes the machine an admin. The invite must have one use, and come from the founder.
    pub fn admin(self) -> Self {
        Self {
            role: InviteRole::Admin,
            ..self
        }
    }

    /// Sets the name of the machine. The invite must have one use.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self {
            name: Some(name.into()),
            ..self
        }
    }

    /// Gives the machines a tag, which the access policy and [`Identity`](super::Identity) show:
    /// one DNS label, at most 8 of them.
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.push(tag.into());
        self
    }

    /// Reserves the name of a service for the machines.
    pub fn service(mut self, name: impl Into<String>) -> Self {
        self.services.push(name.into());
        self
    }

    fn into_request(self) -> Result<InviteRequest> {
        Ok(InviteRequest {
            name: self.name.as_deref().map(parse).transpose()?,
            address: None,
            role: self.role,
            life: self.life,
            services: parse_set(&self.services)?,
            tags: parse_set(&self.tags)?,
            replaces: None,
            is_ephemeral: self.is_ephemeral,
            uses: self.uses,
            owner: None,
            workload: None,
        })
    }
}

/// Parses names, and returns them in order and without repetitions.
fn parse_set(texts: &[String]) -> Result<Vec<Name>> {
    let names: Result<BTreeSet<Name>> = texts.iter().map(|text| parse(text)).collect();
    names.map(Vec::from_iter)
}

impl Node {
    /// Creates an invite for [`Builder::join`](super::Builder::join) or `hopmesh join`. It is one
    /// line of text, and a secret.
    ///
    /// # Errors
    /// [`Error::Denied`] unless this node is an admin; [`Error::InvalidInput`] for terms outside
    /// their limits.
    pub async fn invite(&self, terms: InviteTerms) -> Result<String> {
        let request = terms.into_request()?;
        let invite = self
            .control
            .call(move |driver| driver.invite(&request).map_err(Error::of_call));
        Ok(invite.await?.to_string())
    }

    /// The link of an open network. It works like an invite that anyone may use.
    ///
    /// # Errors
    /// [`Error::Denied`] if the network is private.
    pub async fn link(&self) -> Result<String> {
        let link = self.control.call(|driver| {
            driver
                .node
                .membership_mut()
                .link(clock::now())
                .map_err(Error::of_command)
        });
        Ok(link.await?.to_string())
    }

    /// Removes the member with this name, id or mesh address from the network for good, and
    /// cancels the invites with which it could return.
    ///
    /// # Errors
    /// [`Error::Denied`] unless this node is an admin; [`Error::NotFound`] if there is no such
    /// member.
    pub async fn revoke(&self, member: &str) -> Result<()> {
        let member = member.to_owned();
        let revoked = self.control.call(move |driver| {
            let change = driver
                .transact(|driver| {
                    Ok(driver.node.membership_mut().revoke(&member, clock::now())?)
                })
                .map_err(Error::of_call)?;
            change
                .warnings
                .iter()
                .for_each(|warning| tracing::warn!("{warning}"));
            Ok(())
        });
        revoked.await
    }
}
