//! The gRPC server on the daemon's unix socket. It knows no method: the daemon provides the
//! services.
//!
//! Must never: make decisions about the network, or access the Node. One call takes these steps:
//!
//! 1. [`platform::socket::Socket::bind`] creates the socket, to which every user can connect;
//! 2. [`serve`] accepts connections, limits them per user, and closes idle ones of users with too
//!    many;
//! 3. `authorization` decides by the user and the path of the method, before the request is parsed.
//!    `programs` reads what packages have declared for the users of their programs;
//! 4. the daemon's service answers.

mod authorization;
mod programs;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use authorization::{Access, Caller, is_listed};
pub(crate) use programs::problems;
pub(crate) use server::{GrpcFuture, serve};
