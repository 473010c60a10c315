//! The current head of each object, and the manifests by their SHA-256. A change is on disk before
//! it has any effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use data_encoding::HEXLOWER;
use ring::digest::SHA256;
use sdk::durable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use work_model::{Content, Key, Manifest, Workload};
use work_placement::Head;

use crate::access::{DEPLOY, SUBSCRIBE};
use crate::limits::{MANIFEST_MAX, OBJECTS_MAX, STORE_MAX};
use crate::reach::Reach;
use crate::validation;

#[derive(Clone)]
pub(crate) struct Store {
    index: PathBuf,
    manifests: PathBuf,
    /// The current heads. Deleted objects are included, so that they stay deleted.
    pub(crate) heads: BTreeMap<Key, Head>,
    /// The latest received version of each object.
    pub(crate) versions: BTreeMap<Key, Rc<Version>>,
    /// The objects whose head was created on this machine. The `author` field of a head is only a
    /// claim by its signer.
    pub(crate) submitted: BTreeSet<Key>,
}

#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) head: Head,
    pub(crate) manifest: Manifest,
    /// The author's encoding, to which the digest applies.
    pub(crate) text: String,
    /// No signer has vouched for its author yet: see `authors.rs`.
    pub(crate) is_unconfirmed: bool,
    /// The part of the manifest's reach that some signer could deploy.
    pub(crate) reach: Reach,
    /// This machine has made it by editing the work of another one.
    pub(crate) is_borrowed: bool,
}

/// How the index stores a [`Version`].
#[derive(Serialize, Deserialize)]
struct Arrived {
    #[serde(flatten)]
    head: Head,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_unconfirmed: bool,
    #[serde(default, skip_serializing_if = "Reach::is_all")]
    reach: Reach,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_borrowed: bool,
}

impl Version {
    pub(crate) fn parse(key: &Key, head: &Head, text: String) -> Result<Self> {
        ensure!(
            text.len() <= MANIFEST_MAX,
            "an object has at most {} MiB: put large files into an image",
            MANIFEST_MAX >> 20
        );
        ensure!(
            head.digest == Some(digest(&text)),
            "the manifest does not match its digest"
        );
        let manifest = Manifest::decode(&text)?;
        validation::check(key, &manifest.content)?;
        Ok(Self {
            head: head.clone(),
            reach: Reach(manifest.reach.clone()),
            manifest,
            text,
            is_unconfirmed: false,
            is_borrowed: false,
        })
    }

    pub(crate) fn workload(&self) -> Option<&Workload> {
        if let Content::Workload(workload) = &self.manifest.content {
            Some(workload)
        } else {
            None
        }
    }

    pub(crate) fn imports(&self) -> impl Iterator<Item = &Key> {
        self.workload().into_iter().flat_map(imports)
    }

    /// The grants that the author must keep, because the replicas go on using them.
    pub(crate) fn lasting_grants(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.needed_grants().filter(|(action, _)| *action != DEPLOY)
    }

    /// The grants, as action and name, that the author needs for the data that the workload reads.
    /// Otherwise a grant for one workload would reveal all secrets and claims, and all topics and
    /// wires that its host may use.
    pub(crate) fn needed_grants(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let topic = self
            .workload()
            .and_then(|workload| workload.template.topic.as_deref());
        let claims = self
            .workload()
            .into_iter()
            .flat_map(|workload| workload.claims());
        let account = self
            .workload()
            .and_then(|workload| workload.template.account.as_deref());
        // Every workload may name the default account. Its reach decides whether it gets it.
        let account = account.filter(|account| Key::split(account).0 != "default");
        let names = self
            .imports()
            .map(|import| import.name.as_str())
            .chain(claims)
            .chain(account);
        // An Ingress takes its names, and opens its services to their clients.
        let sites = self
            .sites()
            .flat_map(|site| [site.name.as_str(), &site.backend.service]);
        let imports = names.chain(sites).map(|name| (DEPLOY, name));
        let annotations = self
            .workload()
            .map(|workload| &workload.template.annotations);
        let wires = annotations
            .into_iter()
            .flat_map(crate::wires::needed_grants);
        imports
            .chain(topic.map(|topic| (SUBSCRIBE, topic)))
            .chain(wires)
    }
}

