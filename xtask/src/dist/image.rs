//! The container image: an OCI image layout in one archive, with an image for each architecture.
//!
//! An image has one layer with our programs, and Debian's `nft` with its libraries: without it, a
//! node with a TUN device protects and forwards nothing. The manifests have Docker's media types,
//! because OCI defines no health check, and podman ignores one in an OCI manifest.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Architecture, empty, tar, write};
use crate::deb::{Build, VERSION};
use crate::process::{Failure, output, run, unusable};
use crate::setup::tools;

const NAME: &str = "localhost/hopmesh";
/// The `config` object of each image.
const SETTINGS: &str = include_str!("../../packaging/container/config.json");
/// The Debian release that provides `nft`.
const RELEASE: &str = "bookworm";
/// The same release in the format of os-release(5).
pub(super) const OS_RELEASE: &str = "ID=debian\nVERSION_ID=12\n";
/// Fills the current folder with the files of a layer, from the package's tree `$0` and Debian's
/// files `$1`.
const FILL: &str = r#"umask 022
cp -a "$1"/lib* "$1/usr" .
find usr/share -mindepth 1 ! -type d ! -name copyright -delete
# nft does not need these libraries.
for part in gconv libc_malloc_debug libgcc_s libm.so libmvec libnsl libnss_ libresolv libthread_db libtic; do
    rm -rf lib/*/$part* usr/lib/*/$part*
