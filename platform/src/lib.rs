//! The boundary to the operating system.

mod linux;

pub use linux::*;
