//! The errors of the public interface.

use std::fmt::Display;
use std::io;
use std::str::FromStr;

use node::JoinError;
use wire::InviteError;
use wire::enrolment::EnrolmentRefusal;

use crate::driver::enrol::{ExpiredInvite, Unanswered};
use crate::error::{CallError, CallErrorKind};
use crate::store::StoreError;

/// The result of a call to this library.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call has failed. The variant is for programs, and its text for people.
///
/// ```no_run
/// # async fn example(node: hopmesh::Node) -> hopmesh::Result<()> {
/// match node.connect("cache:6379").await {
///     Ok(stream) => println!("using the cache at {}", stream.peer_addr()),
///     Err(hopmesh::Error::NotFound(_)) => println!("this network has no cache"),
///     Err(error) => return Err(error),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument is malformed: a name, an address, an invite or the settings.
    #[error("{0}")]
    InvalidInput(String),
    /// The node cannot start, for example because its state directory is damaged or belongs to
    /// another network.
    #[error("{0}")]
    Start(String),
    /// The invite has expired or was refused. Trying it again does not help.
    #[error("{0}")]
    Join(String),
    /// No member has answered the invite, or none can admit this node now. A later try may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// An admin has removed this node from the network, so it has stopped.
    #[error(
        "this node was revoked: delete its state directory if it has one, and join with a new \
         invite"
    )]
    Revoked,
    /// No machine or service has this name, or the state directory holds no membership.
    #[error("{0}")]
    NotFound(String),
    /// A name, a port or the state directory is in use.
    #[error("{0}")]
    InUse(String),
    /// The role of this node, or the state of the network, does not permit the call.
    #[error("{0}")]
    Denied(String),
    /// A connection was refused or has timed out, a peer does not answer, or the system has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
}

impl Error {
    pub(super) fn of_start(error: anyhow::Error) -> Self {
        if matches!(error.downcast_ref(), Some(StoreError::AlreadyRunning(_))) {
            return Self::InUse(
                "another node is using the state directory: give each node its own".to_owned(),
            );
        }

        let variant = if error.is::<ExpiredInvite>() {
            Self::Join
        } else {
            Self::Start
        };
        variant(CallError::from(error).message)
    }

    pub(super) fn of_join(error: anyhow::Error) -> Self {
        use EnrolmentRefusal::{Crowded, Full, NameTaken, NeedsAdmin, Revoked, Unable};

        let variant = match error.downcast_ref() {
            Some(JoinError::Refused(Revoked)) => return Self::Revoked,
            Some(JoinError::Refused(NameTaken)) => Self::InUse,
            Some(JoinError::Refused(Crowded | Full | NeedsAdmin | Unable)) => Self::Unavailable,
            None if error.is::<Unanswered>() => Self::Unavailable,
            Some(_) | None => Self::Join,
        };
        variant(CallError::from(error).message)
    }

    pub(super) fn of_invite(error: InviteError) -> Self {
        Self::InvalidInput(match error {
            InviteError::NotAnInvite => {
                "this is not an invite: pass the whole line that an admin has created".to_owned()
            }
            InviteError::Damaged | InviteError::Version => error.to_string(),
        })
    }

    /// Omits the remedy, which only a user of the command line can follow.
    pub(super) fn of_call(CallError { kind, message, .. }: CallError) -> Self {
        match kind {
            CallErrorKind::InvalidArgument => Self::InvalidInput(message),
            CallErrorKind::NotFound => Self::NotFound(message),
            CallErrorKind::Exists => Self::InUse(message),
            CallErrorKind::Denied
            | CallErrorKind::Precondition
            | CallErrorKind::Outdated
            | CallErrorKind::NeedsRootKey
            | CallErrorKind::NeedsPolicy => Self::Denied(message),
            CallErrorKind::Timeout => io::Error::new(io::ErrorKind::TimedOut, message).into(),
            CallErrorKind::Exhausted | CallErrorKind::Internal => io::Error::other(message).into(),
        }
    }

    pub(super) fn of_command(error: node::CommandError) -> Self {
        Self::of_call(error.into())
    }

    pub(super) fn of_port(port: u16, error: io::Error) -> Self {
        match error.kind() == io::ErrorKind::AddrInUse {
            true => Self::InUse(format!(
                "port {port} of this node is in use: choose another, or 0 for any"
            )),
            false => error.into(),
        }
    }
}

/// For libraries that expect I/O errors from a connector. [`Error::Io`] yields its content.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match error {
            Error::Io(error) => return error,
            Error::InvalidInput(_) => io::ErrorKind::InvalidInput,
            Error::NotFound(_) => io::ErrorKind::NotFound,
            Error::InUse(_) => io::ErrorKind::AddrInUse,
            Error::Denied(_) | Error::Revoked => io::ErrorKind::PermissionDenied,
            Error::Unavailable(_) => io::ErrorKind::HostUnreachable,
            Error::Stopped => io::ErrorKind::NetworkDown,
            Error::Start(_) | Error::Join(_) => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

/// Parses an argument. The error repeats it, so it must not be a secret.
pub(super) fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T> {
    text.parse()
        .map_err(|error| Error::InvalidInput(format!("cannot use {text:?}: {error}")))
}
