//! The directories of a node that an ordinary user runs.
//!
//! | | state | configuration |
//! |---|---|---|
//! | Linux, macOS | `$XDG_STATE_HOME/hopmesh`, by default below `~/.local/state` | `$XDG_CONFIG_HOME/hopmesh`, by default below `~/.config` |
//! | a user without a home | `/var/tmp/hopmesh-UID` | the same |
//! | Windows | `%LOCALAPPDATA%\hopmesh` | the same |
//!
//! The control socket is in the state directory. `XDG_RUNTIME_DIR` would hide it from cron, and
//! delete it at logout.

use std::path::{Path, PathBuf};
use std::{env, io};

use crate::advice::STATE_VARIABLE;
use crate::paths::Paths;
use crate::process::effective_uid;
use crate::{durable, file};

/// The file that a state directory contains while the user is a member.
const MEMBERSHIP_NAME: &str = "network.state";

/// The directories of the user who runs this process. They need not exist.
#[derive(Debug, Clone)]
pub struct UserDirs {
    state_root: PathBuf,
    config_root: PathBuf,
}

impl UserDirs {
    /// Returns `None` for root, whose nodes belong to the machine.
    #[must_use]
    pub fn find() -> Option<Self> {
        let uid = Some(effective_uid()).filter(|uid| *uid != 0)?;
        let named = |variable| {
            env::var_os(variable)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };

        if cfg!(windows) {
            let root = named("LOCALAPPDATA")?.join("hopmesh");
            return Some(Self {
                config_root: root.clone(),
                state_root: root,
            });
        }

        // After `su`, the variables may still name the directories of another user.
        let home = env::home_dir().filter(|home| home.is_absolute() && is_own(home));
        let at_home = |folder| Some(home.as_ref()?.join(folder));
        let state = named("XDG_STATE_HOME")
            .filter(|path| is_own(path))
            .or_else(|| at_home(".local/state"));
        let state_root = state.map_or_else(
            || format!("/var/tmp/hopmesh-{uid}").into(),
            |it| it.join("hopmesh"),
        );

        let config = named("XDG_CONFIG_HOME").or_else(|| at_home(".config"));
        Some(Self {
            config_root: config.map_or_else(|| state_root.clone(), |it| it.join("hopmesh")),
            state_root,
        })
    }

    /// Creates the directory of all state directories.
    ///
    /// # Errors
    /// If that fails, or another user has taken its place. The text says what to do.
    pub fn create(&self) -> io::Result<()> {
        let problem = match durable::create_directory(&self.state_root, 0o700) {
            Ok(()) if self.is_trusted() => return Ok(()),
            Ok(()) => "it belongs to another user".to_owned(),
            Err(error) => error.to_string(),
        };
        let path = self.state_root.display();
        Err(io::Error::other(format!(
            "cannot keep the state in {path} ({problem}): set {STATE_VARIABLE} to a directory of \
             your own"
        )))
    }

    /// The sorted names of the networks that the user is in, whether or not their nodes run.
    #[must_use]
    pub fn networks(&self) -> Vec<String> {
        let Ok(entries) = self.state_root.read_dir() else {
            return vec![];
        };
        if !self.is_trusted() {
            return vec![];
        }

        let members = entries
            .flatten()
            .filter(|entry| entry.path().join(MEMBERSHIP_NAME).exists());
        let names = members.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<String> = names
            .filter(|name| name.parse::<wire::Name>().is_ok())
            .collect();
        names.sort();
        names
    }

    /// The paths of a network. Use them only after [`UserDirs::create`], or for one of
    /// [`UserDirs::networks`].
    #[must_use]
    pub fn paths(&self, network: &str) -> Paths {
        let config = self.config_root.join(format!("{network}.toml"));
        Paths {
            config,
            ..Paths::new(Some(network), Some(&self.state_root.join(network)))
        }
    }

    /// The configuration file of a network, unless another user may have written it.
    #[must_use]
    pub fn config(&self, network: &str) -> Option<PathBuf> {
        (self.config_root != self.state_root || self.is_trusted())
            .then(|| self.paths(network).config)
    }

    /// Any user can create a directory or a link in `/var/tmp`.
    fn is_trusted(&self) -> bool {
        self.state_root.exists() && is_own(&self.state_root)
    }
}

/// Whether this user owns `path` or, if it does not exist, its nearest parent. A link counts if it
/// is the user's or root's.
#[must_use]
pub fn is_own(path: &Path) -> bool {
    // Only administrators keep state in the machine's folder, whoever has created it.
    if cfg!(windows) && path.starts_with(crate::family::folders::state_root()) {
        return false;
    }
    let uid = effective_uid();
    let mut existing = path
        .ancestors()
        .filter_map(|path| Some((path, path.symlink_metadata().ok()?)));
    let Some((path, link)) = existing.next() else {
        return false;
    };
    [0, uid].contains(&file::owner(path, &link))
        && path
            .metadata()
            .is_ok_and(|target| file::owner(path, &target) == uid)
}
