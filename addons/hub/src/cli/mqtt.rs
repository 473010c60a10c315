//! An MQTT 5 client on the hub's control socket.

use std::collections::VecDeque;

use anyhow::{Result, anyhow, bail, ensure};
use mqtt_protocol_core::mqtt::connection::Event;
use mqtt_protocol_core::mqtt::packet::v5_0::{Connect, Puback, Publish, Subscribe};
use mqtt_protocol_core::mqtt::packet::{
    Packet, Qos, ReceiveMaximum, SessionExpiryInterval, SubEntry, SubOpts,
};
use mqtt_protocol_core::mqtt::prelude::*;
use mqtt_protocol_core::mqtt::result_code::MqttError;
use mqtt_protocol_core::mqtt::{Connection, Version, common::Cursor, role};
use sdk::Options;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use crate::PROGRAM;
use crate::commands::Request;

/// Reason codes (MQTT 5, section 2.4). All codes from `FAILURE` upward are failures.
const FAILURE: u8 = 0x80;
const NOT_AUTHORIZED: u8 = 0x87;
const FILTER_INVALID: u8 = 0x8F;
const QUOTA_EXCEEDED: u8 = 0x97;

/// A connection to the hub of this machine. Its errors are sentences for the user.
pub struct Client {
    stream: BufReader<UnixStream>,
    connection: Connection<role::Client>,
    /// Received messages that the caller has not taken yet.
    messages: VecDeque<Publish>,
    /// The reason code that has completed the current request.
    reply: Option<u8>,
}

impl Client {
    pub(super) async fn connect(options: &Options) -> Result<Self> {
        let connect = Connect::builder()
            .clean_start(true)
            .build()
            .map_err(explain)?;
        let mut client = Self::open(options, connect).await?;
        client.connection.set_auto_pub_response(true);
        Ok(client)
    }

    /// Subscribes with QoS 1 in a persistent session. The next message arrives only after
    /// [`Client::acknowledge`].
    pub async fn consume(
        options: &Options,
        session: &str,
        expiry_s: u32,
        filter: &str,
    ) -> Result<Self> {
        let properties = vec![
            SessionExpiryInterval::new(expiry_s)
                .map_err(explain)?
                .into(),
            ReceiveMaximum::new(1).map_err(explain)?.into(),
        ];
        let connect = Connect::builder()
            .client_id(session)
            .map_err(explain)?
            .clean_start(false)
            .props(properties);
        let mut client = Self::open(options, connect.build().map_err(explain)?).await?;
        client.subscribe(filter, Qos::AtLeastOnce).await?;
        Ok(client)
    }

    /// Reports that a message has been processed.
    pub async fn acknowledge(&mut self, message: &Publish) -> Result<()> {
        let Some(id) = message.packet_id() else {
            return Ok(());
        };
        self.send(
            Puback::builder()
                .packet_id(id)
                .build()
                .map_err(explain)?
                .into(),
        )
        .await
    }

    async fn open(options: &Options, connect: Connect) -> Result<Self> {
        let ((), stream) = sdk::control::call(options, PROGRAM, &Request::Mqtt).await?;
        let connection = Connection::new(Version::V5_0);
        let mut client = Self {
            stream: BufReader::new(stream),
            connection,
            messages: VecDeque::new(),
            reply: None,
        };
        let code = client.request(connect.into()).await?;
        ensure!(
            code < FAILURE,
            "the hub refuses the connection with reason code {code:#x}: see `hopmesh hub status`"
        );
        Ok(client)
    }

    /// With QoS 1 and 2, returns when the hub has acknowledged the message.
    pub(super) async fn publish(
        &mut self,
        topic: &str,
        payload: Vec<u8>,
        qos: Qos,
        retain: bool,
    ) -> Result<()> {
        let publish = Publish::builder()
            .topic_name(topic)
            .map_err(explain)?
            .qos(qos)
            .retain(retain)
            .payload(payload);
        if qos == Qos::AtMostOnce {
            return self.send(publish.build().map_err(explain)?.into()).await;
        }
        let id = self.connection.acquire_packet_id().map_err(explain)?;
        let publish = publish.packet_id(id).build().map_err(explain)?;
        require_success(self.request(publish.into()).await?, "publish", topic)
    }

