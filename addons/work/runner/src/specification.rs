//! Describes a container to podman. Nothing in a container's settings adds a right to those of the
//! default container.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};
use work_model::{Container, Input, Security};
use work_runtime::check::CAPABILITIES;
use work_runtime::limits::IDS;

use crate::limits::{OOM_SCORE, SHUTDOWN_GRACE_MAX, TASKS_MAX};
use crate::podman::ROOT;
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
    let limits = offer::process_limits(&task.name.network);
    let rlimit = |kind, value: u64| json!({"type": kind, "soft": value, "hard": value});
    // With any list, podman would ask for more processes than the runner may have.
    let processes = getrlimit(Resource::Nproc).maximum.unwrap_or(u64::MAX);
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
        "mounts": mounts(task),
        "image_volume_mode": if hides_a_volume(container, image) { "ignore" } else { "anonymous" },
        "stdin": container.input != Input::Closed,
        "terminal": container.has_terminal,
        "user": user(security, image["Config"]["User"].as_str().unwrap_or_default())?,
        "groups": groups,
        "read_only_filesystem": security.is_read_only,
        "netns": {"nsmode": "path", "value": task.name.path(network::NAMESPACE)},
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
            // podman omits this rule in a user namespace. crun then allows null, zero and the
            // terminals again.
            "devices": [{"allow": false, "access": "rwm"}],
        },
        "r_limits": [rlimit("fsize", limits.file_bytes), rlimit("nofile", limits.open_files), rlimit("nproc", processes), rlimit("core", 0)],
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
}

/// Whether the image declares a volume inside one of the container's. Its data would end with the
/// container.
fn hides_a_volume(container: &Container, image: &Value) -> bool {
    let mut declared = image["Config"]["Volumes"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.keys());
    declared.any(|path| {
        let is_mounted = |path: &Path| container.volumes.keys().any(|own| path == Path::new(own));
        !is_mounted(path.as_ref()) && Path::new(path).ancestors().any(is_mounted)
    })
}

fn mounts(task: &Task) -> Vec<Value> {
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
