//! Services: the commands that publish and withdraw them on this node.

use super::{Context, Naming, NamingOutput};
use crate::publishing::{LocalInstance, content_of, labels_of};
use crate::service::PublishedService;
use component::state::{self, StateFile};
use ed25519_dalek::SigningKey;
use registry::limits::OWNER_SERVICES_MAX;
use std::collections::BTreeMap;
use std::time::Instant;
use wire::record::{
    LabelError, Lease, SHARED_NODES_MAX, TTL_S_MAX, TTL_S_MIN, check_labels, key_of_claim,
    key_of_service,
};
use wire::service::{Sharing, Version};
use wire::{Name, NodeId};
use zeroize::Zeroizing;

/// Why a service cannot be published. The text must suit any caller, so it names no command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// This node was revoked.
    #[error("this machine was revoked")]
    Revoked,
    /// The name belongs to a machine.
    #[error("{0} is the name of a machine in this network: choose another name for the service")]
    NodeName(Name),
    /// The name belongs to another node, which does not share it with this one.
    #[error("the service name {name} belongs to {holder}")]
    Taken {
        name: Name,
        /// The name of the node that owns it.
        holder: Name,
    },
    /// The name belongs to a guest.
    #[error(
        "{0} is the name of a WireGuard guest in this network: choose another name for the service"
    )]
    GuestName(Name),
    /// The name belongs to a DNS record or its target, or is reserved for other hosts.
    #[error(
        "{0} is reserved by the policy, by a DNS record, or for a workload that this machine may \
         not host: choose another name for the service, or ask an admin to delegate it"
    )]
    ReservedName(Name),
    /// A public member cannot own a name.
    #[error(
        "a machine that joined with the public link can only publish shared services, and {0} is \
         none"
    )]
    NotShared(Name),
    /// Port 0.
    #[error("port 0 is not valid: use the port on which the service listens")]
    Port,
    /// The time to live is out of range.
    #[error("the time to live must be between {TTL_S_MIN} and {TTL_S_MAX} seconds")]
    Ttl,
    /// The labels are invalid.
    #[error(transparent)]
    Label(#[from] LabelError),
    /// The name is shared with more nodes than a claim can list.
    #[error(
        "a name can be shared with at most {SHARED_NODES_MAX} individual machines: share it with \
         all members instead"
    )]
    TooManyShared,
    /// The record would be too long.
    #[error("the name, version and labels are too long in total: shorten the labels")]
    TooLong,
    /// The quota of this node or of the network is exhausted.
    #[error(
        "a machine can publish at most {OWNER_SERVICES_MAX} services: remove some; they still \
         count for two hours"
    )]
    TooMany,
    /// This node does not publish a service with this name and version.
    #[error("this machine does not publish {0}")]
    NotPublished(String),
}

/// The status of a service name that this node publishes under.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameStatus {
    /// The service was just published, or we do not know yet whether another node owns the name.
    Waiting,
    /// We own the name.
    Held,
    /// Another node owns the name and shares it with us.
    Shared(NodeId),
    /// Another node owns the name, so our instances are ignored.
    Taken(NodeId),
    /// A machine has this name, so our instances are ignored.
    NodeName(NodeId),
}

impl Naming {
    /// Publishes an instance of a service, and stores it.
    pub fn publish(
        &mut self,
        published: PublishedService,
        context: Context<'_>,
        now: Instant,
    ) -> Result<(), PublishError> {
        self.check_service(&published, context)?;
        // The program that runs a guest publishes its services again after a restart.
        let is_written = published.guest().is_none();
        let before = self.encode_services();
        self.offer(published, is_written, now);
        if !is_written || self.encode_services() != before {
            self.outputs
                .push_back(NamingOutput::Write(StateFile::Services));
        }
        Ok(())
    }

    /// Publishes an instance from the configuration, which is not stored.
    pub fn publish_configured(
        &mut self,
        published: PublishedService,
        context: Context<'_>,
        now: Instant,
    ) -> Result<(), PublishError> {
        match self.check_service(&published, context) {
            Ok(())
            | Err(
                PublishError::Taken { .. }
                | PublishError::NodeName(_)
                | PublishError::GuestName(_)
                | PublishError::ReservedName(_)
                | PublishError::NotShared(_),
            ) => {}
            Err(error) => return Err(error),
        }
        self.offer(published, false, now);
        Ok(())
    }

    /// Withdraws an instance.
    pub fn unpublish(
        &mut self,
        name: &Name,
        version: Option<&Version>,
        context: Context<'_>,
        now: Instant,
    ) -> Result<(), PublishError> {
        if self
            .publishing
            .offered
            .remove(&(name.clone(), version.cloned()))
            .is_none()
        {
            return Err(PublishError::NotPublished(
                key_of_service(context.own().node, name, version).name,
            ));
        }
        self.review_services(now);
        self.outputs
            .push_back(NamingOutput::Write(StateFile::Services));
        Ok(())
    }

