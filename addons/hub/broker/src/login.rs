//! The name and password in a CONNECT. The hub checks those of a device before the broker sees its
//! connection.

use mqtt_protocol_core::mqtt::packet::FixedHeader;
use mqtt_protocol_core::mqtt::result_code::ConnectReasonCode;

use crate::limits::LOGIN_MAX;
use crate::packet::{self, Packet, Version};

/// The credentials of a client. Missing ones are empty.
pub struct Login {
    /// The user name.
    pub name: String,
    pub password: Vec<u8>,
    /// The CONNACK that refuses them, in the client's version of MQTT.
    pub refusal: Vec<u8>,
}

/// A stream does not start with a valid CONNECT of at most 16 KiB.
#[derive(Debug, PartialEq, Eq)]
pub struct NotMqtt;

impl Login {
    /// Reads the first bytes of a client's stream. Returns `None` if more are needed.
    ///
    /// # Errors
    /// If no further bytes can make them a CONNECT.
    pub fn parse(mut stream: &[u8]) -> Result<Option<Self>, NotMqtt> {
        if stream
            .first()
            .is_some_and(|header| *header != FixedHeader::Connect as u8)
        {
            return Err(NotMqtt);
        }
        match packet::take(&mut stream, Version::default(), LOGIN_MAX) {
            Ok(None) => Ok(None),
            Ok(Some(Packet::Connect(connect))) => {
                let mut refusal = vec![];
                connect
                    .dialect
                    .refuse(&mut refusal, ConnectReasonCode::BadUserNameOrPassword);
                Ok(Some(Self {
                    name: connect.user_name,
                    password: connect.password,
                    refusal,
                }))
            }
            Ok(Some(_)) | Err(_) => Err(NotMqtt),
        }
    }
}
