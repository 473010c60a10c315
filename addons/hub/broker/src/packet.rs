//! The packets of clients. `mqtt-protocol-core` parses them; this module removes the differences between the versions.
//!
//! The library's `Connection` is not used: it keeps unacknowledged messages to itself, while the broker must store
//! them, expire them and move them between the members of a shared subscription.

use mqtt_protocol_core::mqtt::packet::prelude::PropertyValueAccess;
use mqtt_protocol_core::mqtt::packet::{
    DecodeResult, FixedHeader, MqttString, PacketType, Property, PropertyId, SubEntry, VariableByteInteger,
    v3_1_1, v5_0,
};
use mqtt_protocol_core::mqtt::result_code::{
    ConnectReasonCode, ConnectReturnCode, DisconnectReasonCode, MqttError, SubackReturnCode,
};

use crate::filter::{is_text, is_topic};
use crate::limits::{ALIASES_MAX, IN_FLIGHT_MAX, SECOND, Time};
use crate::message::{Content, Message};
use crate::session::{Delivery, Will};

pub(crate) type Reason = DisconnectReasonCode;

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
        let will = packet.will_topic().zip(packet.will_payload()).map(|(topic, payload)| {
            let content = content(topic, payload, packet.will_qos() as u8, packet.will_retain(), &of_will);
            let delay_s = number(&of_will, PropertyId::WillDelayInterval).unwrap_or(0);
            Will { message: Message::new(content), delay_s }
        });
        let packet_max = number(properties, PropertyId::MaximumPacketSize);
        let in_flight_max = find(properties, PropertyId::ReceiveMaximum).and_then(Property::as_u16);
        let in_flight_max = in_flight_max.unwrap_or(u16::MAX).min(IN_FLIGHT_MAX);
        let default_expiry_s = if is_v5 || packet.clean_start() { 0 } else { u32::MAX };
        Ok(Packet::Connect(Connect {
            dialect: Dialect { is_v5, in_flight_max, packet_max },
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
            (Property::UserProperty(pair), _) if is_text(pair.key()) && is_text(pair.val()) => continue,
            (Property::ResponseTopic(topic), false) if is_topic(topic.val()) => {}
            (Property::ContentType(name), false) if is_text(name.val()) => {}
            (Property::CorrelationData(_) | Property::PayloadFormatIndicator(_), false) => {}
            _ => return false,
        }
        seen.push(property.id());
    }
    properties.is_empty()
}

/// The reason code for success in every packet.
pub(crate) const SUCCESS: u8 = 0;

/// The packets to clients. They are written straight into the connection's buffer, so a delivery allocates nothing.
impl Dialect {
    pub(crate) fn accept(self, to: &mut Vec<u8>, is_present: bool, assigned_id: Option<&str>) {
        let mut properties = vec![];
        property(&mut properties, PropertyId::ReceiveMaximum, &IN_FLIGHT_MAX.to_be_bytes());
        property(&mut properties, PropertyId::TopicAliasMaximum, &ALIASES_MAX.to_be_bytes());
        let packet_max = hub_engine::MESSAGE_MAX as u32;
        property(&mut properties, PropertyId::MaximumPacketSize, &packet_max.to_be_bytes());
        if let Some(id) = assigned_id {
            property(&mut properties, PropertyId::AssignedClientIdentifier, &(id.len() as u16).to_be_bytes());
            properties.extend(id.as_bytes());
        }
        let length = integer(properties.len());
        let parts = [&[is_present.into(), SUCCESS], self.v5(length.as_bytes()), self.v5(&properties)];
        write(to, FixedHeader::Connack as u8, &parts);
    }

    pub(crate) fn refuse(self, to: &mut Vec<u8>, reason: ConnectReasonCode) {
        let code = match (self.is_v5, reason) {
            (true, _) => reason as u8,
            (_, ConnectReasonCode::UnsupportedProtocolVersion) => {
                ConnectReturnCode::UnacceptableProtocolVersion as u8
            }
            (_, ConnectReasonCode::ClientIdentifierNotValid) => ConnectReturnCode::IdentifierRejected as u8,
            (_, ConnectReasonCode::NotAuthorized) => ConnectReturnCode::NotAuthorized as u8,
            _ => ConnectReturnCode::ServerUnavailable as u8,
        };
        write(to, FixedHeader::Connack as u8, &[&[0, code], self.v5(&[0])]);
    }

