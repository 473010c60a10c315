//! `cargo xtask dist`: builds all files of a release in `target/dist`. `cargo xtask sign` is its
//! last step alone.
//!
//! 1. Checks the key and installs the tools, because the build takes hours.
//! 2. Builds each part, even if another one fails.
//! 3. If all have succeeded, adds the bill of materials, the checksums, the apt repository and the
//!    signatures.

mod architecture;
mod image;
mod licences;
mod parts;
mod rpm;
mod sbom;
mod sign;

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::privilege::Privilege;
use crate::process::{Failure, announce, command_line, output, target_directory, unusable};
use crate::setup::{packages, tools};
pub(crate) use architecture::Architecture;
pub(crate) use licences::FILE as LIBRARY_LICENCES;
pub(crate) use parts::WINDOWS;
use parts::{Part, Release};
use sign::Key;

/// The arguments of both commands.
#[derive(Default)]
struct Arguments<'a> {
    key: Option<&'a str>,
    passphrase_file: Option<&'a str>,
    profile: Option<&'a str>,
    names: Vec<&'a str>,
}

/// Replaces `target/dist` with the named parts of a release, or with all.
///
/// # Errors
/// If the key cannot sign, a tool cannot be installed, or a build fails.
pub(crate) fn build(arguments: &[String]) -> Result<(), Failure> {
    let usage = || {
        let names = Part::all().map(Part::name).collect::<Vec<_>>().join("] [");
        Failure::Usage(format!(
            "use `dist [--key FILE [--passphrase-file FILE]] [--profile PROFILE] [{names}]`"
        ))
    };
    let Arguments {
        key,
        passphrase_file,
        profile,
        names,
    } = Arguments::parse(arguments).ok_or_else(usage)?;
    let parts: Vec<_> = Part::all()
        .filter(|part| names.is_empty() || names.contains(&part.name()))
        .collect();
    if parts.len() < names.len() {
        return Err(usage());
    }
    let target = target_directory()?;
    let dist = target.join("dist");
    let key = key
        .map(|file| Key::new(file, passphrase_file, &dist))
        .transpose()?;
    key.iter().try_for_each(Key::check)?;
    if output(Command::new("python3").args(["-c", "import ensurepip"])).is_none() {
        packages::install(
            Privilege::find("installing Python")?,
            &["ca-certificates", "python3-venv"],
        )?;
    }
    parts.iter().try_for_each(|part| part.install_tools())?;

    let mut release = Release::new(&target, &dist, profile.unwrap_or("release"))?;
    let mut failures = vec![];
    for part in parts {
        announce(&format!("building for {}", part.name()));
        if let Err(failure) = release.add(part) {
            eprintln!("{failure}");
            failures.push(part.name());
        }
    }
    if !failures.is_empty() {
        return Err(Failure::Failed(format!(
            "cannot build for {}",
            failures.join(", ")
        )));
    }
    release.finish()?;
    key.as_ref()
        .map_or_else(|| sign::write_checksums(&dist), |key| key.sign(&dist))?;
    announce(&format!(
        "the {} release is in {}",
        if key.is_some() { "signed" } else { "unsigned" },
        dist.display()
    ));
    Ok(())
}

/// Signs a finished release, so that the machine that builds it does not need the key.
///
/// # Errors
/// If the key cannot sign.
pub(crate) fn sign(arguments: &[String]) -> Result<(), Failure> {
    if let Some(Arguments {
        key: Some(file),
        passphrase_file,
        profile: None,
        names,
    }) = Arguments::parse(arguments)
        && let [folder] = names[..]
    {
        let folder = Path::new(folder);
        return Key::new(file, passphrase_file, folder)?.sign(folder);
    }
    Err(Failure::Usage(
        "use `sign --key FILE [--passphrase-file FILE] FOLDER`".into(),
    ))
}

impl<'a> Arguments<'a> {
    fn parse(arguments: &'a [String]) -> Option<Self> {
        let mut parsed = Self::default();
        let mut words = arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            match word {
                "--key" => parsed.key = Some(words.next()?),
                "--passphrase-file" => parsed.passphrase_file = Some(words.next()?),
                "--profile" => parsed.profile = Some(words.next()?),
                _ => parsed.names.push(word),
            }
        }
        (parsed.key.is_some() || parsed.passphrase_file.is_none()).then_some(parsed)
    }
}

/// Installs the missing programs, each of which is given with its Debian package.
fn install(programs: &[(&str, &str)]) -> Result<(), Failure> {
    let missing = programs
        .iter()
        .filter(|(program, _)| !tools::is_installed(program));
    let missing: Vec<_> = missing.map(|(_, package)| *package).collect();
    if missing.is_empty() {
        return Ok(());
    }
    packages::install(
        Privilege::find(&format!("installing {}", missing.join(", ")))?,
        &missing,
    )
}

/// Creates a command that writes a reproducible archive, whose files have the time `unix_s`.
fn tar(file: &Path, unix_s: &str) -> Command {
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
    ]);
    tar.arg(format!("--mtime=@{unix_s}"))
        .arg("--file")
        .arg(file);
    tar
}

/// Creates a folder, or removes its content.
fn empty(folder: &Path) -> Result<(), Failure> {
    let removed = if folder.exists() {
        fs::remove_dir_all(folder)
    } else {
        Ok(())
    };
    removed
        .and_then(|()| fs::create_dir_all(folder))
        .map_err(|error| unusable(folder, &error))
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    fs::write(path, text).map_err(|error| unusable(path, &error))
}

fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| unusable(path, &error))
}

fn printed(command: &mut Command) -> Result<String, Failure> {
    output(command).ok_or_else(|| Failure::Failed(format!("`{}` failed", command_line(command))))
}
