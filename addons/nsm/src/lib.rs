//! The manager of network services: it implements the API of Network Service Mesh on the wires of the node.
//!
//! A request takes this way:
//!
//! 1. `grpc` identifies the caller and checks its path.
//! 2. `client` orders the endpoints of the `directory` by `selection`, and opens its end in the node.
//! 3. A `link` carries the request to the manager of the endpoint, where `endpoint` asks the registered program.
//! 4. Both managers turn the answer into a `plan`, and `device` has the root helper create it.
//! 5. `lease` closes ends that have lost their reason to exist, and `monitor` reports that. Clients then ask again.
//!
//! The manager never sees a packet, and keeps no namespace descriptor beyond a request.

mod access;
mod cli;
mod client;
mod device;
mod directory;
mod end;
mod endpoint;
mod find;
mod gateway;
mod grpc;
mod lease;
mod limits;
mod link;
mod manager;
mod message;
mod monitor;
mod owner;
mod plan;
mod registry;
mod selection;

pub use cli::NsmCommand;

/// The name of the program's socket, directory and namespace of records.
const PROGRAM: &str = "nsm";
