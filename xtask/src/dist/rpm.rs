//! The RPM package. It has the files of the Debian package, and runs its maintainer scripts.

use std::path::Path;
use std::process::Command;

use super::{Architecture, write};
use crate::deb::{Build, VERSION};
use crate::process::{Failure, run};

const SPEC: &str = include_str!("../../packaging/rpm/hopmesh.spec");

/// Packs the staged tree of `build` into a file in `dist`.
pub(super) fn pack(build: &Build, architecture: &Architecture, dist: &Path) -> Result<(), Failure> {
    let mut spec = SPEC.replace("@VERSION@", VERSION);
    for script in ["postinst", "prerm", "postrm"] {
        let placeholder = format!("@{}@\n", script.to_uppercase());
        spec = spec.replace(&placeholder, &build.template(script)?.replace('%', "%%"));
    }
    let path = build.tree.with_extension("spec");
    write(&path, &spec)?;
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.args([
        "--quiet",
        "-bb",
        "--target",
        &format!("{}-linux", architecture.rpm),
    ]);
    let work = build.tree.with_extension("rpm");
    for (name, folder) in [
        ("tree", &*build.tree),
        ("_topdir", &work),
        ("_dbpath", &work),
        ("_rpmdir", dist),
    ] {
        rpmbuild
            .arg("--define")
            .arg(format!("{name} {}", folder.display()));
    }
    run(rpmbuild.arg(path).env("SOURCE_DATE_EPOCH", &build.unix_s))
}
