//! The manager's own formats, all Protocol Buffers: records, calls between managers, and the state
//! of an end.

use nsm_protocol::connection::Connection;
use nsm_protocol::registry::{NetworkService, NetworkServiceEndpoint};

use crate::end::Owner;
use crate::limits::EXCERPT_MAX;

/// The messages of a gRPC stream to a local program.
pub(crate) type Sink<T> = tokio::sync::mpsc::Sender<tonic::Result<T>>;

/// The start of a text from another machine, safe for logs and terminals.
pub(crate) fn excerpt(text: &str) -> String {
    sdk::printable(text).chars().take(EXCERPT_MAX).collect()
}

/// The value of the record `nsm/service/NAME` or `nsm/endpoint/NAME`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Registration {
    /// The user who owns the record.
    #[prost(uint32, tag = "1")]
    pub(crate) uid: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) service: Option<NetworkService>,
    #[prost(message, optional, tag = "3")]
    pub(crate) endpoint: Option<NetworkServiceEndpoint>,
    /// Of the services with one name, the highest version applies. It is 0 without `matches`.
    #[prost(uint64, tag = "4")]
    pub(crate) version: u64,
}

/// The body of a request from a client's manager to an endpoint's manager.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Envelope {
    #[prost(oneof = "Call", tags = "1, 2, 3, 4")]
    pub(crate) call: Option<Call>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Call {
    /// Opens or refreshes a vwire. The reply has the endpoint's context.
    #[prost(message, boxed, tag = "1")]
    Open(Box<Open>),
    /// Closes the vwire with this number.
    #[prost(uint32, tag = "2")]
    Close(u32),
    /// Renews leases. The reply has a notice for each unknown vwire.
    #[prost(message, tag = "3")]
    Renew(Numbers),
    /// Waits for notices, for at most the interval of renewals.
    #[prost(message, tag = "4")]
    Poll(()),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Open {
    #[prost(uint32, tag = "1")]
    pub(crate) number: u32,
    /// The client's user.
    #[prost(uint32, tag = "2")]
    pub(crate) uid: u32,
    /// The requested connection, without ID, path and mechanism.
    #[prost(message, required, tag = "3")]
    pub(crate) connection: Connection,
    #[prost(bool, tag = "4")]
    pub(crate) is_refresh: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Numbers {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) numbers: Vec<u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Reply {
    /// A gRPC status code.
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
    #[prost(message, optional, tag = "3")]
    pub(crate) context: Option<nsm_protocol::connectioncontext::ConnectionContext>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) notices: Vec<Notice>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Notice {
    #[prost(uint32, tag = "1")]
    pub(crate) number: u32,
    /// Why the vwire has closed. Absent: the endpoint requests a refresh.
    #[prost(string, optional, tag = "2")]
    pub(crate) closed: Option<String>,
}

/// The state of an end. The node keeps a copy as `Wire.context`, from which a restarted manager
/// continues.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct EndState {
    /// The connection as the local program knows it.
    #[prost(message, required, tag = "1")]
    pub(crate) connection: Connection,
    #[prost(message, required, tag = "2")]
    pub(crate) owner: Owner,
    /// The user of the program at the other end.
    #[prost(uint32, tag = "3")]
    pub(crate) peer_uid: u32,
    /// SHA-256 of the device's namespace and plan; empty without a device.
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) device: Vec<u8>,
}
