//! Finding and keeping paths between nodes, and the datagrams on them.

mod anywhere;
mod astray;
mod behind_nat;
mod datagrams;
mod discovery;
mod faults;
mod hops;
mod matrix;
mod meetings;
mod mtu;
mod names;
mod roaming;
mod shaping;
mod unauthenticated;
mod uplinks;
mod web_only;
