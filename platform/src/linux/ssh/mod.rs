//! [`crate::ssh`] on Linux.

mod client;
mod server;
mod sessions;

use std::path::PathBuf;

pub use client::configure_client;
pub(super) use client::{ClientPlan, client_files};
pub use server::{disable, enable, server};
pub use sessions::{Session, Sessions};

use crate::process::effective_uid;
use crate::subprocess;

/// The folder that ssh means by `~`. It asks the user database, whatever `HOME` says.
#[must_use]
pub fn home() -> Option<PathBuf> {
    let entry = subprocess::run("getent", &["passwd", &effective_uid().to_string()]).ok();
    let home = entry.and_then(|entry| entry.split(':').nth(5).map(PathBuf::from));
    home.or_else(std::env::home_dir)
}
