//! Signs a release, and turns its folder into an apt repository.
//!
//! The repository is flat: its index lies beside the packages, so any place that serves a list of
//! files can host it. Must never: use the user's keyring, or keep the key unlocked while cargo runs
//! other projects' build scripts.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::install;
use crate::process::{Failure, run, unusable};

const KEYRING: &str = include_str!("keyring.sh");
/// Writes the index of the packages in the current folder, its signature and the public key.
const REPOSITORY: &str = r#"rm -f InRelease Packages SHA256SUMS SHA256SUMS.asc
apt-ftparchive packages . >Packages
# Some web servers do not resolve `./` in a path.
sed -i 's,^Filename: \./,Filename: ,' Packages
field=APT::FTPArchive::Release
apt-ftparchive -o $field::Origin=Hopmesh -o $field::Label=Hopmesh release . >"$GNUPGHOME/Release"
sign --output InRelease --clearsign "$GNUPGHOME/Release"
gpg --export >hopmesh.gpg"#;
const CHECKSUMS: &str = r"find . -maxdepth 1 -type f ! -name SHA256SUMS -printf '%P\0' | LC_ALL=C sort -z | xargs -0 sha256sum -- >SHA256SUMS";

/// The file of an OpenPGP secret key.
pub(super) struct Key {
    file: PathBuf,
    passphrase_file: Option<PathBuf>,
}

impl Key {
    /// A key for the release in the folder `release`. Installs the programs that signing needs.
    pub(super) fn new(
        file: &str,
        passphrase_file: Option<&str>,
        release: &Path,
    ) -> Result<Self, Failure> {
        let outside = |file: &str| {
            let file = Path::new(file);
            let real = file
                .canonicalize()
                .map_err(|error| unusable(file, &error))?;
            if release
                .canonicalize()
                .is_ok_and(|release| real.starts_with(release))
            {
                let advice = "is secret: move it out of the folder of the release";
                return Err(Failure::Failed(format!("{} {advice}", file.display())));
            }
            Ok(real)
        };
        let key = Self {
            file: outside(file)?,
            passphrase_file: passphrase_file.map(outside).transpose()?,
        };
        install(&[
            ("apt-ftparchive", "apt-utils"),
            ("gpg", "gpg"),
            ("gpg-agent", "gpg-agent"),
        ])?;
        Ok(key)
    }

    /// Fails if the key cannot sign, such as after its expiry or with a wrong passphrase.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.run("", Path::new("."))
    }

    /// Adds the repository's index and the checksums to a release, and signs both.
    pub(super) fn sign(&self, release: &Path) -> Result<(), Failure> {
        self.run(
            &[REPOSITORY, CHECKSUMS, "sign --detach-sign SHA256SUMS"].join("\n"),
            release,
        )
    }

    fn run(&self, script: &str, folder: &Path) -> Result<(), Failure> {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &[KEYRING, script].concat(), "sign"])
            .arg(&self.file)
            .args(&self.passphrase_file);
        if shell
            .current_dir(folder)
            .status()
            .map_err(|error| unusable(folder, &error))?
            .success()
        {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "cannot sign with {}. It must be a valid key from `gpg --export-secret-keys`. \
             Without a terminal, give its passphrase with --passphrase-file",
            self.file.display()
        )))
    }
}

/// Adds the checksums to an unsigned release.
pub(super) fn write_checksums(release: &Path) -> Result<(), Failure> {
    run(Command::new("sh")
        .args(["-ec", CHECKSUMS])
        .current_dir(release))
}