impl Store {
    /// Opens the store. A damaged manifest counts as missing, so it is fetched again.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        let index = directory.join("heads.json");
        let manifests = directory.join("manifests");
        durable::create_directory(&manifests, 0o700)?;
        let saved: Vec<(Key, Head, Option<Arrived>, bool)> = read(&index)?.unwrap_or_default();
        let load = |(key, _, arrived, _): &(Key, Head, Option<Arrived>, bool)| {
            let Arrived {
                head,
                is_unconfirmed,
                reach,
                is_borrowed,
            } = arrived.as_ref()?;
            let text = fs::read_to_string(manifests.join(head.digest.as_ref()?)).ok()?;
            let version = Version {
                is_unconfirmed: *is_unconfirmed,
                reach: reach.clone(),
                is_borrowed: *is_borrowed,
                ..Version::parse(key, head, text).ok()?
            };
            Some((key.clone(), Rc::new(version)))
        };
        let versions = saved.iter().filter_map(load).collect();
        Ok(Self {
            submitted: saved
                .iter()
                .filter(|(.., is_own)| *is_own)
                .map(|(key, ..)| key.clone())
                .collect(),
            heads: saved
                .into_iter()
                .map(|(key, head, ..)| (key, head))
                .collect(),
            versions,
            index,
            manifests,
        })
    }

    /// The version that the head names, if it has arrived.
    pub(crate) fn current(&self, key: &Key) -> Option<&Rc<Version>> {
        self.versions
            .get(key)
            .filter(|version| self.heads.get(key) == Some(&version.head))
    }

    pub(crate) fn exists(&self, key: &Key) -> bool {
        self.heads.get(key).is_some_and(|head| !head.is_gone())
    }

    /// Whether the author of an object could also deploy this name.
    pub(crate) fn reaches(&self, key: &Key, name: &str) -> bool {
        let reaches = |version: &Rc<Version>| version.reach.contains(name);
        key.name == name || self.versions.get(key).is_some_and(reaches)
    }

    /// Whether a deployer may add a manifest. Its objects must leave as much free as they take, so
    /// it cannot lock the other deployers out. This is the dynamic threshold of shared buffers
    /// (Choudhury and Hahne, 1998).
    pub(crate) fn has_room(&self, key: &Key, bytes: usize, is_own: impl Fn(&Key) -> bool) -> bool {
        let others = self.versions.iter().filter(|(other, _)| *other != key);
        let mut all = bytes;
        let mut own = bytes;
        for (other, version) in others {
            all += version.text.len();
            if is_own(other) {
                own += version.text.len();
            }
        }

        let old_bytes = self.versions.get(key).map_or(0, |old| old.text.len());
        bytes <= old_bytes || all + own <= STORE_MAX
    }

    /// Erases the manifests of these objects, and returns the new store.
    pub(crate) fn without(&self, keys: &[Key]) -> Result<Self> {
        let mut next = self.clone();
        next.versions.retain(|key, _| !keys.contains(key));
        next.save()?;
        Ok(next)
    }

    /// Saves new heads, each with its version if that has arrived, and returns the new store.
    pub(crate) fn with(
        &self,
        changes: Vec<(Key, Head, Option<Version>)>,
        is_own: bool,
    ) -> Result<Self> {
        let mut next = self.clone();
        for (key, head, version) in changes {
            if is_own {
                next.submitted.insert(key.clone());
            } else if next.heads.get(&key) != Some(&head) {
                next.submitted.remove(&key);
            }
            if head.is_gone() || version.is_some() {
                next.versions.remove(&key);
            }
            if let Some(version) = version {
                let used: usize = next
                    .versions
                    .values()
                    .map(|version| version.text.len())
                    .sum();
                ensure!(
                    used + version.text.len() <= STORE_MAX,
                    "all objects exceed {} MiB: delete some",
                    STORE_MAX >> 20
                );
                write(
                    &self.manifests.join(digest(&version.text)),
                    version.text.as_bytes(),
                )?;
                next.versions.insert(key.clone(), Rc::new(version));
            }
            next.heads.insert(key, head);
        }
        // Evict deleted objects, so that a flood of deletions cannot fill the store.
        while next.heads.len() > OBJECTS_MAX {
            let deleted = next.heads.iter().filter(|(_, head)| head.is_gone());
            let oldest = deleted.min_by_key(|(_, head)| head.created_unix);
            let key = oldest
                .context("the network has too many objects: delete some")?
                .0
                .clone();
            next.heads.remove(&key);
            next.submitted.remove(&key);
        }
        next.save()?;
        Ok(next)
    }

    fn save(&self) -> Result<()> {
        let arrived = |key| {
            self.versions.get(key).map(|version| Arrived {
                head: version.head.clone(),
                is_unconfirmed: version.is_unconfirmed,
                reach: version.reach.clone(),
                is_borrowed: version.is_borrowed,
            })
        };
        let row = |(key, head)| (key, head, arrived(key), self.submitted.contains(key));
        let saved: Vec<_> = self.heads.iter().map(row).collect();
        write(&self.index, &serde_json::to_vec(&saved)?)?;
        let used: BTreeSet<_> = self
            .versions
            .values()
            .filter_map(|version| version.head.digest.as_deref())
            .collect();
        for file in fs::read_dir(&self.manifests)?.flatten() {
            if !used.contains(&*file.file_name().to_string_lossy()) {
                let _next_time = fs::remove_file(file.path());
            }
        }
        Ok(())
    }
}

