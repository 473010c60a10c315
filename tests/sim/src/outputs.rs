//! The recorded outputs of a machine's Node or Joiner.

use node::state::StateFile;
use node::{
    CommandError, DhtRequest, Event, Granted, HostRoutes, HostedGuests, LoginPrompt, Remote,
    StreamAddress,
};
use std::net::IpAddr;
use std::time::Duration;
use wire::icmp::Unreachable;

/// The outputs of a machine, oldest first. Only a scripted world keeps more than the pings.
#[derive(Default)]
pub struct Outputs {
    /// The ticket of each overlay ping, and the round-trip time and the path of its reply.
    pub pings: Vec<(u64, Option<(Duration, Remote)>)>,
    pub tun: Vec<Vec<u8>>,
    /// Packets for its guests, by their positions.
    pub for_guests: Vec<(u32, Vec<u8>)>,
    pub hosted: HostedGuests,
    pub unreachable: Vec<(Vec<u8>, Unreachable)>,
    /// Requested changes of the interface.
    pub mtus: Vec<u16>,
    pub addresses: Vec<Vec<IpAddr>>,
    pub host_routes: HostRoutes,
    pub events: Vec<Event>,
    /// Results of its requests about devices.
    pub answers: Vec<Result<Granted, CommandError>>,
    /// The instructions for the person who logs in.
    pub prompts: Vec<LoginPrompt>,
    /// Requests to the DHT, in a world without one.
    pub dht: Vec<DhtRequest>,
    pub dials: Vec<StreamAddress>,
    pub closed_streams: Vec<u32>,
    /// The file, the offset and the size of each successful write.
    pub writes: Vec<(StateFile, usize, usize)>,
}
