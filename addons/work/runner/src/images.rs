//! Finds, pulls and deletes images.
//!
//! Each image that was pulled for a network has a [`Record`], and counts towards the offer. All
//! other images in the store belong to the machine's owner, and are never deleted.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, bail, ensure};
use data_encoding::{BASE64, HEXLOWER};
use ring::digest::{SHA256, digest};
use sdk::durable;
use serde_json::Value::{self, Null};
use tokio::time::{Instant, sleep};
use work_model::{Container, Pull};
use work_runtime::check;

use crate::libpod::{self, call};
use crate::limits::{
    FREE_SPACE_INTERVAL, IMAGE_LOGINS_MAX, MANIFEST_TIMEOUT, PREFETCH_KEPT, PULL_TIMEOUT,
    REPOSITORIES_MAX,
};
use crate::name::entries;
use crate::offer::{self, FreeSpace};
use crate::{podman, proxy, registry, specification, storage};

/// Begins the line of a login in a [`Record`].
const LOGIN: &str = "login ";

/// An image in the machine's store.
pub(crate) struct Image {
    pub(crate) id: String,
    /// The digest under which its registry has it, if that is known.
    pub(crate) digest: Option<String>,
}

/// A file that is named after an image's ID. Its time is that of the last request for the image.
struct Record {
    bytes: u64,
    /// `REPOSITORY@DIGEST` for each repository that the image came from, the latest first.
    sources: Vec<String>,
    /// The [`fingerprint`] of each login that has pulled it, the latest first. Empty if it needs
    /// none.
    logins: Vec<String>,
}

/// Puts an image into the store.
pub(crate) async fn provide(
    network: &str,
    image: &str,
    policy: Pull,
    logins: &[String],
) -> Result<Image> {
    check::image(image)?;
    podman::require_installed()?;
    let reference = registry::qualify(image);
    let provided = match (policy, find(network, &reference, logins).await?) {
        (Pull::Never, None) => Err(anyhow!(
            "the machine does not have it, and its pull policy is Never"
        )),
        (Pull::Never | Pull::Missing, Some(stored)) => Ok(stored),
        (Pull::Newer, Some(stored)) if reference.contains('@') => Ok(stored),
        (Pull::Newer, Some(stored)) => {
            Ok(pull(network, &reference, logins).await.unwrap_or(stored))
        }
        (Pull::Always, _) | (_, None) => pull(network, &reference, logins).await,
    };
    provided.with_context(|| format!("cannot pull {image}"))
}

/// See [`work_runtime::Request::ImageVolumes`].
pub(crate) async fn volumes(
    network: &str,
    container: &Container,
    logins: &[String],
) -> Result<Vec<PathBuf>> {
    let name = container.image.as_deref().context("it has no image")?;
    let image = provide(network, name, container.pull.min(Pull::Missing), logins).await?;
    let description = inspect(&image.id).await?;
    ensure!(!description.is_null(), "podman no longer has {name}");
    Ok(specification::uncovered_volumes(container, &description))
}

/// Finds a stored image. One that was pulled with a login counts only with that login.
async fn find(network: &str, reference: &str, logins: &[String]) -> Result<Option<Image>> {
    let reply = inspect(reference).await?;
    let Some(id) = reply["Id"].as_str() else {
        return Ok(None);
    };
    let own = registry::logins(registry::repository(reference), logins);
    let own: Vec<_> = own.iter().map(|login| fingerprint(login)).collect();
    let networks = storage::networks();
    let records = networks
        .iter()
        .filter_map(|network| Record::read(network, id));
    let needed: Vec<_> = records.flat_map(|record| record.logins).collect();
    if !needed.is_empty() && !own.iter().any(|login| needed.contains(login)) {
        return Ok(None);
    }

    let mut digest = reference
        .split_once('@')
        .map(|(_, digest)| digest.to_owned());
    if let Some(record) = Record::read(network, id) {
        let prefix = format!("{}@", registry::repository(reference));
        digest = digest.or_else(|| {
            record
                .sources
                .iter()
                .find_map(|source| source.strip_prefix(&prefix))
                .map(Into::into)
        });
        let _only_the_order_of_deletion = record.write(network, id);
    }
    Ok(Some(Image {
        id: id.into(),
        digest,
    }))
}

