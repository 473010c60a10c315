//! The platform on macOS, beside `unix/` and `portable/`. It links no Apple framework, so Linux can
//! build it.
//!
//! The first three modules make no system calls of their own, so their tests also run on Linux.

mod launchd;
mod resolver_files;
mod socket_table;

#[cfg(target_os = "macos")]
pub mod accounts;
#[cfg(target_os = "macos")]
pub(crate) mod clock;
#[cfg(target_os = "macos")]
pub(crate) mod inspect;
#[cfg(target_os = "macos")]
pub(crate) mod listeners;
#[cfg(target_os = "macos")]
pub(crate) mod process;
#[cfg(target_os = "macos")]
pub mod resolver;
#[cfg(target_os = "macos")]
pub(crate) mod roots;
#[cfg(target_os = "macos")]
pub(crate) mod service;
