//! The Debian packages that a node, the tests and the benchmarks need. The names are valid in
//! Debian 12 and 13.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::tools;
use crate::privilege::Privilege;
use crate::process::{Failure, announce, checkout, output, run, unusable};

/// The download folder, relative to the repository.
const DOWNLOADS: &str = "target/debian";

/// The packages of one task, in addition to Debian's base system.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Packages {
    pub(crate) installed: &'static [&'static str],
    /// Packages that tests unpack in an isolated folder, because an installation would start a
    /// service or change the host's network. Only the libraries that they need are installed. `*`
    /// stands for a version in the name.
    pub(crate) downloaded: &'static [&'static str],
}

/// For the unit tests that `cargo test` ignores. The lab uses some of them too.
pub(crate) const UNIT: Packages = Packages {
    installed: &[
        // Writes the index of an apt repository.
        "apt-utils",
        "bind9-dnsutils",
        // The tests load the completions for fish and zsh.
        "fish",
        "gpg",
        "gpg-agent",
        "gpgv",
        "man-db",
        "python3-libtorrent",
        // Contains systemd-nspawn, and brings systemd-analyze.
        "systemd-container",
        "zsh",
    ],
    downloaded: &[],
};

/// For the VPN's tests in namespaces. All other such tests and the benchmarks need these too.
pub(crate) const LAB: Packages = Packages {
    installed: &[
        // A browser without a user interface, for the tests of `hopmesh web`: 64 MB.
        "chromium-headless-shell",
        // The only file in the containers of tests.
        "busybox-static",
        // For the downloads of pip and npm.
        "ca-certificates",
        "conntrack",
        // The bridge networks of podman.
        "containernetworking-plugins",
        "curl",
        // Contains only the program. The package `dbus` would also start it as a service.
        "dbus-daemon",
        // Contains only the program. The package `dnsmasq` would also start it as a service.
        "dnsmasq-base",
        // Contains the library that gives a daemon a separate clock.
        "faketime",
        // Must refuse the certificates that a hostile admin signs for other names.
        "firefox-esr",
        "gcc",
        "git",
        "iperf3",
        "iproute2",
        "iptables",
        "iputils-ping",
        "libc6-dev",
        // Contains certutil, with which `hopmesh trust` changes the stores of browsers.
        "libnss3-tools",
        // Contains only the program. The package `miniupnpd` would also start it as a service.
        "miniupnpd-nftables",
        // Creates the Debian system that `tests/packages/machines.rs` boots.
        "mmdebstrap",
        // The test of mixed networks covers the whole product, including the hub.
        "mosquitto-clients",
        // Builds a program with the resolver of musl.
        "musl-tools",
        "netcat-openbsd",
        "nftables",
        // Debian has no package with only the program. On a host with systemd, disable the unit if
        // port 80 must stay free.
        "nginx-light",
        "openssh-client",
        "openssl",
        "podman",
        "postgresql-client",
        "procps",
        // Dependencies of firewalld, which is only downloaded.
        "python3-dbus",
        "python3-gi",
        // The tests install a gRPC client for Python.
        "python3-venv",
        // Unlike crun, it also works with both versions of cgroups mounted.
        "runc",
        "strace",
        "tcpdump",
        // Contains only the program. The package `tinyproxy` would also start it as a service.
        "tinyproxy-bin",
        "tmux",
        "wireguard-go",
        "wireguard-tools",
        // Scans the QR code in the console.
        "zbar-tools",
    ],
    downloaded: &[
        "avahi-daemon",
        "caddy",
        "dnsmasq-base",
        "firewalld",
        "glewlwyd",
        "network-manager",
        "openresolv",
        "openssh-server",
        "postgresql-*",
        "python3-firewall",
        "python3-nftables",
        "resolvconf",
        "systemd-resolved",
        "tayga",
        "transmission-daemon",
        "ufw",
    ],
};

/// For `cargo xtask test long`. e2fsprogs formats the disk of the emulated computer, and lintian
/// checks our packages.
pub(crate) const LONG: Packages = Packages {
    installed: &["e2fsprogs", "lintian"],
    downloaded: &[],
};

