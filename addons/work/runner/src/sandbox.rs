//! The file system of a container without an image: an empty root with the machine's programs.
//! Everything else, including the machine's sockets, is absent rather than forbidden.
//!
//! A read-only bind mount would not keep a replica from connecting to a socket in it, or from
//! opening a FIFO. The machine's directories are therefore overlays, whose sockets and FIFOs are
//! distinct from the originals.

use std::ffi::CString;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use work_model::Container;
use work_runtime::check::SHARED;
use work_runtime::limits::{PATH_BYTES_MAX, PATHS_MAX};

use crate::limits::{OOM_SCORE, OPEN_FILES_MIN, SEARCH_MAX, SHUTDOWN_GRACE_MAX, TASKS_MAX};
use crate::name::PRIVATE;
use crate::systemd::{self, Properties};
use crate::task::Task;
use crate::{launch, network, offer, volumes};

/// Small public files of the machine. A copy is cheaper than a mount.
const COPIED: [&str; 5] = [
    "/etc/localtime",
    "/etc/os-release",
    "/etc/protocols",
    "/etc/services",
    "/etc/ssl/openssl.cnf",
];
const LINKS: [(&str, &str); 6] = [
    ("/bin", "usr/bin"),
    ("/sbin", "usr/sbin"),
    ("/lib", "usr/lib"),
    ("/lib64", "usr/lib64"),
    ("/etc/passwd", launch::ACCOUNTS[0]),
    ("/etc/group", launch::ACCOUNTS[1]),
];
/// The directories for temporary files. systemd's own would lie outside the network's directory.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];
/// OVERLAYFS_SUPER_MAGIC (statfs(2)).
const OVERLAY: rustix::fs::FsWord = 0x794c_7630;
/// `DynamicUser` implies a read-only root, a private `/tmp`, `NoNewPrivileges` and
/// `RestrictSUIDSGID`.
const ENABLED_PROPERTIES: [&str; 11] = [
    "DynamicUser",
    "MountAPIVFS",
    "PrivateDevices",
    "PrivateIPC",
    "PrivateTmp",
    "ProtectControlGroups",
    "ProtectKernelLogs",
    "ProtectKernelTunables",
    "LockPersonality",
    "RestrictRealtime",
    // Keeps the exit code.
    "RemainAfterExit",
];

/// Fails if the sandbox would not have the container's program. It reveals nothing about other
/// files of the machine.
pub(crate) fn require_program(container: &Container) -> Result<()> {
    let program = container
        .command
        .iter()
        .chain(&container.arguments)
        .next()
        .context("the command is empty")?;
    let is_short = |path: &&str| path.len() <= PATH_BYTES_MAX;
    ensure!(
        is_short(&program.as_str()),
        "the name of a program has at most {PATH_BYTES_MAX} bytes"
    );
    let own = container.files.keys().chain(container.volumes.keys());
    let imported = container
        .imports
        .iter()
        .take(PATHS_MAX)
        .map(|import| &import.to);
    let own: Vec<_> = own
        .chain(imported)
        .map(String::as_str)
        .filter(is_short)
        .collect();
    let exists = |path: &Path| {
        let is_shared = |path: &Path| SHARED.iter().any(|shared| path.starts_with(shared));
        let is_program =
            |file: fs::Metadata| file.is_file() && file.permissions().mode() & 0o001 != 0;
        let is_installed =
            |real: PathBuf| is_shared(&real) && real.metadata().is_ok_and(is_program);
        own.iter().any(|own| path.starts_with(own))
            || !path.iter().any(|part| part == "..") && path.canonicalize().is_ok_and(is_installed)
    };
    let search = container
        .environment
        .get("PATH")
        .map_or(launch::PATH, String::as_str)
        .split(':');
    let mut directories = search
        .take(SEARCH_MAX)
        .chain(container.directory.as_deref())
        .filter(is_short);
    let is_found = directories.any(|from| exists(&Path::new(from).join(program)));
    ensure!(is_found, "{program} is not installed in /usr or /opt");
    Ok(())
}

/// Completes the root directory.
pub(crate) fn create(task: &Task) -> Result<()> {
    let mut container = task.container.clone();
    container.files.clear();
    container
        .environment
        .entry("HOSTNAME".into())
        .or_insert_with(|| task.hostname().into());
    task.add_file(launch::FILE, &serde_json::to_vec(&container)?)?;
    task.add_file(
        "/etc/nsswitch.conf",
        b"passwd: files\ngroup: files\nhosts: files dns\n",
    )?;
    for path in COPIED {
        fs::read(path).map_or(Ok(()), |content| task.add_file(path, &content))?;
    }
    Ok(LINKS
        .iter()
        .try_for_each(|(path, target)| symlink(target, task.file(path)))?)
}

/// Creates the directories for temporary files, before each start.
pub(crate) fn create_temporary(task: &Task) -> Result<()> {
    for (_, source) in temporary(task) {
        fs::create_dir_all(&source)?;
        fs::set_permissions(source, fs::Permissions::from_mode(0o1777))?;
    }
    Ok(())
}

/// The path of each such directory in the container and on the host, unless it is a volume.
fn temporary(task: &Task) -> impl Iterator<Item = (&'static str, PathBuf)> {
    let is_volume = |path: &Path| {
        task.container
            .volumes
            .keys()
            .any(|own| path == Path::new(own))
    };
    let paths = TEMPORARY
        .into_iter()
        .filter(move |path| !is_volume(path.as_ref()));
    paths.map(|path| (path, volumes::scratch(task).join(&path[1..])))
}

