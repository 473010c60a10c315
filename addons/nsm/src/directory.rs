//! The services and endpoints of all nodes: the records whose owners have the grant
//! `offer:SERVICE`.

use std::collections::BTreeMap;
use std::rc::Rc;

use nsm_protocol::registry::{NetworkService, NetworkServiceEndpoint};
use prost::Message;
use sdk::Records;

use crate::message::Registration;
use crate::policy::{Policy, User};

pub(crate) const SERVICES: &str = "nsm/service/";
pub(crate) const ENDPOINTS: &str = "nsm/endpoint/";
/// The service that the manager itself provides: the device becomes a guest of this node.
pub(crate) const MESH: &str = "mesh";
/// The payloads in NSM's API.
pub(crate) const ETHERNET: &str = "ETHERNET";
pub(crate) const IP: &str = "IP";

pub(crate) fn payload(is_ethernet: bool) -> &'static str {
    if is_ethernet { ETHERNET } else { IP }
}

/// An endpoint on some node.
pub(crate) struct Offer {
    pub(crate) node: String,
    pub(crate) uid: u32,
    pub(crate) endpoint: NetworkServiceEndpoint,
}

#[derive(Default)]
pub(crate) struct Directory {
    /// The version and the latest definition, by name.
    pub(crate) services: BTreeMap<String, (u64, NetworkService)>,
    /// This node's own definitions. They apply here, so that no other node can remove the chain
    /// before our endpoints.
    defined_here: BTreeMap<String, NetworkService>,
    /// The offers, by service.
    pub(crate) offers: BTreeMap<String, Vec<Rc<Offer>>>,
    /// The endpoints, by name and node.
    pub(crate) endpoints: BTreeMap<(String, String), Rc<Offer>>,
    /// The records of this node, by their whole name.
    pub(crate) own: BTreeMap<String, Registration>,
    /// Whether a node has registered a service as Ethernet, by service and node.
    is_ethernet: BTreeMap<(String, String), bool>,
}

impl Directory {
    pub(crate) async fn new(records: Records, own_id: &str, policy: &Policy) -> Self {
        let mut directory = Self::default();
        for ((name, node), record) in records {
            let Ok(registration) = Registration::decode(&*record.value) else {
                continue;
            };
            if node == own_id {
                directory.own.insert(name.clone(), registration.clone());
            }
            let Registration {
                uid,
                service,
                endpoint,
                version,
            } = registration;
            let user = User { node: &node, uid };
            let owner = vec![format!("{}/uid/{uid}", record.owner)];
            if let Some(mut service) =
                service.filter(|service| name.strip_prefix(SERVICES) == Some(&service.name))
                && policy.authorize_endpoint(user, &service.name).await.is_ok()
            {
                service.path_ids.clone_from(&owner);
                if node == own_id && version > 0 {
                    directory
                        .defined_here
                        .insert(service.name.clone(), service.clone());
                }
                directory.add_service(&node, version, service);
            }
            if let Some(mut endpoint) =
                endpoint.filter(|endpoint| name.strip_prefix(ENDPOINTS) == Some(&endpoint.name))
            {
                for service in std::mem::take(&mut endpoint.network_service_names) {
                    if policy.authorize_endpoint(user, &service).await.is_ok()
                        && !endpoint.network_service_names.contains(&service)
                    {
                        endpoint.network_service_names.push(service);
                    }
                }
                endpoint.url = format!("hopmesh://{}", record.owner);
                endpoint.path_ids = owner;
                directory.add_offer(Rc::new(Offer {
                    node,
                    uid,
                    endpoint,
                }));
            }
        }
        directory
    }

    /// The definition of a service. An unregistered service has no `matches`.
    pub(crate) fn service(&self, name: &str) -> NetworkService {
        let latest = self.services.get(name).map(|(_, service)| service);
        self.defined_here
            .get(name)
            .or(latest)
            .cloned()
            .unwrap_or_default()
    }

    /// The version with which a definition becomes the latest one. Repeating the latest one changes
    /// no record.
    pub(crate) fn version_for(&self, service: &NetworkService) -> u64 {
        let (version, latest) = self
            .services
            .get(&service.name)
            .cloned()
            .unwrap_or_default();
        let is_new = NetworkService {
            path_ids: vec![],
            ..latest
        } != *service;
        version.saturating_add(is_new.into())
    }

    /// Whether vwires to a node's endpoints carry Ethernet frames. That node's own registration has
    /// priority.
    pub(crate) fn is_ethernet(&self, service: &str, node: &str) -> bool {
        let own = self
            .is_ethernet
            .get(&(service.into(), node.into()))
            .copied();
        own.unwrap_or_else(|| self.service(service).payload == ETHERNET)
    }

    fn add_service(&mut self, node: &str, version: u64, service: NetworkService) {
        self.is_ethernet.insert(
            (service.name.clone(), node.into()),
            service.payload == ETHERNET,
        );
        if self
            .services
            .get(&service.name)
            .is_none_or(|(known, _)| version > *known)
        {
            self.services
                .insert(service.name.clone(), (version, service));
        }
    }

    fn add_offer(&mut self, offer: Rc<Offer>) {
        for service in &offer.endpoint.network_service_names {
            self.offers
                .entry(service.clone())
                .or_default()
                .push(offer.clone());
            self.endpoints.insert(
                (offer.endpoint.name.clone(), offer.node.clone()),
                offer.clone(),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_definition_gets_a_higher_version() {
        let service = NetworkService {
            name: "db".into(),
            ..Default::default()
        };
        let mut directory = Directory::default();
        directory.add_service(
            "a",
            3,
            NetworkService {
                path_ids: vec!["a/uid/0".into()],
                ..service.clone()
            },
        );
        assert_eq!(directory.version_for(&service), 3);
        assert_eq!(
            directory.version_for(&NetworkService {
                payload: ETHERNET.into(),
                ..service
            }),
            4
        );
    }
}
