//! Only Linux can be a server for SSH by identity.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::host::Zone;
use crate::ssh::{AccountKind, Server};

const REFUSAL: &str = "only Linux can be a server for SSH by identity: use ordinary keys here";

/// The folder that ssh means by `~`.
#[must_use]
pub fn home() -> Option<PathBuf> {
    std::env::home_dir()
}

/// Changes nothing: users add the lines of `hopmesh ssh config` themselves.
///
/// # Errors
/// Never.
pub async fn configure_client(_network: &str, _suffix: Option<Zone>) -> Result<()> {
    Ok(())
}

/// Always `None`.
#[must_use]
pub fn server() -> Option<Server> {
    None
}

/// Refuses.
///
/// # Errors
/// Always.
pub fn enable(_network: &str, _authority: &str, _arguments: &[String]) -> Result<bool> {
    bail!(REFUSAL)
}

/// Has nothing to undo.
///
/// # Errors
/// Never.
pub fn disable() -> Result<bool> {
    Ok(false)
}

/// Refuses.
///
/// # Errors
/// Always.
pub fn account_kind(_name: &str) -> Result<AccountKind> {
    bail!(REFUSAL)
}

/// Cannot be opened.
#[derive(Debug)]
pub struct Sessions(Infallible);

/// Does not exist.
#[derive(Debug)]
pub struct Session {
    pub description: String,
    never: Infallible,
}

#[expect(clippy::missing_errors_doc, reason = "no method can be called")]
impl Sessions {
    /// Refuses.
    pub fn open(_network: &str) -> io::Result<Self> {
        Err(io::Error::new(io::ErrorKind::Unsupported, REFUSAL))
    }

    /// Cannot be called.
    pub fn add_parent(&self, _serial: u64, _text: &str, _watcher: &[String]) -> io::Result<()> {
        match self.0 {}
    }

    /// Cannot be called.
    pub fn lock(&self) -> io::Result<Option<File>> {
        match self.0 {}
    }

    /// Cannot be called.
    pub fn list(&self) -> io::Result<Vec<Session>> {
        match self.0 {}
    }
}

impl Session {
    /// Cannot be called.
    pub fn end(&self) {
        match self.never {}
    }
}
