//! Describes a container to podman. Only the `shares` that root has offered add rights to those of
//! the default container.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};
use work_model::{Container, Input, Security};
use work_runtime::check::CAPABILITIES;
use work_runtime::limits::IDS;

use crate::limits::{OOM_SCORE, SHUTDOWN_GRACE_MAX, TASKS_MAX};
use crate::podman::{INIT, ROOT};
use crate::shares::{self, Node};
use crate::task::Task;
use crate::{network, offer, volumes};

/// The default capabilities of podman that no replica has.
const NEVER: [&str; 3] = ["MKNOD", "NET_RAW", "SETFCAP"];

/// The body of the request that creates a container. `image` is podman's description of the image.
pub(crate) fn specification(task: &Task, image: &Value) -> Result<Value> {
    let container = &task.container;
    let security = &container.security;
    let groups: Vec<_> = security
        .groups
        .iter()
        .chain(&security.volume_group)
        .map(u32::to_string)
        .collect();
    let ids = json!([{"container_id": 0, "host_id": ROOT, "size": IDS}]);
    let memory = container.memory_bytes;
    let cpu = u64::from(container.millicpus);
    let nodes = shares::nodes(task)?;
    let network = if container.has_host_network {
        shares::HOST_NETWORK.into()
    } else {
        task.name.path(network::NAMESPACE)
    };
    let grace = task
        .grace()
        .clamp(Duration::from_secs(1), SHUTDOWN_GRACE_MAX);
    Ok(json!({
        "name": task.id(),
        "hostname": task.hostname(),
        "image": image["Id"],
        "entrypoint": (!container.command.is_empty()).then_some(&container.command),
        "command": container.arguments,
        "work_dir": container.directory,
        "env": container.environment,
        "httpproxy": false,
        "mounts": mounts(task, &nodes),
        "image_volume_mode": "ignore",
        "volumes": image_volumes(container, image),
        "init": container.has_init,
        "init_path": INIT,
        "stop_signal": container.stop_signal,
        "stdin": container.input != Input::Closed,
        "terminal": container.has_terminal,
        "user": user(security, image["Config"]["User"].as_str().unwrap_or_default())?,
        "groups": groups,
        "read_only_filesystem": security.is_read_only,
        "netns": {"nsmode": "path", "value": network},
        "use_image_resolve_conf": true,
        "use_image_hosts": true,
        "userns": {"nsmode": "private"},
        "idmappings": {"UIDMap": ids, "GIDMap": ids},
        "no_new_privileges": true,
        "cap_drop": dropped(security),
        "systemd": "false",
        "sdnotifyMode": "ignore",
        "healthconfig": {"Test": ["NONE"]},
        "cgroup_parent": task.name.slice(),
        "oom_score_adj": OOM_SCORE,
        "resource_limits": {
            "memory": (memory > 0).then(|| json!({"limit": memory, "swap": memory})),
            "cpu": (cpu > 0).then(|| json!({"quota": cpu * 100, "period": 100_000})),
            "pids": {"limit": TASKS_MAX},
            "devices": device_rules(&nodes),
        },
        "r_limits": process_limits(task),
        "stop_timeout": grace.as_secs(),
        // At shutdown, systemd stops the container's scope without podman.
        "annotations": {"org.systemd.property.TimeoutStopUSec": format!("uint64 {}", grace.as_micros())},
        "log_configuration": {"driver": "journald", "options": {"tag": task.tag()}},
    }))
}

/// Read-only files, with their contents, that replace podman's. Those are writable, and could fill
/// the machine's /run.
pub(crate) fn replacements(task: &Task) -> impl Iterator<Item = (&'static str, String)> {
    let files = [
        ("/etc/hostname", format!("{}\n", task.hostname())),
        ("/run/.containerenv", String::new()),
    ];
    files
        .into_iter()
        .filter(|(path, _)| !task.container.volumes.contains_key(*path))
        .filter(|(path, _)| !task.container.folders.contains_key(*path))
}

