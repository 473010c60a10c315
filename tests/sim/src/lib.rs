//! Nodes in virtual time: seeded networks with delay, loss, duplication, reordering and partitions.
//!
//! A [`World`] contains simulated machines, which run the same `node::Node` as the daemon, and a
//! simulated network. Time is virtual and randomness is seeded, so every run can be repeated. After
//! each step, the World checks its invariants. [`scenario::run`] creates a World, disturbs it,
//! heals it, and checks that all machines are connected again. [`meeting`] times how two machines
//! find each other through a model of the public DHT. In a [`World::scripted`], a test controls
//! single datagrams.

pub mod large_network;
pub mod legacy;
mod machine;
mod mainline;
pub mod meeting;
pub mod names;
pub mod nat;
mod network;
mod outputs;
mod packets;
mod random;
pub mod scenario;
mod secrets;
mod trace;
mod underlay;
mod world;

pub use machine::{Activity, Disk, Joining, Machine, MachineState, Up};
pub use network::{Conditions, Network};
pub use outputs::Outputs;
pub use packets::{Packets, Sent, packet};
pub use random::Random;
pub use trace::Trace;
pub use underlay::Realm;
pub use world::{
    Family, Flight, GROUP, Home, Processor, Tap, UNIX_S, Violation, World, any_member,
};
