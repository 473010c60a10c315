//! Resolves the tags of images once for each rollout, and pulls new images while the old replicas
//! still run.
//!
//! The first replica of a revision publishes its digests with its claim, and later ones pull by
//! these digests. If two replicas resolve a tag at once and get different images, the later one
//! counts as outdated.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, Result};
use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER};
use sdk::control::error_text;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use work_model::{Container, Mode, Pull, Template};
use work_placement::Slot;
use work_runtime::Request;

use crate::agent::{Agent, update};
use crate::limits::{RETRY, RETRY_MAX};
use crate::program::Program;
use crate::records::Claim;

const ALGORITHM: &str = "sha256:";
/// The keys of a pull secret, in the new and the old format of Docker.
const LOGIN_KEYS: [&str; 2] = [".dockerconfigjson", ".dockercfg"];

/// The SHA-256 of each container's image, or an empty text if it has none. They are in base64, so
/// that all fit a record.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Digests(Vec<String>);

/// The pull of a workload's next images.
pub(crate) struct Prefetch {
    revision: u64,
    wanted: Digests,
    /// The digests, or the last error.
    result: watch::Receiver<Option<Result<Digests, String>>>,
    /// Dropping the set cancels the task.
    _task: JoinSet<()>,
}

impl Digests {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(String::is_empty)
    }

    /// Whether a container has different images in both.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .any(|(a, b)| !a.is_empty() && !b.is_empty() && a != b)
    }

    /// As in [`work_model::Replica::digests`].
    pub(crate) fn texts(&self) -> Vec<String> {
        (0..self.0.len())
            .map(|index| self.text(index).unwrap_or_default())
            .collect()
    }

    fn text(&self, index: usize) -> Option<String> {
        let bytes = BASE64_NOPAD
            .decode(self.0.get(index)?.as_bytes())
            .ok()
            .filter(|bytes| bytes.len() == 32)?;
        Some(format!("{ALGORITHM}{}", HEXLOWER.encode(&bytes)))
    }

    fn push(&mut self, text: Option<&str>) {
        let bytes = text.and_then(|text| {
            HEXLOWER
                .decode(text.strip_prefix(ALGORITHM)?.as_bytes())
                .ok()
        });
        self.0.push(BASE64_NOPAD.encode(&bytes.unwrap_or_default()));
    }

    /// Replaces the tags with these digests.
    fn apply(&self, containers: &mut [Container]) {
        for (index, container) in containers
            .iter_mut()
            .enumerate()
            .filter(|(_, one)| one.pull != Pull::Never)
        {
            let tagged = container
                .image
                .as_mut()
                .filter(|image| !image.contains('@'));
            let Some((image, digest)) = tagged.zip(self.text(index)) else {
                continue;
            };
            *image = format!("{}@{digest}", repository(image));
        }
    }
}

/// The name of an image without its tag and digest.
pub(crate) fn repository(image: &str) -> &str {
    let tagged = image.split_once('@').map_or(image, |(tagged, _)| tagged);
    let parts = tagged
        .rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'));
    parts.map_or(tagged, |(repository, _)| repository)
}

/// The images that a slot should have with the current revision. Each run of a schedule resolves
/// its own.
pub(crate) fn resolved<'a>(
    claims: impl Iterator<Item = &'a Claim>,
    slot: &Slot,
    program: &Program,
) -> Digests {
    let is_scheduled = matches!(program.workload.mode, Mode::Scheduled(..));
    let is_related = |claim: &&Claim| {
        (claim.slot.uid, claim.slot.revision) == (program.head.uid, program.revision)
            && claim.slot.workload == slot.workload
            && (!is_scheduled || claim.slot.ordinal == slot.ordinal)
            && !claim.digests.is_empty()
    };
    let first = claims
        .filter(is_related)
        .min_by_key(|claim| (claim.started_unix, &claim.digests));
    first.map_or_else(
        || pinned(&program.workload.template),
        |it| it.digests.clone(),
    )
}

fn pinned(template: &Template) -> Digests {
    let mut digests = Digests::default();
    for image in template.containers.iter().flat_map(|one| &one.image) {
        digests.push(crate::pull::pinned(template, image));
    }
    digests
}

impl Agent {
    /// Puts the images of a replica into the machine's store, and makes its containers use exactly
    /// these.
    pub(crate) async fn provide_images(
        &self,
        slot: &Slot,
        program: &Program,
        containers: &mut [Container],
    ) -> Result<Digests> {
        let wanted = resolved(self.network.borrow().all_claims(), slot, program);
        let digests = match self.prefetched(&slot.workload, program.revision) {
            Some(Ok(digests)) if !digests.contradicts(&wanted) => digests,
            _ => self.pull(&program.workload.template, &wanted).await?,
        };
        digests.apply(containers);
        containers
            .iter_mut()
            .for_each(|container| container.pull = container.pull.min(Pull::Missing));
        Ok(digests)
    }

    /// Keeps a prefetch for each workload with a slot that will get a new revision, or is about to
    /// start with it.
    pub(crate) fn prefetch(self: &Rc<Self>, slots: &[Slot]) {
        let network = self.network.borrow();
        let mut earlier = self.prefetches.take();
        let mut prefetches = BTreeMap::new();
        for slot in slots.iter().filter(|slot| !slot.state.is_finished()) {
            let Some(program) = network.programs.get(&slot.workload) else {
                continue;
            };
            let wanted = resolved(network.all_claims(), slot, program);
            let kept = earlier
                .remove(&slot.workload)
                .filter(|known| known.serves(program.revision, &wanted));
            let is_needed = program.needs_images()
                && slot.revision != program.revision
                && !matches!(program.workload.mode, Mode::Scheduled(..))
                && !prefetches.contains_key(&slot.workload);
            let prefetch =
                kept.or_else(|| is_needed.then(|| Prefetch::start(self, program, wanted)));
            prefetches.extend(prefetch.map(|prefetch| (slot.workload.clone(), prefetch)));
        }
        self.prefetches.replace(prefetches);
    }

