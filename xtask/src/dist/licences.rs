//! The licences of the libraries in a release. Most of them require their text to accompany the
//! programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::{printed, read};
use crate::deb::VENDOR;
use crate::process::{Failure, cargo, checkout, unusable};
use crate::setup::tools;

/// The name of the file, in archives and packages.
pub(crate) const FILE: &str = "LICENSE-LIBRARIES";
/// How the names of licence files begin.
const PREFIXES: [&str; 4] = ["COPYING", "COPYRIGHT", "LICEN", "NOTICE"];
/// The entry for the code that the compilers add.
const RUNTIME: &str = "==== The runtime libraries of Rust and Zig

Copyright (c) The Rust Project Contributors
Copyright (c) Zig contributors
Licensed under MIT. Other entries of this file have the full terms.";

/// The text of [`FILE`] for the programs of `packages` on `target`. Libraries with the same licence
/// file share an entry.
pub(super) fn collect(target: &str, packages: &[&str]) -> Result<String, Failure> {
    let mut texts = BTreeMap::<String, BTreeSet<String>>::new();
    for (folder, terms) in crates(target, packages)?
        .into_iter()
        .chain(c_library(target)?)
    {
        let mut found = licences_in(&folder)?;
        if found.is_empty() {
            found.push(notice(&folder, &terms));
        }
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        for text in found {
            texts.entry(text).or_default().insert(name.to_string());
        }
    }
    let entry = |(text, names)| {
        format!(
            "\n==== {}\n\n{text}\n",
            Vec::<String>::from_iter(names).join(", ")
        )
    };
    let console = read(&checkout().join(VENDOR).join("LICENSES.txt"))?;
    Ok(format!(
        "{RUNTIME}\n\n==== The console's libraries\n\n{console}{}",
        texts.into_iter().map(entry).collect::<String>()
    ))
}

/// The source folder and the SPDX expression of each dependency that is not ours.
fn crates(target: &str, packages: &[&str]) -> Result<BTreeMap<PathBuf, String>, Failure> {
    let metadata = printed(&mut cargo(["metadata", "--locked", "--format-version=1"]))?;
    let manifests = metadata.split(r#""manifest_path":""#).skip(1);
    let folders: Vec<_> = manifests
        .filter_map(|rest| Path::new(rest.split('"').next()?).parent())
        .collect();
    let mut tree = cargo([
        "tree",
        "--locked",
        "--edges=normal,no-proc-macro",
        "--prefix=none",
        "--format={p}|{l}|",
    ]);
    tree.args(["--target", target])
        .args(packages.iter().flat_map(|package| ["--package", package]));
    let listed = printed(&mut tree)?;
    let ours = format!("({}", checkout().display());
    let locate = |line: &str| {
        let mut fields = line.split('|');
        let name = fields.next()?.replace(" v", "-");
        let folder = folders.iter().find(|folder| folder.ends_with(&name))?;
        Some((folder.to_path_buf(), fields.next()?.to_owned()))
    };
    let missing = |line| {
        Failure::Failed(format!(
            "cannot find the source of `{line}` for its licence: take it from crates.io"
        ))
    };
    let libraries = listed
        .lines()
        .filter(|line| !line.is_empty() && !line.contains(&ours));
    libraries
        .map(|line| locate(line).ok_or_else(|| missing(line)))
        .collect()
}

/// The source folder and the SPDX expression of a static C library. zig ships musl and MinGW.
fn c_library(target: &str) -> Result<Option<(PathBuf, String)>, Failure> {
    let (name, terms) = match target {
        super::WINDOWS => ("mingw", "ZPL-2.1"),
        _ if target.contains("musl") => ("musl", "MIT"),
        _ => return Ok(None),
    };
    let settings = printed(
        tools::command("python-zig")
            .arg("env")
            .current_dir(checkout()),
    )?;
    let folder = settings
        .split(".lib_dir = \"")
        .nth(1)
        .and_then(|rest| rest.split('"').next());
    let folder =
        folder.ok_or_else(|| Failure::Failed("`zig env` names no folder of libraries".into()))?;
    Ok(Some((
        checkout().join(folder).join("libc").join(name),
        terms.to_owned(),
    )))
}

fn licences_in(folder: &Path) -> Result<Vec<String>, Failure> {
    let mut texts = vec![];
    for entry in fs::read_dir(folder)
        .map_err(|error| unusable(folder, &error))?
        .flatten()
    {
        let name = entry.file_name().to_string_lossy().to_ascii_uppercase();
        if entry.path().is_dir() && !name.starts_with('.') {
            texts.extend(licences_in(&entry.path())?);
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || folder.ends_with("LICENSES")
        {
            texts.push(read(&entry.path())?.trim().replace('\r', ""));
        }
    }
    Ok(texts)
}

/// The entry of a crate without a licence file, with the copyright line of its source if there is
/// one.
fn notice(folder: &Path, terms: &str) -> String {
    let source = fs::read_to_string(folder.join("src/lib.rs")).unwrap_or_default();
    let holder = source
        .lines()
        .find_map(|line| line.strip_prefix("// Copyright "))
        .unwrap_or("by its authors.");
    format!(
        "Copyright {holder}\nLicensed under {terms}. Other entries of this file have the full \
         terms."
    )
}
