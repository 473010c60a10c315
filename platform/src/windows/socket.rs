//! A daemon's control socket as a named pipe. No file exists at the socket's path: the pipe is
//! named after it.
//!
//! Only administrators and the daemon's own user may connect. The pipe's access list enforces that,
//! and the server also checks the token of each client. Clients on other machines are rejected.
//!
//! Any user can create a pipe with an ordinary name, and pose as the daemon. So an administrator's
//! daemon uses the prefix that Windows reserves for administrators, and clients ignore the pipes of
//! other users.

#![expect(unsafe_code, reason = "tokio takes a pipe's security as a raw pointer")]

use std::io;
use std::io::ErrorKind::{AddrInUse, NotFound, PermissionDenied};
use std::os::windows::io::{AsHandle, AsRawHandle, BorrowedHandle};
use std::path::Path;
use std::time::Duration;

use ring::digest::{SHA256, digest};
use tokio::net::windows::named_pipe::{
    ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions,
};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use windows_sys::Win32::Foundation::ERROR_PIPE_BUSY;
use windows_sys::Win32::System::Pipes::GetNamedPipeClientProcessId;

use super::accounts::{OWN, STRANGER, User};
use super::call::{check, has_code};
use super::folders;
use super::security::{Descriptor, Security};
use crate::descriptors::{DescriptorStream, Pipe};

/// The beginning of the names of administrators' pipes.
const PROTECTED: &str = r"\\.\pipe\ProtectedPrefix\Administrators\hopmesh-";
/// The beginning of the names of other users' pipes.
const ORDINARY: &str = r"\\.\pipe\hopmesh-";
/// How long a client waits for its turn, because a pipe has no queue: as long as it waits for a
/// response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between its attempts.
const CONNECT_PAUSE: Duration = Duration::from_millis(10);

/// The listening control socket.
#[derive(Debug)]
pub struct Socket {
    name: String,
    /// The instance of the pipe that waits for the next client.
    waiting: Mutex<NamedPipeServer>,
}

impl Socket {
    /// Creates the pipe for `path`. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If a daemon listens there, if another user has taken the name, or the system's. The text
    /// names the pipe.
    pub fn bind(path: &Path) -> io::Result<Self> {
        let name = pipe_name(
            if OWN.is_administrator {
                PROTECTED
            } else {
                ORDINARY
            },
            path,
        )?;
        let first = claim(&name).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot create the control pipe {name}: {error}"),
            )
        })?;
        Ok(Self {
            name,
            waiting: Mutex::new(first),
        })
    }

    /// Waits for the next connection of an administrator or of this user. Cancel-safe.
    pub async fn accept(&self) -> io::Result<Connection> {
        let mut waiting = self.waiting.lock().await;
        loop {
            let connected = waiting.connect().await;
            // The next instance comes first, so that the name is never free.
            let pipe = std::mem::replace(&mut *waiting, create(&self.name, false)?);
            match connected.and_then(|()| admit(pipe.as_handle())) {
                Ok(peer) => {
                    return Ok(Connection {
                        pipe: Box::new(pipe),
                        peer: Some(peer),
                    });
                }
                Err(error) => tracing::debug!(%error, "rejected a control connection"),
            }
        }
    }
}

/// A connection to a [`Socket`], at either end.
#[derive(Debug)]
pub struct Connection {
    pipe: Box<dyn Pipe>,
    peer: Option<Credentials>,
}

/// The user of a process, according to its token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Credentials {
    /// The user's number; 0 for an administrator.
    pub uid: u32,
    /// Matches no group.
    pub gid: u32,
}

impl Connection {
    /// Connects to the pipe for `path`. The server can identify this process, but not act in its
    /// name.
    ///
    /// # Errors
    /// `NotFound` if neither an administrator nor this user has created the pipe, or any other
    /// system error.
    pub async fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            pipe: Box::new(connect(path).await?),
            peer: None,
        })
    }

    /// The user of the client. Only the server knows it.
    #[must_use]
    pub fn peer(&self) -> Option<Credentials> {
        self.peer
    }

    /// The bytes of the connection.
    #[must_use]
    pub fn into_stream(self, descriptors_max: usize) -> DescriptorStream {
        DescriptorStream::new(self.pipe, descriptors_max)
    }
}

