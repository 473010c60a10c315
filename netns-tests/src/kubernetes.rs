//! The programs of a Kubernetes cluster, from conda-forge.

use std::path::PathBuf;
use std::process::Command;

use crate::cache::{once, run};

const PACKAGES: &str =
    "etcd=3.4 kubernetes-client=1.34 kubernetes-node=1.34 kubernetes-server=1.34";

/// Returns the folder with the programs. They are downloaded once per checkout.
///
/// # Panics
/// If this machine cannot get them, for example because it lacks micromamba.
#[must_use]
pub fn programs() -> PathBuf {
    let environment = once("kubernetes", PACKAGES, |folder| {
        run(Command::new("micromamba")
            .args(["create", "--quiet", "--yes", "--no-deps"])
            .args(["--override-channels", "--channel=conda-forge"])
            .arg("--root-prefix")
            .arg(folder.with_extension("packages"))
            .arg("--prefix")
            .arg(folder)
            .args(PACKAGES.split(' ')))
    });
    environment
        .unwrap_or_else(|why| panic!("{why}"))
        .join("bin")
}
