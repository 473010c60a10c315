//! Features that only Linux has in full. These modules provide a part on Windows and macOS, and
//! refuse the rest.

pub mod descriptor_store;
pub mod descriptors;
pub mod doctor;
pub mod inspect;
pub mod notify;
pub(crate) mod service;
pub(crate) mod ssh;
pub(crate) mod stores;
