//! Checks the signatures and the repository of a release with the real apt and gpgv.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Creates a key, an unsigned release with one package, and the folders of an apt that knows only
/// this release.
const PREPARE: &str = r#"umask 022
mkdir -p release tree/DEBIAN home apt/etc/apt apt/var/lib/apt/lists/partial apt/var/cache/apt/archives/partial
printf '%s\n' 'Package: hopmesh' 'Version: 1' 'Architecture: all' 'Maintainer: a' 'Description: a' >tree/DEBIAN/control
dpkg-deb --build tree release
echo "Dir \"$PWD/apt\";" >apt.conf
echo "APT::Sandbox::User \"$(id -un)\";" >>apt.conf
echo "deb [signed-by=$PWD/trusted.gpg] copy:$PWD/release ./" >apt/etc/apt/sources.list
"$NEW_KEY" key"#;
const SIGN: &str = r#""$XTASK" sign --key key release; cp release/hopmesh.gpg trusted.gpg"#;
const DOWNLOAD: &str = "apt-get update; apt-get download hopmesh";
const VERIFY: &str = "cd release; gpgv --keyring ../trusted.gpg SHA256SUMS.asc SHA256SUMS; \
    sha256sum --check SHA256SUMS";

#[test]
#[ignore = "needs apt and GnuPG: `cargo xtask test` runs it"]
fn apt_and_gpgv_accept_a_signed_release() {
    let folder = Folder::new("accepted");
    folder.run(SIGN);
    folder.run(DOWNLOAD);
    folder.run("cmp hopmesh_1_all.deb release/hopmesh_1_all.deb");
    assert_eq!(
        folder.run(VERIFY),
        "InRelease: OK\nPackages: OK\nhopmesh.gpg: OK\nhopmesh_1_all.deb: OK\n"
    );
    assert_eq!(
        folder.run("ls -A home"),
        "",
        "the user's keyring must not be used"
    );
    assert!(
        !folder
            .run("gpg --list-packets trusted.gpg")
            .contains("secret")
    );
}

#[test]
#[ignore = "needs apt and GnuPG: `cargo xtask test` runs it"]
fn a_changed_file_or_another_key_is_refused() {
    for (change, by_apt, by_hand) in [
        (
            "sed -i s/debian-binary/Debian-binary/ release/*.deb",
            "Hash Sum mismatch",
            "did NOT match",
        ),
        (
            "sed -i 's/Version: 1/Version: 2/' release/Packages",
            "Hash Sum mismatch",
            "did NOT match",
        ),
        (
            "sed -i s/opmesh/ipmesh/ release/InRelease release/SHA256SUMS",
            "is not signed",
            "BAD signature",
        ),
        (
            r#""$NEW_KEY" other; "$XTASK" sign --key other release"#,
            "is not signed",
            "No public key",
        ),
    ] {
        let folder = Folder::new("changed");
        folder.run(SIGN);
        folder.run(change);
        folder.fails(DOWNLOAD, by_apt);
        folder.fails(VERIFY, by_hand);
    }
}

#[test]
#[ignore = "needs apt and GnuPG: `cargo xtask test` runs it"]
fn a_protected_key_needs_its_passphrase() {
    let folder = Folder::new("protected");
    folder.run(r#""$NEW_KEY" key 'two words'; echo two words >right; echo other >wrong"#);
    folder.run(&SIGN.replace("--key", "--passphrase-file right --key"));
    folder.fails(
        &SIGN.replace("--key", "--passphrase-file wrong --key"),
        "Bad passphrase",
    );
    folder.fails(SIGN, "--passphrase-file");
    folder.run(VERIFY);
}

#[test]
#[ignore = "needs apt and GnuPG: `cargo xtask test` runs it"]
fn an_unusable_key_is_refused_before_the_build() {
    let folder = Folder::new("unusable");
    folder.run(SIGN);
    folder.run(r#""$NEW_KEY" two; cat key >>two; mkdir dist; cp key dist"#);
    // This cargo only names the target directory.
    folder.run(r"printf '#!/bin/sh\ncat metadata' >cargo; chmod +x cargo");
    folder.run(r#"printf '{"target_directory":"%s"}' "$PWD" >metadata"#);
    for (key, reason) in [
        ("missing", "cannot use missing"),
        ("trusted.gpg", "one secret key, not 0"),
        ("two", "one secret key, not 2"),
        ("dist/key", "move it out"),
    ] {
        folder.fails(
            &format!(r#"CARGO=./cargo "$XTASK" dist --key {key}"#),
            reason,
        );
    }
    folder.run("test -e dist/key");
}

/// The folder of a test, after [`PREPARE`].
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let folder = Self(
            Path::new(env!("CARGO_TARGET_TMPDIR"))
                .join("sign")
                .join(name),
        );
        let _absent = fs::remove_dir_all(&folder.0);
        fs::create_dir_all(&folder.0).expect("the target directory is writable");
        folder.run(PREPARE);
        folder
    }

    fn run(&self, script: &str) -> String {
        let done = self.shell(script);
        assert!(done.status.success(), "{script}: {done:?}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    fn fails(&self, script: &str, reason: &str) {
        let done = self.shell(script);
        // apt 3.0 loses the reason if a `copy:` source has a wrong hash.
        let errors = String::from_utf8_lossy(&done.stderr)
            .replace("Undetermined Error", "Hash Sum mismatch");
        let has_reason = errors.contains(reason);
        assert!(
            !done.status.success() && has_reason,
            "{script} must fail with `{reason}`: {done:?}"
        );
    }

    /// Runs a script without a terminal, on which gpg would ask for a passphrase.
    fn shell(&self, script: &str) -> Output {
        let mut shell = Command::new("setsid");
        shell
            .args(["--wait", "sh", "-ec", script])
            .current_dir(&self.0)
            .env("LC_ALL", "C");
        shell
            .env("GNUPGHOME", self.0.join("home"))
            .env("APT_CONFIG", self.0.join("apt.conf"));
        shell.env(
            "NEW_KEY",
            concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/test-key.sh"),
        );
        shell
            .env("XTASK", env!("CARGO_BIN_EXE_xtask"))
            .output()
            .expect("setsid is installed")
    }
}
