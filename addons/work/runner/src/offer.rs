//! Keeps the replicas of a network within the owner's offer.
//!
//! The kernel limits their memory and CPU time, the size of each file, and their total disk space
//! if that is reserved (`storage.rs`). The disk use is also measured, as Kubernetes does it. While
//! it exceeds the offer, the replicas that `disk.rs` names do not start, and are killed if they
//! grow.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rustix::fs::statfs;
use rustix::process::{Resource, getrlimit};
use sdk::durable;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use work_model::{Offer, Pod, VolumeUse};

use crate::disk::Disk;
use crate::limits::{
    BYTES_PER_OPEN_FILE, DISK_RESERVE_BYTES, FILES_SHARE, FREE_SPACE_INTERVAL, INODE_BYTES,
    MEASURE_INTERVAL, MEASURE_INTERVAL_FULL, OPEN_FILES_MIN, PREFETCH_KEPT, RUN_RESERVE_BYTES,
    WEIGHT,
};
use crate::name::{self, Name, PODS, PRIVATE, SLICE, entries};
use crate::pods::Pods;
use crate::storage::free_bytes;
use crate::systemd::{self, Bus};
use crate::task::{claims, tasks, users};
use crate::{images, storage, transfer, version_0_2};

/// The files of a network, next to its pods: the [`Offer`] and the last [`Disk`].
const OFFER: &str = ".offer";
const DISK: &str = ".disk";
/// The bytes of memory that the files of a pod occupy.
const FILES: &str = "started/.files";
/// podman stores the images below this path.
const IMAGES: &str = "/var/lib/containers";
/// TMPFS_MAGIC (statfs(2)). Files in a tmpfs count as memory.
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

/// The limits of each process.
pub(crate) struct ProcessLimits {
    pub(crate) file_bytes: u64,
    pub(crate) open_files: u64,
}

/// Applies a new offer.
pub(crate) async fn set(pods: &Pods, network: &str, offer: &Offer) -> Result<()> {
    fs::create_dir_all(Path::new(PODS).join(network))?;
    storage::create_directory(network)?;
    write(network, OFFER, offer)?;
    // Weights apply among siblings, so they belong on the top slice, next to the system and user
    // slices.
    let weights = vec![("CPUWeight", WEIGHT.into()), ("IOWeight", WEIGHT.into())];
    pods.bus.set(&format!("{SLICE}.slice"), weights).await?;
    pods.all.send_modify(|_| {});
    limit_slice(&pods.bus, network).await
}

/// The kernel charges the files of pods to the runner, which writes them, so the slice gets that
/// much less.
async fn limit_slice(bus: &Bus, network: &str) -> Result<()> {
    let Some(offer) = read::<Offer>(network, OFFER) else {
        return Ok(());
    };
    let memory_bytes =
        offer.memory_bytes - files_bytes(network).min(offer.memory_bytes / FILES_SHARE);
    bus.set(
        &format!("{}.slice", name::prefix(network)),
        systemd::limits(memory_bytes, offer.millicpus),
    )
    .await
}

fn files_bytes(network: &str) -> u64 {
    name::pods(network)
        .iter()
        .filter_map(|name| name.number(FILES))
        .sum()
}

/// Takes the memory for the files of a pod from the offer, before they are written.
pub(crate) fn reserve_files(name: &Name, pod: &Pod) -> Result<()> {
    let paths = pod.containers.iter().flat_map(|container| {
        container
            .files
            .keys()
            .chain(&container.directories)
            .chain(container.volumes.keys())
    });
    let inodes: usize = paths.map(|path| path.matches('/').count()).sum();
    // Each file is stored twice: on its own, and in the description of the pod.
    let bytes = 2 * serde_json::to_vec(pod)?.len() as u64 + inodes as u64 * INODE_BYTES;
    let share = read::<Offer>(&name.network, OFFER)
        .map_or(u64::MAX, |offer| offer.memory_bytes / FILES_SHARE);
    ensure!(
        files_bytes(&name.network) + bytes <= share
            && bytes + RUN_RESERVE_BYTES <= free_bytes(PODS),
        "its files and secrets do not fit into the memory that this machine offers: put large \
         files into an image"
    );
    fs::create_dir_all(name.path("started"))?;
    Ok(name.write(FILES, bytes.to_string())?)
}

