//! The API of the daemon for the command line and other programs.
//!
//! The files in `proto` define the API: one gRPC service per subject. [`connect`] returns a
//! [`Client`] for a daemon's unix socket, which has a client for each service. This crate makes no
//! decisions.
//! Every message implements `serde::Serialize`, which gives the JSON of `hopmesh --json`.
//!
//! The code in `src/generated` is generated from these files and committed. After a change to them,
//! run `UPDATE=1 cargo test -p hopmesh-api`.

mod connect;
mod json;
mod metadata;
mod problems;

#[expect(
    clippy::too_many_lines,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    unused_qualifications,
    reason = "generated from the files in `proto`"
)]
mod generated {
    include!("generated/hopmesh.v1.rs");
}

pub use connect::{Client, ConnectError, connect};
pub use generated::*;
pub use json::Named;
pub use metadata::{CHANGED, Metadata, ROOT_KEY, SUDO_USER, UNSAVED};
pub use platform::descriptors::{DescriptorStream, Descriptors};
pub use problem::LEDGER_DAMAGE;
pub use problems::{ERROR_LINE, NEEDS_POLICY, NEEDS_ROOT_KEY};
