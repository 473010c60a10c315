//! Small state files in JSON, which commands change.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use sdk::durable::{self, PRIVATE};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Returns the default if there is no such file.
pub(crate) fn read<T: DeserializeOwned + Default>(path: &Path) -> Result<T> {
    let json = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(T::default()),
        json => {
            json.with_context(|| format!("cannot read {}; check the permissions", path.display()))?
        }
    };
    serde_json::from_slice(&json).with_context(|| {
        format!(
            "{} is damaged or from a newer version; restore it, or update hopmesh-hub",
            path.display()
        )
    })
}

pub(crate) fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    write_json(path, &serde_json::to_vec(value)?)
}

pub(crate) fn write_json(path: &Path, json: &[u8]) -> Result<()> {
    durable::write(path, json, PRIVATE).with_context(|| {
        format!(
            "cannot write {}; check the free space and the permissions",
            path.display()
        )
    })
}
