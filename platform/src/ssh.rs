//! The system's OpenSSH: the configuration of ssh and of sshd, and the sessions that sshd runs.
//!
//! Only Linux can be a server. The functions in `linux/ssh/` are the specification.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

pub use crate::extras::ssh::{
    Session, Sessions, account_kind, configure_client, disable, enable, home, server,
};
use crate::host::Zone;

/// Matches every host and account without a quote or a backslash, which must not reach the shell.
///
/// The order matters. Ruby's Net::SSH ignores `exec`, so it would apply our options to any host. It
/// reads a leading `!` as the negation of the whole list, and so matches none.
const PLAIN: &str = r"!*'*,!*\*,*";
/// The first ID that distributions give to a person (`UID_MIN` in login.defs(5)).
const FIRST_PERSON: u32 = 1000;
/// The IDs of `nobody`, and of systemd's dynamic users and other reserved ones below it.
const RESERVED: std::ops::RangeInclusive<u32> = 60_578..=65_535;

/// What [`enable`] has set up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// The network whose node decides about logins.
    pub network: String,
    /// The key that sshd trusts, as one line of OpenSSH.
    pub authority: String,
    /// The file with a public key of sshd.
    pub host_key: PathBuf,
}

/// The purpose of an account on a server, which limits a login by identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountKind {
    /// It has a shell, with which its user could forward connections anyway.
    Shell,
    /// sshd runs one program for every login: a shell such as `git-shell`, or a `ForceCommand`.
    Program,
    /// Its keys have forced commands, as with Gitea or borg. A certificate would bypass them.
    ForcedCommands,
}

/// Whether an account belongs to the system, and not to a person.
#[must_use]
pub fn is_system_account(uid: u32) -> bool {
    uid < FIRST_PERSON || RESERVED.contains(&uid)
}

/// Whether the user's or the system's own files have a key for a host.
#[must_use]
pub fn is_known_host(host: &str, home: &Path) -> bool {
    let files = [
        home.join(".ssh/known_hosts"),
        home.join(".ssh/known_hosts2"),
        "/etc/ssh/ssh_known_hosts".into(),
        "/etc/ssh/ssh_known_hosts2".into(),
    ];
    let mut existing = files.iter().filter(|file| file.exists());
    existing.any(|file| may_have_key(file, host))
}

/// Asks `ssh-keygen`, because the names in the file may be hashed, or patterns.
fn may_have_key(file: &Path, host: &str) -> bool {
    let mut command = Command::new("ssh-keygen");
    let Ok(found) = command.args(["-F", host, "-f"]).arg(file).output() else {
        return true;
    };
    let is_key = |line: &str| !line.starts_with('#') && !line.starts_with("@revoked");
    match found.status.code() {
        Some(0) => String::from_utf8_lossy(&found.stdout).lines().any(is_key),
        Some(1) => false,
        _ => true,
    }
}

/// The lines that make ssh call the command at `binary` for short names, addresses, and names below
/// `suffix`.
///
/// # Errors
/// If OpenSSH or a shell could misread the path.
pub fn client_configuration(binary: &Path, suffix: &Zone) -> Result<String> {
    let binary = binary.to_string_lossy();
    let binary = plain_word(&binary)?;

    // Any other name with a dot. An IPv4 address ends with a digit.
    let addresses = (0..=9).map(|digit| format!("!*.*{digit}"));
    let addresses = addresses.collect::<Vec<_>>().join(",");
    let foreign = format!("*.*,!*.{suffix},{addresses}");

    let prepare = format!("test -x '{binary}' && '{binary}' ssh prepare -- '%r' '%h'");
    Ok(format!(
        r#"# SSH by identity. For a machine that has run `hopmesh ssh enable`, the command fetches a
# certificate and the host key. Otherwise it fails, and nothing changes.
Match host "{PLAIN}" !host "{foreign}" user "{PLAIN}" exec "{prepare}"
    CertificateFile ~/.ssh/hopmesh/%r@%h
    UserKnownHostsFile ~/.ssh/known_hosts ~/.ssh/known_hosts2 ~/.ssh/hopmesh/known_hosts
Match all
"#
    ))
}

/// Fails unless a text is safe between quotes in the configuration of OpenSSH.
pub(crate) fn plain_word(text: &str) -> Result<&str> {
    let is_special = |it: char| it.is_control() || "'\"\\%$".contains(it);
    ensure!(
        !text.contains(is_special),
        "OpenSSH cannot use {text:?}: choose a path without quotes, backslashes, % and $"
    );
    Ok(text)
}
