//! Checks that only `platform/` knows an operating system, and that only it contains `unsafe` code.
//!
//! Tests and benchmarks are exempt from the first rule. So are the add-ons and their runtime in
//! `programs/api/sdk`, which are Linux programs for now.

use crate::arrows::CRATES;
use crate::bans::is_test;
use crate::graph::Graph;
use crate::{assert_none, root, sources_below, text};

/// The packages above the sans-IO line that must run on any system, with the folders of their
/// sources.
const PORTABLE: [(&str, &str); 5] = [
    ("hopmesh", "src"),
    ("hopmesh-api", "programs/api/src"),
    ("hopmesh-cli", "programs/cli"),
    ("hopmesh-daemon", "programs/daemon"),
    ("hopmesh-worker", "worker"),
];

/// Packages that make system calls directly, or exist for only one system.
const SYSTEM_PACKAGES: [&str; 9] = [
    "libc",
    "mio",
    "nix",
    "quinn-udp",
    "rtnetlink",
    "rustix",
    "socket2",
    "tun-rs",
    "zbus",
];

/// Pieces of code that assume an operating system: its modules, conditions, paths and programs.
const SYSTEM_CODE: [&str; 23] = [
    "os::fd",
    "os::linux",
    "os::unix",
    "os::windows",
    "io::unix",
    "signal::unix",
    "UnixDatagram",
    "UnixListener",
    "UnixStream",
    "raw_os_error",
    "platform::netlink",
    "platform::nftables",
    "cfg(unix",
    "cfg(windows",
    "target_family",
    "target_os",
    "\"/etc/",
    "\"/proc",
    "\"/run/",
    "\"/sys",
    "\"/var/",
    "\"nft\"",
    "\"systemctl\"",
];

/// The line numbers and pieces with which production code assumes an operating system. Comments do
/// not count.
fn system_code(source: &str) -> Vec<(usize, &'static str)> {
    let code = source
        .lines()
        .take_while(|line| !line.ends_with("mod tests {"));
    let lines = (1..)
        .zip(code)
        .filter(|(_, line)| !line.trim_start().starts_with("//"));
    let first_piece = |line: &str| SYSTEM_CODE.into_iter().find(|piece| line.contains(piece));
    lines
        .filter_map(|(number, line)| Some((number, first_piece(line)?)))
        .collect()
}

fn system_dependencies(graph: &Graph) -> Vec<String> {
    let mut wrong = Vec::new();
    for (_, package) in graph.members() {
        if PORTABLE.iter().any(|(name, _)| *name == package.name) {
            let names = package.dependencies.iter().map(|id| graph.name(id));
            for name in names.filter(|name| SYSTEM_PACKAGES.contains(name)) {
                wrong.push(format!(
                    "{} must not depend on {name}: move its use to platform/",
                    package.name
                ));
            }
        }
    }
    wrong
}

#[test]
fn portable_code_assumes_no_operating_system() {
    let mut wrong = Vec::new();
    for path in PORTABLE
        .iter()
        .flat_map(|(_, folder)| sources_below(&root().join(folder)))
    {
        let name = path.strip_prefix(root()).unwrap();
        if !is_test(name) {
            for (line, piece) in system_code(&text(&path)) {
                wrong.push(format!(
                    "{}:{line} contains {piece}: move this to platform/",
                    name.display()
                ));
            }
        }
    }
    assert_none(&wrong);
}

#[test]
fn portable_packages_do_not_depend_on_system_packages() {
    assert_none(&system_dependencies(&Graph::of_this_workspace()));
}

/// Every crate inherits the lint (see `bans`), so `unsafe` code compiles only where an attribute
/// lifts it.
#[test]
fn only_platform_permits_unsafe_code() {
    let workspace = crate::toml("Cargo.toml");
    assert_eq!(
        workspace["workspace"]["lints"]["rust"]["unsafe_code"].as_str(),
        Some("deny")
    );
    let folders = CRATES
        .iter()
        .filter(|known| !["platform", "tests/architecture"].contains(&known.folder));
    let sources = folders.flat_map(|known| sources_below(&root().join(known.folder)));
    let lifting = sources.filter(|path| text(path).contains("unsafe_code"));
    assert_none(
        &lifting
            .map(|path| format!("{} permits unsafe code", path.display()))
            .collect::<Vec<_>>(),
    );
}

#[test]
fn system_code_is_noticed_except_in_comments_and_tests() {
    assert_eq!(
        system_code("\nuse std::os::unix::fs::MetadataExt;"),
        [(2, "os::unix")]
    );
    assert_eq!(
        system_code("#[cfg(target_os = \"linux\")]"),
        [(1, "target_os")]
    );
    assert_eq!(
        system_code("read(\"/proc/self/status\");"),
        [(1, "\"/proc")]
    );
    assert_eq!(
        system_code("/// Like a UnixStream.\n#[cfg(test)]\nmod tests {\n    use std::os::unix;\n}"),
        []
    );
}

#[test]
fn a_dependency_on_a_system_package_is_noticed() {
    let wrong = system_dependencies(&Graph::of_this_workspace().with_arrow("hopmesh", "nix"));
    assert!(
        wrong.contains(&"hopmesh must not depend on nix: move its use to platform/".to_owned())
    );
}
