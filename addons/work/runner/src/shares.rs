//! The folders, devices, networks and ports that root has offered to replicas.
//!
//! A folder such as `/etc` is worth as much as root. So only root changes the list, and the runner
//! checks it before each start, whatever the agent says.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{CWD, FileType, FsWord, Mode, OFlags, ResolveFlags, mknodat, openat2, statfs};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};
use sdk::durable;
use socket2::{Domain, Socket, Type};
use work_model::{Container, Folder, Share};
use work_runtime::check;

use crate::limits::{LAN_BACKLOG, NODES_MAX};
use crate::name::{self, entries};
use crate::pods::Pods;
use crate::storage;
use crate::task::{Task, tasks};
use crate::volumes::{self, reopened};

/// The machine's network namespace. The runner and podman have their own.
pub(crate) const HOST_NETWORK: &str = "/proc/1/ns/net";
/// The file systems that can translate owners (statfs(2)): ext4, XFS, Btrfs and F2FS.
const ID_MAPPING: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];

/// A copy of a device node of the machine, which any user of the container may open.
pub(crate) struct Node {
    /// Its path on the host.
    pub(crate) source: PathBuf,
    /// Its path in the container.
    pub(crate) target: PathBuf,
    pub(crate) is_block: bool,
    pub(crate) number: u64,
}

pub(crate) fn offered(network: &str) -> BTreeSet<Share> {
    let json = fs::read(file(network)).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}

/// See [`work_runtime::Request::SetShares`].
pub(crate) async fn set(pods: &Rc<Pods>, network: &str, shares: &BTreeSet<Share>) -> Result<()> {
    for share in shares.difference(&offered(network)) {
        check::share(share)?;
        if let Some(path) = share.path() {
            open_offered(share, path).with_context(|| format!("cannot offer {path}"))?;
        }
    }
    storage::create_directory(network)?;
    let json = serde_json::to_vec(shares)?;
    durable::write(&file(network), &json, durable::PRIVATE)?;

    for name in name::pods(network) {
        let has_lost_one = |task: &Task| require_offered(network, &task.container).is_err();
        if tasks(&name).iter().any(has_lost_one) {
            pods.stop_pod(&name, Duration::ZERO).await?;
        }
    }
    Ok(())
}

pub(crate) fn require_offered(network: &str, container: &Container) -> Result<()> {
    container
        .shares()
        .try_for_each(|share| offer_for(network, &share).map(drop))
}

/// Binds an offered port in the machine's network. It may be below 1024.
pub(crate) fn listen_on_lan(network: &str, share: &Share) -> Result<OwnedFd> {
    let Share::LanPort { number, is_udp, .. } = offer_for(network, share)? else {
        bail!("{share} is not a port");
    };
    nsm_helper::inside(&File::open(HOST_NETWORK)?, || {
        let kind = if is_udp { Type::DGRAM } else { Type::STREAM };
        let socket = Socket::new(Domain::IPV4, kind.nonblocking(), None)?;
        socket.set_reuse_address(!is_udp)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, number)).into())?;
        if !is_udp {
            socket.listen(LAN_BACKLOG)?;
        }
        Ok(socket.into())
    })
}

/// Mounts the folders and creates the devices of a container, before each of its starts.
pub(crate) fn prepare(task: &Task) -> Result<()> {
    let network = &task.name.network;
    require_offered(network, &task.container)?;
    for (_, folder, pinned) in folders(task) {
        let opened = open(network, &folder.share());
        let opened = opened.with_context(|| format!("cannot mount {}", folder.path))?;
        volumes::pin(&opened, &pinned)?;
        // Otherwise removing this mount would also remove later ones inside the original folder.
        mount_change(&pinned, MountPropagationFlags::PRIVATE)?;
    }
    create_nodes(task)
}

/// The path of each folder in the container, and the path on the host that podman may safely mount
/// there.
pub(crate) fn folders(task: &Task) -> impl Iterator<Item = (&str, &Folder, PathBuf)> {
    let folders = task.container.folders.iter().enumerate();
    folders.map(|(number, (path, folder))| {
        let pinned = own_mount(task, &format!("folder-{number}"));
        (path.as_str(), folder, pinned)
    })
}

/// Whether a container can see the files of a folder with the owners that they have on the machine.
pub(crate) fn can_map_owners(folder: &Path) -> bool {
    let is_capable = |kind: FsWord| ID_MAPPING.contains(&(kind as u32));
    statfs(folder).is_ok_and(|system| is_capable(system.f_type))
}

