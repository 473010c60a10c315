//! An object acts only with the rights of its author.
//!
//! Other deployers sign the head of an absent author, so a head's author and a manifest's reach are
//! only claims. A version is *confirmed* once it has a signer that vouches for both: the author
//! itself, or a machine that may deploy everything. Until then it reaches only its own name, and no
//! other machine signs it.

use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::{Result, ensure};
use work_model::{Content, Error, Key, Kind, Manifest, NodeId, Workload};

use crate::access::{ALL, DEPLOY, SUBSCRIBE};
use crate::agent::Agent;
use crate::names::may_select;
use crate::objects::{Signers, workload_key};
use crate::store::{Store, Version};

/// The service account of pods that may not have the default one. No account can have this name.
const ANONYMOUS: &str = "system:anonymous";

impl Agent {
    /// Gives a new manifest the reach of this machine. Fails if that would take a workload out of a
    /// service that selects it.
    pub(crate) fn add_reach(&self, key: &Key, manifest: &mut Manifest) -> Result<(), Error> {
        if key.kind.has_reach() {
            manifest.reach = self.access.reach(&self.node.id);
        }
        let Content::Workload(workload) = &manifest.content else {
            return Ok(());
        };

        let store = self.store.borrow();
        let has_label = |(label, value)| workload.template.labels.get(label) == Some(value);
        for (service, version) in &store.versions {
            if let Content::Service { selector, .. } = &version.manifest.content
                && !selector.is_empty()
                && selector.iter().all(has_label)
                && Key::split(&service.name).1 == Key::split(&key.name).1
                && store.reaches(service, &key.name)
            {
                let explain = |error| {
                    Error::Forbidden(format!(
                        "the service {} selects it, but {error}",
                        service.name
                    ))
                };
                self.access
                    .require(&self.node.id, DEPLOY, &service.name)
                    .map_err(explain)?;
            }
        }
        Ok(())
    }

    /// Whether the signature of a node confirms a version.
    pub(crate) fn vouches(&self, node: &str, key: &Key, version: &Version) -> bool {
        let may_deploy = |name: &str| self.access.allows(node, DEPLOY, name);
        let is_own = |names: &BTreeSet<String>| {
            node == version.head.author && names.iter().all(|name| may_deploy(name))
        };
        !key.kind.has_reach()
            || may_deploy(ALL)
            || version.manifest.reach.as_ref().is_some_and(is_own)
    }

    /// Confirms the versions whose signer has appeared after their manifest.
    pub(crate) fn confirm_versions(&self, signers: &Signers) -> Result<()> {
        let mut changes = vec![];
        let store = self.store.borrow();
        for ((key, head), nodes) in signers {
            if let Some(version) = store.current(key)
                && version.is_unconfirmed
                && version.head == *head
                && nodes.iter().any(|node| self.vouches(node, key, version))
            {
                let confirmed = Version {
                    is_unconfirmed: false,
                    ..Version::clone(version)
                };
                changes.push((key.clone(), head.clone(), Some(confirmed)));
            }
        }
        drop(store);
        self.save(changes, false)
    }

    /// Whether a service and a workload may be connected. Otherwise one deployer could publish the
    /// ports of another's workload, or take the clients of another's service.
    pub(crate) fn connects(&self, service: &str, workload: &str) -> bool {
        let store = self.store.borrow();
        let key = Key {
            kind: Kind::Service,
            name: service.into(),
        };
        store.reaches(&key, workload) && store.reaches(&workload_key(workload), service)
    }

    /// The workloads whose pods a service may select. Other objects have none.
    pub(crate) fn workloads_behind<'a>(&self, store: &'a Store, service: &Key) -> Vec<&'a str> {
        let content = store.versions.get(service).map(|it| &it.manifest.content);
        let Some(Content::Service { selector, .. }) = content else {
            return vec![];
        };
        let is_behind = |(key, version): &(&Key, &Rc<Version>)| {
            let is_selected =
                |workload: &Workload| may_select(selector, &key.name, &workload.template.labels);
            version.workload().is_some_and(is_selected)
                && Key::split(&key.name).1 == Key::split(&service.name).1
                && self.connects(&service.name, &key.name)
        };
        let behind = store.versions.iter().filter(is_behind);
        behind.map(|(key, _)| key.name.as_str()).collect()
    }

    /// The service account that the pods of a workload get if they ask for this one. Other accounts
    /// than the default one were checked when the manifest arrived.
    pub(crate) fn account(&self, workload: &str, wanted: &str) -> String {
        let (name, _) = Key::split(wanted);
        if name != "default" || self.store.borrow().reaches(&workload_key(workload), wanted) {
            wanted.into()
        } else {
            wanted.replacen(name, ANONYMOUS, 1)
        }
    }

    /// Fails unless the author of a workload may subscribe to its topic.
    pub(crate) fn require_subscriber(&self, workload: &str, filter: &str) -> Result<()> {
        self.require_author(workload, SUBSCRIBE, filter)
    }

    /// Fails unless the author of a workload is a member with this grant. It may be switched off.
    pub(crate) fn require_author(&self, workload: &str, action: &str, name: &str) -> Result<()> {
        let key = workload_key(workload);
        let store = self.store.borrow();
        let signers = self.signers();
        let known = store
            .versions
            .get(&key)
            .and_then(|version| author(&key, version, &signers));
        ensure!(
            known.is_some_and(|node| self.access.allows(node, action, name)),
            "its author lacks {action}:{name}: grant it, or take the workload over with \
             `hopmesh work restart`"
        );
        Ok(())
    }
}

/// The author of a version, unless that is a mere claim. An agent of version 0.2 states no reach,
/// so its versions may stay unconfirmed although it signs them itself.
pub(crate) fn author<'a>(key: &Key, version: &'a Version, signers: &Signers) -> Option<&'a NodeId> {
    let author = &version.head.author;
    let signs = || {
        let nodes = signers.get(&(key.clone(), version.head.clone()));
        nodes.is_some_and(|nodes| nodes.contains(author))
    };
    (!version.is_unconfirmed || signs()).then_some(author)
}
