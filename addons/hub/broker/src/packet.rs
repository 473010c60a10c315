//! Packets from clients. `mqtt-protocol-core` parses them; this module removes the differences between the versions.
//!
//! The library's `Connection` is not used: it keeps unacknowledged messages to itself, while the broker must store
//! them, expire them and move them between the members of a shared subscription.

use mqtt_protocol_core::mqtt::packet::prelude::PropertyValueAccess;
use mqtt_protocol_core::mqtt::packet::{
    DecodeResult, MqttString, PacketType, Property, PropertyId, SubEntry, VariableByteInteger, v3_1_1, v5_0,
};
pub(crate) use mqtt_protocol_core::mqtt::result_code::DisconnectReasonCode as Reason;
use mqtt_protocol_core::mqtt::result_code::MqttError;

use crate::filter;
use crate::limits::{IN_FLIGHT_MAX, SECOND, Time};
use crate::message::{Content, Message};
use crate::session::Will;

pub(crate) enum Packet {
    Connect(Connect),
    /// A CONNECT of a version other than 3.1.1 and 5.
    UnknownVersion,
    /// The expiry of the content counts from time 0.
    Publish {
        id: u16,
        alias: Option<u16>,
        content: Content,
    },
    /// PUBACK, PUBCOMP, or a PUBREC with an error: the client is done with a message.
    Completed(u16),
    Received(u16),
    Release(u16),
    Subscribe {
        id: u16,
        entries: Vec<SubEntry>,
        identifier: Option<u32>,
    },
    Unsubscribe {
        id: u16,
        filters: Vec<MqttString>,
    },
    Ping,
    Disconnect {
        keeps_will: bool,
        expiry_s: Option<u32>,
    },
}

pub(crate) struct Connect {
    pub dialect: Dialect,
    pub client_id: String,
    pub is_clean: bool,
    pub keepalive_s: u16,
    pub expiry_s: u32,
    pub will: Option<Will>,
    pub wants_authentication: bool,
}

/// The protocol version of a client, and its limits.
#[derive(Clone, Copy, Default)]
pub(crate) struct Dialect {
    pub is_v5: bool,
    pub in_flight_max: u16,
    pub packet_max: Option<u32>,
}

/// Parses a packet of either version, and evaluates an expression with it and its properties.
macro_rules! either {
    ($is_v5:expr, $kind:ident($($input:expr),+), |$packet:ident, $properties:pat_param| $result:expr) => {
        if $is_v5 {
            let $packet = v5_0::$kind::parse($($input),+)?.0;
            let $properties = &$packet.props;
            $result
        } else {
            let $packet = v3_1_1::$kind::parse($($input),+)?.0;
            let $properties = &Vec::<Property>::new();
            $result
        }
    };
}

/// Takes the first packet from a stream, if it is complete.
pub(crate) fn take(stream: &mut &[u8], is_v5: bool) -> Result<Option<Packet>, Reason> {
    let Some((&header, rest)) = stream.split_first() else { return Ok(None) };
    let DecodeResult::Ok(length, used) = VariableByteInteger::decode_stream(rest) else {
        return if rest.len() < size_of::<u32>() { Ok(None) } else { Err(Reason::MalformedPacket) };
    };
    let length = length.to_u32() as usize;
    if 1 + used + length > hub_engine::MESSAGE_MAX {
        return Err(Reason::PacketTooLarge);
    }
    let Some((body, rest)) = rest[used..].split_at_checked(length) else { return Ok(None) };
    *stream = rest;
    parse(header, body, is_v5).map(Some).map_err(|error| {
        if error == MqttError::ProtocolError { Reason::ProtocolError } else { Reason::MalformedPacket }
    })
}

