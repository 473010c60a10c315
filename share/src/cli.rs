//! The command lines.

mod open;
mod share;

pub use open::OpenCommand;
pub use share::ShareCommand;
