//! npm packages, for tests in JavaScript.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::cache::{once, run};

/// Returns a folder whose `node_modules` has the packages of `manifest`, the text of a
/// `package.json`. They are installed once per checkout, which takes up to half a minute.
///
/// # Errors
/// Returns the reason if this machine cannot install the packages.
pub fn npm(subject: &str, manifest: &str) -> Result<PathBuf, String> {
    once(&format!("npm-{subject}"), manifest, |folder| {
        fs::create_dir(folder)?;
        fs::write(folder.join("package.json"), manifest)?;
        let install = ["install", "--ignore-scripts", "--no-audit", "--no-fund"];
        run(Command::new("npm").args(install).current_dir(folder))
    })
}
