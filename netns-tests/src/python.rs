//! Python with packages from PyPI, for tests that use our APIs from another language.

use std::path::PathBuf;
use std::process::Command;

use crate::cache::{once, run};

/// The packages that a subject needs, in fixed versions.
#[derive(Debug, Clone, Copy)]
pub enum Python {
    /// Those that docs/reference/api.md installs.
    Api,
    /// Those of `clients/nsm`.
    Nsm,
    /// Kubernetes' client.
    Kubernetes,
}

impl Python {
    /// Returns an interpreter that has the packages. They are installed once per checkout.
    ///
    /// # Errors
    /// Returns the reason if this machine cannot install them.
    pub fn interpreter(self) -> Result<PathBuf, String> {
        let (name, packages) = match self {
            Self::Api => ("python-api", "grpcio==1.86.1 grpcio-tools==1.86.0"),
            Self::Nsm => (
                "python-nsm",
                "grpcio==1.86.1 grpcio-tools==1.86.0 cryptography==51.0.1 grpclib==0.4.9 PyJWT==2.15.1 regopy==1.5.2",
            ),
            Self::Kubernetes => ("python-kubernetes", "kubernetes==37.0.3"),
        };
        let environment = once(name, packages, |folder| {
            // Use Debian's Python, for which the package python3-venv is installed. PATH may contain another one.
            run(Command::new("/usr/bin/python3").args(["-m", "venv"]).arg(folder))?;
            run(Command::new(folder.join("bin/pip")).arg("install").args(packages.split(' ')))
        })?;
        Ok(environment.join("bin/python"))
    }
}
