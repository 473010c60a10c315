//! The command lines.

mod open;
mod share;

pub use crate::directory::FindCommand;
pub use open::OpenCommand;
pub use share::ShareCommand;
