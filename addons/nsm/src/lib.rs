//! The manager of network services: it implements the API of Network Service Mesh on the node's virtual wires (vwires).
//!
//! Each part owns its state, and calls only parts in the rows below it. `manager` creates and connects them.
//!
//! ```text
//! grpc                            the NSM socket: identifies the caller and checks its path
//! client      registry    find    Request and Close; Register and Unregister; Find
//! balancer    connector   gateway chooses an endpoint; sets up the client's end; SERVICE@NETWORK
//! lease                           renews ends in the node and at other managers, and closes expired ones
//! link                            carries calls to the manager of the endpoint
//! endpoint                        sets up the endpoint's end
//! publisher   server              this node's records; the program behind an endpoint
//! table                           all ends of this machine; its `Output` is the only path upwards
//! monitor     notice              events for local programs; events for the managers of clients
//! device      policy              the end in the node and its device; the access policy
//! ```
//!
//! `directory`, `end`, `request` and `message` are data. `selection` and `plan` are pure functions.
//!
//! The manager never sees a packet, and keeps no namespace descriptor beyond a request.

mod access;
mod annotation;
mod balancer;
mod cli;
mod client;
mod connector;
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
mod notice;
mod owner;
mod plan;
mod policy;
mod publisher;
mod registry;
mod request;
mod selection;
mod server;
mod table;

pub use cli::NsmCommand;

/// The name of the program's socket, directory and namespace of records.
const PROGRAM: &str = "nsm";
/// The name of our segment in a path.
const SEGMENT: &str = "hopmesh-nsm";
