//! Validates every field that reaches a path, a unit or podman's image parser. Only the pod's own user interprets commands
//! and variables.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use work_model::Container;

use crate::limits::{CONTAINERS_MAX, LABEL_MAX, PATH_BYTES_MAX, PATHS_MAX};

const KERNEL: [&str; 3] = ["/dev", "/proc", "/sys"];
/// The read-only parts of the machine in a container without an image.
pub const SHARED: [&str; 5] = ["/usr", "/opt", "/etc/alternatives", "/etc/ssl/certs", "/etc/ld.so.cache"];
/// The paths that the runner creates in a container without an image.
pub const CREATED: [&str; 7] =
    ["/bin", "/sbin", "/lib", "/lib64", "/etc/passwd", "/etc/group", "/.container"];
/// The paths that systemd mounts in a container without an image.
const MANAGED: [&str; 7] = [
    "/tmp",
    "/var/tmp",
    "/run/systemd",
    "/run/credentials",
    "/run/host",
    "/var/lib/private",
    "/var/lib/hopmesh-work-runner",
];

/// Checks the containers of one pod.
pub fn containers(containers: &[Container]) -> Result<()> {
    ensure!(
        (1..=CONTAINERS_MAX).contains(&containers.len()),
        "a replica needs 1 to {CONTAINERS_MAX} containers"
    );
    let mut names = BTreeSet::new();
    for container in containers {
        ensure!(names.insert(label(&container.name)?), "two containers are named {}", container.name);
        ensure!(
            container.image.is_some() == containers[0].image.is_some(),
            "either all containers of a replica have an image, or none has"
        );
        container.image.as_deref().map_or(Ok(()), image)?;
        for name in container.environment.keys() {
            ensure!(is_word(name, "._-"), "{name:?} is not the name of a variable");
        }
        container.volumes.values().try_for_each(|volume| label(&volume.name).map(drop))?;
        paths(container)?;
    }
    Ok(())
}

/// Checks the name of an image.
pub fn image(image: &str) -> Result<()> {
    let is_valid =
        image.starts_with(char::is_alphanumeric) && !image.contains(":/") && is_relative(image, "._-:@");
    ensure!(is_valid, "{image:?} is not the name of an image in a registry");
    Ok(())
}

/// Checks that no path lies inside another, because a pod could put a symbolic link where root creates a
/// mount point.
pub fn paths(container: &Container) -> Result<()> {
    let own: Vec<&str> = container.files.keys().chain(container.volumes.keys()).map(String::as_str).collect();
    ensure!(own.len() <= PATHS_MAX, "a container may have {PATHS_MAX} files and volumes");
    let mut taken = KERNEL.to_vec();
    if container.image.is_none() {
        taken.extend(SHARED.into_iter().chain(CREATED).chain(MANAGED));
    }
    for path in own {
        ensure!(path.len() <= PATH_BYTES_MAX, "a path has at most {PATH_BYTES_MAX} bytes");
        ensure!(
            path.strip_prefix('/')
                .is_some_and(|rest| is_relative(rest.strip_suffix('/').unwrap_or(rest), "._-+@")),
            "{path:?} is not an absolute path of letters, digits, '.', '_' and '-'"
        );
        let overlaps =
            |other: &&&str| Path::new(path).starts_with(other) || Path::new(other).starts_with(path);
        let replaces_tmp = path == "/tmp" && container.volumes.contains_key(path);
        if let Some(other) = taken.iter().find(overlaps).filter(|other| !(replaces_tmp && **other == path)) {
            bail!("{path} overlaps {other}: put the file or volume elsewhere, such as in /srv");
        }
        taken.push(path);
    }
    Ok(())
}

/// Returns `text` if it is a DNS label.
pub fn label(text: &str) -> Result<&str> {
    let is_valid = text.len() <= LABEL_MAX && is_word(text, "-");
    ensure!(is_valid, "{text:?} is not a name: use 1 to {LABEL_MAX} letters, digits and hyphens");
    Ok(text)
}

fn is_relative(path: &str, also: &str) -> bool {
    path.split('/').all(|part| is_word(part, also) && part != "." && part != "..")
}

fn is_word(text: &str, also: &str) -> bool {
    !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || also.contains(letter))
}
