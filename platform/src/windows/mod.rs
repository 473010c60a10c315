//! The platform on Windows, beside `portable/`. `docs/guide/windows.md` says which parts have run.

pub mod accounts;
mod call;
pub(crate) mod clock;
pub mod durable;
pub mod file;
pub(crate) mod folders;
pub(crate) mod inspect;
mod job;
pub(crate) mod listeners;
pub(crate) mod lock;
mod nrpt;
pub(crate) mod process;
pub mod resolver;
pub(crate) mod roots;
mod security;
pub(crate) mod service;
pub(crate) mod signal;
pub mod socket;
pub mod spare;
pub mod terminal;
#[cfg(test)]
mod tests;
pub(crate) mod wintun;