/// Identifies a client. Both the token that has opened the pipe and that of its process must be
/// allowed.
fn admit(pipe: BorrowedHandle<'_>) -> io::Result<Credentials> {
    let mut pid = 0;
    // SAFETY: the call only writes `pid`.
    check(unsafe { GetNamedPipeClientProcessId(pipe.as_raw_handle(), &mut pid) })?;
    let is_allowed =
        |user: &User| user.is_administrator || (user.sid == OWN.sid && !OWN.is_administrator);
    let user = User::of_client(pipe)?;
    if !is_allowed(&user) || !is_allowed(&User::of_process(pid)?) {
        return Err(PermissionDenied.into());
    }
    Ok(Credentials {
        uid: user.id(),
        gid: STRANGER,
    })
}

pub(super) async fn connect(path: &Path) -> io::Result<NamedPipeClient> {
    // Only an administrator runs the machine's nodes, so another user's pipe must not even delay
    // their clients.
    let is_machines = path.starts_with(folders::root());
    let pipe = match open(&pipe_name(PROTECTED, path)?).await {
        Err(error) if error.kind() == NotFound && !is_machines => {
            open(&pipe_name(ORDINARY, path)?).await?
        }
        opened => opened?,
    };
    if is_trusted(pipe.as_handle())? {
        Ok(pipe)
    } else {
        Err(NotFound.into())
    }
}

fn pipe_name(prefix: &str, path: &Path) -> io::Result<String> {
    let path = std::path::absolute(path)?.to_string_lossy().to_lowercase();
    let hash = digest(&SHA256, path.as_bytes());
    Ok(hash
        .as_ref()
        .iter()
        .take(16)
        .fold(prefix.to_owned(), |name, byte| format!("{name}{byte:02x}")))
}

fn create(name: &str, is_first: bool) -> io::Result<NamedPipeServer> {
    let security = Descriptor::private()?;
    let mut attributes = security.attributes();
    let mut options = ServerOptions::new();
    options
        .first_pipe_instance(is_first)
        .reject_remote_clients(true);
    // SAFETY: the attributes and their descriptor outlive the call.
    unsafe { options.create_with_security_attributes_raw(name, (&raw mut attributes).cast()) }
}

/// Creates the first instance of a pipe, or continues that of a daemon that has ended: a pipe
/// exists until its last client has closed it.
fn claim(name: &str) -> io::Result<NamedPipeServer> {
    let in_use = |reason| Err(io::Error::new(AddrInUse, reason));
    let has_listener = ClientOptions::new().open(name).is_ok();
    match create(name, true).or_else(|_| create(name, false)) {
        Ok(pipe) if is_trusted(pipe.as_handle())? => match has_listener {
            true => in_use("a daemon is already running"),
            false => Ok(pipe),
        },
        Err(error) if error.kind() != PermissionDenied && !has_code(&error, ERROR_PIPE_BUSY) => {
            Err(error)
        }
        Ok(_) | Err(_) => in_use("another user has taken its name: choose another --state-dir"),
    }
}

async fn open(name: &str) -> io::Result<NamedPipeClient> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    loop {
        match ClientOptions::new().open(name) {
            Err(error) if has_code(&error, ERROR_PIPE_BUSY) && Instant::now() < deadline => {
                sleep(CONNECT_PAUSE).await;
            }
            opened => return opened,
        }
    }
}

/// Whether an administrator or this user has created a pipe. No other user can make one of them its
/// owner.
fn is_trusted(pipe: BorrowedHandle<'_>) -> io::Result<bool> {
    let owner = Security::of(pipe)?.owner;
    Ok(owner == OWN.sid || OWN.id_of(&owner) == 0)
}
