//! npm packages, for tests in JavaScript.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cache::{once, run};

/// Returns a folder whose `node_modules` has the packages of `clients/SUBJECT.package.json`. They are installed once
/// per checkout, which takes up to half a minute.
///
/// # Errors
/// Returns the reason if this machine cannot install the packages.
pub fn npm(subject: &str) -> Result<PathBuf, String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("clients/{subject}.package.json"));
    let manifest = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    once(&format!("npm-{subject}"), &manifest, |folder| {
        fs::create_dir(folder)?;
        fs::write(folder.join("package.json"), &manifest)?;
        let install = ["install", "--ignore-scripts", "--no-audit", "--no-fund"];
        run(Command::new("npm").args(install).current_dir(folder))
    })
}
