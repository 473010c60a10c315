//! How an object gets from its author to the other machines: its head as a record, and its manifest
//! over a link.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use sdk::Peer;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use work_model::{Content, Error, Key, Kind, Labels, Manifest, NodeId};
use work_placement::Head;

use crate::access::{ALL, DEPLOY, HOST, scope};
use crate::agent::Agent;
use crate::calls::{Call, unavailable};
use crate::limits::{
    COPY_LINGER, COPY_TIMEOUT, FETCH_STAGGER, GENERATION_LEAD, GRANTS_TIMEOUT, HEADS_MAX,
    OBJECTS_MAX, PEER_LEASE_MAX, RETRY, RETRY_MAX,
};
use crate::reach::Reach;
use crate::store::{self, Version, digest};
use crate::volumes::register;
use crate::{records, validation};

/// The nodes that publish each head, and may deploy its object.
pub(crate) type Signers = BTreeMap<(Key, Head), BTreeSet<NodeId>>;

/// Where a submitted manifest comes from.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Change {
    /// It may contain parts of the previous version.
    Edit,
    /// The user has stated all of it.
    Whole,
}

pub(crate) fn workload_key(name: &str) -> Key {
    Key {
        kind: Kind::Workload,
        name: name.into(),
    }
}

impl Agent {
    /// Changes an object. Returns the names of the other machines that have the change on disk.
    pub(crate) async fn submit(
        &self,
        key: &Key,
        manifest: Option<Manifest>,
        change: Change,
    ) -> Result<Vec<String>, Error> {
        self.node.client().map_err(unavailable)?;
        self.load_grants().await.map_err(unavailable)?;
        self.access.require(&self.node.id, DEPLOY, scope(key))?;
        let mut manifest =
            manifest.map(|next| work_kube::with_history(key, self.manifest(key).as_ref(), next));
        let is_borrowed = match &mut manifest {
            Some(manifest) => self.add_reach(key, manifest, change)?,
            None => false,
        };
        // Submitting the same manifest again takes it over from an author that no longer counts.
        let has_author = |old: &Version| {
            let has_grant = |(action, name)| self.access.allows(&old.head.author, action, name);
            let is_former =
                old.head.author != self.node.id && self.store.borrow().submitted.contains(key);
            !old.is_unconfirmed
                && !is_former
                && old.reach.0 == old.manifest.reach
                && old.lasting_grants().all(has_grant)
        };
        let unchanged = self
            .store
            .borrow()
            .current(key)
            .filter(|old| Some(&old.manifest) == manifest.as_ref() && has_author(old))
            .cloned();
        if let Some(version) = unchanged.filter(|_| !self.orphans().contains_key(key)) {
            return self.await_copies(key, &version.head).await;
        }
        if manifest.is_some() && !self.store.borrow().exists(key) {
            self.require_free_names(key).await?;
        }
        if let Some(manifest) = &manifest {
            self.require_free_sites(key, &manifest.content).await?;
            self.require_feasible(key, &manifest.content)?;
        }
        manifest
            .iter()
            .try_for_each(|manifest| self.require_free_ports(key, &manifest.content))?;
        let (head, version) = self.next_version(key, manifest)?;
        let version = version.map(|version| Version {
            is_borrowed,
            ..version
        });
        self.save(vec![(key.clone(), head.clone(), version)], true)
            .map_err(unavailable)?;
        // The next plan shows the object together with its outdated replicas.
        let _saved = timeout(COPY_TIMEOUT, self.network.subscribe().changed()).await;
        self.await_copies(key, &head).await
    }

    /// Checks that no node has the name of the object or of its etcd. Such a node would receive
    /// their clients.
    pub(crate) async fn require_free_names(&self, key: &Key) -> Result<(), Error> {
        if ![Kind::Workload, Kind::Service].contains(&key.kind) {
            return Ok(());
        }
        for name in [key.name.clone(), format!("{}-etcd", key.name)] {
            let address = match self.node.grants(&name).await {
                Err(error) if error.code() == tonic::Code::NotFound => None,
                machine => machine.map_err(unavailable)?.addresses.pop(),
            };
            let Some(address) = address else { continue };
            let mut identity = self.node.client().map_err(unavailable)?.identity();
            let owner = identity
                .who_is(api::WhoIsRequest {
                    address,
                    ..Default::default()
                })
                .await
                .map_err(unavailable)?;
            if owner.get_ref().node == name {
                return Err(Error::Invalid(format!(
                    "{name} is the name of a machine: choose another, or rename it"
                )));
            }
        }
        Ok(())
    }

