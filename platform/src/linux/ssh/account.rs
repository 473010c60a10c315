//! Classifies an account by its shell, sshd's configuration and its keys.
//!
//! Must never: read an account's files with more rights than it has.

use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;

use anyhow::{Context, Result};
use rustix::fs::OFlags;
use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

use super::server::{options_for, values};
use crate::ssh::{AccountKind, is_system_account};
use crate::subprocess;

/// The programs that run any command. `/etc/shells` does not tell: it often has `git-shell` and
/// `rbash` too.
const SHELLS: [&str; 17] = [
    "ash", "bash", "csh", "dash", "elvish", "fish", "ksh", "ksh93", "mksh", "nu", "oksh", "pwsh",
    "sh", "tcsh", "xonsh", "yash", "zsh",
];
/// The options for an sshd that cannot print its own: the usual files, and perhaps a forced command.
const UNKNOWN_OPTIONS: &str =
    "authorizedkeysfile .ssh/authorized_keys .ssh/authorized_keys2\nforcecommand unknown\n";
/// Bytes that are read of a file with keys: thousands of them.
const KEYS_LENGTH_MAX: u64 = 4 << 20;

/// An entry of the user database.
pub(super) struct Account {
    name: String,
    uid: u32,
    gid: u32,
    pub(super) home: PathBuf,
    shell: PathBuf,
}

/// Examines an account for a login. Needs root.
///
/// # Errors
/// If there is no such account, or this process cannot act as it.
pub fn account_kind(name: &str) -> Result<AccountKind> {
    let account = Account::find(name).context("there is no such account")?;
    // A running sshd keeps working after a mistake in its files, and an admin must get in to repair it.
    let options = options_for(name).unwrap_or_else(|_| UNKNOWN_OPTIONS.to_owned());
    let keys = account.read_keys(&options)?;
    Ok(account.kind(&options, &keys))
}

impl Account {
    /// Looks up a name or an ID, also in a directory service.
    pub(super) fn find(key: &str) -> Option<Self> {
        Self::parse(&subprocess::run("getent", &["passwd", "--", key]).ok()?)
    }

    fn parse(entry: &str) -> Option<Self> {
        let fields = Vec::from_iter(entry.lines().next()?.split(':'));
        let [name, _, uid, gid, _, home, shell] = fields[..] else {
            return None;
        };
        Some(Self {
            name: name.to_owned(),
            uid: uid.parse().ok()?,
            gid: gid.parse().ok()?,
            home: home.into(),
            // passwd(5).
            shell: if shell.is_empty() { "/bin/sh" } else { shell }.into(),
        })
    }

    /// The lines of all its files with keys. Like sshd, this reads them as the account: root may
    /// not read a home on NFS, and must not follow a user's links.
    fn read_keys(&self, options: &str) -> io::Result<String> {
        let patterns = values(options, "authorizedkeysfile").flat_map(str::split_whitespace);
        let paths = Vec::from_iter(patterns.map(|pattern| self.path_of(pattern)));
        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.gid));

        // Linux changes the IDs only for this thread.
        let reader = thread::spawn(move || {
            set_thread_groups(&[])?;
            set_thread_gid(gid)?;
            set_thread_uid(uid)?;
            let texts = paths.iter().filter_map(|path| read_regular_file(path).ok());
            Ok(Vec::from_iter(texts).join("\n"))
        });
        reader.join().expect("the reader does not panic")
    }

    /// Expands the tokens of `AuthorizedKeysFile` (sshd_config(5)).
    fn path_of(&self, pattern: &str) -> PathBuf {
        let expand = |part: &str| {
            part.replace("%u", &self.name)
                .replace("%U", &self.uid.to_string())
                .replace("%h", &self.home.to_string_lossy())
        };
        let parts = Vec::from_iter(pattern.split("%%").map(expand));
        self.home.join(parts.join("%"))
    }

    fn kind(&self, options: &str, keys: &str) -> AccountKind {
        let has_shell = SHELLS.iter().any(|shell| self.shell.ends_with(shell));
        if self.is_for_forced_commands(options, keys) {
            AccountKind::ForcedCommands
        } else if has_shell && values(options, "forcecommand").all(|it| it == "none") {
            AccountKind::Shell
        } else {
            AccountKind::Program
        }
    }

    fn is_for_forced_commands(&self, options: &str, keys: &str) -> bool {
        // Root is no program's account. Cloud images give its keys a command that prints a hint.
        // sshd itself confines root, with `PermitRootLogin forced-commands-only`.
        if self.uid == 0 {
            return false;
        }
        // Gitea and GitLab can keep their keys in a database, which a program of this account reads.
        if values(options, "authorizedkeyscommanduser").any(|it| it == self.name) {
            return true;
        }

        let lines = keys.lines().map(str::trim_start);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let (forced, free): (Vec<_>, Vec<_>) = lines.partition(|line| has_forced_command(line));
        // A person can have a key for backups beside the usual one.
        !forced.is_empty() && (free.is_empty() || is_system_account(self.uid))
    }
}

