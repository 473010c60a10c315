//! The daemon: runs a node of the library `hopmesh`, and serves its API.
//!
//! ```text
//!  commands, add-ons ─▶ control ─▶ grpc ─jobs─▶ main_loop ⇄ hopmesh::driver::Driver
//!                                                 ▲   │
//!                                          signals    └─▶ vwires, telemetry, supervisor, rego
//! ```
//!
//! [`run`] starts in `launch` and stays in `main_loop`. `grpc` has one file for each service of the API.

pub mod control;
mod control_thread;
mod grpc;
mod launch;
mod main_loop;
mod metrics;
pub mod offline;
mod ready;
pub mod rego;
mod reload;
mod supervisor;
mod telemetry;
mod vwires;

pub use hopmesh::driver::Progress;
pub use launch::{Launch, LaunchParams, Source, prepare, run};
pub use ready::{FIRST_INVITE_LIFETIME, Ready};
