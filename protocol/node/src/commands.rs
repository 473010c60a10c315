//! The commands that change several components. Each carries out its effects before it returns.

mod access;
mod certificates;
pub(crate) mod naming;

pub use self::access::AccessCommands;
pub use self::certificates::CertificatesCommands;
pub use self::naming::{GuestRevocation, NamingCommands};
