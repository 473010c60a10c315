//! The paths of a network's files on this machine. The command line and the daemon both use them,
//! so that they agree.

use std::collections::BTreeSet;
use std::io;
use std::io::ErrorKind::{
    InvalidInput, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull,
};
use std::path::{Path, PathBuf};

use crate::family::folders::{config_root, run_root, state_root};
use crate::socket::Socket;
use crate::{durable, spare};

/// The name of a new network, and the network that commands use on a machine in several.
pub const DEFAULT_NETWORK: &str = "home";
/// The folders with the permissions of programs: the administrator's, and the one of packages. A
/// file in the first replaces the file with the same name in the second. Windows has none.
pub const CALLER_FOLDERS: &[&str] = crate::family::folders::CALLER_FOLDERS;
/// Name of the control socket inside a state directory that was given explicitly.
const SOCKET_NAME: &str = "control.sock";
/// The file that a state directory contains while the machine is a member. The systemd unit tests
/// it too.
const MEMBERSHIP_NAME: &str = "network.state";

/// The sorted names of the networks that this machine is in, whether or not their nodes run.
#[must_use]
pub fn networks() -> Vec<String> {
    networks_in(&state_root(), &run_root())
}

/// The networks that have a state directory into which this user may not look. [`networks`] omits
/// the stopped ones while another runs.
#[must_use]
pub fn unreadable_networks() -> Vec<String> {
    let root = state_root();
    let is_unreadable = |name: &String| membership_error(&root, name) == Some(PermissionDenied);
    let valid = file_names(&root).filter(|name| is_network_name(name));
    valid.filter(is_unreadable).collect()
}

/// Whether it is certain that a state directory holds no membership.
#[must_use]
pub fn lacks_membership(state_dir: &Path) -> bool {
    matches!(state_dir.join(MEMBERSHIP_NAME).try_exists(), Ok(false))
}

/// The network that a command uses if none is named, on a machine in these networks.
#[must_use]
pub fn default_network(networks: &[String]) -> &str {
    match networks {
        [only] => only,
        _ => DEFAULT_NETWORK,
    }
}

/// Creates the directory of all state directories so that every user can list it, as the package
/// does.
pub fn create_state_root() {
    // If the node needs the directory, it reports the error itself.
    let _reported_later = durable::create_public_directory(&state_root());
}

fn networks_in(state_root: &Path, run_root: &Path) -> Vec<String> {
    let running: BTreeSet<String> = file_names(run_root)
        .filter_map(|name| Some(name.strip_suffix(".sock")?.to_owned()))
        .collect();

    // Earlier versions created `state_root` so that only root can list it.
    let mut all = running.clone();
    all.extend(file_names(state_root));
    all.into_iter()
        .filter(|name| is_network_name(name))
        .filter(|name| is_member(name, membership_error(state_root, name), &running))
        .collect()
}

/// The names in a folder; none if it cannot be listed.
fn file_names(folder: &Path) -> impl Iterator<Item = String> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

fn is_network_name(name: &str) -> bool {
    name.parse::<wire::Name>().is_ok()
}

/// The error from looking for the membership in a network; `None` if it exists.
fn membership_error(state_root: &Path, network: &str) -> Option<io::ErrorKind> {
    let found = state_root.join(network).join(MEMBERSHIP_NAME).metadata();
    found.err().map(|error| error.kind())
}

/// Whether this machine is in a network, given the `error` from looking for its membership. Other
/// users cannot look into a state directory, which may be left from a failed `join`. For them, only
/// networks with a running node count, unless none runs.
fn is_member(network: &str, error: Option<io::ErrorKind>, running: &BTreeSet<String>) -> bool {
    error.is_none_or(|error| {
        error == PermissionDenied && (running.is_empty() || running.contains(network))
    })
}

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
    /// The paths of `network` (`None`: [`DEFAULT_NETWORK`]), which must be a valid name. An
    /// explicit `state_dir` also contains the control socket, so that a test or a second network of
    /// the same name needs only a directory. If [`Paths::bind`] had to put the socket elsewhere,
    /// this finds it there.
    #[must_use]
    pub fn new(network: Option<&str>, state_dir: Option<&Path>) -> Self {
        let network = network.unwrap_or(DEFAULT_NETWORK);
        let config = config_root().join(format!("{network}.toml"));
        match state_dir {
            Some(directory) => {
                let moved = spare::find(directory).map(|spare| spare.join(SOCKET_NAME));
                let socket = moved
                    .filter(|moved| moved.exists())
                    .unwrap_or_else(|| directory.join(SOCKET_NAME));
                Self {
                    state_dir: directory.to_owned(),
                    socket,
                    config,
                }
            }
            None => Self {
                state_dir: state_root().join(network),
                socket: run_root().join(format!("{network}.sock")),
                config,
            },
        }
    }

    /// Creates the control socket. If it belongs in the state directory, whose disk is full or
    /// read-only or whose path is too long for a socket, it moves to the [`spare`] directory.
    ///
    /// # Errors
    /// Like [`Socket::bind`].
    pub fn bind(&mut self) -> io::Result<Socket> {
        let bound = Socket::bind(&self.socket);
        if let Err(error) = &bound
            && matches!(
                error.kind(),
                StorageFull | QuotaExceeded | ReadOnlyFilesystem | InvalidInput
            )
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
    fn only_directories_with_a_membership_are_networks() {
        let root = tempfile::tempdir().unwrap();
        let create = |network: &str, file: &str| {
            std::fs::create_dir(root.path().join(network)).unwrap();
            std::fs::write(root.path().join(network).join(file), "").unwrap();
            networks_in(root.path(), Path::new("/nonexistent"))
        };
        assert_eq!(default_network(&create("failed", "identity.state")), "home");
        assert_eq!(
            default_network(&create("office", MEMBERSHIP_NAME)),
            "office"
        );
        assert_eq!(create("office.bak", MEMBERSHIP_NAME), ["office"]);
        assert_eq!(default_network(&create("lab", MEMBERSHIP_NAME)), "home");
    }

    #[test]
    fn a_closed_directory_is_no_network_while_only_another_node_runs() {
        let running = BTreeSet::from(["office".to_owned()]);
        assert!(is_member("office", Some(PermissionDenied), &running));
        assert!(!is_member("home", Some(PermissionDenied), &running));
        assert!(is_member("home", Some(PermissionDenied), &BTreeSet::new()));
        assert!(is_member("home", None, &running));
    }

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