/// The temporary volumes for the paths that the image declares.
fn image_volumes(container: &Container, image: &Value) -> Vec<Value> {
    let options = ["rprivate", "rw", "nodev", "exec"];
    let describe = |path| json!({"Name": "", "Dest": path, "Options": options});
    let paths = uncovered_volumes(container, image);
    paths.into_iter().map(describe).collect()
}

/// The paths that the image declares as volumes. The data of those inside a volume of the container
/// belongs to that volume.
pub(crate) fn uncovered_volumes(container: &Container, image: &Value) -> Vec<PathBuf> {
    let mounted = || container.volumes.keys().chain(container.folders.keys());
    let is_covered = |path: &Path| {
        let mut fixed = container.files.keys().chain(&container.directories);
        mounted().any(|outer| path.starts_with(outer)) || fixed.any(|own| path == Path::new(own))
    };
    let declared = image["Config"]["Volumes"].as_object().into_iter();
    let paths = declared.flat_map(|all| all.keys()).map(|path| clean(path));
    Vec::from_iter(BTreeSet::from_iter(paths.filter(|path| !is_covered(path))))
}

/// An absolute path without `.` and `..`.
fn clean(path: &str) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for name in path.split('/').filter(|name| !["", "."].contains(name)) {
        if name == ".." {
            clean.pop();
        } else {
            clean.push(name);
        }
    }
    clean
}

/// A container may lower each limit, and raise it to what the offer or the runner has.
fn process_limits(task: &Task) -> Vec<Value> {
    let offered = offer::process_limits(&task.name.network);
    let own = |resource| getrlimit(resource).maximum.unwrap_or(u64::MAX);
    let defaults = BTreeMap::from([
        ("fsize", offered.file_bytes),
        ("nofile", offered.open_files),
        // With any list, podman would ask for more processes than the runner may have.
        ("nproc", own(Resource::Nproc)),
        ("core", 0),
    ]);
    let maximum = |name: &str| match name {
        "memlock" => own(Resource::Memlock),
        "msgqueue" => own(Resource::Msgqueue),
        "sigpending" => own(Resource::Sigpending),
        "stack" => own(Resource::Stack),
        "nice" | "rtprio" => 0,
        _ => defaults.get(name).copied().unwrap_or(u64::MAX),
    };

    let mut limits = BTreeMap::from_iter(defaults.iter().map(|(name, it)| (*name, (*it, *it))));
    for (name, (soft, hard)) in &task.container.ulimits {
        let most = maximum(name);
        limits.insert(name, (most.min(*soft), most.min(*hard)));
    }
    let describe = |(name, (soft, hard))| json!({"type": name, "soft": soft, "hard": hard});
    limits.into_iter().map(describe).collect()
}

fn device_rules(nodes: &[Node]) -> Vec<Value> {
    // podman omits this rule in a user namespace. crun then allows null, zero and the terminals
    // again.
    let mut rules = vec![json!({"allow": false, "access": "rwm"})];
    rules.extend(nodes.iter().map(|node| {
        json!({
            "allow": true,
            "access": "rw",
            "type": if node.is_block { "b" } else { "c" },
            "major": rustix::fs::major(node.number),
            "minor": rustix::fs::minor(node.number),
        })
    }));
    rules
}

/// The folders and devices of the machine.
fn shared_mounts(task: &Task, nodes: &[Node]) -> Vec<Value> {
    let bind = |from: &Path, to: &Path, options: &[&str]| json!({"type": "bind", "source": from, "destination": to, "options": options});
    let mut mounts = vec![];
    for (path, folder, source) in shares::folders(task) {
        let access = if folder.is_read_only { "ro" } else { "rw" };
        let mut options = vec!["bind", "nosuid", "nodev", access];
        options.extend(shares::can_map_owners(&source).then_some("idmap"));
        mounts.push(bind(&source, &clean(path), &options));
    }
    for node in nodes {
        mounts.push(bind(&node.source, &node.target, &["bind", "nosuid", "dev"]));
    }
    mounts
}