    async fn await_copies(&self, key: &Key, head: &Head) -> Result<Vec<String>, Error> {
        let call = Call::Confirm(key.clone(), head.clone());
        let confirm = async |peer: Peer| {
            self.call_peer(&peer, &call)
                .await
                .map(|(author, _)| (peer, author))
        };
        let mut answers: FuturesUnordered<_> = self.readers(key).into_iter().map(confirm).collect();
        let mut copies = vec![];
        let mut deadline = Instant::now() + COPY_TIMEOUT;
        while let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await {
            let Ok((peer, author)) = answer else { continue };
            if author != head.author && copies.is_empty() {
                let text = format!(
                    "{} has a later change of {}: check it, and try again",
                    peer.name, key.name
                );
                return Err(Error::Unavailable(text));
            }
            copies.push(peer.name);
            deadline = Instant::now() + COPY_LINGER;
        }
        Ok(copies)
    }

    fn next_version(
        &self,
        key: &Key,
        manifest: Option<Manifest>,
    ) -> Result<(Head, Option<Version>), Error> {
        let store = self.store.borrow();
        let invalid = |error: anyhow::Error| Error::Invalid(error.to_string());
        let text = manifest.as_ref().map(Manifest::encode);
        let uid = u64::from_be_bytes(sdk::random());
        let now = sdk::unix_time().as_secs();
        let mut head = Head::next(
            store.heads.get(key),
            text.as_deref().map(digest),
            self.node.id.clone(),
            uid,
            now,
        );
        head.generation = head.generation.max(
            self.orphans()
                .get(key)
                .map_or(0, |orphan| orphan.generation + 1),
        );
        let Some((manifest, text)) = manifest.zip(text) else {
            return Ok((head, None));
        };
        validation::check_submitted(key, &manifest.content).map_err(invalid)?;
        if let Content::Workload(workload) = &manifest.content {
            let view = &self.network.borrow().view;
            work_consensus::found(&mut head, workload, self.forbidden(view, &key.name), view)?;
        }
        let own = store
            .submitted
            .iter()
            .filter(|other| *other != key && store.exists(other));
        if own.count() >= HEADS_MAX {
            return Err(Error::Invalid(format!(
                "this machine has submitted {HEADS_MAX} objects: delete some, or use another"
            )));
        }
        if !records::fits(&(key, &head)) {
            return Err(Error::Invalid(
                "the names of the workload and its machines are too long: shorten them".into(),
            ));
        }
        let version = Version::parse(key, &head, text).map_err(invalid)?;
        version
            .needed_grants()
            .try_for_each(|(action, name)| self.access.require(&self.node.id, action, name))?;
        self.require_room(key, &version, &[self.node.id.clone()].into())
            .map_err(invalid)?;
        Ok((head, Some(version)))
    }

    /// Fails if the objects that the signers of a version may deploy would exceed their share of
    /// the store. A version whose signers have withdrawn could be anybody's, so all objects count.
    fn require_room(&self, key: &Key, version: &Version, signers: &BTreeSet<NodeId>) -> Result<()> {
        let may_deploy = |name: &str| {
            let allows = |node: &NodeId| self.access.allows(node, DEPLOY, name);
            signers.iter().any(allows)
        };
        let is_own = |other: &Key| signers.is_empty() || may_deploy(scope(other));
        let store = self.store.borrow();
        ensure!(
            may_deploy(ALL) || store.has_room(key, version.text.len(), is_own),
            "the objects of its deployer take too much space: delete some"
        );
        Ok(())
    }

