//! Python with packages from PyPI, for tests that use our APIs from another language.

use std::path::PathBuf;
use std::process::Command;

use crate::cache::{once, run};

/// The packages that a subject needs, in fixed versions.
#[derive(Debug, Clone, Copy)]
pub struct Python {
    /// The name of the environment's folder.
    pub name: &'static str,
    /// The arguments of `pip install`, separated by spaces.
    pub packages: &'static str,
}

impl Python {
    /// The packages that docs/reference/api.md installs.
    pub const API: Self = Self {
        name: "python-api",
        packages: "grpcio==1.86.1 grpcio-tools==1.86.1",
    };

    /// Returns an interpreter that has the packages. They are installed once per checkout.
    ///
    /// # Errors
    /// Returns the reason if this machine cannot install them.
    pub fn interpreter(self) -> Result<PathBuf, String> {
        let Self { name, packages } = self;
        let environment = once(name, packages, |folder| {
            // Use Debian's Python, for which the package python3-venv is installed. PATH may
            // contain another one.
            run(Command::new("/usr/bin/python3")
                .args(["-m", "venv"])
                .arg(folder))?;
            run(Command::new(folder.join("bin/pip"))
                .args(["install", "--no-compile"])
                .args(packages.split(' ')))
        })?;
        Ok(environment.join("bin/python"))
    }
}