/// Waits for no pipe, and reads no device.
fn read_regular_file(path: &Path) -> io::Result<String> {
    let flags = (OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    let mut options = OpenOptions::new();
    let file = options.read(true).custom_flags(flags).open(path)?;

    let mut bytes = vec![];
    if file.metadata()?.is_file() {
        file.take(KEYS_LENGTH_MAX).read_to_end(&mut bytes)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Whether a line of `authorized_keys` has the option `command`. The options end at the first
/// space outside of quotes (sshd(8)).
fn has_forced_command(line: &str) -> bool {
    let line = line.replace("\\\"", "");
    let unquoted = String::from_iter(line.split('"').step_by(2)).to_ascii_lowercase();
    let options = unquoted.split([' ', '\t']).next().unwrap_or_default();
    options.split(',').any(|option| option == "command=")
}

#[cfg(test)]
mod tests {
    use super::AccountKind::{ForcedCommands, Program, Shell};
    use super::*;

    const FREE: &str = "ssh-ed25519 AAAA command=\"x\"\n";
    const FORCED: &str = "# gitea\n\nfrom=\"a, \\\"b\",Command=\"serv key-1\" ssh-ed25519 AAAA\n";

    fn account(uid: u32, shell: &str) -> Account {
        Account::parse(&format!("git:x:{uid}:9::/home/git:{shell}\n")).unwrap()
    }

    #[test]
    fn only_a_program_that_runs_any_command_is_a_shell() {
        for (shell, options, kind) in [
            ("/bin/bash", "forcecommand none", Shell),
            ("", "", Shell),
            ("/bin/bash", "forcecommand internal-sftp", Program),
            ("/bin/bash", UNKNOWN_OPTIONS, Program),
            ("/usr/bin/git-shell", "", Program),
            ("/bin/rbash", "", Program),
            ("/usr/sbin/nologin", "", Program),
        ] {
            assert_eq!(account(1000, shell).kind(options, FREE), kind, "{shell}");
        }
    }

    #[test]
    fn forced_commands_reserve_an_account_unless_a_person_also_has_a_free_key() {
        let both = format!("{FREE}{FORCED}");
        let quoted = "environment=\"A=,command=\" ssh-ed25519 AAAA";
        for (uid, options, keys, kind) in [
            (1000, "", FORCED, ForcedCommands),
            (999, "", &both, ForcedCommands),
            (999, "authorizedkeyscommanduser git", "", ForcedCommands),
            (999, "authorizedkeyscommanduser nobody", "", Shell),
            (999, "", quoted, Shell),
            (1000, "", &both, Shell),
            (0, "", FORCED, Shell),
        ] {
            let found = account(uid, "/bin/sh").kind(options, keys);
            assert_eq!(found, kind, "{uid} {options} {keys}");
        }
    }

    #[test]
    fn the_paths_of_keys_have_tokens() {
        for (pattern, path) in [
            (".ssh/keys", "/home/git/.ssh/keys"),
            ("%h/%%u", "/home/git/%u"),
            ("/etc/keys/%u.%U", "/etc/keys/git.7"),
        ] {
            assert_eq!(account(7, "").path_of(pattern), Path::new(path));
        }
    }
}
