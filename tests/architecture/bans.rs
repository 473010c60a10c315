//! Checks that clippy's bans apply below the sans-IO line: each folder links to the common list of
//! bans, the lint is denied, and no code disables it.
//!
//! Tests and examples are exempt, because they start virtual time from the real clock, read files
//! and use arguments.

use std::path::{Path, PathBuf};

use crate::arrows::{CRATES, Crate, Side};
use crate::{assert_none, root, sources_below, text};

/// The list of bans that the folders below the line link to.
const PURE: &str = "sans-io.clippy.toml";

/// Functions that must be banned at the very least.
const BANNED: [&str; 16] = [
    "ring::rand::SystemRandom::new",
    "std::env::var",
    "std::fs::File::open",
    "std::fs::read",
    "std::fs::write",
    "std::hash::RandomState::new",
    "std::net::TcpListener::bind",
    "std::net::TcpStream::connect",
    "std::net::UdpSocket::bind",
    "std::process::Command::new",
    "std::sync::Mutex::new",
    "std::thread::sleep",
    "std::thread::spawn",
    "std::time::Instant::elapsed",
    "std::time::Instant::now",
    "std::time::SystemTime::now",
];

/// Folders in which code other than tests may disable the bans, with the maximum number of places
/// and the reason.
const LIFTED: [(&str, usize, &str); 1] = [(
    "tests/sim/src",
    1,
    "virtual time counts from an instant that does not matter",
)];

fn wrong_bans(bans: &toml::Table) -> Vec<String> {
    let mut wrong = Vec::new();
    let list = bans
        .get("disallowed-methods")
        .and_then(toml::Value::as_array)
        .cloned()
        .unwrap_or_default();
    let field =
        |ban: &toml::Value, name: &str| ban.get(name).and_then(|v| v.as_str().map(str::to_owned));
    for path in BANNED {
        if !list
            .iter()
            .any(|ban| field(ban, "path").as_deref() == Some(path))
        {
            wrong.push(format!("{PURE} does not ban {path}"));
        }
    }
    for ban in list
        .iter()
        .filter(|ban| field(ban, "reason").is_none_or(|reason| reason.is_empty()))
    {
        wrong.push(format!("{PURE} bans without a reason: {ban:?}"));
    }
    wrong
}

/// Compares all settings except the bans, which must be the same on both sides of the line.
fn differing_settings(above: &toml::Table, below: &toml::Table) -> Vec<String> {
    let others = |table: &toml::Table| -> toml::Table {
        table
            .iter()
            .filter(|(key, _)| *key != "disallowed-methods")
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect()
    };
    let above = others(above);
    let below = others(below);
    if above == below {
        vec![]
    } else {
        vec![format!("clippy.toml has {above:?}, but {PURE} {below:?}")]
    }
}

/// Checks which configuration clippy uses for a crate. It takes the nearest file.
fn wrong_files(known: &Crate, checkout: &Path) -> Vec<String> {
    let folder = checkout.join(known.folder);
    let mut wrong = Vec::new();
    if folder.join(".clippy.toml").exists() {
        wrong.push(format!("{}/.clippy.toml hides clippy.toml", known.folder));
    }
    let own = std::fs::read_to_string(folder.join("clippy.toml")).ok();
    match known.side {
        Side::Below if own.as_deref() != Some(text(&checkout.join(PURE)).as_str()) => {
            wrong.push(format!("{}/clippy.toml is no link to {PURE}", known.folder));
        }
        Side::Above if own.is_some() => {
            wrong.push(format!("{}/clippy.toml hides the root's", known.folder))
        }
        Side::Below | Side::Above => {}
    }
    wrong
}

fn wrong_lints(known: &Crate, manifest: &toml::Table) -> Vec<String> {
    let inherits = manifest
        .get("lints")
        .and_then(|lints| lints.get("workspace"))
        .and_then(toml::Value::as_bool);
    if inherits == Some(true) {
        return vec![];
    }
    vec![format!(
        "{} does not say `[lints] workspace = true`",
        known.name
    )]
}

/// The numbers of the lines in which code other than tests disables clippy's bans.
fn lifts(source: &str) -> Vec<usize> {
    let mut found = Vec::new();
    let lines: Vec<&str> = source.lines().map(str::trim).collect();
    for (at, line) in lines.iter().enumerate() {
        if *line == "#[cfg(test)]" && begins_module(&lines[at..]) {
            break;
        }
        let level = ["allow(", "expect(", "warn("]
            .iter()
            .any(|level| line.contains(level));
        let named = line.contains("disallowed_methods");
        let whole = ["clippy::all", "clippy::style", "(warnings"]
            .iter()
            .any(|group| line.contains(group));
        if named || (level && whole) {
            found.push(at + 1);
        }
    }
    found
}

/// Whether the next item after the attributes is a module. By convention, test modules are at the
/// end of a file.
fn begins_module(lines: &[&str]) -> bool {
    let items = [
        "const ", "enum ", "fn ", "impl ", "mod ", "pub", "static ", "struct ", "type ", "unsafe ",
        "use ",
    ];
    let item = lines
        .iter()
        .find(|line| items.iter().any(|item| line.starts_with(item)));
    item.is_some_and(|line| line.starts_with("mod "))
}

pub(crate) fn is_test(path: &Path) -> bool {
    // The simulator is in the folder `tests`, but obeys the bans.
    let path = path.strip_prefix("tests").unwrap_or(path);
    path.components().any(|part| {
        ["tests", "tests.rs", "root_tests", "benches", "examples"]
            .iter()
            .any(|name| part.as_os_str() == *name)
    })
}

