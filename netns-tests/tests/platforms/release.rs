//! The files of `cargo xtask dist`: signatures, archives, the bill of materials, and packages with
//! the real apt and rpm.

use std::path::{Path, PathBuf};

use netns_tests::package::{self, add_repository, install, only_the_user_is_left, snapshot};
use netns_tests::{Booted, DEADLINE, Lab, Machine, Process, wait_until};

/// The folder of the release.
pub(super) const DIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/dist");
/// Copies this machine's rpm with its libraries to the tree `$0`, which has none.
const COPY_RPM: &str = r#"libraries=$(ldd /usr/bin/rpm | grep -o '/[^ ]*' | sed 's,^/lib,/usr/lib,')
tar -chP /usr/bin/rpm /usr/lib/rpm $libraries | tar -x --skip-old-files -C "$0""#;

/// Runs a line of shell in the folder of the release.
fn in_release(machine: &Machine, line: &str) -> String {
    machine.shell(&format!("cd {DIST}; {line}"))
}

/// The file of the release that matches a pattern of the shell.
fn file(machine: &Machine, pattern: &str) -> PathBuf {
    Path::new(DIST).join(in_release(machine, &format!("ls {pattern}")).trim())
}

/// Unpacks the archive of an architecture, and returns the paths of `hopmesh` and `hopmeshd`.
pub(super) fn programs(machine: &Machine, architecture: &str) -> [PathBuf; 2] {
    let folder = machine.folder().display();
    in_release(
        machine,
        &format!("tar -xf hopmesh-*-linux-{architecture}.tar.gz --strip-components=1 -C {folder}"),
    );
    ["hopmesh", "hopmeshd"].map(|name| machine.folder().join(name))
}

/// Creates a network with the service `files`, whose page at port 8000 contains `here`. Returns its
/// server.
pub(super) fn found_with_service(founder: &Machine) -> Process {
    std::fs::write(founder.folder().join("index.html"), "here")
        .expect("the test's folder must be writable");
    let folder = founder.folder().display().to_string();
    let server = founder.start(&["busybox", "httpd", "-f", "-p", "8000", "-h", &folder]);
    founder.configure("[[service]]\nname = 'files'\nport = 8000\n");
    founder.up();
    server
}

#[test]
fn the_signed_checksums_cover_all_files() {
    let lab = Lab::new();
    let machine = lab.machine("m");
    in_release(
        &machine,
        "gpgv --keyring ./hopmesh.gpg SHA256SUMS.asc SHA256SUMS",
    );
    let checked = in_release(&machine, "sha256sum --check SHA256SUMS").replace(": OK", "");
    assert_eq!(
        checked,
        in_release(&machine, "LC_ALL=C ls --ignore='SHA256SUMS*'")
    );
    for (kind, count) in [
        (".deb", 3 * package::all().len()),
        (".rpm", 3),
        ("-linux-", 3),
        ("-macos-", 2),
        (".zip", 1),
        (".whl", 1),
    ] {
        assert_eq!(checked.matches(kind).count(), count, "{kind} in {checked}");
    }
}

#[test]
fn the_bill_of_materials_lists_what_ships_and_nothing_of_the_tests() {
    let lab = Lab::new();
    let text = std::fs::read(file(&lab.machine("m"), "*.cdx.json")).unwrap();
    let bill: serde_json::Value = serde_json::from_slice(&text).unwrap();
    let components = bill["components"].as_array().unwrap();
    let urls: Vec<_> = components
        .iter()
        .filter_map(|component| component["purl"].as_str())
        .collect();
    let is_listed = |name: &str| {
        urls.iter()
            .any(|url| url.starts_with(&format!("pkg:{name}@")))
    };
    let crates = [
        "cargo/ring",
        "cargo/redb",
        "cargo/regorus",
        "cargo/pyo3",
        "cargo/windows-service",
    ];
    for name in crates
        .into_iter()
        .chain(["npm/preact", "deb/debian/nftables", "generic/musl"])
    {
        assert!(is_listed(name), "{name} is missing");
    }
    for name in ["cargo/hopmesh-sim", "npm/esbuild"] {
        assert!(!is_listed(name), "{name} does not ship");
    }
}

#[test]
fn archives_and_packages_contain_the_licences_of_their_libraries() {
    let lab = Lab::new();
    let machine = lab.machine("m");
    for (extract, library) in [
        (
            "tar -xOf *-linux-armv7.tar.gz --wildcards '*/LICENSE-LIBRARIES'",
            "==== musl",
        ),
        (
            "dpkg-deb --fsys-tarfile hopmesh_*_amd64.deb | tar -xO --wildcards \
             '*/LICENSE-LIBRARIES.gz' | gunzip",
            " redb-",
        ),
        ("unzip -p *.zip '*/LICENSE-LIBRARIES'", "==== mingw"),
        ("unzip -p *.whl '*/LICENSE-LIBRARIES'", " pyo3-"),
    ] {
        let text = in_release(&machine, extract);
        assert!(
            text.contains(library) && text.contains("Cloudflare"),
            "{extract} lacks {library}, or boringtun's copyright"
        );
    }
}

