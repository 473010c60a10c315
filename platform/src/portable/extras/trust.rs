//! Adds a certificate authority (CA) to the system's store, which all common browsers read, and
//! removes it again.
//!
//! A copy of each CA beside the configuration identifies it in the store. Must never: remove any
//! other certificate.

use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;

use crate::family::folders;
pub use crate::outcome::Change;
use crate::system::roots;
use crate::{durable, process};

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
    copy.exists()
        .then(|| change(|| delete(&copy)))
        .into_iter()
        .collect()
}

/// The networks whose CAs are in the system's store.
#[must_use]
pub fn installed() -> Vec<String> {
    let files = fs::read_dir(folder()).into_iter().flatten().flatten();
    files
        .filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned()))
        .collect()
}

fn change(work: impl FnOnce() -> Result<(), String>) -> Change {
    let error = match process::effective_uid() {
        0 => secure_folder().and_then(|()| work()).err(),
        _ if cfg!(windows) => Some("run this command as an administrator".to_owned()),
        _ => Some(format!(
            "run this command {}",
            crate::advice::WITH_PRIVILEGES
        )),
    };
    Change {
        store: format!("the store {}", roots::STORE),
        error,
    }
}

fn add(copy: &Path, pem: &str) -> Result<(), String> {
    let der = decode(pem).ok_or("the CA is damaged")?;
    let is_same = fs::read_to_string(copy).is_ok_and(|earlier| earlier == pem);
    if copy.exists() && !is_same {
        delete(copy)?;
    }
    durable::create_directory(&folder(), 0o755)
        .and_then(|()| durable::write(copy, pem.as_bytes(), durable::PUBLIC))
        .map_err(|error| format!("cannot write {}: {error}", copy.display()))?;
    let added = roots::add(copy, &der).map_err(|error| error.to_string());
    if added.is_err() && !is_same {
        let _reported_by_the_store = fs::remove_file(copy);
    }
    added
}

fn delete(copy: &Path) -> Result<(), String> {
    let shown = copy.display();
    let pem = fs::read_to_string(copy).map_err(|error| format!("cannot read {shown}: {error}"))?;
    let der =
        decode(&pem).ok_or_else(|| format!("{shown} is damaged: remove it and its CA by hand"))?;
    let deleted = roots::remove(copy, &der);
    deleted.map_err(|why| format!("{why}; if the CA is gone already, remove {shown}"))?;
    fs::remove_file(copy).map_err(|error| format!("cannot remove {shown}: {error}"))
}

fn decode(pem: &str) -> Option<Vec<u8>> {
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    BASE64.decode(body.as_bytes()).ok()
}

fn copy_of(network: &str) -> PathBuf {
    folder().join(format!("{network}{SUFFIX}"))
}

/// It is the same for all users, so that each of them sees what the machine trusts.
fn folder() -> PathBuf {
    #[cfg(windows)]
    return folders::machine_config_root();
    #[cfg(unix)]
    return folders::config_root();
}

/// On Windows, any user can create the folder first, and put the copy of another root into it.
fn secure_folder() -> Result<(), String> {
    #[cfg(windows)]
    folders::secure().map_err(|error| error.to_string())?;
    Ok(())
}