pub(crate) fn process_limits(network: &str) -> ProcessLimits {
    let offer = read::<Offer>(network, OFFER).unwrap_or_default();
    let own = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    ProcessLimits {
        file_bytes: if offer.disk_bytes == 0 {
            u64::MAX
        } else {
            offer.disk_bytes
        },
        open_files: (offer.memory_bytes / BYTES_PER_OPEN_FILE)
            .max(OPEN_FILES_MIN)
            .min(own),
    }
}

/// The bytes of disk space that are left for images and new volumes. Fails if there are none.
pub(crate) fn require_room(network: &str) -> Result<u64> {
    read::<Disk>(network, DISK).map_or(Ok(u64::MAX), |disk| disk.room(&[]))
}

/// Fails if a pod must not start for lack of disk space.
pub(crate) fn require_share(name: &Name) -> Result<()> {
    let Some(disk) = read::<Disk>(&name.network, DISK).filter(Disk::is_exceeded) else {
        return Ok(());
    };
    let tasks = tasks(name);
    let claims = tasks.iter().flat_map(|task| claims(&task.container));
    let names: Vec<_> = claims.chain([&name.pod]).map(String::as_str).collect();
    disk.room(&names).map(drop)
}

fn is_exceeded(network: &str) -> bool {
    read::<Disk>(network, DISK).is_some_and(|disk| disk.is_exceeded())
}

/// Measures disk use after each change of the pods, and whenever free space has dropped by as much
/// as an offer had left.
pub(crate) async fn enforce(pods: Rc<Pods>) {
    let mut changes = pods.all.subscribe();
    let mut reviews = BTreeMap::<String, PreviousUsage>::new();
    while changes.wait_for(|all| !all.is_empty()).await.is_ok() {
        let began = Instant::now();
        let mut rooms = vec![];
        for network in entries(PODS) {
            let Some(offer) = read::<Offer>(&network, OFFER) else {
                continue;
            };
            let free = FreeSpace::now(&network);
            if let Err(error) = reviews
                .entry(network.clone())
                .or_default()
                .run(&pods, &network, &offer)
                .await
            {
                tracing::warn!("cannot enforce the offer for {network}: {error:#}");
            }
            let room = if is_exceeded(&network) {
                0
            } else {
                require_room(&network).unwrap_or(0)
            };
            rooms.push((free, room));
        }
        let due = Instant::now()
            + if rooms.iter().any(|(_, room)| *room == 0) {
                MEASURE_INTERVAL_FULL
            } else {
                MEASURE_INTERVAL
            };
        sleep(began.elapsed().max(FREE_SPACE_INTERVAL)).await;
        while Instant::now() < due
            && rooms.iter().all(|(free, room)| free.consumed() <= *room)
            && changes.has_changed().is_ok_and(|is_new| !is_new)
        {
            sleep(FREE_SPACE_INTERVAL).await;
        }
    }
}

/// The results of the previous measurement of a network.
#[derive(Default)]
struct PreviousUsage {
    usage: BTreeMap<Name, u64>,
    files_mib: u64,
}