/// Mounts the shared directories that are missing in the root directory.
pub(crate) fn mount_shared(task: &Task) -> Result<()> {
    // An overlay without an upper layer needs two lower ones.
    let empty = task.file(".empty");
    fs::create_dir_all(&empty)?;
    for path in SHARED.into_iter().filter(|path| Path::new(path).is_dir()) {
        let target = task.file(path);
        fs::create_dir_all(&target)?;
        if rustix::fs::statfs(&target)?.f_type != OVERLAY {
            let layers = CString::new(format!("lowerdir={path}:{empty}"))?;
            let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
            mount("overlay", &target, "overlay", flags, layers.as_c_str()).with_context(|| {
                format!("cannot mount {path} as an overlay; does the kernel have overlayfs?")
            })?;
        }
    }
    Ok(())
}

pub(crate) fn unmount_shared(task: &Task) {
    for path in SHARED {
        let _not_mounted = unmount(
            task.file(path),
            UnmountFlags::DETACH | UnmountFlags::NOFOLLOW,
        );
    }
}

/// The settings of the container's unit, and of each command in it.
pub(crate) fn properties(task: &Task) -> Properties {
    let bind = |from: String, to: &str, is_optional| (from, to.to_owned(), is_optional, 0_u64);
    let files = SHARED.into_iter().filter(|path| !Path::new(path).is_dir());
    let mut read_only: Vec<_> = files.map(|path| bind(path.into(), path, true)).collect();
    // systemd covers /run with a tmpfs.
    let is_covered = |path: &&String| path.starts_with("/run/");
    let covered = task
        .container
        .directories
        .iter()
        .chain(task.container.files.keys())
        .filter(is_covered);
    read_only.extend(covered.map(|path| bind(task.file(path), path, false)));
    // A container that an older runner has started has systemd's directories instead.
    let mut writable: Vec<_> = temporary(task)
        .filter(|(_, source)| source.exists())
        .map(|(path, source)| bind(source.display().to_string(), path, false))
        .collect();
    for (path, volume, source) in volumes::sources(task) {
        let list = if volume.is_read_only {
            &mut read_only
        } else {
            &mut writable
        };
        list.push(bind(source.display().to_string(), path, false));
    }
    let limits = offer::process_limits(&task.name.network);
    let mut properties = vec![
        (
            "Description",
            format!("Replica {} ({})", task.name.pod, task.container.name).into(),
        ),
        ("SyslogIdentifier", task.tag().into()),
        ("SyslogLevelPrefix", false.into()),
        ("Slice", task.name.slice().into()),
        ("User", task.user.clone().into()),
        // With different groups, pods that share a user cannot trace each other or read each
        // other's secrets.
        ("Group", task.name.user().into()),
        ("RootDirectory", task.file("").into()),
        (
            "NetworkNamespacePath",
            task.name
                .path(network::NAMESPACE)
                .display()
                .to_string()
                .into(),
        ),
        ("BindReadOnlyPaths", read_only.into()),
        (
            "TemporaryFileSystem",
            vec![("/dev/shm", "mode=1777")].into(),
        ),
        ("ProtectProc", "invisible".into()),
        ("CapabilityBoundingSet", 0_u64.into()),
        ("RestrictNamespaces", 0_u64.into()),
        (
            "RestrictAddressFamilies",
            (true, vec!["AF_UNIX", "AF_INET", "AF_INET6", "AF_NETLINK"]).into(),
        ),
        ("SystemCallArchitectures", vec!["native"].into()),
        ("SystemCallFilter", (true, vec!["@system-service"]).into()),
        (
            "SystemCallErrorNumber",
            rustix::io::Errno::PERM.raw_os_error().into(),
        ),
        ("LimitCORE", 0_u64.into()),
        ("LimitFSIZE", limits.file_bytes.into()),
        ("LimitNOFILE", limits.open_files.into()),
        ("LimitNOFILESoft", OPEN_FILES_MIN.into()),
        ("OOMScoreAdjust", OOM_SCORE.into()),
        ("TasksMax", TASKS_MAX.into()),
        ("KillMode", "mixed".into()),
        (
            "TimeoutStopUSec",
            (task.grace().min(SHUTDOWN_GRACE_MAX).as_secs().max(1) * 1_000_000).into(),
        ),
    ];
    // An empty list would clear the read-only mounts too.
    if !writable.is_empty() {
        properties.push(("BindPaths", writable.into()));
    }
    properties.extend(state_directories(task));
    properties.extend(ENABLED_PROPERTIES.map(|switch| (switch, true.into())));
    properties.extend(systemd::limits(
        task.container.memory_bytes,
        task.container.millicpus,
    ));
    properties
}

/// The settings that give the volumes to the dynamic user.
fn state_directories(task: &Task) -> Properties {
    let all = task.container.volumes.values();
    let directories: Vec<_> = all
        .filter_map(|volume| volumes::stored(&task.name, volume))
        .collect();
    if directories.is_empty() {
        return vec![];
    }
    vec![
        ("StateDirectory", directories.into()),
        ("StateDirectoryMode", 0o700_u32.into()),
        // systemd would also mount each volume there, whole and writable.
        ("InaccessiblePaths", vec![format!("-+{PRIVATE}")].into()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_for_a_program_is_bounded() {
        let finds = |skipped| {
            let environment = [("PATH".into(), ":".repeat(skipped) + "/usr/bin")].into();
            require_program(&Container {
                command: vec!["env".into()],
                environment,
                ..Container::default()
            })
            .is_ok()
        };
        assert!(finds(SEARCH_MAX - 1) && !finds(SEARCH_MAX));
    }

    #[test]
    fn the_paths_that_the_runner_creates_are_reserved() {
        assert!(
            LINKS
                .iter()
                .map(|link| link.0)
                .chain([launch::FILE])
                .eq(work_runtime::check::CREATED)
        );
    }
}