/// podman's description of an image, or null.
pub(crate) async fn inspect(reference: &str) -> Result<Value> {
    Ok(call("GET", &format!("images/{reference}/json"), Null)
        .await?
        .unwrap_or_default())
}

async fn pull(network: &str, reference: &str, logins: &[String]) -> Result<Image> {
    let info = podman::settings().await?;
    proxy::allow(registry::listed(&info["registries"])).await;
    let is_listed = registry::is_listed(reference, &info["registries"]);
    if !is_listed {
        registry::require_public(reference).await?;
    }
    let before = list().await?;
    let began = SystemTime::now();
    let has_answered = Cell::new(false);
    let pulled = tokio::select! {
        pulled = download(reference, logins, &has_answered) => pulled,
        Err(error) = watch(network, &has_answered) => return Err(error),
    };
    let (id, login) = pulled.map_err(|error| {
        tracing::warn!("cannot pull {reference}: {error:#}");
        if is_listed {
            error
        } else {
            anyhow!(registry::reason(&error.to_string()))
        }
    })?;

    let image = inspect(&id).await?;
    let digest = reference
        .split_once('@')
        .map(|(_, digest)| digest.to_owned());
    let digest = digest.or_else(|| received_digest(&info["store"], &id, began));
    let digest = digest
        .or_else(|| image["Digest"].as_str().map(Into::into))
        .context("podman no longer has it")?;
    let is_new = before.iter().all(|image| image["Id"] != id);
    let new = is_new.then(|| Record {
        bytes: image["Size"].as_u64().unwrap_or(0),
        sources: vec![],
        logins: Vec::from_iter(login.clone()),
    });
    if let Some(mut record) = Record::read(network, &id).or(new) {
        let prefix = format!("{}@", registry::repository(reference));
        record.sources.retain(|source| !source.starts_with(&prefix));
        record.sources.insert(0, prefix + &digest);
        record.sources.truncate(REPOSITORIES_MAX);
        record.add_login(login);
        let written = record.write(network, &id);
        // Without a record, it would count as the owner's image.
        if written.is_err() && is_new {
            call("DELETE", &format!("images/{id}"), Null).await?;
        }
        written?;
    }
    Ok(Image {
        id,
        digest: Some(digest),
    })
}

/// Tries each login for the registry, or else root's. Returns the image's ID, and the
/// [`fingerprint`] of the login.
async fn download(
    reference: &str,
    logins: &[String],
    has_answered: &Cell<bool>,
) -> Result<(String, Option<String>)> {
    let mut logins = registry::logins(registry::repository(reference), logins).into_iter();
    loop {
        let login = logins.next();
        match libpod::pull(reference, login.as_deref(), || has_answered.set(true)).await {
            Err(_) if logins.len() > 0 => {}
            reply => {
                let reply = reply?.unwrap_or_default();
                let id = reply["id"].as_str().context("name unknown")?;
                return Ok((id.into(), login.as_deref().map(fingerprint)));
            }
        }
    }
}

fn fingerprint(login: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, login.as_bytes()).as_ref())
}

/// Makes room during a pull, and fails if that takes too much time or space.
async fn watch(network: &str, has_answered: &Cell<bool>) -> Result<()> {
    let room = offer::require_room(network)?;
    let free = FreeSpace::now(network);
    let began = Instant::now();
    while began.elapsed() < PULL_TIMEOUT {
        ensure!(
            has_answered.get() || began.elapsed() < MANIFEST_TIMEOUT,
            "its registry does not answer"
        );
        ensure!(
            free.consumed() <= room || remove_oldest(network, PREFETCH_KEPT).await,
            "it does not fit into the offer: raise `work offer --disk`"
        );
        sleep(FREE_SPACE_INTERVAL).await;
    }
    bail!(
        "it takes more than {} minutes: pull it with podman on that machine",
        PULL_TIMEOUT.as_secs() / 60
    )
}

