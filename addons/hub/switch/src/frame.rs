//! The WebSocket messages of `@livestore/webmesh` 0.4.0. The switch builds every frame that it
//! sends; it copies only validated payloads.

use hub_engine::Bytes;

use crate::limits::HOPS_MAX;
use crate::link::Address;
use crate::msgpack::Value::{Encoded, Map, Text, Texts};
use crate::msgpack::{Fields, UNDEFINED, Value};

/// The package's name for its edge to the hub.
pub(crate) const HUB: &str = "ws";
/// The target of packets for all nodes.
pub(crate) const EVERYONE: &str = "-";
/// The hub's half of every channel ID. It is constant, so a restart elsewhere never invalidates a
/// program's ID.
const CANDIDATE: &str = "hopmesh";

/// A message from a program.
pub(crate) enum Frame<'a> {
    Init(&'a str),
    EdgeAdded,
    /// The answer to the [`probe`] with this ID.
    Echo(&'a str),
    /// A request, with its source.
    TopologyRequest(&'a str, Reply<'a>),
    /// A response, with the name of its node.
    TopologyResponse(&'a str),
    Broadcast {
        source: &'a str,
        channel: &'a str,
        payload: &'a [u8],
    },
    Channel(Address, Packet<'a>, Reply<'a>),
    /// The request for a direct channel.
    Direct(Address),
}

/// A packet of a proxy channel.
#[derive(Clone, Copy)]
pub(crate) enum Packet<'a> {
    Request {
        candidate: &'a str,
    },
    Response {
        candidate: &'a str,
    },
    Payload {
        combined: &'a str,
        payload: &'a [u8],
    },
    Ack,
}

impl<'a> Frame<'a> {
    /// Returns `None` for malformed and unknown frames.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let outer = Fields::parse(bytes)?;
        let fields = match outer.text("_tag")? {
            "WSEdgeInit" => return outer.text("from").map(Self::Init),
            "WSEdgePayload" => Fields::parse(outer.encoded("payload")?)?,
            _ => return None,
        };
        let id = fields.text("id")?;
        let source = fields.text("source")?;
        let request = fields.text("reqId");
        let candidate = fields.text("channelIdCandidate");
        let channel = fields.text("channelName");
        let hops = fields.texts("hops", HOPS_MAX);
        let payload = fields.encoded("payload").unwrap_or(UNDEFINED);
        let address = || {
            Some(Address {
                local: source.into(),
                remote: fields.text("target")?.into(),
                name: channel?.into(),
            })
        };
        let (packet, request) = match fields.text("_tag")? {
            "NetworkEdgeAdded" => return Some(Self::EdgeAdded),
            "DirectChannelResponseNoTransferables" => return request.map(Self::Echo),
            "DirectChannelRequest" => return address().map(Self::Direct),
            "NetworkTopologyRequest" => {
                return Some(Self::TopologyRequest(source, Reply::new(id, source, hops?)));
            }
            "NetworkTopologyResponse" => {
                return fields.text("nodeName").map(Self::TopologyResponse);
            }
            "BroadcastChannelPacket" => {
                return Some(Self::Broadcast {
                    source,
                    channel: channel?,
                    payload,
                });
            }
            "ProxyChannelRequest" => (
                Packet::Request {
                    candidate: candidate?,
                },
                id,
            ),
            "ProxyChannelResponseSuccess" => (
                Packet::Response {
                    candidate: candidate?,
                },
                request?,
            ),
            "ProxyChannelPayload" => (
                Packet::Payload {
                    combined: fields.text("combinedChannelId")?,
                    payload,
                },
                id,
            ),
            "ProxyChannelPayloadAck" => (Packet::Ack, request?),
            _ => return None,
        };
        Some(Self::Channel(
            address()?,
            packet,
            Reply::new(request, source, hops?),
        ))
    }
}

/// The ID of the channel whose program chose `candidate`.
pub(crate) fn combined(candidate: &str) -> String {
    format!("{}_{}", candidate.min(CANDIDATE), candidate.max(CANDIDATE))
}

/// The inverse of [`combined`].
pub(crate) fn candidate(combined: &str) -> Option<&str> {
    let after = combined
        .strip_prefix(CANDIDATE)
        .and_then(|rest| rest.strip_prefix('_'));
    after.or_else(|| combined.strip_suffix(CANDIDATE)?.strip_suffix('_'))
}

pub(crate) fn init(name: &str) -> Bytes {
    encode(&[("_tag", Text("WSEdgeInit")), ("from", Text(name))])
}

/// Makes all unopened channels of a program repeat their request.
pub(crate) fn edge_added(id: &str) -> Bytes {
    packet("NetworkEdgeAdded", id, HUB, HUB, &[])
}