    /// Sets whether an instance is healthy.
    pub fn handle_health(
        &mut self,
        name: &Name,
        version: Option<&Version>,
        is_healthy: bool,
        now: Instant,
    ) {
        if let Some(offered) = self
            .publishing
            .offered
            .get_mut(&(name.clone(), version.cloned()))
            && offered.is_healthy != is_healthy
        {
            offered.is_healthy = is_healthy;
            self.review_services(now);
        }
    }

    /// Sets whether the server of an instance listens only on IPv4.
    pub fn handle_ipv4_only_server(
        &mut self,
        name: &Name,
        version: Option<&Version>,
        is_ipv4_only: bool,
        now: Instant,
    ) {
        if let Some(offered) = self
            .publishing
            .offered
            .get_mut(&(name.clone(), version.cloned()))
            && offered.is_ipv4_only != is_ipv4_only
        {
            offered.is_ipv4_only = is_ipv4_only;
            offered.labels = labels_of(&offered.published, is_ipv4_only);
            self.review_services(now);
        }
    }

    /// The services that this node publishes.
    pub fn published_services(&self) -> impl Iterator<Item = &PublishedService> {
        self.publishing
            .offered
            .values()
            .map(|offered| &offered.published)
    }

    /// The content of [`StateFile::Services`].
    pub fn encode_services(&self) -> Zeroizing<Vec<u8>> {
        let written = self
            .publishing
            .offered
            .values()
            .filter(|offered| offered.is_written);
        state::encode(
            &written
                .map(|offered| offered.published.clone())
                .collect::<Vec<_>>(),
        )
    }

    fn offer(&mut self, published: PublishedService, is_written: bool, now: Instant) {
        for other in self.publishing.offered.values_mut() {
            if other.published.name == published.name {
                other.published.sharing.clone_from(&published.sharing);
            }
        }
        let key = (published.name.clone(), published.version.clone());
        let is_healthy = self
            .publishing
            .offered
            .get(&key)
            .is_none_or(|offered| offered.is_healthy);
        let offered = LocalInstance {
            labels: labels_of(&published, false),
            published,
            is_healthy,
            is_ipv4_only: false,
            is_written,
            renewal: None,
        };
        self.publishing.offered.insert(key, offered);
        self.review_services(now);
    }

    fn check_service(
        &self,
        published: &PublishedService,
        context: Context<'_>,
    ) -> Result<(), PublishError> {
        let PublishedService {
            name,
            version,
            port,
            ttl_s,
            sharing,
            ..
        } = published;
        let own = context.own().node;

        if context.is_revoked {
            return Err(PublishError::Revoked);
        }
        if *port == 0 {
            return Err(PublishError::Port);
        }
        if !(TTL_S_MIN..=TTL_S_MAX).contains(ttl_s) {
            return Err(PublishError::Ttl);
        }
        check_record(published, published.labels.clone())?;
        if matches!(sharing, Sharing::Nodes(nodes) if nodes.len() > SHARED_NODES_MAX) {
            return Err(PublishError::TooManyShared);
        }

        let offered = &self.publishing.offered;
        let keys = [
            key_of_service(own, name, version.as_ref()),
            key_of_claim(own, name),
        ];
        let has_room =
            offered.len() < OWNER_SERVICES_MAX && keys.iter().all(|key| context.has_room_for(key));
        // Replacing an instance that we already publish needs no more room.
        if !has_room && !offered.contains_key(&(name.clone(), version.clone())) {
            return Err(PublishError::TooMany);
        }

        if self
            .services
            .excludes(name, &own, |node| context.credentials(node))
        {
            return Err(PublishError::ReservedName(name.clone()));
        }
        if self
            .ownership(name, context.members)
            .is_some_and(|ownership| ownership.is_guest)
        {
            return Err(PublishError::GuestName(name.clone()));
        }

        match self.name_status_of(name, context) {
            // If we have only lost a conflict, our claim stays: we get the name when its owner
            // gives it up.
            NameStatus::Taken(holder) if !self.services.is_claimed_by(name, &own) => {
                Err(PublishError::Taken {
                    name: name.clone(),
                    holder: context.members.name_of(&holder),
                })
            }
            // A public member cannot claim a name, so it would wait for ever.
            NameStatus::Waiting if context.own().roles.is_public() && self.is_settled() => {
                Err(PublishError::NotShared(name.clone()))
            }
            NameStatus::NodeName(_) => Err(PublishError::NodeName(name.clone())),
            NameStatus::Waiting
            | NameStatus::Held
            | NameStatus::Shared(_)
            | NameStatus::Taken(_) => Ok(()),
        }
    }
}

/// Checks that the labels of an instance are valid, and that its record is not too long.
pub(super) fn check_record(
    published: &PublishedService,
    labels: BTreeMap<String, String>,
) -> Result<(), PublishError> {
    check_labels(&labels)?;
    // Any key will do, because all ids and all signatures have the same length.
    let key = SigningKey::from_bytes(&[1; 32]);
    let content = content_of(NodeId(key.verifying_key().to_bytes()), published, true);
    let lease = Lease {
        sequence: 0,
        not_before_s: 0,
        ttl_s: published.ttl_s,
        labels,
    };
    content
        .sign_lease(lease, &key)
        .map(drop)
        .map_err(|_| PublishError::TooLong)
}
