//! Writes the package's metadata for dpkg.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Build, stage, unusable};
use crate::process::{Failure, output};

/// The maintainer scripts.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];
/// Version 0.3 installed this file, with which SSH libraries accept wrong host keys. dpkg renames
/// it instead if it was edited.
const OBSOLETE: &str = "remove-on-upgrade /etc/ssh/ssh_config.d/hopmesh.conf\n";
/// The unit of installed sizes, in bytes.
const SIZE_UNIT: u64 = 1024;
/// The common prefix of the C library's symbol versions.
const LIBC_VERSION: &[u8] = b"GLIBC_2.";

/// Creates the folder DEBIAN and returns the architecture of the package.
pub(super) fn all(build: &Build) -> Result<String, Failure> {
    let (architecture, libraries) = match build.release {
        Some(architecture) => (architecture.debian.to_owned(), String::new()),
        None => (own_architecture()?, libraries(build)?),
    };
    let size = installed_size(&build.tree).map_err(|error| unusable(&build.tree, &error))?;
    put_sums(build)?;
    put_conffiles(build)?;
    let templates = if build.package.is_add_on() {
        "add-on"
    } else {
        "."
    };
    let control = build
        .template(&format!("{templates}/control"))?
        .replace("@DESCRIPTION@", &build.package.description.join("\n "))
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@SIZE@", &size.to_string())
        .replace("@LIBRARIES@", &libraries);
    stage::put(build, "DEBIAN/control", control.as_bytes())?;
    for name in SCRIPTS {
        let mut script = build.template(&format!("{templates}/{name}"))?;
        script.extend(
            build
                .package
                .scripts
                .iter()
                .filter(|(to, _)| *to == name)
                .map(|(_, lines)| *lines),
        );
        stage::put(build, &format!("DEBIAN/{name}"), script.as_bytes())?;
        stage::set_mode(&build.tree.join("DEBIAN").join(name), 0o755)?;
    }
    stage::set_mode(&build.tree.join("DEBIAN"), 0o755)?;
    Ok(architecture)
}

fn own_architecture() -> Result<String, Failure> {
    output(Command::new("dpkg").arg("--print-architecture"))
        .map(|name| name.trim().to_owned())
        .ok_or_else(|| Failure::Failed("dpkg does not report this machine's architecture".into()))
}

/// The packages with the shared libraries of the programs, each followed by a comma.
fn libraries(build: &Build) -> Result<String, Failure> {
    let mut programs = vec![];
    for path in build
        .programs()
        .into_iter()
        .map(|(_, to)| build.tree.join(to))
    {
        programs.extend(fs::read(&path).map_err(|error| unusable(&path, &error))?);
    }
    Ok(format!(
        "libc6 (>= {}), libgcc-s1, ",
        libc_version(&programs)
    ))
}

/// The minimum version of the C library: the highest symbol version that the program references.
fn libc_version(program: &[u8]) -> String {
    let number = |rest: &[u8]| {
        let digits: Vec<u8> = rest
            .iter()
            .copied()
            .take_while(u8::is_ascii_digit)
            .collect();
        String::from_utf8(digits).ok()?.parse::<u32>().ok()
    };
    let named = program
        .windows(LIBC_VERSION.len())
        .enumerate()
        .filter(|(_, window)| *window == LIBC_VERSION);
    let minor = named
        .filter_map(|(at, _)| number(&program[at + LIBC_VERSION.len()..]))
        .max();
    format!("2.{}", minor.unwrap_or(0))
}

/// The installed size in KiB. Each file and folder is rounded up, as in dpkg-gencontrol.
fn installed_size(folder: &Path) -> std::io::Result<u64> {
    let mut size = 1;
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        size += if path.is_dir() {
            installed_size(&path)?
        } else {
            fs::metadata(&path)?.len().div_ceil(SIZE_UNIT)
        };
    }
    Ok(size)
}

/// Writes `md5sums`, with which dpkg detects modified files.
fn put_sums(build: &Build) -> Result<(), Failure> {
    let mut find = Command::new("sh");
    find.current_dir(&build.tree);
    find.args([
        "-c",
        "find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum",
    ]);
    let sums = output(&mut find).ok_or_else(|| Failure::Failed("md5sum failed".into()))?;
    stage::put(build, "DEBIAN/md5sums", sums.as_bytes())
}

/// Writes `conffiles`, so that dpkg keeps an admin's changes to the files in /etc.
fn put_conffiles(build: &Build) -> Result<(), Failure> {
    if !build.tree.join("etc").exists() {
        return Ok(());
    }
    let mut find = Command::new("sh");
    find.current_dir(&build.tree)
        .args(["-c", r"find etc -type f -printf '/%p\n' | LC_ALL=C sort"]);
    let mut files = output(&mut find).ok_or_else(|| Failure::Failed("find failed".into()))?;
    if !build.package.is_add_on() {
        files += OBSOLETE;
    }
    stage::put(build, "DEBIAN/conffiles", files.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::{installed_size, libc_version};

    #[test]
    fn versions_are_compared_numerically() {
        assert_eq!(
            libc_version(b"..GLIBC_2.4\0GLIBC_2.34\0GLIBC_2.9\0GLIBC_2.\0GLIBC_PRIVATE"),
            "2.34"
        );
        assert_eq!(libc_version(b""), "2.0");
    }

    #[test]
    fn sizes_are_rounded_up() {
        let folder = std::env::temp_dir().join(format!("hopmesh-xtask-{}", std::process::id()));
        std::fs::create_dir_all(folder.join("a")).unwrap();
        std::fs::write(folder.join("a/b"), [0; 1025]).unwrap();
        let size = installed_size(&folder).unwrap();
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!(size, 4, "the size must be two folders plus two units");
    }
}