fn mounts(task: &Task, nodes: &[Node]) -> Vec<Value> {
    let container = &task.container;
    let bind = |from: &Path, to: &str, access| json!({"type": "bind", "source": from, "destination": to, "options": ["bind", "nosuid", "nodev", access]});
    // A file needs no mount of its own if the innermost mount around it is a directory of files.
    let depth =
        |path: &str, outer: &String| Path::new(path).starts_with(outer).then_some(outer.len());
    let is_included = |path: &&str| {
        let directory = container
            .directories
            .iter()
            .filter_map(|outer| depth(path, outer))
            .max();
        directory
            > container
                .volumes
                .keys()
                .chain(container.folders.keys())
                .filter_map(|outer| depth(path, outer))
                .max()
    };
    let files = container
        .files
        .keys()
        .map(String::as_str)
        .chain(["/etc/resolv.conf", "/etc/hosts"]);
    let mut paths: BTreeSet<_> = files.filter(|path| !is_included(path)).collect();
    paths.extend(container.directories.iter().map(String::as_str));
    paths.extend(replacements(task).map(|(path, _)| -> &str { path }));
    let mut mounts: Vec<_> = paths
        .into_iter()
        .map(|path| bind(task.file(path).as_ref(), path, "ro"))
        .collect();
    for (path, volume, source) in volumes::sources(task) {
        mounts.push(bind(
            &source,
            path.trim_end_matches('/'),
            if volume.is_read_only { "ro" } else { "rw" },
        ));
    }
    mounts.extend(shared_mounts(task, nodes));
    // Only the owner of a network namespace may mount sysfs.
    mounts.push(json!({"type": "tmpfs", "source": "tmpfs", "destination": "/sys", "options": ["notmpcopyup", "size=64k"]}));
    mounts
}

/// `USER[:GROUP]` for podman. `of_image` has the same form, and is empty for root.
fn user(security: &Security, of_image: &str) -> Result<String> {
    let default = security.account.as_deref().unwrap_or(of_image);
    let account = security
        .user
        .map_or_else(|| default.to_owned(), |id| id.to_string());
    let user = account
        .split(':')
        .next()
        .filter(|user| !user.is_empty())
        .unwrap_or("0");
    ensure!(
        !security.refuses_root || user.parse::<u32>().is_ok_and(|id| id != 0),
        "it must not run as root, but its user is {user:?}: set runAsUser to a number above 0"
    );
    Ok(security
        .group
        .map_or_else(|| account.clone(), |group| format!("{user}:{group}")))
}

/// Capabilities are only ever dropped. podman would give added ones even to a user other than root.
fn dropped(security: &Security) -> Vec<&'static str> {
    let is_dropped = |name: &&str| {
        (security.dropped.contains("ALL") || security.dropped.contains(*name))
            && !security.added.contains(*name)
    };
    CAPABILITIES
        .into_iter()
        .filter(is_dropped)
        .chain(NEVER)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_of_the_image_inside_a_mount_does_not_disable_its_others() {
        let container = Container {
            volumes: [("/data".into(), work_model::Volume::default())].into(),
            ..Container::default()
        };
        let image = json!({"Config": {"Volumes": {"/data/db": {}, "/cache/": {}}}});

        let volumes = image_volumes(&container, &image);

        assert_eq!(
            Vec::from_iter(volumes.iter().map(|it| &it["Dest"])),
            ["/cache"]
        );
    }

    #[test]
    fn a_container_that_refuses_root_needs_another_numeric_user() {
        let security = Security {
            refuses_root: true,
            group: Some(5),
            ..Security::default()
        };
        for root in ["", "0", "00:7", ":7", "root", "alias"] {
            user(&security, root).unwrap_err();
        }
        assert_eq!(user(&security, "7:8").unwrap(), "7:5");
        assert_eq!(
            user(
                &Security {
                    user: Some(9),
                    group: None,
                    ..security
                },
                "0:8"
            )
            .unwrap(),
            "9"
        );
    }
}