done
find . -type d -empty -delete
install -D -t etc "$1/etc/protocols" "$1/etc/services" --mode=644
install -D -t usr/bin "$0"/usr/bin/*
install -D -t usr/share/doc/hopmesh "$0/usr/share/doc/hopmesh/copyright" "$0"/usr/share/doc/hopmesh/LICENSE-* --mode=644
echo 'NAME=Container' >etc/os-release
printf '%s\n' root:x:0:0::/:/bin/false nobody:x:65534:65534::/:/bin/false >etc/passwd
printf '%s\n' root:x:0: nogroup:x:65534: >etc/group
# The container may run as any user, which creates its private state directory in the volume.
install -d --mode=1777 tmp var/lib/hopmesh
install -d . run"#;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

/// An image layout that is being written.
pub(super) struct Image {
    folder: PathBuf,
    /// The descriptors of the manifests, in JSON.
    manifests: Vec<String>,
    /// The entries of `manifest.json`, which Docker reads unless it keeps its images in containerd.
    for_docker: Vec<String>,
}

/// A file in the layout.
struct Blob {
    /// Relative to the layout.
    path: String,
    /// The members of its descriptor, in JSON.
    descriptor: String,
}

impl Image {
    pub(super) fn new(folder: PathBuf) -> Result<Self, Failure> {
        empty(&folder.join("blobs/sha256"))?;
        Ok(Self {
            folder,
            manifests: vec![],
            for_docker: vec![],
        })
    }

    /// Adds the image with the staged programs of `build`, and the files of [`nftables`].
    pub(super) fn add(
        &mut self,
        build: &Build,
        architecture: &Architecture,
        nftables: &Path,
    ) -> Result<(), Failure> {
        let root = build.tree.with_extension("root");
        empty(&root)?;
        let mut fill = Command::new("sh");
        run(fill
            .args(["-ec", FILL])
            .arg(&build.tree)
            .arg(nftables)
            .current_dir(&root))?;
        let files = root.with_extension("tar");
        run(tar(&files, &build.unix_s)
            .arg("--directory")
            .arg(&root)
            .arg("."))?;
        let rootfs = format!(
            r#"{{"type":"layers","diff_ids":["sha256:{}"]}}"#,
            sha256(&files)?
        );
        run(Command::new("gzip").args(["-9", "--no-name"]).arg(&files))?;
        let layer = self.add_file(LAYER, &root.with_extension("tar.gz"))?;

        let platform = format!(r#""os":"linux",{}"#, architecture.oci);
        let created = format!(r#""created":"{}""#, utc(&build.unix_s)?);
        let settings = SETTINGS.replace("@VERSION@", VERSION);
        let config = format!(
            r#"{{{platform},{created},"config":{settings},"rootfs":{rootfs},"history":[{{{created}}}]}}"#
        );
        let config = self.add_text(CONFIG, &config)?;
        let members = format!(
            r#""config":{{{}}},"layers":[{{{}}}]"#,
            config.descriptor, layer.descriptor
        );
        let manifest = self.add_text(MANIFEST, &document(MANIFEST, &members))?;
        self.manifests.push(format!(
            r#"{{{},"platform":{{{platform}}}}}"#,
            manifest.descriptor
        ));
        self.for_docker.push(format!(
            r#"{{"Config":"{}","Layers":["{}"],"RepoTags":["{NAME}:{}"]}}"#,
            config.path, layer.path, architecture.name
        ));
        Ok(())
    }

    /// Writes the index of all images, and the archive, unless there is no image.
    pub(super) fn pack(self, archive: &Path) -> Result<(), Failure> {
        if self.manifests.is_empty() {
            return Ok(());
        }
        let images = format!(r#""manifests":[{}]"#, self.manifests.join(","));
        let images = self.add_text(INDEX, &document(INDEX, &images))?;
        let names = [
            "org.opencontainers.image.ref.name",
            "io.containerd.image.name",
        ];
        let names = names
            .map(|key| format!(r#""{key}":"{NAME}:latest""#))
            .join(",");
        let top = format!(
            r#""manifests":[{{{},"annotations":{{{names}}}}}]"#,
            images.descriptor
        );
        write(&self.folder.join("index.json"), &document(INDEX, &top))?;
        write(
            &self.folder.join("oci-layout"),
            r#"{"imageLayoutVersion":"1.0.0"}"#,
        )?;
        write(
            &self.folder.join("manifest.json"),
            &format!("[{}]", self.for_docker.join(",")),
        )?;
        let mut pack = tar(archive, "0");
        run(pack.arg("--directory").arg(&self.folder).args([
            "oci-layout",
            "index.json",
            "manifest.json",
            "blobs",
        ]))
    }

    fn add_text(&self, media_type: &str, text: &str) -> Result<Blob, Failure> {
        let file = self.folder.with_extension("json");
        write(&file, text)?;
        self.add_file(media_type, &file)
    }

    fn add_file(&self, media_type: &str, file: &Path) -> Result<Blob, Failure> {
        let hash = sha256(file)?;
        let path = format!("blobs/sha256/{hash}");
        let size =
            fs::copy(file, self.folder.join(&path)).map_err(|error| unusable(file, &error))?;
        let descriptor =
            format!(r#""mediaType":"{media_type}","digest":"sha256:{hash}","size":{size}"#);
        Ok(Blob { path, descriptor })
    }
}

/// The files of Debian's packages for `nft`. Each release downloads them again, to get their
/// security updates.
pub(super) fn nftables(architecture: &Architecture) -> Result<PathBuf, Failure> {
    let name = format!("nftables-{}", architecture.debian);
    let download = [
        "install",
        "--download-only",
        "--no-install-recommends",
        "nftables",
        "netbase",
    ];
    tools::unpack_for(architecture.debian, &name, RELEASE, &download)
}

/// A manifest or an index with further `members`.
fn document(media_type: &str, members: &str) -> String {
    format!(r#"{{"schemaVersion":2,"mediaType":"{media_type}",{members}}}"#)
}

fn sha256(file: &Path) -> Result<String, Failure> {
    first_word(Command::new("sha256sum").arg(file))
}

/// A time in the format of RFC 3339.
fn utc(unix_s: &str) -> Result<String, Failure> {
    first_word(Command::new("date").args(["--utc", &format!("--date=@{unix_s}"), "+%FT%TZ"]))
}

fn first_word(command: &mut Command) -> Result<String, Failure> {
    let word = output(command).and_then(|text| text.split_whitespace().next().map(str::to_owned));
    word.ok_or_else(|| Failure::Failed(format!("{} failed", command.get_program().display())))
}
