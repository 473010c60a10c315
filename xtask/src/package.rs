//! The Debian packages that the tests and benchmarks need.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::privilege::Privilege;
use crate::process::{Failure, announce, run};

/// Packages for `netns-tests` and for tests with other projects' programs, in addition to Debian's base system.
const PACKAGES: [&str; 44] = [
    "bind9-dnsutils",
    // A browser without a user interface, for the tests of `hopmesh web`: 64 MB.
    "chromium-headless-shell",
    // The only file in the container of `tests/nsm/vwires.rs`.
    "busybox-static",
    "conntrack",
    "curl",
    // Contains only the program. The package `dbus` would also start it as a service.
    "dbus-daemon",
    // Creates the Debian system that `tests/packages/machines.rs` boots.
    "debootstrap",
    // Contains only the program. The package `dnsmasq` would also start it as a service.
    "dnsmasq-base",
    "dnsperf",
    // Formats the disk of the emulated computer.
    "e2fsprogs",
    "ethtool",
    // Contains the library that gives a daemon a separate clock.
    "faketime",
    "fastd",
    // The tests load the completions for fish and zsh.
    "fish",
    "gcc",
    "iperf3",
    "iproute2",
    "iputils-ping",
    "libc6-dev",
    // Dependencies of the packages that are only downloaded: two for NetworkManager and one for systemd-resolved.
    "libcurl3-gnutls",
    "libglib2.0-0",
    "libsystemd-shared",
    "lintian",
    "man-db",
    // Contains only the program. The package `miniupnpd` would also start it as a service.
    "miniupnpd-nftables",
    "mosquitto-clients",
    "netcat-openbsd",
    "nftables",
    // Debian has no package with only the program. On a host with systemd, disable the unit if port 80 must stay free.
    "nginx-light",
    "openssl",
    // An ACME server for tests.
    "pebble",
    "podman",
    "procps",
    // Contains only the code. The package `certbot` would also start a timer.
    "python3-certbot",
    "python3-libtorrent",
    "python3-paho-mqtt",
    // The tests install a gRPC client for Python.
    "python3-venv",
    // Unlike crun, it also works with both versions of cgroups mounted.
    "runc",
    "strace",
    // Contains systemd-nspawn.
    "systemd-container",
    "tcpdump",
    "wireguard-go",
    "wireguard-tools",
    "zsh",
];

/// Packages that `tests/resolver_root` unpacks in an isolated folder. They must never be installed: systemd-resolved
/// would replace the host's resolv.conf, NetworkManager would take over its interfaces, and the two packages with
/// `resolvconf` conflict.
const DOWNLOADED: [&str; 6] =
    ["dnsmasq-base", "libndp0", "network-manager", "openresolv", "resolvconf", "systemd-resolved"];
/// The download folder, relative to the repository.
const DOWNLOADS: &str = "target/debian";

/// Installs and downloads the missing packages.
///
/// # Errors
/// If apt-get fails, or if it is needed and there is no way to run it as root.
pub(crate) fn install() -> Result<(), Failure> {
    install_missing()?;
    download_missing()
}

/// Unpacks wireguard-go and nebula from Debian unstable, and returns the folder of the programs. The wireguard-go of
/// Debian 12 lacks segmentation offload and is four times slower. If the download fails, benchmarks use that one.
pub(crate) fn newest_tunnels() -> PathBuf {
    const SCRIPT: &str = r#"
        mkdir -p "$0/lists/partial" && cd "$0"
        mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
        echo "deb $mirror sid main" >sid.list
        sid() {
            apt-get -qq -o Dir::Etc::sourcelist="$PWD/sid.list" -o Dir::Etc::sourceparts=/dev/null \
                -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD" "$@"
        }
        sid update
        sid download wireguard-go nebula
        for package in *.deb; do dpkg --extract "$package" .; done
    "#;
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/newest");
    let programs = folder.join("usr/bin");
    if !programs.join("nebula").exists()
        && run(Command::new("sh").args(["-ec", SCRIPT]).arg(&folder)).is_err()
    {
        println!("Cannot download the newest wireguard-go and nebula: comparing with the installed ones.");
    }
    programs
}

