//! Finds peers when no remembered address responds.
//!
//! The Node decides what to publish and look up. This folder provides access to the DHT and
//! resolves the names of seeds and members; LAN multicast is in `io`. All results come from
//! unauthenticated sources: they are candidates to try, never facts.

pub(crate) mod dht;
pub(crate) mod seeds;
