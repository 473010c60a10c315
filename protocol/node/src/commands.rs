//! The commands and queries of the components.

pub(crate) mod access;
pub(crate) mod certificates;
pub(crate) mod directory;
pub(crate) mod naming;
pub(crate) mod peering;