/// The config maps and secrets that the replicas of a workload read.
pub(crate) fn imports(workload: &Workload) -> impl Iterator<Item = &Key> {
    let containers = workload.template.containers.iter();
    containers
        .flat_map(|container| &container.imports)
        .map(|import| &import.from)
        .chain(&workload.template.pull_secrets)
}

pub(crate) fn digest(text: &str) -> String {
    HEXLOWER.encode(ring::digest::digest(&SHA256, text.as_bytes()).as_ref())
}

pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let advice = || format!("cannot read {}; restore or delete it", path.display());
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes.with_context(advice)?).with_context(advice),
    }
}

/// Replaces a file atomically.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    durable::write(path, bytes, durable::PRIVATE)
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use work_model::Kind;

    use super::*;

    /// Adds large objects for a deployer of 100 names, as far as they fit. Returns their MiB.
    fn fill(store: &mut Store, prefix: &str) -> usize {
        let names: BTreeSet<_> = (0..100).map(|n| format!("{prefix}-{n}")).collect();
        let version = Rc::new(Version {
            head: Head::default(),
            manifest: Manifest {
                content: Content::Data(BTreeMap::new()),
                kubernetes: None,
                reach: None,
                origin: None,
            },
            text: " ".repeat(MANIFEST_MAX),
            is_unconfirmed: false,
            reach: Reach::default(),
            is_borrowed: false,
        });

        let mut bytes = 0;
        for key in names.iter().map(|name| secret(name)) {
            if store.has_room(&key, MANIFEST_MAX, |other| names.contains(&other.name)) {
                store.versions.insert(key, version.clone());
                bytes += MANIFEST_MAX;
            }
        }
        bytes >> 20
    }

    fn secret(name: &str) -> Key {
        Key {
            kind: Kind::Secret,
            name: name.into(),
        }
    }

    #[test]
    fn each_deployer_leaves_room_for_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = Store::open(directory.path()).unwrap();
        let taken = ["a", "b", "c"].map(|prefix| fill(&mut store, prefix));
        assert_eq!(taken, [64, 32, 16]);

        let is_replaceable = store.has_room(&secret("a-0"), MANIFEST_MAX, |_| true);
        assert!(is_replaceable, "an object that does not grow always fits");
    }
}