impl PreviousUsage {
    async fn run(&mut self, pods: &Rc<Pods>, network: &str, offer: &Offer) -> Result<()> {
        let files_mib = files_bytes(network) >> 20;
        if std::mem::replace(&mut self.files_mib, files_mib) != files_mib {
            limit_slice(&pods.bus, network).await?;
        }
        let directories = directories(network);
        let usage = tokio::task::spawn_blocking(move || measure(&directories)).await??;
        let before = std::mem::replace(&mut self.usage, usage);
        let of_pods: u64 = self.usage.values().sum();
        let limit_bytes = limit_bytes(network, offer, of_pods + images::bytes(network));
        // An image that was pulled from the allowance is about to be used.
        let age_min = if is_exceeded(network) {
            PREFETCH_KEPT
        } else {
            Duration::ZERO
        };
        while of_pods + images::bytes(network) > limit_bytes
            && images::remove_oldest(network, age_min).await
        {}
        let usage = self
            .usage
            .iter()
            .map(|(name, bytes)| (&*name.pod, *bytes))
            .collect();
        let disk = Disk::new(
            read(network, DISK),
            &usage,
            images::bytes(network),
            limit_bytes,
        );
        write(network, DISK, &disk)?;

        // The growth of a claim counts for all pods that use it.
        let to_evict = |(name, now): (&Name, &u64)| {
            let growth = now.checked_sub(before.get(name).copied().unwrap_or(0))?;
            let reason = disk.room(&[&name.pod]).err().filter(|_| growth > 0)?;
            let mut running = users(name);
            running.retain(|user| pods.is_running(user));
            (!running.is_empty()).then(|| (growth, running, reason.to_string()))
        };
        if let Some((_, running, reason)) = self.usage.iter().filter_map(to_evict).max() {
            for name in running {
                pods.evict(&name, reason.clone()).await?;
            }
        }
        storage::keep_allocated(network).await
    }
}

/// Returns when staged data no longer fits into the offer.
pub(crate) async fn until_full(network: &str) -> anyhow::Error {
    loop {
        let free = FreeSpace::now(network);
        match room_for_staged(network).await {
            Ok(0) => {
                return anyhow!("it does not fit: raise `work offer --disk`, or free the disk");
            }
            Ok(room) => {
                sleep(FREE_SPACE_INTERVAL).await;
                while free.consumed() < room {
                    sleep(FREE_SPACE_INTERVAL).await;
                }
            }
            Err(error) => return error,
        }
    }
}

async fn room_for_staged(network: &str) -> Result<u64> {
    let offer = read::<Offer>(network, OFFER).unwrap_or_default();
    let mut directories = directories(network);
    directories.insert(transfer::staged(network), Name::new(network, "staged")?);
    let usage = tokio::task::spawn_blocking(move || measure(&directories)).await??;

    let used = usage.values().sum::<u64>() + images::bytes(network);
    let available = without_reserve(used + free_bytes(storage::directory(network)));
    let limit = limit_bytes(network, &offer, used).min(available);
    Ok(limit.saturating_sub(used))
}

/// Measures the persistent volumes of a network.
pub(crate) async fn volume_use(network: &str) -> Result<Vec<VolumeUse>> {
    let directories = volumes(network, true);
    let usage = tokio::task::spawn_blocking(move || measure(&directories)).await??;
    let describe = |(name, bytes): (Name, u64)| VolumeUse {
        is_used: !users(&name).is_empty(),
        name: name.pod,
        bytes,
    };
    Ok(usage.into_iter().map(describe).collect())
}

/// The disk use above which replicas are stopped.
fn limit_bytes(network: &str, offer: &Offer, used_bytes: u64) -> u64 {
    let available = without_reserve(used_bytes + free_bytes(storage::directory(network)));
    match offer.disk_bytes {
        // An offer that predates `--disk` must not stop the databases that already run.
        0 => available,
        // The replica that grows must stop before the others find the file system full.
        bytes if storage::reserved_bytes(network).is_some() => bytes.min(available),
        bytes => bytes,
    }
}

/// The part of the available disk space that replicas may use.
fn without_reserve(bytes: u64) -> u64 {
    bytes - DISK_RESERVE_BYTES.min(bytes / 10)
}

/// Everything that the pods of a network can write to, and the volumes that earlier pods have left.
fn directories(network: &str) -> BTreeMap<PathBuf, Name> {
    let mut directories = volumes(network, true);
    directories.extend(volumes(network, false));
    for task in name::pods(network).iter().flat_map(tasks) {
        let paths = version_0_2::directories(&task).into_iter();
        directories.extend(paths.map(|path| (path, task.name.clone())));
    }
    directories
}

