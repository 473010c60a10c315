//! Makes sshd trust the node's certificates, with two files of our own.
//!
//! Must never: change another file, or leave a configuration that sshd rejects.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, anyhow, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::advice::USE_PRIVILEGES;
use crate::linux::systemd::check_binary;
use crate::lock::EditLock;
use crate::process::{effective_uid, is_executable};
use crate::ssh::{Server, plain_word};
use crate::{durable, subprocess};

const PROGRAMS: [&str; 3] = ["/usr/sbin/sshd", "/usr/bin/sshd", "/sbin/sshd"];
const MAIN_FILE: &str = "/etc/ssh/sshd_config";
const FOLDER: &str = "/etc/ssh/sshd_config.d";
/// It comes first: OpenSSH 8.7 to 9.3 ignore our command after an `AuthorizedKeysCommand`.
const OUR_FILE: &str = "/etc/ssh/sshd_config.d/00-hopmesh.conf";
/// The key that sshd trusts. The daemon reads it too, and finds the rest of [`Server`] in its
/// comments.
const AUTHORITY_FILE: &str = "/etc/ssh/hopmesh_authority.pub";
/// sshd checks its configuration only if this exists. Debian creates it while sshd runs.
const RUNTIME_FOLDER: &str = "/run/sshd";

const MARK: &str = "# Written by `hopmesh ssh enable`; `hopmesh ssh disable` removes it.";
/// For sshd: the account, its ID, and the certificate.
const TOKENS: &str = "%u %U %k";
const NETWORK: &str = "# network: ";
const HOST_KEY: &str = "# host key: ";
/// sshd has only one of each. Ours would replace another one, or change its meaning.
const EXCLUSIVE: [&str; 3] = [
    "trustedusercakeys",
    "authorizedprincipalscommand",
    "authorizedprincipalsfile",
];
/// The host keys that fit into a datagram, best first.
const HOST_KEY_TYPES: [&str; 2] = ["ssh-ed25519 ", "ecdsa-sha2-"];

/// What [`enable`] has set up, if anything.
#[must_use]
pub fn server() -> Option<Server> {
    let text = fs::read_to_string(AUTHORITY_FILE).ok()?;
    let value = |label| text.lines().find_map(|line| line.strip_prefix(label));
    Some(Server {
        network: value(NETWORK)?.to_owned(),
        authority: text.lines().last()?.to_owned(),
        host_key: value(HOST_KEY)?.into(),
    })
}

/// Makes sshd trust `authority`, and ask this program about each of its certificates. The program
/// gets `arguments`, and then the account, its ID and the certificate in base64. Returns whether
/// that has changed a file.
///
/// # Errors
/// A sentence with a solution. sshd is then as it was.
pub fn enable(network: &str, authority: &str, arguments: &[String]) -> Result<bool> {
    let _lock = lock()?;
    let before = effective_options()?;
    require_no_rival(network, &before)?;

    let host_key = host_key(&before)?;
    let host_key = plain_word(&host_key.to_string_lossy())?.to_owned();
    let authority = format!("{MARK}\n{NETWORK}{network}\n{HOST_KEY}{host_key}\n{authority}\n");
    let files = [(AUTHORITY_FILE, authority), (OUR_FILE, options(arguments)?)];

    let earlier = [AUTHORITY_FILE, OUR_FILE].map(|path| (path, fs::read_to_string(path).ok()));
    if let Err(error) = install(&files) {
        for (path, text) in earlier {
            let _first_error_matters = match text {
                Some(text) => durable::install(Path::new(path), &text),
                None => fs::remove_file(path),
            };
        }
        return Err(error);
    }
    reload(&before)?;
    let mut pairs = files.iter().zip(&earlier);
    Ok(pairs.any(|((_, text), (_, earlier))| earlier.as_ref() != Some(text)))
}