/// For `cargo xtask test platforms`.
pub(crate) const PLATFORMS: Packages = Packages {
    installed: &[
        // The pause process of podman's pods.
        "catatonit",
        "docker-compose",
        "e2fsprogs",
        "gcc-mingw-w64-x86-64-win32",
        "qemu-user",
        "rpm",
        "unzip",
        "wine",
        "wine64",
    ],
    downloaded: &[],
};

/// For `cargo xtask bench`.
pub(crate) const BENCH: Packages = Packages {
    installed: &[
        "dnsperf",
        "ethtool",
        "fastd",
        "ngtcp2-client",
        "ngtcp2-server",
    ],
    downloaded: &["mosquitto"],
};

impl Packages {
    /// Installs and downloads the missing packages.
    ///
    /// # Errors
    /// If apt-get fails.
    pub(crate) fn provide(&self, root: Privilege) -> Result<(), Failure> {
        install(root, self.installed)?;
        if !tools::is_installed("apt-get") {
            return Ok(());
        }

        let folder = checkout().join(DOWNLOADS);
        fs::create_dir_all(&folder).map_err(|error| unusable(&folder, &error))?;
        let wanted: Vec<&str> = self
            .downloaded
            .iter()
            .copied()
            .filter(|name| file(&folder, name).is_none())
            .collect();
        if !wanted.is_empty() {
            announce(&format!("downloading {}", wanted.join(" ")));
            run(&mut apt_get(root, &["update"]))?;
            let patterns = wanted.iter().map(|name| pattern(name));
            run(Command::new("apt-get")
                .args(["--quiet", "download"])
                .args(patterns)
                .current_dir(&folder))?;
        }

        let mut depends = Vec::new();
        for name in self.downloaded {
            let field = |file| {
                output(
                    Command::new("dpkg-deb")
                        .arg("--field")
                        .arg(file)
                        .arg("Depends"),
                )
            };
            let lacking = || {
                Failure::Failed(format!(
                    "{DOWNLOADS} has no valid {name}: delete that folder, and try again"
                ))
            };
            depends.push(file(&folder, name).and_then(field).ok_or_else(lacking)?);
        }
        install(root, &libraries(&depends.join(",")))
    }

    /// The packages that should be installed but are not. It is empty on a system without dpkg.
    pub(crate) fn missing(&self) -> Vec<&'static str> {
        status(self.installed)
            .map(|status| missing(self.installed, &status))
            .unwrap_or_default()
    }
}

/// Installs nftables, without which a node protects and forwards nothing, unless it is installed.
///
/// # Errors
/// If apt-get fails.
pub(crate) fn install_for_node(root: Privilege) -> Result<(), Failure> {
    if tools::is_installed("nft") {
        Ok(())
    } else {
        install(root, &["nftables"])
    }
}

/// Installs those of `packages` that are missing.
///
/// # Errors
/// If apt-get fails.
pub(crate) fn install(root: Privilege, packages: &[&str]) -> Result<(), Failure> {
    if packages.is_empty() {
        return Ok(());
    }
    let Some(status) = status(packages) else {
        println!(
            "This system is not Debian: install these packages or their equivalents yourself: {}.",
            packages.join(", ")
        );
        return Ok(());
    };
    let missing = missing(packages, &status);
    if missing.is_empty() {
        return Ok(());
    }
    announce(&format!("installing {}", missing.join(" ")));
    run(&mut apt_get(root, &["update"]))?;
    // If another miniupnpd is installed, fail instead of removing it.
    run(apt_get(
        root,
        &["install", "--yes", "--no-install-recommends", "--no-remove"],
    )
    .args(missing))
}

fn apt_get(root: Privilege, arguments: &[&str]) -> Command {
    let mut command = tools::command("apt-get");
    // Without this, the installation of iperf3 asks a question.
    command
        .env("DEBIAN_FRONTEND", "noninteractive")
        .arg("--quiet")
        .args(arguments);
    let mut command = root.elevate(command);
    // The standard input of `cargo xtask join` may carry the invite.
    command.stdin(Stdio::null());
    command
}