    pub(super) async fn subscribe(&mut self, filter: &str, qos: Qos) -> Result<()> {
        let entry = SubEntry::new(filter, SubOpts::new().set_qos(qos)).map_err(explain)?;
        let id = self.connection.acquire_packet_id().map_err(explain)?;
        let subscribe = Subscribe::builder()
            .packet_id(id)
            .entries(vec![entry])
            .build()
            .map_err(explain)?;
        require_success(self.request(subscribe.into()).await?, "subscribe", filter)
    }

    /// Waits for a message.
    pub async fn next_message(&mut self) -> Result<Publish> {
        loop {
            match self.messages.pop_front() {
                Some(message) => return Ok(message),
                None => self.receive().await?,
            }
        }
    }

    async fn request(&mut self, packet: Packet) -> Result<u8> {
        self.send(packet).await?;
        loop {
            match self.reply.take() {
                Some(code) => return Ok(code),
                None => self.receive().await?,
            }
        }
    }

    async fn send(&mut self, packet: Packet) -> Result<()> {
        let events = self.connection.send(packet);
        self.handle_events(events).await
    }

    async fn receive(&mut self) -> Result<()> {
        let bytes = self.stream.fill_buf().await?;
        ensure!(
            !bytes.is_empty(),
            "the hub has closed the connection: see `hopmesh hub status`"
        );
        let mut cursor = Cursor::new(bytes);
        let events = self.connection.recv(&mut cursor);
        let consumed = cursor.position() as usize;
        self.stream.consume(consumed);
        self.handle_events(events).await
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "a client without keepalive needs no timers"
    )]
    async fn handle_events(&mut self, events: Vec<Event>) -> Result<()> {
        for event in events {
            match event {
                Event::RequestSendPacket { packet, .. } => {
                    self.stream
                        .write_all(&packet.to_continuous_buffer())
                        .await?
                }
                Event::NotifyPacketReceived(Packet::V5_0Publish(message)) => {
                    self.messages.push_back(message)
                }
                Event::NotifyPacketReceived(packet) => self.reply = reason_code(&packet),
                Event::NotifyError(error) => return Err(explain(error)),
                _ => {}
            }
        }
        Ok(())
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other packets complete no request"
)]
fn reason_code(packet: &Packet) -> Option<u8> {
    let failure = |code: u8| (code >= FAILURE).then_some(code);
    match packet {
        Packet::V5_0Connack(reply) => Some(reply.reason_code() as u8),
        Packet::V5_0Suback(reply) => reply.reason_codes().first().map(|code| *code as u8),
        Packet::V5_0Puback(reply) => Some(reply.reason_code().map_or(0, |code| code as u8)),
        Packet::V5_0Pubrec(reply) => failure(reply.reason_code()? as u8),
        Packet::V5_0Pubcomp(_) => Some(0),
        Packet::V5_0Disconnect(reply) => failure(reply.reason_code()? as u8),
        _ => None,
    }
}

fn require_success(code: u8, action: &str, topic: &str) -> Result<()> {
    match code {
        ..FAILURE => Ok(()),
        NOT_AUTHORIZED => bail!(
            "the access policy does not allow this: an admin can add \"{action}:{topic}\" with \
             `hopmesh policy edit`"
        ),
        FILTER_INVALID => {
            bail!(
                "{topic:?} is not a topic filter: + replaces a whole level, and # must be the \
                 last one"
            )
        }
        QUOTA_EXCEEDED => bail!("the hub has reached a limit: see `hopmesh hub status`"),
        _ => bail!("the hub refuses to {action} to {topic:?}, with MQTT reason code {code:#x}"),
    }
}

fn explain(error: MqttError) -> anyhow::Error {
    if error == MqttError::PacketTooLarge {
        return anyhow!(
            "the message is larger than the size limit: raise HOPMESH_HUB_SIZE_LIMIT (see \
             `hopmesh hub run --help`)"
        );
    }
    anyhow!("this is not valid in MQTT ({error}): check the topic")
}
