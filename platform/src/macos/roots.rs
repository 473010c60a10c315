//! The root certificates in the system's keychain.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use data_encoding::HEXUPPER;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::subprocess;

/// The name of the store in messages.
pub(crate) const STORE: &str = "/Library/Keychains/System.keychain";
/// Maximum running time of the tool, which asks for a password in a window.
const TOOL_TIME_MAX: Duration = Duration::from_secs(120);

/// Trusts the CA in `file` only for TLS servers.
pub(crate) fn add(file: &Path, _der: &[u8]) -> io::Result<()> {
    security(&[
        "add-trusted-cert",
        "-d",
        "-r",
        "trustRoot",
        "-p",
        "ssl",
        "-k",
        STORE,
        &file.to_string_lossy(),
    ])
}

/// Undoes [`add`].
pub(crate) fn remove(file: &Path, der: &[u8]) -> io::Result<()> {
    let hash = HEXUPPER.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, der).as_ref());
    security(&["remove-trusted-cert", "-d", &file.to_string_lossy()])?;
    security(&["delete-certificate", "-Z", &hash, STORE])
}

fn security(arguments: &[&str]) -> io::Result<()> {
    let output =
        subprocess::run_command(Command::new("security").args(arguments), "", TOOL_TIME_MAX);
    output.map(drop).map_err(io::Error::other)
}