    pub(crate) fn save(
        &self,
        changes: Vec<(Key, Head, Option<Version>)>,
        is_own: bool,
    ) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let next = self.store.borrow().with(changes, is_own)?;
        self.store.send_replace(next);
        self.wake.notify_one();
        Ok(())
    }

    pub(crate) async fn load_grants(&self) -> Result<()> {
        let mut owners: BTreeSet<_> = self
            .records
            .borrow()
            .keys()
            .map(|(_, owner)| owner)
            .chain([&self.node.id])
            .cloned()
            .collect();
        let volume_records = self.volume_records.borrow().clone();
        owners.extend(volume_records.into_keys().map(|(_, owner)| owner));
        // An author that is switched off may have no records.
        for version in self.store.borrow().versions.values() {
            if !version.is_unconfirmed && version.lasting_grants().next().is_some() {
                owners.insert(version.head.author.clone());
            }
        }
        let loaded = timeout(GRANTS_TIMEOUT, self.access.load(owners)).await;
        Ok(loaded.context("the node does not answer; see `hopmesh status`")??)
    }

    pub(crate) fn signers(&self) -> Signers {
        self.publishers(|node, key| self.access.allows(node, DEPLOY, scope(key)))
    }

    fn publishers(&self, counts: impl Fn(&str, &Key) -> bool) -> Signers {
        let mut signers = Signers::new();
        let highest = sdk::unix_time().as_millis() + GENERATION_LEAD;
        for (record, (key, head)) in records::rows::<(Key, Head)>(&self.records.borrow(), |_| true)
        {
            if counts(&record.owner_id, &key) && u128::from(head.generation) <= highest {
                signers
                    .entry((key, head))
                    .or_default()
                    .insert(record.owner_id.clone());
            }
        }
        signers
    }

    /// Heads that hosts still follow although their signers are gone. They are never accepted, but
    /// the next change must beat them.
    pub(crate) fn orphans(&self) -> BTreeMap<Key, Head> {
        let store = self.store.borrow();
        let is_later = |(key, head): &(Key, Head)| {
            let known = store.heads.get(key);
            work_placement::winner(known.into_iter().chain([head])) != known
        };
        self.publishers(|node, key| self.may_report(node, key))
            .into_keys()
            .filter(is_later)
            .collect()
    }

    fn may_report(&self, node: &str, key: &Key) -> bool {
        let is_host = if key.kind == Kind::Workload {
            self.access.allows(node, HOST, &key.name)
        } else {
            self.access.has_any(node, &[DEPLOY, HOST])
        };
        is_host && !self.access.allows(node, DEPLOY, scope(key))
    }

    /// Saves the heads that beat the known ones.
    pub(crate) fn accept_heads(&self, signers: &Signers) -> Result<()> {
        let store = self.store.borrow();
        let mut winners = BTreeMap::new();
        let existing = store.heads.values().filter(|head| !head.is_gone()).count();
        for (key, head) in signers.keys() {
            let known = winners.get(key).copied().or(store.heads.get(key));
            let used = if head.is_gone() {
                store.heads.len()
            } else {
                existing
            };
            let has_room = known.is_some() || used + winners.len() < OBJECTS_MAX;
            if has_room && work_placement::winner(known.into_iter().chain([head])) != known {
                winners.insert(key, head);
            }
        }
        drop(store);
        let changes: Vec<_> = winners
            .into_iter()
            .map(|(key, head)| (key.clone(), head.clone(), None))
            .collect();
        self.save(changes, false)
    }

    /// The objects whose manifests this machine has, but may no longer read. `slots` are the
    /// workloads of its slots, which need their manifests to end. It keeps those that it has
    /// submitted.
    pub(crate) fn unreadable(&self, slots: &BTreeSet<&str>) -> Vec<(Key, Head)> {
        let us = &self.node.id;
        let store = self.store.borrow();
        let fallbacks = self.fallbacks.borrow();
        let hosted = fallbacks
            .all()
            .filter(|(name, _)| self.access.allows(us, HOST, name));
        let for_fallbacks: BTreeSet<_> = hosted
            .flat_map(|(_, old)| store::imports(&old.workload))
            .collect();
        let is_kept = |key: &Key| {
            self.may_read(us, key)
                || for_fallbacks.contains(key)
                || key.kind == Kind::Workload && slots.contains(&*key.name)
                || store.submitted.contains(key)
        };
        let unreadable = store.versions.keys().filter(|key| !is_kept(key));
        unreadable
            .map(|key| (key.clone(), store.heads[key].clone()))
            .collect()
    }

    /// Erases a manifest once another machine has it. A mistake in the policy must not destroy the
    /// last copy.
    pub(crate) async fn erase(self: Rc<Self>, key: Key, head: Head) {
        let began = Instant::now();
        let mut pause = RETRY;
        while !self.has_copy(&key, &head, began).await {
            if pause == RETRY {
                tracing::warn!(
                    "keeping {} until a machine that may read it has a copy",
                    key.name
                );
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(pause * 2);
        }
        loop {
            let next = self.store.borrow().without(std::slice::from_ref(&key));
            if let Ok(next) = next {
                self.store.send_replace(next);
                return self.wake.notify_one();
            }
            sleep(RETRY_MAX).await;
        }
    }

    /// Whether a reader has run with this version since `began`. A signature alone proves nothing,
    /// because it outlasts its machine.
    async fn has_copy(&self, key: &Key, head: &Head, began: Instant) -> bool {
        let readers = self.readers(key);
        // The policy may refuse our calls. A signer that is still listed has renewed its lease.
        if began.elapsed() > PEER_LEASE_MAX {
            let signers = self
                .signers()
                .remove(&(key.clone(), head.clone()))
                .unwrap_or_default();
            if readers.iter().any(|peer| signers.contains(&peer.id)) {
                return true;
            }
        }
        let call = Call::Confirm(key.clone(), head.clone());
        let confirm = async |peer: Peer| self.call_peer(&peer, &call).await.is_ok();
        let answers: FuturesUnordered<_> = readers.into_iter().map(confirm).collect();
        answers.any(std::future::ready).await
    }

    /// Our own heads, all deletions, and heads whose author's record is gone, as many as fit. A
    /// host also reports orphans.
    pub(crate) fn heads_to_publish(&self, signers: &Signers) -> Vec<(Key, Head)> {
        let store = self.store.borrow();
        let us = &self.node.id;
        let mut heads: Vec<_> = store.heads.clone().into_iter().collect();
        heads.retain(|row @ (key, head)| {
            if !self.access.allows(us, DEPLOY, scope(key)) {
                return self.may_report(us, key) && !signers.contains_key(row);
            }
            // Signing a head vouches for its imports, which are only checked when the manifest
            // arrives.
            let Some(version) = store.current(key) else {
                return head.is_gone();
            };
            let our_reach = self.signed_reach(us, key, version);
            let covers = |node: &NodeId| {
                // Our signature would give an author access to our topics and wires after it has
                // lost the grant for them.
                let suffices = |(action, name)| {
                    (action != DEPLOY && *node == head.author)
                        || self.access.allows(node, action, name)
                };
                (*node != head.author, node) < (*us != head.author, us)
                    && version.needed_grants().all(suffices)
                    && (self.vouches(node, key, version) || !self.vouches(us, key, version))
                    && self.signed_reach(node, key, version).includes(&our_reach)
            };
            store.submitted.contains(key)
                || !version.is_unconfirmed
                    && version.reach.includes(&our_reach)
                    && !signers.get(row).into_iter().flatten().any(covers)
        });
        heads.retain(records::fits);
        // A reported head counts as signed once this machine gets the grant, so it must not name an
        // unchecked manifest.
        for (_, head) in heads
            .iter_mut()
            .filter(|(key, _)| store.current(key).is_none())
        {
            head.digest.iter_mut().for_each(String::clear);
        }
        let alive: BTreeSet<_> = signers
            .keys()
            .filter(|(_, head)| !head.is_gone())
            .map(|(key, _)| key)
            .collect();
        heads.sort_by_key(|(key, head)| {
            let is_settled = head.is_gone() && !alive.contains(key);
            (
                is_settled,
                !store.submitted.contains(key),
                Reverse(head.created_unix),
            )
        });
        heads.truncate(HEADS_MAX);
        heads
    }

    /// Fetches a manifest, and retries until it is on disk.
    pub(crate) async fn fetch(self: Rc<Self>, key: Key, head: Head) {
        let mut pause = RETRY;
        let mut logged = String::new();
        while let Err(error) = self.fetch_once(&key, &head).await {
            if pause * 2 >= RETRY_MAX && logged != error.to_string() {
                logged = error.to_string();
                tracing::warn!("waiting for the manifest of {}: {error:#}", key.name);
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(pause * 2);
        }
    }

    async fn fetch_once(&self, key: &Key, head: &Head) -> Result<()> {
        let _permit = self.fetches.acquire().await;
        let mut peers = self.readers(key);
        peers.sort_by_key(|peer| peer.id != head.author);
        let ask = async |(peer, position): (Peer, u32)| {
            sleep(FETCH_STAGGER * position).await;
            Version::parse(
                key,
                head,
                self.call_peer(&peer, &Call::Fetch(key.clone())).await?.0,
            )
        };
        ensure!(
            !peers.is_empty(),
            "no other agent runs: switch on a machine that has it"
        );
        let (mut version, _) =
            futures_util::future::select_ok(peers.into_iter().zip(0..).map(ask).map(Box::pin))
                .await?;
        let signers = self
            .signers()
            .remove(&(key.clone(), head.clone()))
            .unwrap_or_default();
        for (action, name) in version.needed_grants() {
            ensure!(
                signers
                    .iter()
                    .any(|node| self.access.allows(node, action, name)),
                "its author lacks {action}:{name}"
            );
        }
        self.require_room(key, &version, &signers)?;
        version.is_unconfirmed = true;
        version.reach = Reach::NOTHING;
        self.confirm(key, &mut version, &signers);
        ensure!(
            self.store.borrow().heads.get(key) == Some(head),
            "it has changed again"
        );
        self.save(vec![(key.clone(), head.clone(), Some(version))], false)
    }

    fn readers(&self, key: &Key) -> Vec<Peer> {
        self.links
            .peers()
            .all()
            .into_iter()
            .filter(|peer| self.may_read(&peer.id, key))
            .collect()
    }

    /// Whether a node may receive a manifest.
    pub(crate) fn may_read(&self, node: &str, key: &Key) -> bool {
        let hosts = |key: &Key| self.access.allows(node, HOST, &key.name);
        let is_needed = |(user, version): (&Key, &Rc<Version>)| {
            hosts(user) && version.imports().any(|import| import == key)
        };
        let is_imported = || self.store.borrow().versions.iter().any(is_needed);
        match key.kind {
            Kind::Service
            | Kind::Ingress
            | Kind::Policy
            | Kind::Namespace
            | Kind::Node
            | Kind::Role
            | Kind::RoleBinding
            | Kind::ClusterRole
            | Kind::ClusterRoleBinding => self.access.has_any(node, &[DEPLOY, HOST]),
            Kind::Workload
            | Kind::ConfigMap
            | Kind::Secret
            | Kind::Claim
            | Kind::Account
            | Kind::Budget => {
                hosts(key) || self.access.allows(node, DEPLOY, &key.name) || is_imported()
            }
            Kind::Backup => {
                let is_deployer = self.access.allows(node, DEPLOY, &key.name);
                hosts(key) || is_deployer || self.hosts_volumes_of(node, &key.name)
            }
        }
    }

    /// Whether a node may run a workload that needs volumes of this name.
    fn hosts_volumes_of(&self, node: &str, name: &str) -> bool {
        let network = self.network.borrow();
        let entries = network.groups(name).concat();
        let users = network.users(&entries).into_iter().map(|(user, _)| user);
        // A stopped workload still has its volumes.
        let mut names = users.chain(entries.iter().map(|it| register::scope(&it.volume)));
        names.any(|name| self.access.allows(node, HOST, name))
    }

    pub(crate) fn manifest(&self, key: &Key) -> Option<Manifest> {
        self.store
            .borrow()
            .current(key)
            .map(|version| version.manifest.clone())
    }

    /// The values of a config map or secret, or `None` if it does not exist.
    pub(crate) fn data(&self, key: &Key) -> Result<Option<Labels>> {
        match self.manifest(key) {
            Some(Manifest {
                content: Content::Data(data),
                ..
            }) => Ok(Some(data)),
            None if self.store.borrow().exists(key) => {
                bail!(
                    "{} has not arrived: switch on a machine that has it",
                    key.name
                )
            }
            _ => Ok(None),
        }
    }

    pub(crate) fn require_workload(&self, name: &str) -> Result<Key> {
        let key = workload_key(name);
        ensure!(
            self.store.borrow().exists(&key)
                || self.orphans().get(&key).is_some_and(|head| !head.is_gone()),
            "there is no workload {name}: `hopmesh work list` shows all"
        );
        Ok(key)
    }
}