fn parse(header: u8, body: &[u8], is_v5: bool) -> Result<Packet, MqttError> {
    let kind = PacketType::try_from(header >> 4).map_err(|_| MqttError::MalformedPacket)?;
    // Acknowledgements and DISCONNECT of 3.1.1 are the short forms of those of MQTT 5.
    Ok(match (kind, header & 0xf) {
        (PacketType::Connect, 0) => parse_connect(body)?,
        (PacketType::Publish, flags) => either!(is_v5, Publish(flags, body.into()), |packet, properties| {
            if packet.packet_id() == Some(0) {
                return Err(MqttError::ProtocolError);
            }
            let payload = packet.payload().as_slice();
            let content =
                content(packet.topic_name(), payload, packet.qos() as u8, packet.retain(), properties);
            let alias = find(properties, PropertyId::TopicAlias).and_then(Property::as_u16);
            Packet::Publish { id: packet.packet_id().unwrap_or(0), alias, content }
        }),
        (PacketType::Puback, 0) => Packet::Completed(v5_0::Puback::parse(body)?.0.packet_id()),
        (PacketType::Pubcomp, 0) => Packet::Completed(v5_0::Pubcomp::parse(body)?.0.packet_id()),
        (PacketType::Pubrel, 2) => Packet::Release(v5_0::Pubrel::parse(body)?.0.packet_id()),
        (PacketType::Pubrec, 0) => match v5_0::Pubrec::parse(body)?.0 {
            packet if packet.reason_code().is_some_and(|code| code.is_failure()) => {
                Packet::Completed(packet.packet_id())
            }
            packet => Packet::Received(packet.packet_id()),
        },
        (PacketType::Subscribe, 2) => either!(is_v5, Subscribe(body), |packet, properties| {
            let identifier = number(properties, PropertyId::SubscriptionIdentifier);
            Packet::Subscribe { id: packet.packet_id(), entries: packet.entries().clone(), identifier }
        }),
        (PacketType::Unsubscribe, 2) => either!(is_v5, Unsubscribe(body), |packet, _| {
            Packet::Unsubscribe { id: packet.packet_id(), filters: packet.entries().clone() }
        }),
        (PacketType::Pingreq, 0) if body.is_empty() => Packet::Ping,
        (PacketType::Disconnect, 0) => {
            let packet = v5_0::Disconnect::parse(body)?.0;
            let keeps_will = packet.reason_code().is_some_and(|code| code != Reason::NormalDisconnection);
            let expiry_s = number(&packet.props.unwrap_or_default(), PropertyId::SessionExpiryInterval);
            Packet::Disconnect { keeps_will, expiry_s }
        }
        _ => return Err(MqttError::ProtocolError),
    })
}

fn parse_connect(body: &[u8]) -> Result<Packet, MqttError> {
    let Some(&[version @ (4 | 5), flags, ..]) = body.strip_prefix(b"\0\x04MQTT") else {
        return Ok(Packet::UnknownVersion);
    };
    // The library checks neither the reserved flag nor the will's QoS.
    if flags & 1 == 1 || (flags >> 3) & 3 == 3 {
        return Err(MqttError::MalformedPacket);
    }
    let is_v5 = version == 5;
    let of_will = if is_v5 { v5_0::Connect::parse(body)?.0.will_props } else { vec![] };
    either!(is_v5, Connect(body), |packet, properties| {
        let will = packet.will_topic().zip(packet.will_payload()).map(|(topic, payload)| Will {
            message: Message::new(content(
                topic,
                payload,
                packet.will_qos() as u8,
                packet.will_retain(),
                &of_will,
            )),
            delay_s: number(&of_will, PropertyId::WillDelayInterval).unwrap_or(0),
        });
        let in_flight_max = find(properties, PropertyId::ReceiveMaximum).and_then(Property::as_u16);
        let in_flight_max = in_flight_max.unwrap_or(u16::MAX).min(IN_FLIGHT_MAX);
        let default_expiry_s = if is_v5 || packet.clean_start() { 0 } else { u32::MAX };
        Ok(Packet::Connect(Connect {
            dialect: Dialect {
                is_v5,
                in_flight_max,
                packet_max: number(properties, PropertyId::MaximumPacketSize),
            },
            client_id: packet.client_id().into(),
            is_clean: packet.clean_start(),
            keepalive_s: packet.keep_alive(),
            expiry_s: number(properties, PropertyId::SessionExpiryInterval).unwrap_or(default_expiry_s),
            will,
            wants_authentication: find(properties, PropertyId::AuthenticationMethod).is_some(),
        }))
    })
}

fn content(topic: &str, payload: &[u8], qos: u8, retain: bool, properties: &[Property]) -> Content {
    let expires =
        number(properties, PropertyId::MessageExpiryInterval).map(|seconds| Time::from(seconds) * SECOND);
    let consumed = [PropertyId::MessageExpiryInterval, PropertyId::TopicAlias, PropertyId::WillDelayInterval];
    let forwarded = properties.iter().filter(|property| !consumed.contains(&property.id()));
    let properties = forwarded.flat_map(Property::to_continuous_buffer).collect();
    Content { topic: topic.into(), payload: payload.into(), properties, qos, retain, expires }
}

fn number(properties: &[Property], id: PropertyId) -> Option<u32> {
    find(properties, id)?.as_u32()
}

fn find(properties: &[Property], id: PropertyId) -> Option<&Property> {
    properties.iter().find(|property| property.id() == id)
}

/// Whether encoded properties are well-formed, and allowed in a PUBLISH from one client to another.
pub(crate) fn are_forwardable(mut properties: &[u8]) -> bool {
    let mut seen = vec![];
    while let Ok((property, used)) = Property::parse(properties) {
        properties = &properties[used..];
        match (&property, seen.contains(&property.id())) {
            (Property::UserProperty(pair), _)
                if filter::is_text(pair.key()) && filter::is_text(pair.val()) =>
            {
                continue;
            }
            (Property::ResponseTopic(topic), false) if filter::is_topic(topic.val()) => {}
            (Property::ContentType(name), false) if filter::is_text(name.val()) => {}
            (Property::CorrelationData(_) | Property::PayloadFormatIndicator(_), false) => {}
            _ => return false,
        }
        seen.push(property.id());
    }
    properties.is_empty()
}
