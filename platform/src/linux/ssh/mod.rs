//! [`crate::ssh`] on Linux.

mod account;
mod client;
mod server;
mod sessions;

use std::path::PathBuf;

use account::Account;
pub use account::account_kind;
pub use client::configure_client;
pub(super) use client::{ClientPlan, client_files};
pub use server::{disable, enable, server};
pub use sessions::{Session, Sessions};

use crate::process::effective_uid;

/// The folder that ssh means by `~`. It asks the user database, whatever `HOME` says.
#[must_use]
pub fn home() -> Option<PathBuf> {
    let account = Account::find(&effective_uid().to_string());
    account.map(|it| it.home).or_else(std::env::home_dir)
}