/// A ping that the program's JavaScript answers, unlike a WebSocket ping. It asks for a direct
/// channel to the hub, which the package refuses at once and without keeping state.
pub(crate) fn probe(id: &str) -> Bytes {
    let fields = [
        ("channelName", Text("")),
        ("channelVersion", Encoded(&[0])),
        ("reqId", Encoded(UNDEFINED)),
        ("sourceId", Text("")),
    ];
    packet("DirectChannelRequest", id, HUB, HUB, &fields)
}

pub(crate) fn topology_request(id: &str) -> Bytes {
    packet("NetworkTopologyRequest", id, HUB, EVERYONE, &[])
}

pub(crate) fn topology_response(
    id: &str,
    to: &Reply,
    source: &str,
    name: &str,
    edges: &[String],
) -> Bytes {
    let [request, route] = to.fields();
    let fields = [
        request,
        route,
        ("nodeName", Text(name)),
        ("edges", Texts(edges)),
    ];
    packet("NetworkTopologyResponse", id, source, EVERYONE, &fields)
}

pub(crate) fn broadcast(id: &str, source: &str, channel: &str, payload: &[u8]) -> Bytes {
    let fields = [
        ("channelName", Text(channel)),
        ("payload", Encoded(payload)),
    ];
    packet("BroadcastChannelPacket", id, source, EVERYONE, &fields)
}

pub(crate) fn request(id: &str, address: &Address) -> Bytes {
    let fields = [
        ("channelName", Text(&address.name)),
        ("channelIdCandidate", Text(CANDIDATE)),
    ];
    packet(
        "ProxyChannelRequest",
        id,
        &address.remote,
        &address.local,
        &fields,
    )
}

pub(crate) fn response(id: &str, address: &Address, candidate: &str, to: &Reply) -> Bytes {
    let [request, route] = to.fields();
    let fields = [request, route, ("channelIdCandidate", Text(CANDIDATE))];
    in_channel(
        "ProxyChannelResponseSuccess",
        id,
        address,
        candidate,
        &fields,
    )
}

pub(crate) fn payload(id: &str, address: &Address, candidate: &str, payload: &[u8]) -> Bytes {
    in_channel(
        "ProxyChannelPayload",
        id,
        address,
        candidate,
        &[("payload", Encoded(payload))],
    )
}

pub(crate) fn ack(id: &str, address: &Address, candidate: &str, to: &Reply) -> Bytes {
    in_channel(
        "ProxyChannelPayloadAck",
        id,
        address,
        candidate,
        &to.fields(),
    )
}

/// The packet that a frame answers, and the route back to its source.
pub(crate) struct Reply<'a> {
    pub(crate) request: &'a str,
    route: Vec<String>,
    /// Whether the packet is our own. A program returns it if it has no edge to the target.
    pub(crate) is_returned: bool,
}

impl<'a> Reply<'a> {
    fn new(request: &'a str, source: &str, mut hops: Vec<String>) -> Self {
        let is_returned = hops.iter().any(|hop| hop == HUB);
        // The last hop is the program itself. An empty route would crash the program if its worker
        // has ended.
        hops.pop();
        hops.insert(0, source.into());
        Self {
            request,
            route: hops,
            is_returned,
        }
    }

    fn fields(&self) -> [(&str, Value<'_>); 2] {
        [
            ("reqId", Text(self.request)),
            ("remainingHops", Texts(&self.route)),
        ]
    }
}

fn in_channel(
    tag: &str,
    id: &str,
    address: &Address,
    candidate: &str,
    fields: &[(&str, Value)],
) -> Bytes {
    let combined = combined(candidate);
    let common = [
        ("channelName", Text(&address.name)),
        ("combinedChannelId", Text(&combined)),
    ];
    packet(
        tag,
        id,
        &address.remote,
        &address.local,
        &[&common, fields].concat(),
    )
}

fn packet(tag: &str, id: &str, source: &str, target: &str, fields: &[(&str, Value)]) -> Bytes {
    let common = [
        ("_tag", tag),
        ("id", id),
        ("source", source),
        ("target", target),
    ]
    .map(|(name, text)| (name, Text(text)));
    // A program sends a broadcast back unless the hub is among its hops.
    let hops = [HUB.into()];
    let fields = [&common[..], &[("hops", Texts(&hops))], fields].concat();
    encode(&[
        ("_tag", Text("WSEdgePayload")),
        ("from", Text(HUB)),
        ("payload", Map(&fields)),
    ])
}

fn encode(fields: &[(&str, Value)]) -> Bytes {
    let mut output = vec![];
    Map(fields).write(&mut output);
    output.into()
}