#[test]
fn each_architecture_has_the_same_static_programs_in_all_formats() {
    let lab = Lab::new();
    let machine = lab.machine("m");
    for (name, debian, rpm, processor) in [
        ("x86_64", "amd64", "x86_64", "X86-64"),
        ("aarch64", "arm64", "aarch64", "AArch64"),
        ("armv7", "armhf", "armv7hl", "ARM"),
    ] {
        assert_eq!(
            in_release(
                &machine,
                &format!("dpkg-deb --field hopmesh_*_{debian}.deb Architecture")
            )
            .trim(),
            debian
        );
        assert_eq!(
            in_release(
                &machine,
                &format!("rpm --query --queryformat '%{{ARCH}}' --package *.{rpm}.rpm")
            ),
            rpm
        );
        let in_rpm = in_release(
            &machine,
            &format!("rpm --query --dump --package *.{rpm}.rpm"),
        );
        for program in programs(&machine, name) {
            let path = program.display();
            let headers = in_release(
                &machine,
                &format!("readelf --file-header --program-headers {path}"),
            );
            assert!(
                headers.contains(&format!("{processor}\n")) && !headers.contains("INTERP"),
                "{headers}"
            );
            let extract = format!(
                "dpkg-deb --fsys-tarfile hopmesh_*_{debian}.deb | tar -xO ./usr/bin/$(basename \
                 {path})"
            );
            in_release(&machine, &format!("{extract} | cmp - {path}"));
            assert!(
                in_rpm.contains(&in_release(&machine, &format!("sha256sum {path}"))[..64]),
                "{in_rpm}"
            );
        }
    }
}

/// Joins the founder's network as a service of systemd, and fetches the page of
/// [`found_with_service`].
fn join_and_fetch(booted: &Booted, founder: &Machine) {
    booted.shell(&format!("hopmesh join {}", founder.invite(&[])));
    booted.shell("systemctl is-active hopmesh@home");
    wait_until("the service is reached by name", DEADLINE, || {
        let page = booted.run(&[
            "curl",
            "--silent",
            "--max-time",
            "2",
            "http://files.home.internal:8000",
        ]);
        (page.stdout == "here").then_some(())
    });
}

#[test]
fn dpkg_installs_a_working_service_and_purges_it() {
    let lab = Lab::new();
    let [founder, machine] = ["founder", "debian"].map(|name| lab.machine(name));
    let _server = found_with_service(&founder);
    let booted = Booted::start(&machine);
    machine.await_stable_addresses();
    let before = snapshot(&booted);
    booted.put(&file(&machine, "hopmesh_*_amd64.deb"), "root/release.deb");
    install(&booted, "release.deb");
    join_and_fetch(&booted, &founder);
    booted.shell("apt-get purge --yes hopmesh");
    only_the_user_is_left(&booted, &before, "hopmesh");
}

#[test]
fn apt_installs_the_node_and_all_add_ons_from_the_repository() {
    let lab = Lab::new();
    let machine = lab.machine("debian");
    let booted = Booted::start(&machine);
    let _repository = add_repository(&booted, &machine, Path::new(DIST));
    booted.shell(&format!(
        "apt-get install --yes {} && hopmesh up",
        package::all().join(" ")
    ));
    for package in package::all() {
        booted.shell(&format!("systemctl start {package}@home"));
    }
    booted.shell("hopmesh topic publish garden/t 21.5 --retain --qos 1");
    assert!(
        booted
            .shell("hopmesh topic subscribe garden/t --count 1")
            .contains("21.5")
    );
    booted.shell("hopmesh nsm status && hopmesh share list && hopmesh work list");
}

#[test]
fn rpm_installs_upgrades_and_removes_a_working_service() {
    let lab = Lab::new();
    let [founder, machine] = ["founder", "fedora"].map(|name| lab.machine(name));
    let _server = found_with_service(&founder);
    let booted = Booted::start(&machine);
    let _ = machine
        .run(&[
            "sh",
            "-ec",
            COPY_RPM,
            &booted.path("").display().to_string(),
        ])
        .ok();
    booted.put(&file(&machine, "*.x86_64.rpm"), "root/release.rpm");
    // The dependencies are in dpkg's database.
    let rpm = |arguments: &str| booted.shell(&format!("rpm --nodeps {arguments}"));
    rpm("--install /root/release.rpm");
    join_and_fetch(&booted, &founder);

    let process = || booted.shell("systemctl show --value --property=MainPID hopmesh@home");
    let first = process();
    rpm("--reinstall /root/release.rpm");
    booted.shell("hopmesh status --check");
    assert_ne!(process(), first, "an upgrade must restart the node");

    rpm("--erase hopmesh");
    assert_eq!(process().trim(), "0");
    assert!(
        !booted
            .shell("ip link; nft list ruleset")
            .contains("hm-home")
    );
    booted.shell("test ! -e /usr/bin/hopmeshd && test -e /var/lib/hopmesh/home/identity.state");
}
