//! Adds a certificate authority (CA) to the system's store, which all common browsers read, and
//! removes it again.
//!
//! A copy of each CA beside the configuration identifies it in the store. Must never: remove any
//! other certificate.

use std::fs;
use std::path::Path;

use crate::outcome::Change;
use crate::system::roots;
pub(crate) use crate::trust::with_copies as in_system_store;
use crate::trust::{copy_of, decode, folder};
use crate::{durable, process};

/// Adds a CA to the system's store if `in_system`, and otherwise fails.
pub(crate) fn install(network: &str, pem: &str, in_system: bool) -> Vec<Change> {
    if !in_system {
        let error = "browsers use the system's store here: add --system".to_owned();
        return vec![Change::new("the browsers' stores", Err(error))];
    }
    vec![Change::new(
        store(),
        as_root(|| add(&copy_of(network), pem)),
    )]
}

/// Undoes [`install`]. The result is empty if the store did not have the CA.
pub(crate) fn remove(network: &str) -> Vec<Change> {
    let copy = copy_of(network);
    if !copy.exists() {
        return vec![];
    }
    vec![Change::removal(store(), as_root(|| delete(&copy)))]
}

fn store() -> String {
    format!("the store {}", roots::STORE)
}

fn as_root(work: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    match process::effective_uid() {
        0 => secure_folder().and_then(|()| work()),
        _ if cfg!(windows) => Err("run this command as an administrator".to_owned()),
        _ => Err(format!(
            "run this command {}",
            crate::advice::WITH_PRIVILEGES
        )),
    }
}

fn add(copy: &Path, pem: &str) -> Result<(), String> {
    let der = decode(pem).ok_or("the CA is damaged")?;
    let is_same = fs::read_to_string(copy).is_ok_and(|earlier| earlier == pem);
    if copy.exists() && !is_same {
        delete(copy)?;
    }
    durable::create_public_directory(&folder())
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

/// On Windows, any user can create the folder first, and put the copy of another root into it.
fn secure_folder() -> Result<(), String> {
    #[cfg(windows)]
    crate::family::folders::secure().map_err(|error| error.to_string())?;
    Ok(())
}
