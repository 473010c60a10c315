//! Makes this machine trust the certificate authority (CA) of a network, and undoes that.
//!
//! Browsers enforce the CA's name constraints. OpenSSL does not for a common name such as
//! `*.bank.example` (its issue 30346), and many programs pass it the system's store. So that store
//! has the CA only with the owner's consent.
//!
//! Two files beside the machine's configuration record what root has done: a copy of the CA, and
//! the consent. Every `network` must be a DNS label.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;

use crate::extras::stores;
use crate::family::folders;
pub use crate::outcome::Change;
use crate::{durable, process};

/// The copies are called `NETWORK.trusted.crt`.
const COPY_SUFFIX: &str = ".trusted.crt";

/// Trusts a network's CA for servers, in place of an earlier one. The system's store gets it if the
/// owner `gives_consent` now, or has done so for the same CA. Otherwise it loses the earlier one.
///
/// Under sudo, this changes the browsers of the user who ran sudo.
#[must_use]
pub fn install(network: &str, pem: &str, gives_consent: bool) -> Vec<Change> {
    let is_same = installed_authority(network).is_some_and(|it| Some(it) == decode(pem));
    let in_system = gives_consent || (is_same && has_consent(network));
    let mut changes = stores::install(network, pem, in_system);
    if process::effective_uid() != 0 {
        return changes;
    }

    let mut recorded = record_consent(network, gives_consent);
    if !has_failed(&changes) {
        recorded = recorded.and_then(|()| write(&copy_of(network), pem));
    }
    changes.extend(recorded.err().map(failure));
    changes
}

/// Undoes [`install`]. The result lists only the stores that had the CA.
#[must_use]
pub fn remove(network: &str) -> Vec<Change> {
    let mut changes = stores::remove(network);
    if process::effective_uid() == 0 && !has_failed(&changes) {
        let deleted = delete(&copy_of(network)).and_then(|()| delete(&consent_of(network)));
        changes.extend(deleted.err().map(failure));
    }
    changes
}

/// The sorted names of the networks whose CAs root has installed.
#[must_use]
pub fn installed() -> Vec<String> {
    let mut networks = [with_copies(), stores::in_system_store()].concat();
    networks.sort();
    networks.dedup();
    networks
}

/// The CA that root has last installed for a network, in DER.
#[must_use]
pub fn installed_authority(network: &str) -> Option<Vec<u8>> {
    decode(&fs::read_to_string(copy_of(network)).ok()?)
}

/// Whether the system's store has a CA of the network.
#[must_use]
pub fn is_in_system_store(network: &str) -> bool {
    stores::in_system_store().iter().any(|it| it == network)
}

/// Whether the owner has asked for the CA in the system's store. Version 0.2 did not ask.
#[must_use]
pub fn has_consent(network: &str) -> bool {
    consent_of(network).exists()
}

/// The networks whose CAs have a copy.
pub(crate) fn with_copies() -> Vec<String> {
    let files = fs::read_dir(folder()).into_iter().flatten().flatten();
    let network = |name: &str| Some(name.strip_suffix(COPY_SUFFIX)?.to_owned());
    files
        .filter_map(|file| network(file.file_name().to_str()?))
        .collect()
}

/// A consent lasts as long as the system's store has a CA of the network.
fn record_consent(network: &str, is_given: bool) -> io::Result<()> {
    if !is_in_system_store(network) {
        delete(&consent_of(network))
    } else if is_given {
        write(&consent_of(network), "")
    } else {
        Ok(())
    }
}

fn write(file: &Path, text: &str) -> io::Result<()> {
    durable::create_public_directory(&folder())?;
    durable::write(file, text.as_bytes(), durable::PUBLIC)
}

fn delete(file: &Path) -> io::Result<()> {
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(())
}

fn has_failed(changes: &[Change]) -> bool {
    changes.iter().any(|change| change.error.is_some())
}

fn failure(error: io::Error) -> Change {
    Change::new(folder().display(), Err(error.to_string()))
}

pub(crate) fn decode(pem: &str) -> Option<Vec<u8>> {
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    BASE64.decode(body.as_bytes()).ok()
}

pub(crate) fn copy_of(network: &str) -> PathBuf {
    folder().join(format!("{network}{COPY_SUFFIX}"))
}

fn consent_of(network: &str) -> PathBuf {
    folder().join(format!("{network}.trusted-by-system"))
}

/// It is the same for all users, so that each of them sees what the machine trusts.
pub(crate) fn folder() -> PathBuf {
    #[cfg(windows)]
    return folders::machine_config_root();
    #[cfg(unix)]
    return folders::config_root();
}
