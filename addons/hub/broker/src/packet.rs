//! The packets from clients. `mqtt-protocol-core` parses them; this module removes the differences
//! between the versions.
//!
//! The library's `Connection` is not used: it keeps unacknowledged messages to itself, while the
//! broker must store them, expire them and move them between the members of a shared subscription.

use mqtt_protocol_core::mqtt::packet::prelude::PropertyValueAccess;
use mqtt_protocol_core::mqtt::packet::{
    DecodeResult, MqttString, PacketType, Property, PropertyId, SubEntry, VariableByteInteger,
    v3_1_1, v5_0,
};
use mqtt_protocol_core::mqtt::result_code::{DisconnectReasonCode, MqttError};

use crate::filter::{is_text, is_topic};
use crate::limits::{IN_FLIGHT_MAX, SECOND, Time};
use crate::message::{Content, Message};
use crate::will::Will;

pub(crate) type Reason = DisconnectReasonCode;

pub(crate) enum Packet {
    Connect(Connect),
    /// A CONNECT of a version other than 3.1, 3.1.1 and 5.
    UnknownVersion,
    /// The expiry of the content counts from time 0.
    Publish {
        id: u16,
        alias: Option<u16>,
        content: Content,
    },
    Acknowledgement(Acknowledgement, u16),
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

/// A client's answer to our PUBLISH or PUBREL.
#[derive(Clone, Copy)]
pub(crate) enum Acknowledgement {
    Puback,
    Pubrec,
    /// A PUBREC with an error, after which no PUBREL follows.
    FailedPubrec,
    Pubcomp,
}

pub(crate) struct Connect {
    pub dialect: Dialect,
    pub client_id: String,
    pub is_clean: bool,
    pub keepalive_s: u16,
    pub expiry_s: u32,
    pub will: Option<Will>,
    pub wants_authentication: bool,
    pub user_name: String,
    pub password: Vec<u8>,
}

/// The protocol version of a client, and its limits.
#[derive(Clone, Copy, Default)]
pub(crate) struct Dialect {
    pub version: Version,
    /// Whether the client is a broker, which must not get its own messages back.
    pub is_bridge: bool,
    pub in_flight_max: u16,
    pub packet_max: Option<u32>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Version {
    V3_1,
    #[default]
    V3_1_1,
    V5,
}

/// The bit of the protocol level with which mosquitto announces a bridge (`try_private` in
/// mosquitto.conf(5)).
const BRIDGE: u8 = 0x80;
/// The position of the flags in a CONNECT of MQTT 3.1.1 or 5, and two of them.
const FLAGS: usize = 7;
const USER_NAME: u8 = 0x80;
const PASSWORD: u8 = 0x40;
/// The flag of a repeated packet.
const DUP: u8 = 0x08;

/// Parses a packet of either version, and evaluates an expression with it and its properties.
macro_rules! either {
    ($is_v5:expr, $kind:ident($body:expr $(, $flags:expr)?), |$packet:ident, $properties:pat_param| $result:expr) => {
        if $is_v5 {
            let $packet = whole(v5_0::$kind::parse($($flags,)? $body.into())?, $body)?;
            let $properties = &$packet.props;
            $result
        } else {
            let $packet = whole(v3_1_1::$kind::parse($($flags,)? $body.into())?, $body)?;
            let $properties = &Vec::<Property>::new();
            $result
        }
    };
}

/// Takes the first packet from a stream, if it is complete. `size_limit` is in bytes.
pub(crate) fn take(
    stream: &mut &[u8],
    version: Version,
    size_limit: usize,
) -> Result<Option<Packet>, Reason> {
    let Some((&header, rest)) = stream.split_first() else {
        return Ok(None);
    };
    let DecodeResult::Ok(length, used) = VariableByteInteger::decode_stream(rest) else {
        return if rest.len() < size_of::<u32>() {
            Ok(None)
        } else {
            Err(Reason::MalformedPacket)
        };
    };
    let length = length.to_u32() as usize;
    if 1 + used + length > size_limit {
        return Err(Reason::PacketTooLarge);
    }
    let Some((body, rest)) = rest[used..].split_at_checked(length) else {
        return Ok(None);
    };
    *stream = rest;
    parse(header, body, version).map(Some).map_err(|error| {
        if error == MqttError::ProtocolError {
            Reason::ProtocolError
        } else {
            Reason::MalformedPacket
        }
    })
}

fn parse(header: u8, body: &[u8], version: Version) -> Result<Packet, MqttError> {
    let kind = PacketType::try_from(header >> 4).map_err(|_| MqttError::MalformedPacket)?;
    let is_v5 = version == Version::V5;
    // MQTT 3.1 may set DUP in every packet that it repeats.
    let flags = if version == Version::V3_1 {
        header & 0xf & !DUP
    } else {
        header & 0xf
    };
    // Acknowledgements and DISCONNECT of MQTT 3 are the short forms of those of MQTT 5.
    let is_short = |length| is_v5 || body.len() == length;
    Ok(match (kind, flags) {
        (PacketType::Connect, 0) => parse_connect(body)?,
        (PacketType::Publish, flags) => parse_publish(flags, body, is_v5)?,
        (PacketType::Puback, 0) if is_short(2) => {
            let packet = whole(v5_0::Puback::parse(body)?, body)?;
            Packet::Acknowledgement(Acknowledgement::Puback, nonzero(packet.packet_id())?)
        }
        (PacketType::Pubrec, 0) if is_short(2) => {
            let packet = whole(v5_0::Pubrec::parse(body)?, body)?;
            let has_failed = packet.reason_code().is_some_and(|code| code.is_failure());
            let kind = if has_failed {
                Acknowledgement::FailedPubrec
            } else {
                Acknowledgement::Pubrec
            };
            Packet::Acknowledgement(kind, nonzero(packet.packet_id())?)
        }
        (PacketType::Pubrel, 2) if is_short(2) => Packet::Release(nonzero(
            whole(v5_0::Pubrel::parse(body)?, body)?.packet_id(),
        )?),
        (PacketType::Pubcomp, 0) if is_short(2) => {
            let packet = whole(v5_0::Pubcomp::parse(body)?, body)?;
            Packet::Acknowledgement(Acknowledgement::Pubcomp, nonzero(packet.packet_id())?)
        }
        (PacketType::Subscribe, 2) => either!(is_v5, Subscribe(body), |packet, properties| {
            let entries = packet.entries().clone();
            let has_options = |entry: &SubEntry| entry.sub_opts().to_buffer()[0] > 2;
            if !is_v5 && entries.iter().any(has_options) {
                return Err(MqttError::MalformedPacket);
            }
            let identifier = number(properties, PropertyId::SubscriptionIdentifier);
            Packet::Subscribe {
                id: nonzero(packet.packet_id())?,
                entries,
                identifier,
            }
        }),
        (PacketType::Unsubscribe, 2) => either!(is_v5, Unsubscribe(body), |packet, _| {
            Packet::Unsubscribe {
                id: nonzero(packet.packet_id())?,
                filters: packet.entries().clone(),
            }
        }),
        (PacketType::Pingreq, 0) if body.is_empty() => Packet::Ping,
        (PacketType::Disconnect, 0) if is_short(0) => {
            let packet = whole(v5_0::Disconnect::parse(body)?, body)?;
            let keeps_will = packet
                .reason_code()
                .is_some_and(|code| code != Reason::NormalDisconnection);
            let expiry_s = number(
                &packet.props.unwrap_or_default(),
                PropertyId::SessionExpiryInterval,
            );
            Packet::Disconnect {
                keeps_will,
                expiry_s,
            }
        }
        _ => return Err(MqttError::ProtocolError),
    })
}

fn parse_publish(flags: u8, body: &[u8], is_v5: bool) -> Result<Packet, MqttError> {
    either!(is_v5, Publish(body, flags), |packet, properties| {
        let id = match packet.packet_id() {
            Some(id) => nonzero(id)?,
            None if flags & DUP != 0 => return Err(MqttError::ProtocolError),
            None => 0,
        };
        let payload = packet.payload().as_slice();
        let content = content(
            packet.topic_name(),
            payload,
            packet.qos() as u8,
            packet.retain(),
            properties,
        );
        let alias = find(properties, PropertyId::TopicAlias).and_then(Property::as_u16);
        Ok(Packet::Publish { id, alias, content })
    })
}

fn parse_connect(body: &[u8]) -> Result<Packet, MqttError> {
    let named = body
        .strip_prefix(b"\0\x04MQTT")
        .or_else(|| body.strip_prefix(b"\0\x06MQIsdp"));
    let Some([level, rest @ ..]) = named else {
        return Err(MqttError::ProtocolError);
    };
    let is_bridge = level & BRIDGE != 0;
    let (version, parsed_level) = match (body[1], level & !BRIDGE) {
        (6, 3) => (Version::V3_1, 4),
        (4, 4) => (Version::V3_1_1, 4),
        (4, 5) => (Version::V5, 5),
        _ => return Ok(Packet::UnknownVersion),
    };
    if !rest
        .first()
        .is_some_and(|flags| are_connect_flags(*flags, version))
    {
        return Err(MqttError::MalformedPacket);
    }
    // The library knows neither bridges nor MQTT 3.1, whose fields are those of 3.1.1.
    let mut body = [b"\0\x04MQTT", &[parsed_level][..], rest].concat();
    let is_v5 = version == Version::V5;
    // It also refuses a password without a user name, which MQTT 5 allows. Such a password is read
    // as the name.
    if is_v5 && body[FLAGS] & (USER_NAME | PASSWORD) == PASSWORD {
        body[FLAGS] ^= USER_NAME | PASSWORD;
    }
    let body = &body[..];
    let of_will = if is_v5 {
        v5_0::Connect::parse(body)?.0.will_props
    } else {
        vec![]
    };
    either!(is_v5, Connect(body), |packet, properties| {
        let will = packet
            .will_topic()
            .zip(packet.will_payload())
            .map(|(topic, payload)| {
                let content = content(
                    topic,
                    payload,
                    packet.will_qos() as u8,
                    packet.will_retain(),
                    &of_will,
                );
                let delay_s = number(&of_will, PropertyId::WillDelayInterval).unwrap_or(0);
                Will {
                    message: Message::new(content),
                    delay_s,
                }
            });
        let packet_max = number(properties, PropertyId::MaximumPacketSize);
        let in_flight_max = find(properties, PropertyId::ReceiveMaximum).and_then(Property::as_u16);
        let in_flight_max = in_flight_max.unwrap_or(u16::MAX).min(IN_FLIGHT_MAX);
        let default_expiry_s = if is_v5 || packet.clean_start() {
            0
        } else {
            u32::MAX
        };
        Ok(Packet::Connect(Connect {
            dialect: Dialect {
                version,
                is_bridge,
                in_flight_max,
                packet_max,
            },
            client_id: packet.client_id().into(),
            is_clean: packet.clean_start(),
            keepalive_s: packet.keep_alive(),
            expiry_s: number(properties, PropertyId::SessionExpiryInterval)
                .unwrap_or(default_expiry_s),
            will,
            wants_authentication: find(properties, PropertyId::AuthenticationMethod).is_some(),
            user_name: packet.user_name().unwrap_or_default().into(),
            password: packet.password().unwrap_or_default().into(),
        }))
    })
}

/// The library checks neither the reserved flag nor those of the will (MQTT 5, section 3.1.2.3).
fn are_connect_flags(flags: u8, version: Version) -> bool {
    let has_will = flags & 0x04 != 0;
    let will_qos = (flags >> 3) & 3;
    let retains_will = flags & 0x20 != 0;
    // MQTT 3.1 leaves these flags undefined if there is no will.
    let may_set_them = has_will || version == Version::V3_1;
    flags & 1 == 0 && will_qos < 3 && (may_set_them || (will_qos == 0 && !retains_will))
}

/// The packet that the library has parsed, unless the body has more bytes.
fn whole<T>((packet, used): (T, usize), body: &[u8]) -> Result<T, MqttError> {
    if used == body.len() {
        Ok(packet)
    } else {
        Err(MqttError::MalformedPacket)
    }
}

fn nonzero(packet_id: u16) -> Result<u16, MqttError> {
    if packet_id == 0 {
        Err(MqttError::ProtocolError)
    } else {
        Ok(packet_id)
    }
}

fn content(topic: &str, payload: &[u8], qos: u8, retain: bool, properties: &[Property]) -> Content {
    let expires = number(properties, PropertyId::MessageExpiryInterval)
        .map(|seconds| Time::from(seconds) * SECOND);
    let consumed = [
        PropertyId::MessageExpiryInterval,
        PropertyId::TopicAlias,
        PropertyId::WillDelayInterval,
    ];
    let forwarded = properties
        .iter()
        .filter(|property| !consumed.contains(&property.id()));
    let properties = forwarded.flat_map(Property::to_continuous_buffer).collect();
    Content {
        topic: topic.into(),
        payload: payload.into(),
        properties,
        qos,
        retain,
        expires,
        will: None,
        testator: None,
    }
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
            (Property::UserProperty(pair), _) if is_text(pair.key()) && is_text(pair.val()) => {
                continue;
            }
            (Property::ResponseTopic(topic), false) if is_topic(topic.val()) => {}
            (Property::ContentType(name), false) if is_text(name.val()) => {}
            (Property::CorrelationData(_) | Property::PayloadFormatIndicator(_), false) => {}
            _ => return false,
        }
        seen.push(property.id());
    }
    properties.is_empty()
}
