//! Which object has a name that an Ingress asks for, and which machines may publish under it.

use std::collections::{BTreeMap, BTreeSet};

use work_model::{Content, Error, Key, Kind, Site};
use work_placement::Head;

use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::objects::workload_key;
use crate::records::Reservation;
use crate::store::{Store, Version};

impl Agent {
    /// Fails if a change would give the name of an Ingress to a second object, or to a machine.
    pub(crate) async fn require_free_sites(
        &self,
        key: &Key,
        content: &Content,
    ) -> Result<(), Error> {
        let Content::Ingress(sites) = content else {
            return require_no_site(&self.store.borrow(), key);
        };
        for Site { name, .. } in sites.values() {
            if let Some(other) = other_user(&self.store.borrow(), key, name) {
                return Err(Error::Invalid(format!(
                    "{} has the name {name}: choose another host",
                    describe(&other)
                )));
            }
            self.require_free_names(&service_key(name)).await?;
        }
        Ok(())
    }

    /// The requests for the names of Ingresses. `published` are the heads that this machine
    /// publishes. The deployer of a service or a workload makes one too, because that of the
    /// Ingress may be switched off.
    pub(crate) fn site_reservations(
        &self,
        store: &Store,
        published: &BTreeSet<&Key>,
    ) -> Vec<Reservation> {
        let mut requests = vec![];
        for (name, (ingress, site)) in sites_in_force(store) {
            let service = service_key(&site.backend.service);
            let sets = self.workloads_behind(store, &service);
            let has_backend = published.contains(&service)
                || sets
                    .iter()
                    .any(|set| published.contains(&workload_key(set)));
            if published.contains(ingress)
                || has_backend && self.access.allows(&self.node.id, DEPLOY, name)
            {
                let key = service_key(name);
                requests.extend(Reservation::pages(&key, &next_head(store, &key), &sets));
            }
        }
        requests
    }
}

/// Fails if a new workload or service would take the name of an Ingress.
fn require_no_site(store: &Store, key: &Key) -> Result<(), Error> {
    if store.exists(key) {
        return Ok(());
    }
    match all_sites(store).find(|(_, site)| namesakes(&site.name).contains(key)) {
        None => Ok(()),
        Some((ingress, site)) => Err(Error::Invalid(format!(
            "the Ingress {} has the name {}: choose another",
            ingress.name, site.name
        ))),
    }
}

/// An object other than `ingress` that has a name, or asks for it.
fn other_user(store: &Store, ingress: &Key, name: &str) -> Option<Key> {
    existing_namesake(store, name).or_else(|| {
        let (other, _) =
            all_sites(store).find(|(key, site)| *key != ingress && site.name == name)?;
        Some(other.clone())
    })
}

/// The object that gets a name. Two sides of a partition can give it to different ones.
pub(super) fn owner(store: &Store, name: &str) -> Option<Key> {
    existing_namesake(store, name).or_else(|| {
        let (first, _) = all_sites(store).find(|(_, site)| site.name == name)?;
        Some(first.clone())
    })
}

/// The sites that are the [`owner`] of their name, by that name.
pub(super) fn sites_in_force(store: &Store) -> BTreeMap<&str, (&Key, &Site)> {
    let mut sites = BTreeMap::new();
    for (ingress, site) in all_sites(store) {
        if existing_namesake(store, &site.name).is_none() {
            sites.entry(site.name.as_str()).or_insert((ingress, site));
        }
    }
    sites
}

/// The sites of all Ingresses, in the same order on every machine.
pub(super) fn all_sites(store: &Store) -> impl Iterator<Item = (&Key, &Site)> {
    let versions = store.versions.iter();
    versions.flat_map(|(key, version)| version.sites().map(move |site| (key, site)))
}

impl Version {
    /// The sites of an Ingress. Other objects have none.
    pub(crate) fn sites(&self) -> impl Iterator<Item = &Site> {
        if let Content::Ingress(sites) = &self.manifest.content {
            sites.values()
        } else {
            Default::default()
        }
    }
}

fn existing_namesake(store: &Store, name: &str) -> Option<Key> {
    namesakes(name).into_iter().find(|key| store.exists(key))
}

/// The service and the workloads that would answer under a name. `web-0` is a replica of `web`.
fn namesakes(name: &str) -> Vec<Key> {
    let mut keys = vec![service_key(name), workload_key(name)];
    if let Some((workload, ordinal)) = name.rsplit_once('-')
        && ordinal.bytes().all(|byte| byte.is_ascii_digit())
    {
        keys.push(workload_key(workload));
    }
    keys
}

/// The head that a new service of this name would get. Nodes compare the generations of all
/// requests for a name. This one beats a deleted service, and does not lock a later one out.
fn next_head(store: &Store, service: &Key) -> Head {
    Head {
        generation: store.heads.get(service).map_or(0, |head| head.generation) + 1,
        digest: Some(String::new()),
        ..Head::default()
    }
}

fn service_key(name: &str) -> Key {
    Key {
        kind: Kind::Service,
        name: name.into(),
    }
}

/// An object that can have a name on the mesh, as the subject of a message.
pub(super) fn describe(Key { kind, name }: &Key) -> String {
    if *kind == Kind::Ingress {
        format!("the Ingress {name}")
    } else if *kind == Kind::Service {
        format!("the service {name}")
    } else {
        format!("the workload {name}")
    }
}