fn install_missing() -> Result<(), Failure> {
    let mut query = Command::new("dpkg-query");
    query.args(["--show", "--showformat", "${Package} ${Status}\n"]).args(PACKAGES).stderr(Stdio::null());
    let Ok(known) = query.output() else {
        println!(
            "This system is not Debian: install these packages or their equivalents yourself: {}.",
            PACKAGES.join(", ")
        );
        return Ok(());
    };
    let missing = missing(&String::from_utf8_lossy(&known.stdout));
    if missing.is_empty() {
        return Ok(());
    }
    announce(&format!("installing {}", missing.join(" ")));
    let privilege = Privilege::find("installing packages")?;
    run(privilege.command("apt-get").arg("update"))?;
    // Pass the variable through `env`, because sudo clears the environment. Without it, the installation of iperf3 asks
    // a question.
    let mut install = privilege.command("env");
    install.args([
        "DEBIAN_FRONTEND=noninteractive",
        "apt-get",
        "install",
        "--yes",
        "--no-install-recommends",
        // If another miniupnpd is installed, fail instead of removing it.
        "--no-remove",
    ]);
    run(install.args(missing))
}

/// The packages that are not installed according to the output of `dpkg-query`.
fn missing(status: &str) -> Vec<&'static str> {
    let installed =
        |package: &str| status.lines().any(|line| line == format!("{package} install ok installed"));
    PACKAGES.into_iter().filter(|package| !installed(package)).collect()
}

fn download_missing() -> Result<(), Failure> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(DOWNLOADS);
    let failed = |error| Failure::Failed(format!("cannot use {}: {error}", folder.display()));
    fs::create_dir_all(&folder).map_err(failed)?;
    let entries = fs::read_dir(&folder).map_err(failed)?.filter_map(Result::ok);
    let files: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    let wanted = not_downloaded(&files);
    if wanted.is_empty() || Command::new("apt-get").arg("--version").stdout(Stdio::null()).status().is_err() {
        return Ok(());
    }
    announce(&format!("downloading {}", wanted.join(" ")));
    run(Privilege::find("updating the package lists")?.command("apt-get").arg("update"))?;
    run(Command::new("apt-get").arg("download").args(wanted).current_dir(&folder))
}

/// The packages that are missing among the downloaded files.
fn not_downloaded(files: &[String]) -> Vec<&'static str> {
    let is_there = |package: &str| {
        let begin = format!("{package}_");
        files.iter().any(|file| file.starts_with(&begin) && file.ends_with(".deb"))
    };
    DOWNLOADED.into_iter().filter(|package| !is_there(package)).collect()
}

#[cfg(test)]
mod tests {
    use super::{DOWNLOADED, PACKAGES, missing, not_downloaded};

    #[test]
    fn an_interrupted_download_is_repeated() {
        assert_eq!(not_downloaded(&[]), DOWNLOADED);
        let all: Vec<String> = DOWNLOADED.iter().map(|package| format!("{package}_1_all.deb")).collect();
        assert!(not_downloaded(&all).is_empty());
        let cut = all.iter().map(|file| file.replace("resolvconf_1_all.deb", "resolvconf_1_all.deb.part"));
        assert_eq!(not_downloaded(&cut.collect::<Vec<_>>()), ["resolvconf"]);
    }

    #[test]
    fn removed_unknown_and_half_installed_packages_are_missing() {
        assert_eq!(missing(""), PACKAGES);
        let all: String =
            PACKAGES.iter().map(|package| format!("{package} install ok installed\n")).collect();
        assert!(missing(&all).is_empty());
        let status = all.replace("iperf3 install ok installed", "iperf3 deinstall ok config-files");
        assert_eq!(missing(&status), ["iperf3"]);
        let status = all.replace("procps install ok installed", "procps install ok half-configured");
        assert_eq!(missing(&status), ["procps"]);
    }
}