/// One line for each of the packages that dpkg knows; `None` on a system without dpkg.
fn status(packages: &[&str]) -> Option<String> {
    let mut query = Command::new("dpkg-query");
    query
        .args(["--show", "--showformat", "${Package} ${Status}\n"])
        .args(packages);
    Some(String::from_utf8_lossy(&query.output().ok()?.stdout).into_owned())
}

/// The packages that are not installed according to their [`status`].
fn missing<'a>(packages: &[&'a str], status: &str) -> Vec<&'a str> {
    let installed = |package: &str| {
        status
            .lines()
            .any(|line| line == format!("{package} install ok installed"))
    };
    packages
        .iter()
        .copied()
        .filter(|package| !installed(package))
        .collect()
}

/// The argument of apt-get for a package whose name may end with `*`.
fn pattern(package: &str) -> String {
    let Some(name) = package.strip_suffix('*') else {
        return package.to_owned();
    };
    // A pattern would also match the packages of a second architecture, such as i386.
    let architecture = output(Command::new("dpkg").arg("--print-architecture")).unwrap_or_default();
    format!(
        "?name(^{name}[0-9]+$)?architecture({})",
        architecture.trim()
    )
}

/// The completely downloaded file of a package.
fn file(folder: &Path, package: &str) -> Option<PathBuf> {
    let mut files = fs::read_dir(folder).ok()?.filter_map(Result::ok);
    let found = files.find(|file| is_file_of(&file.file_name().to_string_lossy(), package))?;
    Some(found.path())
}

fn is_file_of(file: &str, package: &str) -> bool {
    let beginning = match package.strip_suffix('*') {
        Some(name) => name.to_owned(),
        None => format!("{package}_"),
    };
    file.starts_with(&beginning) && file.ends_with(".deb")
}

/// The shared libraries in a field `Depends`. Their names contain a version, unlike those of
/// plug-ins such as libpam-systemd, which would change the host.
fn libraries(depends: &str) -> Vec<&str> {
    let names = depends
        .split(',')
        .filter_map(|dependency| dependency.split_whitespace().next());
    let is_library =
        |name: &&str| name.starts_with("lib") && name.contains(|c: char| c.is_ascii_digit());
    // PostgreSQL needs these 100 MB only for its JIT compiler, which the tests switch off.
    names
        .filter(is_library)
        .filter(|name| !name.starts_with("libllvm"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_download_is_repeated() {
        assert!(is_file_of("resolvconf_1_all.deb", "resolvconf"));
        assert!(is_file_of("postgresql-17_17.6_amd64.deb", "postgresql-*"));
        assert!(!is_file_of("resolvconf_1_all.deb.part", "resolvconf"));
        assert!(!is_file_of("resolvconf-admin_1_all.deb", "resolvconf"));
    }

    #[test]
    fn only_shared_libraries_are_installed_for_a_download() {
        let depends =
            "libc6 (>= 2.34), libglib2.0-0t64, dbus | libx1, libpam-systemd, libllvm14\n,libndp0";
        assert_eq!(libraries(depends), ["libc6", "libglib2.0-0t64", "libndp0"]);
    }

    #[test]
    fn removed_unknown_and_half_installed_packages_are_missing() {
        assert_eq!(missing(LAB.installed, ""), LAB.installed);
        let all: String = LAB
            .installed
            .iter()
            .map(|package| format!("{package} install ok installed\n"))
            .collect();
        assert!(missing(LAB.installed, &all).is_empty());
        let status = all.replace(
            "iperf3 install ok installed",
            "iperf3 deinstall ok config-files",
        );
        assert_eq!(missing(LAB.installed, &status), ["iperf3"]);
        let status = all.replace(
            "procps install ok installed",
            "procps install ok half-configured",
        );
        assert_eq!(missing(LAB.installed, &status), ["procps"]);
    }
}