/// The digest of the index that podman has stored for an image since `began`, or else that of the
/// manifest. podman's API only lists all digests that the image has ever had, in any registry and
/// without their types.
fn received_digest(store: &Value, id: &str, began: SystemTime) -> Option<String> {
    let root = store["graphRoot"].as_str()?;
    let directory = PathBuf::from(format!(
        "{root}/{}-images/{id}",
        store["graphDriverName"].as_str()?
    ));
    let manifest = |file: String| {
        let key =
            String::from_utf8(BASE64.decode(file.strip_prefix('=')?.as_bytes()).ok()?).ok()?;
        let digest = key.strip_prefix("manifest-")?.to_owned();
        let path = directory.join(file);
        let written = path
            .metadata()
            .ok()?
            .modified()
            .ok()
            .filter(|written| *written >= began)?;
        let content: Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        Some((content["manifests"].is_array(), written, digest))
    };
    entries(&directory)
        .into_iter()
        .filter_map(manifest)
        .max()
        .map(|(.., digest)| digest)
}

/// The size of the images that were pulled for a network.
pub(crate) fn bytes(network: &str) -> u64 {
    entries(records(network))
        .iter()
        .filter_map(|id| Record::read(network, id))
        .map(|record| record.bytes)
        .sum()
}

/// Deletes the pulled image that no container uses and that was requested longest ago, at least
/// `age_min`. Returns whether there was one.
pub(crate) async fn remove_oldest(network: &str, age_min: Duration) -> bool {
    let age = |id: &String| {
        Some(
            records(network)
                .join(id)
                .metadata()
                .ok()?
                .modified()
                .ok()?
                .elapsed()
                .unwrap_or_default(),
        )
    };
    let mut ids = entries(records(network));
    ids.retain(|id| age(id) >= Some(age_min));
    if ids.is_empty() {
        return false;
    }
    ids.sort_by_cached_key(age);
    let Ok(images) = list().await else {
        return false;
    };
    for id in ids.iter().rev() {
        let image = images
            .iter()
            .find(|image| image["Id"] == *id)
            .unwrap_or(&Null);
        if image["Containers"].as_u64() > Some(0) {
            continue;
        }
        // podman deletes an image with several names only by force, which would also delete a new
        // container.
        for name in image["Names"]
            .as_array()
            .into_iter()
            .flatten()
            .skip(1)
            .filter_map(Value::as_str)
        {
            let _fails_again_below = call("DELETE", &format!("images/{name}"), Null).await;
        }
        if call("DELETE", &format!("images/{id}"), Null).await.is_ok() {
            return fs::remove_file(records(network).join(id)).is_ok();
        }
    }
    false
}

async fn list() -> Result<Vec<Value>> {
    Ok(serde_json::from_value(
        call("GET", "images/json", Null).await?.unwrap_or_default(),
    )?)
}

impl Record {
    fn read(network: &str, id: &str) -> Option<Self> {
        let text = fs::read_to_string(records(network).join(id)).ok()?;
        let mut lines = text.lines();
        let bytes = lines.next()?.parse().ok()?;
        let logins = lines.clone().filter_map(|line| line.strip_prefix(LOGIN));
        let sources = lines.filter(|line| !line.starts_with(LOGIN));
        Some(Self {
            bytes,
            sources: sources.map(Into::into).collect(),
            logins: logins.map(Into::into).collect(),
        })
    }

    /// Records a successful pull. An image that has ever come without a login needs none.
    fn add_login(&mut self, login: Option<String>) {
        match login {
            None => self.logins.clear(),
            Some(login) if self.logins.is_empty() || self.logins.contains(&login) => {}
            Some(login) => self.logins.insert(0, login),
        }
        self.logins.truncate(IMAGE_LOGINS_MAX);
    }

    fn write(&self, network: &str, id: &str) -> Result<()> {
        fs::create_dir_all(records(network))?;
        let mut lines = vec![self.bytes.to_string()];
        lines.extend(self.sources.iter().cloned());
        lines.extend(self.logins.iter().map(|login| format!("{LOGIN}{login}")));
        let text = lines.join("\n");
        Ok(durable::write(
            &records(network).join(id),
            text.as_bytes(),
            durable::PRIVATE,
        )?)
    }
}

/// It lies beside the network's directory, which replicas can fill.
pub(crate) fn records(network: &str) -> PathBuf {
    storage::directory(&format!("{network}.images"))
}