fn volumes(network: &str, is_persistent: bool) -> BTreeMap<PathBuf, Name> {
    let parent = Path::new(PRIVATE).join(name::volumes(network, is_persistent));
    let names = entries(&parent)
        .into_iter()
        .filter_map(|pod| Name::new(network, &pod).ok());
    names.map(|name| (parent.join(&name.pod), name)).collect()
}

fn read<T: serde::de::DeserializeOwned>(network: &str, file: &str) -> Option<T> {
    serde_json::from_slice(&fs::read(Path::new(PODS).join(network).join(file)).ok()?).ok()
}

fn write(network: &str, file: &str, value: &impl Serialize) -> Result<()> {
    let path = Path::new(PODS).join(network).join(file);
    Ok(durable::write(
        &path,
        &serde_json::to_vec(value)?,
        durable::PUBLIC,
    )?)
}

/// The free bytes for the replicas and the images of a network, at one moment. Reading it is cheap.
pub(crate) struct FreeSpace([(PathBuf, u64); 2]);

impl FreeSpace {
    pub(crate) fn now(network: &str) -> Self {
        let paths = [storage::directory(network), IMAGES.into()];
        Self(paths.map(|path| (path.clone(), free_bytes(path))))
    }

    /// The largest drop in free space on either file system since this reading, whichever program
    /// caused it.
    pub(crate) fn consumed(&self) -> u64 {
        let drop = |(path, before): &(PathBuf, u64)| before.saturating_sub(free_bytes(path));
        self.0.iter().map(drop).max().unwrap_or(0)
    }
}

/// The disk use of each pod in bytes: its directories, and the deleted files that it keeps open.
/// This call blocks. Nothing here follows a link that a pod can change.
fn measure(directories: &BTreeMap<PathBuf, Name>) -> Result<BTreeMap<Name, u64>> {
    let mut usage: BTreeMap<Name, u64> =
        directories.values().map(|name| (name.clone(), 0)).collect();
    if usage.is_empty() {
        return Ok(usage);
    }
    let mut find = Command::new("find");
    find.args(directories.keys())
        .args(["-xdev", "-printf", "%b %H\\n"]);
    let mut find = find
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .context("cannot run find")?;
    let output = find.stdout.take().context("find has no output")?;
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        let Some((blocks, directory)) = line.split_once(' ') else {
            continue;
        };
        if let Some(bytes) = directories
            .get(Path::new(directory))
            .and_then(|name| usage.get_mut(name))
        {
            *bytes += INODE_BYTES.max(blocks.parse().unwrap_or(0) * 512);
        }
    }
    // Ignore the exit code: `find` fails whenever a file disappears during the scan.
    find.wait()?;
    add_deleted_files(&mut usage);
    Ok(usage)
}

fn add_deleted_files(usage: &mut BTreeMap<Name, u64>) {
    let slices: BTreeMap<String, Name> = usage
        .keys()
        .map(|name| (name.slice(), name.clone()))
        .collect();
    let mut seen = BTreeSet::new();
    for process in entries("/proc") {
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap_or_default();
        let Some(name) = groups.split('/').find_map(|group| slices.get(group)) else {
            continue;
        };
        let links = ["fd", "map_files"].map(|kind| fs::read_dir(format!("/proc/{process}/{kind}")));
        for link in links
            .into_iter()
            .flatten()
            .flatten()
            .flatten()
            .map(|link| link.path())
        {
            if let Ok(file) = fs::metadata(&link)
                && file.is_file()
                && file.nlink() == 0
                && seen.insert((file.dev(), file.ino()))
                && statfs(&link).is_ok_and(|system| system.f_type != TMPFS)
            {
                *usage.entry(name.clone()).or_default() += file.blocks() * 512;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_without_a_size_keeps_a_large_database_running() {
        let used = 500 << 30;
        let free = 20 << 30;
        assert!((used..used + free).contains(&without_reserve(used + free)));
    }
}
