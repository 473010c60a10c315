//! The paths that an image declares with `VOLUME`.
//!
//! As in Docker, they keep their data: each becomes a persistent volume of the replica. Only a
//! machine with the image knows them, so no manifest has them. The other machines learn from the
//! register that the slot has data, and then pin it like any other.

use anyhow::Result;
use work_model::{Container, Mode, Pod, Volume};
use work_runtime::{Request, check};

use crate::agent::Agent;
use crate::objects::workload_key;
use crate::program::Program;
use crate::store::digest;

impl Agent {
    /// Kubernetes does not keep these paths, and its manifests rely on that to move their pods.
    pub(crate) fn keeps_image_volumes(&self, workload: &str) -> bool {
        let store = self.store.borrow();
        let Some(version) = store.versions.get(&workload_key(workload)) else {
            return false;
        };
        version.workload().is_some_and(|workload| {
            let mut containers = workload.template.containers.iter();
            containers.any(|container| container.image.is_some())
                && (version.manifest.origin().is_some() || work_compose::is_service(workload))
        })
    }

    /// Gives a pod the volumes of its images, which must be in the machine's store. Returns whether
    /// there are any.
    pub(crate) async fn add_image_volumes(
        &self,
        workload: &str,
        program: &Program,
        pod: &mut Pod,
    ) -> Result<bool> {
        if !program.needs_images() || !self.keeps_image_volumes(workload) {
            return Ok(false);
        }

        let original = pod.containers.clone();
        for (position, container) in original.iter().enumerate() {
            let request = Request::ImageVolumes {
                container: container.clone(),
                logins: pod.logins.clone(),
            };
            for path in self.runner.call::<Vec<String>>(request).await? {
                let mut volume = volume_for(&path, &pod.containers);
                // The ordinals of a daemon change, but a machine has only one of its replicas.
                if program.workload.mode == Mode::Daemon {
                    volume.claim = Some(format!("{workload}-v{:.8}", digest(&path)));
                }

                pod.containers[position]
                    .volumes
                    .insert(path.clone(), volume);
                // No volume can be at a path such as /sys/fs/cgroup.
                if check::containers(&pod.containers).is_err() {
                    pod.containers[position].volumes.remove(&path);
                }
            }
        }
        Ok(pod.containers != original)
    }
}

/// It has the same name as with `--volume` if possible, so that this option finds its data.
fn volume_for(path: &str, containers: &[Container]) -> Volume {
    let mut volume = Volume {
        is_seeded: true,
        ..Volume::at(path)
    };
    let mut others = containers.iter().flat_map(|one| one.volumes.values());
    if check::label(&volume.name).is_err() || others.any(|other| other.name == volume.name) {
        volume.name = format!("image-{:.16}", digest(path));
    }
    volume
}