/// The sources of all crates below the line except tests, relative to the repository.
fn pure_sources() -> Vec<PathBuf> {
    let folders = CRATES.iter().filter(|known| known.side == Side::Below);
    let sources = folders.flat_map(|known| sources_below(&root().join(known.folder)));
    let sources = sources.map(|path| {
        path.strip_prefix(root())
            .expect("the path is in the checkout")
            .to_owned()
    });
    sources.filter(|path| !is_test(path)).collect()
}

#[test]
fn the_clippy_configuration_lists_each_ban_with_a_reason() {
    let above = crate::toml("clippy.toml");
    let below = crate::toml(PURE);
    assert_none(&wrong_bans(&below));
    assert_none(&differing_settings(&above, &below));
}

#[test]
fn every_crate_finds_the_clippy_toml_of_its_side() {
    // The root package is the parent folder of src/, and its clippy.toml is the one for the upper
    // side.
    let wrong = CRATES.iter().flat_map(|known| wrong_files(known, root()));
    assert_none(&wrong.collect::<Vec<_>>());
}

#[test]
fn the_lint_is_denied_in_every_crate() {
    let workspace = crate::toml("Cargo.toml");
    let level = workspace["workspace"]["lints"]["clippy"]["disallowed_methods"].as_str();
    assert!(matches!(level, Some("deny" | "forbid")), "{level:?}");
    for known in CRATES {
        let folder = if known.folder == "src" {
            "."
        } else {
            known.folder
        };
        assert_none(&wrong_lints(
            known,
            &crate::toml(&format!("{folder}/Cargo.toml")),
        ));
    }
}

#[test]
fn no_sans_io_crate_lifts_a_ban() {
    let mut found: Vec<(PathBuf, usize)> = Vec::new();
    for path in pure_sources() {
        found.extend(
            lifts(&text(&root().join(&path)))
                .into_iter()
                .map(|line| (path.clone(), line)),
        );
    }
    for (below, times, _) in LIFTED {
        for _ in 0..times {
            if let Some(at) = found.iter().position(|(path, _)| path.starts_with(below)) {
                found.remove(at);
            }
        }
    }
    let say =
        |(path, line): &(PathBuf, usize)| format!("{}:{line} lifts clippy's bans", path.display());
    assert_none(&found.iter().map(say).collect::<Vec<_>>());
}

#[test]
fn a_missing_ban_and_a_differing_setting_are_noticed() {
    let bans = crate::toml(PURE);
    assert!(!wrong_bans(&toml::Table::new()).is_empty());
    let mut fewer = bans.clone();
    let list = fewer["disallowed-methods"].as_array_mut().unwrap();
    list.retain(|ban| ban["path"].as_str() != Some("std::time::Instant::now"));
    assert_eq!(
        wrong_bans(&fewer),
        [format!("{PURE} does not ban std::time::Instant::now")]
    );
    let mut other = bans.clone();
    other.insert(
        "too-many-lines-threshold".to_owned(),
        toml::Value::Integer(700),
    );
    assert_eq!(differing_settings(&bans, &other).len(), 1);
}

#[test]
fn a_missing_link_and_a_missing_lint_are_noticed() {
    let unlinked = Crate {
        name: "hopmesh-wire",
        folder: "xtask",
        side: Side::Below,
        may: &[],
    };
    assert_eq!(
        wrong_files(&unlinked, root()),
        [format!("xtask/clippy.toml is no link to {PURE}")]
    );
    let hidden = Crate {
        name: "hopmesh-api",
        folder: "protocol/wire",
        side: Side::Above,
        may: &[],
    };
    assert_eq!(
        wrong_files(&hidden, root()),
        ["protocol/wire/clippy.toml hides the root's"]
    );
    let manifest = "[package]\nname = 'x'\n".parse().unwrap();
    assert_eq!(
        wrong_lints(&unlinked, &manifest),
        ["hopmesh-wire does not say `[lints] workspace = true`"]
    );
}

#[test]
fn a_lifted_ban_is_noticed_unless_a_test_lifts_it() {
    assert_eq!(lifts("#![allow(clippy::disallowed_methods)]\n"), [1]);
    assert_eq!(
        lifts("\n#[expect(\n    clippy::disallowed_methods,\n    reason = \"x\"\n)]\n"),
        [3]
    );
    assert_eq!(
        lifts("#![allow(clippy::all)]\n#![allow(warnings)]\n#[expect(clippy::style)]\n"),
        [1, 2, 3]
    );
    let lifting = "#[expect(clippy::disallowed_methods, reason = \"x\")]";
    assert_eq!(
        lifts(&format!(
            "#[cfg(test)]\n{lifting}\nmod tests {{\n{lifting}\n}}\n"
        )),
        [0; 0]
    );
    let lines = lifting.replace('(', "(\n").replace(')', "\n)");
    assert_eq!(
        lifts(&format!("#[cfg(test)]\n{lines}\nmod tests {{\n}}\n")),
        [0; 0]
    );
    assert_eq!(
        lifts(&format!("#[cfg(test)]\nuse x;\n{lifting}\nfn f() {{}}\n")),
        [3]
    );
    assert!(
        is_test(Path::new("protocol/wire/tests/vectors.rs"))
            && is_test(Path::new("nat/src/probe/tests.rs"))
    );
    assert!(!is_test(Path::new("protocol/wire/src/contests.rs")));
    assert!(!is_test(Path::new("tests/sim/src/world.rs")));
}
