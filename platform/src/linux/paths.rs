//! The paths of a network's files on this machine. The command line and the daemon both use them, so that they agree.

use std::io;
use std::io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
use std::path::{Path, PathBuf};

use super::socket::Socket;
use super::spare;

/// The network that a command uses if none is named.
pub const DEFAULT_NETWORK: &str = "home";
/// Contains one state directory per network.
const STATE_ROOT: &str = "/var/lib/hopmesh";
/// Contains one control socket per network. Emptied at boot.
pub(crate) const RUN_ROOT: &str = "/run/hopmesh";
/// Contains one configuration file per network.
const CONFIG_ROOT: &str = "/etc/hopmesh";
/// The folders with the permissions of programs: the administrator's, and the one of packages. A file in the first
/// replaces the file with the same name in the second.
pub const CALLER_FOLDERS: [&str; 2] = ["/etc/hopmesh/callers", "/usr/lib/hopmesh/callers"];
/// Name of the control socket inside a state directory that was given explicitly.
const SOCKET_NAME: &str = "control.sock";

/// The paths of one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    /// Keys and other state of the daemon; mode 0700.
    pub state_dir: PathBuf,
    /// The daemon's control socket.
    pub socket: PathBuf,
    /// The configuration file that is read if none is given. It need not exist.
    pub config: PathBuf,
}

impl Paths {
    /// The paths of `network` (`None`: [`DEFAULT_NETWORK`]), which must be a valid name. An explicit `state_dir` also
    /// contains the control socket, so that a test or a second network of the same name needs only a directory.
    /// If [`Paths::bind`] had to put the socket elsewhere, this finds it there.
    #[must_use]
    pub fn new(network: Option<&str>, state_dir: Option<&Path>) -> Self {
        let network = network.unwrap_or(DEFAULT_NETWORK);
        let config = Path::new(CONFIG_ROOT).join(format!("{network}.toml"));
        match state_dir {
            Some(directory) => {
                let moved = spare::find(directory).map(|spare| spare.join(SOCKET_NAME));
                let socket =
                    moved.filter(|moved| moved.exists()).unwrap_or_else(|| directory.join(SOCKET_NAME));
                Self { state_dir: directory.to_owned(), socket, config }
            }
            None => Self {
                state_dir: Path::new(STATE_ROOT).join(network),
                socket: Path::new(RUN_ROOT).join(format!("{network}.sock")),
                config,
            },
        }
    }

    /// Creates the control socket. If it belongs in the state directory, whose disk is full or read-only, it moves to
    /// the [`spare`] directory.
    ///
    /// # Errors
    /// Like [`Socket::bind`].
    pub fn bind(&mut self) -> io::Result<Socket> {
        let bound = Socket::bind(&self.socket);
        if let Err(error) = &bound
            && matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem)
            && self.socket.starts_with(&self.state_dir)
            && let Ok(spare) = spare::create(&self.state_dir)
        {
            self.socket = spare.join(SOCKET_NAME);
            return Socket::bind(&self.socket);
        }
        bound
    }

    /// The control socket of `hopmesh-PROGRAM` for a network, or for an explicit `state_dir`.
    #[must_use]
    pub fn socket_of(program: &str, network: &str, state_dir: Option<&Path>) -> PathBuf {
        match state_dir {
            Some(directory) => directory.join(format!("{program}.sock")),
            None => format!("/run/hopmesh-{program}/{network}.sock").into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_follows_a_named_state_directory() {
        let paths = Paths::new(None, None);
        assert_eq!(paths.state_dir, Path::new("/var/lib/hopmesh/home"));
        assert_eq!(paths.socket, Path::new("/run/hopmesh/home.sock"));
        assert_eq!(paths.config, Path::new("/etc/hopmesh/home.toml"));
        let paths = Paths::new(Some("lab"), None);
        assert_eq!(paths.state_dir, Path::new("/var/lib/hopmesh/lab"));
        assert_eq!(paths.socket, Path::new("/run/hopmesh/lab.sock"));
        let paths = Paths::new(Some("lab"), Some(Path::new("/tmp/x")));
        assert_eq!(paths.state_dir, Path::new("/tmp/x"));
        assert_eq!(paths.socket, Path::new("/tmp/x/control.sock"));
        assert_eq!(paths.config, Path::new("/etc/hopmesh/lab.toml"));
    }
}
