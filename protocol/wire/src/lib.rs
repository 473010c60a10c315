//! The wire format: ids, credentials, invites, datagrams, control messages, records and inner
//! packets.
//!
//! All other crates use these types. Input from the network is parsed here, once; other crates
//! never handle raw bytes. The formats must not use time, randomness or state. `PROTOCOL.md`,
//! included below, describes them for other implementations.
//!
//! As the one crate that all others can use, it also has [`limiter`] and [`SplitMix64`]. Their
//! callers own the state, and pass in the time and the seed.
//!
#![doc = include_str!("../PROTOCOL.md")]

pub mod address;
pub mod address_record;
pub mod bencode;
pub mod call;
pub mod cbor;
pub mod certificate;
pub mod checksum;
pub mod control;
pub mod credential;
pub mod datagram;
pub mod endpoint;
pub mod enrolment;
pub mod epoch;
pub mod frame;
pub mod gossip;
pub mod handshake;
mod host_port;
pub mod icmp;
mod id;
pub mod invite;
pub mod ledger;
pub mod legacy;
pub mod limiter;
mod line;
pub mod login;
pub mod mac;
pub mod mss;
mod name;
mod nat_profile;
pub mod offload;
pub mod open;
pub mod packet;
pub mod policy;
pub mod record;
pub mod recovery;
pub mod rendezvous;
pub mod reset;
pub mod revision;
mod rough_time;
pub mod secret;
pub mod service;
mod shard;
mod socket_id;
mod split_mix;
pub mod text;
pub mod transport;
pub mod user;
pub mod view;

pub use address::Candidate;
pub use address_record::{AddressRecord, AddressRecordError, SealKey};
pub use credential::{Admission, Chain, Claims, CredentialError, KeyBinding, Roles};
pub use endpoint::{Endpoint, EndpointError, StreamUrl};
pub use host_port::{HostPort, HostPortError};
pub use id::{
    ChunkId, Commitment, EntryId, GuestKey, InviteId, InviteKey, NetworkId, NodeId, NoisePublicKey,
};
pub use invite::{Invite, InviteError};
pub use name::{Name, NameError};
pub use nat_profile::{Dependence, NatProfile, Ports};
pub use record::{Kind, Record, RecordError};
pub use recovery::{RecoveryError, RecoveryKey};
pub use revision::{Revision, Revisions};
pub use rough_time::rough_time;
pub use secret::NetworkSecret;
pub use shard::{POSITION_BITS, Shard, ShardKey};
pub use socket_id::SocketId;
pub use split_mix::SplitMix64;
pub use view::ViewMessage;
