//! Refuses images that would give orders to podman or crun, which run as root and outside the
//! offer.

use anyhow::{Result, bail, ensure};
use serde_json::Value;

use crate::limits::IMAGE_VOLUMES_UNCHECKED;

/// The prefixes of the annotations that crun and podman's hooks act on. They can load a library of
/// the machine, replace the seccomp filter, connect to a socket, and move the container out of its
/// slice.
const ORDERS: [&str; 5] = [
    "run.oci.",
    "org.systemd.",
    "module.wasm.",
    "io.containers.",
    "io.kubernetes.cri.",
];
/// The runner and podman set these themselves. They only concern the stop of the container.
const OWN: [&str; 2] = [
    "org.systemd.property.TimeoutStopUSec",
    "org.systemd.property.KillSignal",
];

/// Checks podman's description of an image. `room` is the number of bytes that are left of the
/// offer's disk.
pub(crate) fn image(image: &Value, room: u64) -> Result<()> {
    let mut variables = image["Config"]["Env"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    // podman would copy the value from its own environment, and all values for `*`.
    ensure!(
        variables.all(|variable| variable.contains('=')),
        "its image has a variable without a value: build it with `ENV NAME=VALUE`"
    );
    // podman fills each volume with the image's files at that path, and links can lead all paths to
    // the same files.
    let volumes = image["Config"]["Volumes"]
        .as_object()
        .map_or(0, |all| all.len() as u64);
    let copies = volumes.saturating_sub(IMAGE_VOLUMES_UNCHECKED);
    ensure!(
        copies.saturating_mul(image["Size"].as_u64().unwrap_or(0)) <= room,
        "the {volumes} volumes of its image may not fit into the offer: raise `work offer --disk`"
    );
    Ok(())
}

/// Checks podman's description of a container that has not started. podman 4 copies the annotations
/// of the image's manifest into it. A check of the image would be too early, because a pull can
/// give an image another manifest.
pub(crate) fn container(container: &Value) -> Result<()> {
    let names = container["Config"]["Annotations"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.keys());
    for name in names.filter(|name| !OWN.contains(&name.as_str())) {
        if let Some(prefix) = ORDERS.iter().find(|prefix| name.starts_with(**prefix)) {
            bail!(
                "its image has an annotation {prefix}*, which would change its sandbox: build it \
                 without"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_image_reads_no_variable_of_the_machine() {
        let accepts = |variable| image(&json!({"Config": {"Env": ["A=", variable]}}), 0).is_ok();
        assert_eq!(
            ["B=*", "*", "HTTPS_PROXY"].map(accepts),
            [true, false, false]
        );
    }

    #[test]
    fn many_volumes_of_an_image_must_fit_into_the_offer() {
        let volumes: Value = (0..IMAGE_VOLUMES_UNCHECKED + 2)
            .map(|number| (format!("/{number}"), 0))
            .collect();
        let accepts =
            |room| image(&json!({"Size": 10, "Config": {"Volumes": volumes}}), room).is_ok();
        assert_eq!([20, 19].map(accepts), [true, false]);
    }

    #[test]
    fn only_descriptive_annotations_are_accepted() {
        let accepts =
            |name: &str| container(&json!({"Config": {"Annotations": {name: ""}}})).is_ok();
        assert!(accepts("org.opencontainers.image.url") && accepts("io.kubernetes.cri-o.Created"));
        assert!(!accepts("run.oci.seccomp.plugins") && !accepts("org.systemd.property.Slice"));
    }
}