    /// The digests or the last error of a prefetch, once its first attempt has ended.
    pub(crate) fn prefetched(
        &self,
        workload: &str,
        revision: u64,
    ) -> Option<Result<Digests, String>> {
        let prefetches = self.prefetches.borrow();
        prefetches
            .get(workload)
            .filter(|prefetch| prefetch.revision == revision)?
            .result
            .borrow()
            .clone()
    }

    /// The contents of the pull secrets that exist.
    pub(crate) fn logins(&self, template: &Template) -> Result<Vec<String>> {
        let mut logins = vec![];
        for key in &template.pull_secrets {
            let data = self.data(key)?.unwrap_or_default();
            for value in LOGIN_KEYS.iter().filter_map(|name| data.get(*name)) {
                logins
                    .push(String::from_utf8_lossy(&BASE64.decode(value.as_bytes())?).into_owned());
            }
        }
        Ok(logins)
    }

    async fn pull(&self, template: &Template, wanted: &Digests) -> Result<Digests> {
        let logins = self.logins(template)?;
        let mut containers = template.containers.clone();
        wanted.apply(&mut containers);
        let mut pulled = BTreeMap::<_, Option<String>>::new();
        let mut digests = Digests::default();
        for (container, original) in containers.into_iter().zip(&template.containers) {
            let Some(image) = container.image else {
                continue;
            };
            let key = (image.clone(), container.pull);
            if !pulled.contains_key(&key) {
                let is_replaced = original.image.as_ref() != Some(&image);
                let request = Request::Pull {
                    image,
                    policy: container.pull,
                    logins: logins.clone(),
                };
                let advice =
                    "it needs the image of the other replicas, until `hopmesh work restart`";
                let reply = self.runner.call(request).await;
                pulled.insert(
                    key.clone(),
                    if is_replaced {
                        reply.context(advice)
                    } else {
                        reply
                    }?,
                );
            }
            digests.push(
                pulled[&key]
                    .as_deref()
                    .filter(|_| container.pull != Pull::Never),
            );
        }
        Ok(digests)
    }
}

impl Prefetch {
    fn start(agent: &Rc<Agent>, program: &Rc<Program>, wanted: Digests) -> Self {
        let (sender, result) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn_local(pull_until_done(
            agent.clone(),
            program.clone(),
            wanted.clone(),
            sender,
        ));
        Self {
            revision: program.revision,
            wanted,
            result,
            _task: task,
        }
    }

    fn serves(&self, revision: u64, wanted: &Digests) -> bool {
        self.revision == revision
            && match &*self.result.borrow() {
                Some(Ok(digests)) => !digests.contradicts(wanted),
                Some(Err(_)) | None => self.wanted == *wanted,
            }
    }
}

async fn pull_until_done(
    agent: Rc<Agent>,
    program: Rc<Program>,
    wanted: Digests,
    sender: watch::Sender<Option<Result<Digests, String>>>,
) {
    let mut pause = RETRY;
    loop {
        let result = agent
            .pull(&program.workload.template, &wanted)
            .await
            .map_err(|error| error_text(&error));
        let is_done = result.is_ok();
        if update(&sender, Some(result)) {
            agent.wake.notify_one();
        }
        if is_done {
            return;
        }
        sleep(pause).await;
        pause = RETRY_MAX.min(pause * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(letters: &[&str]) -> Digests {
        let mut digests = Digests::default();
        letters
            .iter()
            .for_each(|letter| digests.push(Some(&format!("sha256:{}", letter.repeat(64)))));
        digests
    }

    #[test]
    fn a_digest_replaces_the_tag_but_not_the_port_of_a_registry() {
        let images = ["redis:7", "host:5000/redis", "redis@sha256:1", "local:1"];
        let mut containers = images.map(|image| Container {
            image: Some(image.into()),
            ..Container::default()
        });
        digests(&["a", "a", "a", ""]).apply(&mut containers);
        let digest = format!("@sha256:{}", "a".repeat(64));
        let expected = [
            format!("redis{digest}"),
            format!("host:5000/redis{digest}"),
            images[2].into(),
            images[3].into(),
        ];
        assert_eq!(
            containers.map(|container| container.image.unwrap()),
            expected
        );
    }

    #[test]
    fn the_oldest_replica_of_the_current_revision_decides_the_images() {
        let program = Program::new(
            &work_placement::Head::default(),
            &work_model::Workload::default(),
        );
        let claim = |revision, started_unix, letter| Claim {
            slot: Slot {
                revision,
                ..Slot::default()
            },
            started_unix,
            digests: digests(&[letter]),
            ..Claim::default()
        };
        let current = program.revision;
        let claims = [
            claim(0, 1, "a"),
            claim(current, 2, ""),
            claim(current, 4, "b"),
            claim(current, 3, "c"),
        ];
        let wanted = resolved(claims.iter(), &Slot::default(), &program);
        assert_eq!(
            claims.map(|claim| claim.digests.contradicts(&wanted)),
            [true, false, true, false]
        );
    }
}