/// Undoes [`enable`]. Returns whether there was anything to undo. Open sessions stay.
///
/// # Errors
/// A sentence with a solution.
pub fn disable() -> Result<bool> {
    let ours = [OUR_FILE, AUTHORITY_FILE].into_iter().filter(is_ours);
    let ours: Vec<&str> = ours.collect();
    if ours.is_empty() {
        return Ok(false);
    }

    let _lock = lock()?;
    for path in ours {
        fs::remove_file(path).with_context(|| format!("cannot remove {path}"))?;
    }
    // An sshd whose configuration is broken would exit. Without the key, it already accepts none of
    // our certificates.
    if let Ok(options) = effective_options() {
        reload(&options)?;
    }
    Ok(true)
}

fn lock() -> Result<EditLock> {
    ensure!(
        effective_uid() == 0,
        "only root may configure sshd: {USE_PRIVILEGES}"
    );
    ensure!(
        Path::new(MAIN_FILE).exists() || server().is_some(),
        no_sshd()
    );
    EditLock::acquire(Path::new(AUTHORITY_FILE)).context("cannot write to /etc/ssh")
}

fn no_sshd() -> anyhow::Error {
    anyhow!("this machine has no SSH server: install the package openssh-server")
}

fn is_ours(path: &&str) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text.starts_with(MARK))
}

fn options(arguments: &[String]) -> Result<String> {
    let binary = env::current_exe()?;
    check_binary(&binary)?;

    // sshd requires a slash as the first character, so this word cannot have quotes.
    let mut command = plain_word(&binary.to_string_lossy())?.to_owned();
    for argument in arguments {
        command += &format!(" \"{}\"", plain_word(argument)?);
    }
    Ok(format!(
        "{MARK}\n\
         TrustedUserCAKeys {AUTHORITY_FILE}\n\
         AuthorizedPrincipalsCommand {command} {TOKENS}\n\
         AuthorizedPrincipalsCommandUser root\n"
    ))
}

fn install(files: &[(&str, String)]) -> Result<()> {
    let not_included = || {
        anyhow!(
            "sshd does not read {FOLDER}: create it, and begin {MAIN_FILE} with `Include {FOLDER}/*.conf`"
        )
    };
    ensure!(Path::new(FOLDER).is_dir(), not_included());
    for (path, text) in files {
        durable::install(Path::new(path), text).with_context(|| format!("cannot write {path}"))?;
    }

    let options = effective_options()?;
    let is_applied = values(&options, "trustedusercakeys").eq([AUTHORITY_FILE]);
    ensure!(is_applied, not_included());

    // Without the command, sshd would trust the key alone.
    let mut commands = values(&options, "authorizedprincipalscommand");
    ensure!(
        commands.any(|command| command.ends_with(TOKENS)),
        "this sshd ignores {OUR_FILE} after an `AuthorizedKeysCommand`: move that line to a place \
         that sshd reads later"
    );
    Ok(())
}

/// Fails if our options would take the place of others, also in a `Match` block.
fn require_no_rival(network: &str, options: &str) -> Result<()> {
    if let Some(other) = server().map(|it| it.network).filter(|it| it != network) {
        bail!("sshd already follows the network {other}: run `hopmesh ssh disable` first");
    }
    for path in [OUR_FILE, AUTHORITY_FILE] {
        let is_foreign = Path::new(path).exists() && !is_ours(&path);
        ensure!(!is_foreign, "{path} is not Hopmesh's: move it away");
    }

    let in_folder = fs::read_dir(FOLDER).into_iter().flatten().flatten();
    let included = in_folder.map(|entry| entry.path());
    let included = included.filter(|it| it.extension() == Some("conf".as_ref()) && it != OUR_FILE);
    for path in included.chain([MAIN_FILE.into()]) {
        let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
        if let Some(line) = text.lines().find(|line| is_exclusive(line)) {
            return Err(rival(line.trim(), &path.to_string_lossy()));
        }
    }

    let is_set = |line: &&str| is_exclusive(line) && !line.ends_with(" none");
    match options.lines().find(is_set) {
        Some(line) if !is_ours(&OUR_FILE) => Err(rival(line, "its configuration")),
        Some(_) | None => Ok(()),
    }
}

