//! A Python with gRPC, for tests that use the daemon's API from another language.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The packages that docs/reference/api.md installs, those of clients/nsm and Kubernetes' client, in fixed versions.
const PACKAGES: &str = "grpcio==1.86.1 grpcio-tools==1.86.0 cryptography==51.0.1 grpclib==0.4.9 PyJWT==2.15.1 \
                        regopy==1.5.2 kubernetes==37.0.3";
/// The folder of the virtual environment, relative to this crate.
const FOLDER: &str = "../target/python";

/// Returns a Python interpreter that has the packages. They are installed once per checkout, which takes half a minute.
///
/// # Errors
/// Returns the reason if this machine cannot install them.
pub fn python() -> Result<PathBuf, String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(FOLDER);
    // Several test programs may run at the same time.
    let lock = fs::create_dir_all(&folder).and_then(|()| fs::File::create(folder.with_extension("lock")));
    let lock = lock.and_then(|file| file.lock().map(|()| file));
    let _alone = lock.map_err(|error| format!("cannot lock {}: {error}", folder.display()))?;
    let python = folder.join("bin/python");
    // This list is written last. If it is missing or different, everything is installed again.
    let content = folder.join("packages");
    if fs::read_to_string(&content).is_ok_and(|packages| packages == PACKAGES) {
        return Ok(python);
    }
    // Use Debian's Python, for which the package python3-venv is installed. PATH may contain another one.
    run(Command::new("/usr/bin/python3").args(["-m", "venv", "--clear"]).arg(&folder))?;
    run(Command::new(&python).args(["-m", "pip", "install"]).args(PACKAGES.split(' ')))?;
    fs::write(&content, PACKAGES).map_err(|error| format!("cannot write {}: {error}", content.display()))?;
    Ok(python)
}

pub(crate) fn run(command: &mut Command) -> Result<(), String> {
    let done = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if done.status.success() {
        return Ok(());
    }
    let said = [done.stdout, done.stderr].concat();
    Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&said).trim_end()))
}
