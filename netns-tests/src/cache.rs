//! Folders that take long to create, and that many tests share: Debian trees, packages, and clients
//! in other languages.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Their parent, relative to this crate.
const FOLDER: &str = "../target/lab";

/// Creates the folder `name` unless it exists with this recipe, and returns it. Other threads and
/// programs wait for it.
pub(crate) fn once(
    name: &str,
    recipe: &str,
    create: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<PathBuf, String> {
    let parent = Path::new(env!("CARGO_MANIFEST_DIR")).join(FOLDER);
    let folder = parent.join(name);
    let created = fs::create_dir_all(parent).and_then(|()| {
        let lock = File::create(folder.with_extension("lock"))?;
        lock.lock()?;
        let stamp = folder.with_extension("recipe");
        if fs::read_to_string(&stamp).is_ok_and(|stored| stored == recipe) {
            return Ok(());
        }

        // The stamp is written last, so an interrupted attempt starts again.
        run(Command::new("rm")
            .args(["-rf", "--one-file-system"])
            .arg(&stamp)
            .arg(&folder))?;
        create(&folder)?;
        fs::write(stamp, recipe)
    });
    created.map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    Ok(folder)
}

/// Runs a step of a recipe. An error contains its output.
pub(crate) fn run(command: &mut Command) -> io::Result<()> {
    let failed = format!("{} has failed", command.get_program().display());
    let output = command
        .output()
        .map_err(|error| io::Error::other(format!("{failed}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Err(io::Error::other(format!("{failed}:\n{}", text.trim_end())))
}
