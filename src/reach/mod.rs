//! Finds out how this machine can be reached from outside: port mappings on the router, and
//! addresses reported by STUN. `uplinks` decides which of its interfaces may be used.
//!
//! Routers and STUN servers are not trusted. Their addresses become candidates, which a peer must
//! verify. This folder must never change a path, a session or the machine's settings, and must
//! never send from the data socket: it returns the bytes to send.

pub(crate) mod first_contact;
pub(crate) mod limits;
pub(crate) mod loopback;
pub(crate) mod metered;
pub(crate) mod nat64;
pub(crate) mod port_mapping;
pub(crate) mod resolve;
pub(crate) mod stun_client;
pub(crate) mod uplinks;
