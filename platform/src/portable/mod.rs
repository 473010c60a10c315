//! What Windows and macOS have in common. It uses only crates that exist for every system.

#[cfg(not(target_os = "linux"))]
pub(crate) mod extras;
