//! The tree that [`crate::Booted`] machines start from, and its layers. Each is created once per
//! checkout.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::cache::{once, run};

/// Packages in the tree, in addition to a minimal Debian.
const PACKAGES: &str = "ca-certificates,curl,dbus,dnsmasq,iproute2,libnss-resolve,libnss-systemd,libpam-systemd,nftables,nginx-light,polkitd,systemd,systemd-resolved,systemd-sysv";
/// The only source of packages. By default, mmdebstrap adds two more, which slow down each layer.
const MIRROR: &str = "http://deb.debian.org/debian";
/// Services of these packages that are disabled. Tests start them if they need them.
const OFF: [&str; 2] = ["dnsmasq", "nginx"];
/// Removes the timers from the tree `$0`.
const FINISH: &str = r#"rm -f "$0"/etc/systemd/system/timers.target.wants/*"#;
const DESKTOP: &str = include_str!("desktop.sh");
/// Runs the script `$2` with the argument `$3` on an overlay of the tree `$1`, and saves its
/// changes as the layer `$0`.
const NEW_LAYER: &str = r#"mkdir -p "$0.new" && mount -t tmpfs new "$0.new" && cd "$0.new" && mkdir upper work root
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" root root
sh -ec "$2" "$PWD/root" "$3"
# Not every file system can store the marks of deleted files.
find upper -type c -delete
cp --archive upper "$0""#;
/// Runs the script `$1` in the tree `$0`, with the host's resolver, and with lists of apt that do
/// not stay.
const INSIDE: &str = r#"mount -t tmpfs run "$0/run"
mount -t tmpfs lists "$0/var/lib/apt/lists"
install -D /etc/resolv.conf "$0/run/systemd/resolve/stub-resolv.conf"
touch "$0/etc/hosts" && mount --bind /etc/hosts "$0/etc/hosts"
chroot "$0" sh -ec "$1""#;

/// Returns the tree.
///
/// # Panics
/// If this machine cannot create it.
#[must_use]
pub fn debian() -> PathBuf {
    let tree = once("debian", &recipe(), |tree| {
        let include = format!("--include={PACKAGES}");
        run(Command::new("mmdebstrap")
            .args(["--variant=minbase", &include, release()])
            .arg(tree)
            .arg(MIRROR))?;
        // nspawn makes the device accessible to root only, but Debian's default mode permits all
        // users.
        fs::write(
            tree.join("etc/tmpfiles.d/tun.conf"),
            "z /dev/net/tun 0666\n",
        )?;
        fs::write(tree.join("etc/machine-id"), "")?;
        run(Command::new("systemctl")
            .arg("--root")
            .arg(tree)
            .arg("disable")
            .args(OFF))?;
        run(Command::new("sh").args(["-ec", FINISH]).arg(tree))
    });
    tree.unwrap_or_else(|why| panic!("{why}"))
}

/// Returns a layer for the tree with the programs of `desktop.sh`.
#[must_use]
pub fn desktop() -> PathBuf {
    layer("desktop", DESKTOP)
}

/// Returns the layer `name`, with the changes that a script makes inside the tree.
///
/// # Panics
/// If this machine cannot create it.
#[must_use]
pub fn layer(name: &str, script: &str) -> PathBuf {
    let tree = debian();
    let layer = once(name, &(recipe() + script), |layer| {
        let mut create = Command::new("unshare");
        run(create
            .args(["--mount", "sh", "-ec", NEW_LAYER])
            .arg(layer)
            .arg(tree)
            .args([INSIDE, script]))
    });
    layer.unwrap_or_else(|why| panic!("{why}"))
}

/// The inputs of the tree. After a change, it is created again.
fn recipe() -> String {
    [release(), MIRROR, PACKAGES, FINISH].concat()
}

/// The release of the tree. Programs that were built on a newer system than Debian 12 need a newer
/// C library.
fn release() -> &'static str {
    let system = fs::read_to_string("/etc/os-release").unwrap_or_default();
    if system.contains("VERSION_CODENAME=bookworm") {
        "bookworm"
    } else {
        "trixie"
    }
}