fn is_exclusive(line: &str) -> bool {
    let words = line.split([' ', '\t', '=']);
    let mut words = words.filter(|word| !word.is_empty());
    let keyword = words.next().unwrap_or_default().to_ascii_lowercase();
    EXCLUSIVE.contains(&keyword.as_str())
}

fn rival(line: &str, place: &str) -> anyhow::Error {
    anyhow!(
        "sshd has `{line}` in {place}, and cannot check certificates in two ways: remove that \
         line, or keep using those certificates"
    )
}

/// The output of `sshd -T`: one option on each line, with its keyword in lower case.
fn effective_options() -> Result<String> {
    print_options(&["-T"])
}

/// Like [`effective_options`], with the `Match` blocks for an account and its groups.
pub(super) fn options_for(account: &str) -> Result<String> {
    print_options(&["-T", "-C", &format!("user={account}")])
}

fn print_options(arguments: &[&str]) -> Result<String> {
    let program = PROGRAMS.iter().find(|it| is_executable(Path::new(it)));
    let program = program.ok_or_else(no_sshd)?;
    let _sshd_reports_it = durable::create_public_directory(Path::new(RUNTIME_FOLDER));
    let printed = subprocess::run(program, arguments)
        .map_err(|error| anyhow!("{error}; correct sshd's configuration, and try again"))?;

    // OpenSSH 10.5 prints capitals.
    let lines = printed.lines().filter_map(|line| line.split_once(' '));
    let lines = lines.map(|(keyword, value)| format!("{} {value}\n", keyword.to_ascii_lowercase()));
    Ok(lines.collect())
}

pub(super) fn values<'a>(options: &'a str, keyword: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = options.lines();
    lines.filter_map(move |line| line.strip_prefix(keyword)?.strip_prefix(' '))
}

/// The file with the best public host key that the daemon can read.
fn host_key(options: &str) -> Result<PathBuf> {
    let has_type = |path: &PathBuf, kind: &str| {
        let is_public = path
            .metadata()
            .is_ok_and(|it| crate::file::mode(path, &it) & 0o004 != 0);
        is_public && fs::read_to_string(path).is_ok_and(|text| text.starts_with(kind))
    };
    let paths = || values(options, "hostkey").map(|it| PathBuf::from(format!("{it}.pub")));

    let mut kinds = HOST_KEY_TYPES.iter();
    let best = kinds.find_map(|kind| paths().find(|path| has_type(path, kind)));
    best.context(
        "sshd has no Ed25519 or ECDSA host key with a .pub file that all may read: run \
         `ssh-keygen -A`, or `chmod o+r` on that file",
    )
}

/// Makes a running sshd read its configuration again. It keeps its sessions.
fn reload(options: &str) -> Result<()> {
    let Some(pid) = values(options, "pidfile").find_map(running_sshd) else {
        return Ok(());
    };
    match kill_process(pid, Signal::HUP).map_err(std::io::Error::from) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            bail!("cannot reload sshd ({error}): restart it yourself")
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn running_sshd(pid_file: &str) -> Option<Pid> {
    let number = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let name = fs::read_to_string(format!("/proc/{number}/comm")).ok()?;
    Pid::from_raw(number).filter(|_| name.trim() == "sshd")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rival_option_is_found_in_every_spelling() {
        for line in [
            "TrustedUserCAKeys /etc/ssh/ca.pub",
            "\t authorizedprincipalsfile=/etc/ssh/%u",
            "AUTHORIZEDPRINCIPALSCOMMAND\t/bin/true",
        ] {
            assert!(is_exclusive(line), "{line}");
        }
        for line in [
            "#AuthorizedPrincipalsFile none",
            "AuthorizedKeysCommand /usr/bin/sss_ssh_authorizedkeys",
            "",
        ] {
            assert!(!is_exclusive(line), "{line}");
        }
    }
}
