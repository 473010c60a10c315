//! The packets to clients. They are written straight into the connection's buffer, so a delivery
//! allocates nothing.

use mqtt_protocol_core::mqtt::packet::{FixedHeader, PropertyId, VariableByteInteger};
use mqtt_protocol_core::mqtt::result_code::{
    ConnectReasonCode, ConnectReturnCode, SubackReturnCode,
};

use crate::delivery::Delivery;
use crate::limits::{ALIASES_MAX, IN_FLIGHT_MAX, SECOND, Time};
use crate::packet::{Dialect, Version};

/// The reason code for success in every packet.
pub(crate) const SUCCESS: u8 = 0;

impl Dialect {
    pub(crate) fn accept(
        self,
        to: &mut Vec<u8>,
        is_present: bool,
        assigned_id: Option<&str>,
        size_limit: usize,
    ) {
        let mut properties = vec![];
        property(
            &mut properties,
            PropertyId::ReceiveMaximum,
            &IN_FLIGHT_MAX.to_be_bytes(),
        );
        property(
            &mut properties,
            PropertyId::TopicAliasMaximum,
            &ALIASES_MAX.to_be_bytes(),
        );
        property(
            &mut properties,
            PropertyId::MaximumPacketSize,
            &(size_limit as u32).to_be_bytes(),
        );
        if let Some(id) = assigned_id {
            property(
                &mut properties,
                PropertyId::AssignedClientIdentifier,
                &(id.len() as u16).to_be_bytes(),
            );
            properties.extend(id.as_bytes());
        }
        let length = integer(properties.len());
        // MQTT 3.1 has no flag for a resumed session.
        let is_present = is_present && self.version != Version::V3_1;
        let parts = [
            &[is_present.into(), SUCCESS],
            self.v5(length.as_bytes()),
            self.v5(&properties),
        ];
        write(to, FixedHeader::Connack as u8, &parts);
    }

    pub(crate) fn refuse(self, to: &mut Vec<u8>, reason: ConnectReasonCode) {
        let code = match (self.is_v5(), reason) {
            (true, _) => reason as u8,
            (_, ConnectReasonCode::UnsupportedProtocolVersion) => {
                ConnectReturnCode::UnacceptableProtocolVersion as u8
            }
            (_, ConnectReasonCode::ClientIdentifierNotValid) => {
                ConnectReturnCode::IdentifierRejected as u8
            }
            (_, ConnectReasonCode::NotAuthorized) => ConnectReturnCode::NotAuthorized as u8,
            (_, ConnectReasonCode::BadUserNameOrPassword) => {
                ConnectReturnCode::BadUserNameOrPassword as u8
            }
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
            let seconds =
                u32::try_from(expires.saturating_sub(now).div_ceil(SECOND)).unwrap_or(u32::MAX);
            property(
                &mut properties,
                PropertyId::MessageExpiryInterval,
                &seconds.to_be_bytes(),
            );
        }
        for identifier in &delivery.identifiers {
            let identifier = integer(*identifier as usize);
            property(
                &mut properties,
                PropertyId::SubscriptionIdentifier,
                identifier.as_bytes(),
            );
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
        if self
            .packet_max
            .is_some_and(|max| to.len() - start > max as usize)
        {
            to.truncate(start);
        }
        to.len() > start
    }

    /// Writes a PUBACK, PUBREC, PUBREL or PUBCOMP.
    pub(crate) fn acknowledge(self, to: &mut Vec<u8>, header: FixedHeader, id: u16, code: u8) {
        let codes = [code];
        write(
            to,
            header as u8,
            &[
                &id.to_be_bytes(),
                if code == SUCCESS {
                    &[]
                } else {
                    self.v5(&codes)
                },
            ],
        );
    }

    pub(crate) fn subscribed(self, to: &mut Vec<u8>, id: u16, codes: &[u8]) {
        let highest = if self.is_v5() {
            u8::MAX
        } else {
            SubackReturnCode::Failure as u8
        };
        let codes: Vec<_> = codes.iter().map(|code| highest.min(*code)).collect();
        write(
            to,
            FixedHeader::Suback as u8,
            &[&id.to_be_bytes(), self.v5(&[0]), &codes],
        );
    }

    pub(crate) fn unsubscribed(self, to: &mut Vec<u8>, id: u16, codes: &[u8]) {
        write(
            to,
            FixedHeader::Unsuback as u8,
            &[&id.to_be_bytes(), self.v5(&[0]), self.v5(codes)],
        );
    }

    pub(crate) fn is_v5(self) -> bool {
        self.version == Version::V5
    }

    /// A field that only MQTT 5 has.
    fn v5(self, field: &[u8]) -> &[u8] {
        if self.is_v5() { field } else { &[] }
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