    /// Writes a PUBLISH, or returns false if it is too large for the client.
    pub(crate) fn publish(
        self,
        to: &mut Vec<u8>,
        delivery: &Delivery,
        is_duplicate: bool,
        now: Time,
    ) -> bool {
        let message = &delivery.message;
        let start = to.len();
        let mut properties = vec![];
        if let Some(expires) = message.expires {
            let seconds = u32::try_from(expires.saturating_sub(now).div_ceil(SECOND)).unwrap_or(u32::MAX);
            property(&mut properties, PropertyId::MessageExpiryInterval, &seconds.to_be_bytes());
        }
        for identifier in &delivery.identifiers {
            let identifier = integer(*identifier as usize);
            property(&mut properties, PropertyId::SubscriptionIdentifier, identifier.as_bytes());
        }
        let id = delivery.packet_id.to_be_bytes();
        let length = integer(properties.len() + message.properties.len());
        let parts: [&[u8]; _] = [
            &(message.topic.len() as u16).to_be_bytes(),
            message.topic.as_bytes(),
            if delivery.qos > 0 { &id } else { &[] },
            self.v5(length.as_bytes()),
            self.v5(&properties),
            self.v5(&message.properties),
            &message.payload,
        ];
        let flags = (u8::from(is_duplicate) << 3) | (delivery.qos << 1) | u8::from(delivery.retain);
        write(to, FixedHeader::Publish as u8 | flags, &parts);
        if self.packet_max.is_some_and(|max| to.len() - start > max as usize) {
            to.truncate(start);
        }
        to.len() > start
    }

    /// Writes a PUBACK, PUBREC, PUBREL or PUBCOMP.
    pub(crate) fn acknowledge(self, to: &mut Vec<u8>, header: FixedHeader, id: u16, code: u8) {
        let codes = [code];
        write(to, header as u8, &[&id.to_be_bytes(), if code == SUCCESS { &[] } else { self.v5(&codes) }]);
    }

    pub(crate) fn subscribed(self, to: &mut Vec<u8>, id: u16, codes: &[u8]) {
        let highest = if self.is_v5 { u8::MAX } else { SubackReturnCode::Failure as u8 };
        let codes: Vec<_> = codes.iter().map(|code| highest.min(*code)).collect();
        write(to, FixedHeader::Suback as u8, &[&id.to_be_bytes(), self.v5(&[0]), &codes]);
    }

    pub(crate) fn unsubscribed(self, to: &mut Vec<u8>, id: u16, codes: &[u8]) {
        write(to, FixedHeader::Unsuback as u8, &[&id.to_be_bytes(), self.v5(&[0]), self.v5(codes)]);
    }

    pub(crate) fn disconnect(self, to: &mut Vec<u8>, reason: Reason) {
        if self.is_v5 && reason != Reason::NormalDisconnection {
            write(to, FixedHeader::Disconnect as u8, &[&[reason as u8, 0]]);
        }
    }

    /// A field that only MQTT 5 has.
    fn v5(self, field: &[u8]) -> &[u8] {
        if self.is_v5 { field } else { &[] }
    }
}

pub(crate) fn write(to: &mut Vec<u8>, header: u8, parts: &[&[u8]]) {
    let length = parts.iter().map(|part| part.len()).sum();
    to.reserve(1 + size_of::<u32>() + length);
    to.push(header);
    to.extend_from_slice(integer(length).as_bytes());
    parts.iter().for_each(|part| to.extend_from_slice(part));
}

fn property(to: &mut Vec<u8>, id: PropertyId, value: &[u8]) {
    to.push(id as u8);
    to.extend_from_slice(value);
}

fn integer(value: usize) -> VariableByteInteger {
    VariableByteInteger::from_u32(value as u32)
        .expect("sizes are limited, and identifiers arrived in this encoding")
}
