//! The commands that change several components.

mod access;
mod certificates;
pub(crate) mod naming;

pub use self::access::AccessCommands;
pub use self::certificates::CertificatesCommands;
pub use self::naming::{GuestRevocation, NamingCommands};
