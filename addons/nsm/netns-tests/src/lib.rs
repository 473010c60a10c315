//! Runs `hopmesh-nsm` and its root helper next to the node of a machine.

use std::path::PathBuf;

use netns_tests::{AddOn, Machine};

/// The running programs. Dropping it kills them.
pub struct Nsm<'m> {
    /// `hopmesh-nsm`.
    pub manager: AddOn<'m>,
    /// `hopmesh-wire-helper`.
    pub helper: AddOn<'m>,
    /// The socket of the NSM API.
    pub socket: PathBuf,
    /// The socket of the SPIFFE Workload API.
    pub spiffe_socket: PathBuf,
}

impl<'m> Nsm<'m> {
    /// Starts both programs, and waits until they listen.
    #[must_use]
    pub fn start(machine: &'m Machine) -> Self {
        Self {
            helper: AddOn::start(machine, &["unshare", "--net"], &["wire-helper"]),
            manager: AddOn::start(machine, &[], &["nsm", "run"]),
            socket: machine.state_dir().join("nsm.sock"),
            spiffe_socket: machine.state_dir().join("nsm.spiffe.sock"),
        }
    }
}
