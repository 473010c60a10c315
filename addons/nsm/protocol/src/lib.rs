//! The messages, identities and transport of Network Service Mesh (NSM).
//!
//! [`serve`] and [`dial`] carry gRPC over unix sockets, with mutual TLS or in plaintext, and
//! identify the other process as a [`Peer`]. [`inode`] passes descriptors, and [`path`] creates and
//! checks tokens. The [`Authority`] issues the certificates, which programs fetch from
//! [`serve_workloads`]. This crate knows nothing about devices or other machines. The manager and
//! the commands also share the descriptions in [`permanent`].
//!
//! After a change to the files in `proto`, run `UPDATE=1 cargo test -p hopmesh-nsm-protocol`.

mod account;
mod authority;
#[doc(hidden)]
pub mod fuzz;
#[expect(
    clippy::too_many_lines,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    unused_qualifications,
    reason = "generated from the files in `proto`"
)]
mod generated;
pub mod inode;
mod limits;
pub mod path;
mod peer;
pub mod permanent;
mod relay;
mod server;
mod tls;
mod token;
mod workload;

pub use authority::Authority;
pub use generated::*;
pub use limits::TOKEN_LIFETIME;
pub use peer::{Dialled, Peer, denied, dial, dial_descriptor};
pub use server::{Services, serve};
pub use workload::serve_workloads;
