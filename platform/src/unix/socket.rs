//! A daemon's unix socket as a file. It has its final mode from the start, replaces the socket of a
//! dead daemon, and is removed when the daemon stops.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::io::ErrorKind::{
    AddrInUse, AlreadyExists, ConnectionRefused, InvalidInput, NotFound, WouldBlock,
};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream as StdStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep};

use crate::descriptors::{self, DescriptorStream};

/// All users may connect, which requires write permission on the socket. The server decides what
/// they may do.
const SOCKET_MODE: u32 = 0o666;
/// All users may enter the directory.
const DIRECTORY_MODE: u32 = 0o755;
/// Connections that wait to be accepted. During a flood, root's connection waits behind as many.
const BACKLOG: i32 = 512;
/// How long a client competes for a place in a full queue of connections: as long as it waits for a
/// response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between its attempts.
const CONNECT_PAUSE: Duration = Duration::from_millis(1);

/// The listening control socket. Dropping it removes the file, unless another socket has replaced
/// it.
#[derive(Debug)]
pub struct Socket {
    /// Accepts the connections.
    pub listener: UnixListener,
    path: PathBuf,
    /// Device and inode numbers, which identify our file.
    file: (u64, u64),
}

impl Socket {
    /// Creates the socket at `path`, and its directory if that does not exist. Replaces a socket on
    /// which no process listens. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If a daemon listens there, if the path exists but is not a socket, or the system's. The text
    /// names the path.
    pub fn bind(path: &Path) -> io::Result<Self> {
        let shown = path.display();
        let os = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("cannot create the control socket {shown}: {error}"),
            )
        };

        if fs::symlink_metadata(path).is_ok_and(|file| !file.file_type().is_socket()) {
            return Err(io::Error::new(
                AlreadyExists,
                format!("{shown} exists but is not a socket: remove it"),
            ));
        }
        match StdStream::connect(path) {
            Ok(_) => Err(io::Error::new(
                AddrInUse,
                format!("a daemon is already running: {shown} is in use"),
            )),
            Err(error) if matches!(error.kind(), ConnectionRefused | NotFound) => {
                Self::replace(path).map_err(os)
            }
            Err(error) => Err(os(error)),
        }
    }

    fn replace(path: &Path) -> io::Result<Self> {
        if let Some(directory) = path.parent() {
            create_directory(directory)?;
        }
        // Bind to a temporary path and rename it, so that the socket never exists with another mode
        // at its final path.
        let fresh = beside(path);
        if let Err(error) = fs::remove_file(&fresh)
            && error.kind() != NotFound
        {
            return Err(error);
        }
        let listener = UnixListener::bind(&fresh)?;
        descriptors::set_accepted(&listener, false);
        rustix::net::listen(&listener, BACKLOG)?;
        fs::set_permissions(&fresh, Permissions::from_mode(SOCKET_MODE))?;
        let file = identity(&fresh)?;
        super::durable::rename(&fresh, path)?;
        Ok(Self {
            listener,
            path: path.to_owned(),
            file,
        })
    }

    /// Lets every client pass descriptors at once, instead of only after
    /// [`Connection::into_stream`]. The server must then cope with descriptors that block when they
    /// are closed.
    pub fn accept_descriptors(&self) {
        descriptors::set_accepted(&self.listener, true);
    }

    /// Waits for the next connection. Cancel-safe.
    ///
    /// # Errors
    /// The system's, usually a lack of descriptors.
    pub async fn accept(&self) -> io::Result<Connection> {
        Ok(Connection(self.listener.accept().await?.0))
    }
}

/// A connection to a [`Socket`], at either end.
#[derive(Debug)]
pub struct Connection(UnixStream);

/// The user of a process, according to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Credentials {
    /// Effective user ID.
    pub uid: u32,
    /// Effective group ID.
    pub gid: u32,
}

impl Connection {
    /// Connects to the socket at `path`.
    ///
    /// # Errors
    /// `NotFound` or `ConnectionRefused` if no process listens there, or any other system error.
    pub async fn open(path: &Path) -> io::Result<Self> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        loop {
            match UnixStream::connect(path).await {
                // The queue of new connections is full. Any user can fill it.
                Err(error) if error.kind() == WouldBlock && Instant::now() < deadline => {
                    sleep(CONNECT_PAUSE).await
                }
                // The path is too long for a socket, so a running daemon has its socket elsewhere.
                Err(error) if error.kind() == InvalidInput && !path.exists() => {
                    return Err(NotFound.into());
                }
                connected => return connected.map(Self),
            }
        }
    }

    /// The user of the process at the other end, if the kernel provides it.
    #[must_use]
    pub fn peer(&self) -> Option<Credentials> {
        self.0.peer_cred().ok().map(|peer| Credentials {
            uid: peer.uid(),
            gid: peer.gid(),
        })
    }

    /// The bytes of the connection. The stream keeps at most `descriptors_max` received
    /// descriptors.
    #[must_use]
    pub fn into_stream(self, descriptors_max: usize) -> DescriptorStream {
        DescriptorStream::new(self.0, descriptors_max)
    }
}

impl From<UnixStream> for Connection {
    fn from(stream: UnixStream) -> Self {
        Self(stream)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if identity(&self.path).is_ok_and(|file| file == self.file)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the control socket");
        }
    }
}

pub(crate) fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.as_os_str().is_empty() || directory.is_dir() {
        return Ok(());
    }
    DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(directory)?;
    // The umask may have removed permission bits.
    fs::set_permissions(directory, Permissions::from_mode(DIRECTORY_MODE))
}

/// Returns `path~`. A single character, because a socket path has at most 108 bytes on Linux.
fn beside(path: &Path) -> PathBuf {
    let mut text = path.as_os_str().to_owned();
    text.push("~");
    text.into()
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[tokio::test]
    async fn makes_directory_and_socket_with_their_modes_and_removes_the_socket() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("run/home.sock");
        let socket = Socket::bind(&path).unwrap();
        assert_eq!(mode(&path), 0o666);
        assert_eq!(mode(path.parent().unwrap()), 0o755);
        assert!(!beside(&path).exists());
        drop(socket);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn keeps_the_mode_of_an_existing_directory() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o700)).unwrap();
        let _socket = Socket::bind(&root.path().join("control.sock")).unwrap();
        assert_eq!(mode(root.path()), 0o700);
    }

    #[tokio::test]
    async fn replaces_the_socket_of_a_dead_daemon_and_no_other() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("control.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        drop(std::os::unix::net::UnixListener::bind(beside(&path)).unwrap());
        let living = Socket::bind(&path).unwrap();
        let error = Socket::bind(&path).unwrap_err();
        assert_eq!(error.kind(), AddrInUse, "{error}");
        assert!(
            error.to_string().starts_with("a daemon is already running"),
            "{error}"
        );
        drop(living);
        fs::write(&path, "precious").unwrap();
        assert_eq!(Socket::bind(&path).unwrap_err().kind(), AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"precious");
    }

    #[tokio::test]
    async fn dropping_the_listener_keeps_the_socket_of_a_successor() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("control.sock");
        let first = Socket::bind(&path).unwrap();
        fs::remove_file(&path).unwrap();
        let second = Socket::bind(&path).unwrap();
        drop(first);
        assert!(path.exists());
        drop(second);
        assert!(!path.exists());
    }
}
