//! Adds a certificate authority (CA) to the system's store, which all common browsers read, and removes it again.
//!
//! A copy of each CA beside the configuration identifies it in the store. Must never: remove any other certificate.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use data_encoding::{BASE64, HEXUPPER};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

pub use crate::outcome::Change;
use crate::paths::Paths;
use crate::{durable, process, subprocess};

/// Maximum running time of a tool. macOS asks for a password in a window.
const TOOL_TIME_MAX: Duration = Duration::from_secs(120);
/// The name of the store for the system's tool.
const STORE: &str = if cfg!(windows) { "Root" } else { "/Library/Keychains/System.keychain" };
/// The copies are called `NETWORK.trusted.crt`.
const SUFFIX: &str = ".trusted.crt";

/// Trusts a network's CA for servers, in place of an earlier one. `network` must be a DNS label.
#[must_use]
pub fn install(network: &str, pem: &str) -> Vec<Change> {
    vec![change(|| add(&copy_of(network), pem))]
}

/// Undoes [`install`]. The result is empty if the store did not have the CA.
#[must_use]
pub fn remove(network: &str) -> Vec<Change> {
    let copy = copy_of(network);
    copy.exists().then(|| change(|| delete(&copy))).into_iter().collect()
}

/// The networks whose CAs are in the system's store.
#[must_use]
pub fn installed() -> Vec<String> {
    let files = fs::read_dir(folder()).into_iter().flatten().flatten();
    files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned())).collect()
}

fn change(work: impl FnOnce() -> Result<(), String>) -> Change {
    let error = match process::effective_uid() {
        0 => work().err(),
        _ if cfg!(windows) => Some("run this command as an administrator".to_owned()),
        _ => Some("run this command with sudo".to_owned()),
    };
    Change { store: format!("the store {STORE}"), error }
}

fn add(copy: &Path, pem: &str) -> Result<(), String> {
    let is_same = fs::read_to_string(copy).is_ok_and(|earlier| earlier == pem);
    if copy.exists() && !is_same {
        delete(copy)?;
    }
    durable::create_directory(&folder(), 0o755)
        .and_then(|()| durable::write(copy, pem.as_bytes(), durable::PUBLIC))
        .map_err(|error| format!("cannot write {}: {error}", copy.display()))?;
    let file = &copy.to_string_lossy();
    let added = if cfg!(windows) {
        run(&["certutil", "-f", "-addstore", STORE, file])
    } else {
        run(&["security", "add-trusted-cert", "-d", "-r", "trustRoot", "-p", "ssl", "-k", STORE, file])
    };
    if added.is_err() && !is_same {
        let _reported_by_the_tool = fs::remove_file(copy);
    }
    added
}

fn delete(copy: &Path) -> Result<(), String> {
    let shown = copy.display();
    let pem = fs::read_to_string(copy).map_err(|error| format!("cannot read {shown}: {error}"))?;
    let hash = thumbprint(&pem).ok_or_else(|| format!("{shown} is damaged: remove it and its CA by hand"))?;
    let deleted = if cfg!(windows) {
        run(&["certutil", "-delstore", STORE, &hash])
    } else {
        run(&["security", "remove-trusted-cert", "-d", &copy.to_string_lossy()])
            .and_then(|()| run(&["security", "delete-certificate", "-Z", &hash, STORE]))
    };
    deleted.map_err(|why| format!("{why}; if the CA is gone already, remove {shown}"))?;
    fs::remove_file(copy).map_err(|error| format!("cannot remove {shown}: {error}"))
}

/// The hash by which both systems find a certificate.
fn thumbprint(pem: &str) -> Option<String> {
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let der = BASE64.decode(body.as_bytes()).ok()?;
    Some(HEXUPPER.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &der).as_ref()))
}

fn copy_of(network: &str) -> PathBuf {
    folder().join(format!("{network}{SUFFIX}"))
}

fn folder() -> PathBuf {
    Paths::new(None, None).config.with_file_name("")
}

fn run(words: &[&str]) -> Result<(), String> {
    subprocess::run_command(Command::new(words[0]).args(&words[1..]), "", TOOL_TIME_MAX).map(drop)
}