/// The device nodes of a container. A folder such as `/dev/dri` stands for those directly in it.
pub(crate) fn nodes(task: &Task) -> Result<Vec<Node>> {
    let mut nodes = vec![];
    for (target, path) in &task.container.devices {
        let device = open(&task.name.network, &Share::Device(path.clone()));
        let device = device.with_context(|| format!("cannot use {path}"))?;
        let before = nodes.len();
        for (target, metadata) in with_entries(&device, target.as_ref())? {
            let kind = metadata.file_type();
            if kind.is_char_device() || kind.is_block_device() {
                nodes.push(Node {
                    source: own_mount(task, "devices").join(nodes.len().to_string()),
                    target,
                    is_block: kind.is_block_device(),
                    number: metadata.rdev(),
                });
            }
        }
        ensure!(nodes.len() > before, "{path} is not a device");
    }
    ensure!(
        nodes.len() <= NODES_MAX,
        "a container may have {NODES_MAX} device nodes: name single devices"
    );
    Ok(nodes)
}

/// A file, or else the entries of a directory, each with its path below `target`.
fn with_entries(file: &File, target: &Path) -> Result<Vec<(PathBuf, fs::Metadata)>> {
    let metadata = file.metadata()?;
    if !metadata.is_dir() {
        return Ok(vec![(target.into(), metadata)]);
    }
    let describe = |name: String| {
        let metadata = reopened(file).join(&name).symlink_metadata()?;
        Ok((target.join(name), metadata))
    };
    entries(reopened(file)).into_iter().map(describe).collect()
}

/// The machine's own nodes belong to users that do not exist in the container.
fn create_nodes(task: &Task) -> Result<()> {
    if task.container.devices.is_empty() {
        return Ok(());
    }
    let directory = own_mount(task, "devices");
    if directory.exists() {
        volumes::remove_mount(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    mount(
        "tmpfs",
        &directory,
        "tmpfs",
        MountFlags::NOSUID,
        c"mode=755",
    )?;

    for node in nodes(task)? {
        let kind = if node.is_block {
            FileType::BlockDevice
        } else {
            FileType::CharacterDevice
        };
        mknodat(CWD, &node.source, kind, Mode::empty(), node.number)?;
        fs::set_permissions(&node.source, Permissions::from_mode(0o666))?;
    }
    Ok(())
}

/// A handle of a wanted path. No link leads out of the offered folder, whose content a replica may
/// control. As in Docker, a missing folder is created if it is writable.
fn open(network: &str, wanted: &Share) -> Result<File> {
    let offer = offer_for(network, wanted)?;
    let (top, path) = offer.path().zip(wanted.path()).context("it has no path")?;
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let top_file = open_offered(&offer, top)?;
    let below = Path::new(path).strip_prefix(top)?;
    if below.as_os_str().is_empty() {
        return Ok(top_file);
    }

    let links = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    match openat2(&top_file, below, flags, Mode::empty(), links) {
        Err(rustix::io::Errno::NOENT) if matches!(wanted, Share::Folder(_)) => {
            volumes::open_beneath(top_file, &below.to_string_lossy())
        }
        Err(rustix::io::Errno::XDEV) => bail!("a link leads out of {top}: offer its target"),
        opened => Ok(opened?.into()),
    }
}

/// Opens the path of an offer. A user or a replica may control the folders above it, and could turn
/// it into a link to `/`. So links count only in `/`, `/var` and `/dev`, which belong to the system.
fn open_offered(offer: &Share, path: &str) -> Result<File> {
    let path = Path::new(path);
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    if matches!(offer, Share::Device(_)) && !path.starts_with("/dev/shm") {
        return Ok(rustix::fs::open(path, flags, Mode::empty())?.into());
    }

    let trusted_parts = if path.starts_with("/var") { 3 } else { 2 };
    let mut resolved = PathBuf::from_iter(path.iter().take(trusted_parts));
    if let Ok(target) = resolved.read_link() {
        resolved.pop();
        resolved.push(target);
    }
    resolved.extend(path.iter().skip(trusted_parts));

    let links = ResolveFlags::NO_SYMLINKS;
    match openat2(CWD, &resolved, flags, Mode::empty(), links) {
        Err(rustix::io::Errno::LOOP) => {
            bail!("it leads through a link: use the link's target in the offer and in the workload")
        }
        opened => Ok(opened?.into()),
    }
}

fn offer_for(network: &str, wanted: &Share) -> Result<Share> {
    let offer = wanted.find_in(&offered(network)).cloned();
    offer.with_context(|| format!("its machine needs `sudo hopmesh work offer {wanted}`"))
}

fn own_mount(task: &Task, what: &str) -> PathBuf {
    volumes::mounts(&task.name).join(format!("{}.{what}", task.container.name))
}

fn file(network: &str) -> PathBuf {
    storage::directory(&format!("{network}.shares"))
}
