//! The native part of the Python package `hopmesh`: a thin wrapper of the library.
//! `hopmesh/_native.pyi` has its types, and the Python files beside it have the interface and its
//! documentation.

mod fork;
mod node;
mod operation;
mod socket;

use pyo3::prelude::*;

#[pymodule]
mod _native {
    #[pymodule_export]
    use super::node::{Builder, Node, Watch};
    #[pymodule_export]
    use super::operation::{Operation, next_woken, wake};
    #[pymodule_export]
    use super::socket::{Listener, Stream, UdpSocket};
}
