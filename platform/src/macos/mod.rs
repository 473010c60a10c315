//! The platform on macOS, beside `unix/` and `portable/`. It links no Apple framework, so Linux can build it.
//!
//! `launchd` and `resolver_files` use only files and programs, so their tests also run on Linux.

mod launchd;
mod resolver_files;

#[cfg(target_os = "macos")]
pub mod accounts;
#[cfg(target_os = "macos")]
pub(crate) mod clock;
#[cfg(target_os = "macos")]
pub(crate) mod inspect;
#[cfg(target_os = "macos")]
pub(crate) mod process;
#[cfg(target_os = "macos")]
pub mod resolver;
#[cfg(target_os = "macos")]
pub(crate) mod service;
