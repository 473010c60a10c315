//! The daemon: runs a node, and serves its API.

pub use hopmesh::driver::{Launch, LaunchParams, Progress, Ready, Source, prepare, run};
