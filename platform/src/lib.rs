//! The boundary to the operating system.

pub mod device;
pub mod host;
mod linux;
pub mod outcome;
pub mod underlay;

pub use linux::netlink::open_underlay;
pub use linux::*;
