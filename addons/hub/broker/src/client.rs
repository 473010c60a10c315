//! A client's connection, from CONNECT to the end of its session.

mod connect;

use std::collections::BTreeMap;
use std::mem::take;

use hub_engine::{ConnectionId, Grants};
use mqtt_protocol_core::mqtt::packet::{FixedHeader, MqttString};
use mqtt_protocol_core::mqtt::result_code::{PubackReasonCode, PubcompReasonCode};

use crate::context::Context;
use crate::frame::Outcome;
use crate::limits::{ALIASES_MAX, CLIENT_UNSENT_MAX, CONNECT_TIMEOUT, IN_FLIGHT_MAX, SECOND, Time};
use crate::loss::{Loss, Party};
use crate::message::{Content, Message};
use crate::packet::{self, Dialect, Packet, Reason};
use crate::reply::{self, SUCCESS};
use crate::session::{Session, SessionId};
use crate::store::Key;
use crate::{Broker, shared};

#[derive(Default)]
pub(crate) struct Client {
    pub id: ConnectionId,
    pub grants: Grants,
    pub dialect: Dialect,
    owner: String,
    session: Option<SessionId>,
    /// The start of an incomplete packet.
    partial: Vec<u8>,
    aliases: BTreeMap<u16, String>,
    last_packet: Time,
    /// The longest time between two packets; 0 for no limit.
    timeout: Time,
}

/// The sessions of one user or machine. Client IDs of different owners never collide.
#[derive(Default)]
pub(crate) struct Owner {
    pub sessions: BTreeMap<String, SessionId>,
    pub subscriptions: usize,
}

impl Client {
    pub(crate) fn new(
        id: ConnectionId,
        owner: String,
        grants: Grants,
        context: &mut Context,
    ) -> Self {
        context.wake_after(CONNECT_TIMEOUT);
        Self {
            id,
            owner,
            grants,
            last_packet: context.now,
            timeout: CONNECT_TIMEOUT,
            ..Self::default()
        }
    }

    pub(crate) fn is_timed_out(&mut self, context: &mut Context) -> bool {
        if context.sockets[&self.id].pauses > 0 {
            self.last_packet = context.now;
        }
        self.timeout > 0 && context.is_due(self.last_packet + self.timeout)
    }

    fn resolve(&mut self, alias: Option<u16>, mut content: Content) -> Result<Message, Reason> {
        match alias {
            Some(alias) if alias == 0 || alias > ALIASES_MAX => {
                return Err(Reason::TopicAliasInvalid);
            }
            Some(alias) if content.topic.is_empty() => {
                content
                    .topic
                    .clone_from(self.aliases.get(&alias).ok_or(Reason::ProtocolError)?);
            }
            Some(alias) => drop(self.aliases.insert(alias, content.topic.clone())),
            None => {}
        }
        if content.is_valid() {
            Ok(Message::new(content))
        } else {
            Err(Reason::ProtocolError)
        }
    }
}

impl Broker {
    pub(crate) fn read_client(&mut self, id: ConnectionId, bytes: &[u8]) {
        let Some(mut client) = self.clients.remove(&id) else {
            return;
        };
        self.context.received.bytes += bytes.len() as u64;
        let result = self.read_packets(&mut client, bytes);
        if let Some(reason) = result
            .err()
            .filter(|reason| *reason != Reason::NormalDisconnection)
        {
            let detail = client.session.map(|id| self.sessions[&id].record.detail());
            self.context
                .report_violation(&client.owner, reason, detail.unwrap_or_default());
        }
        self.clients.insert(id, client);
        if let Err(reason) = result {
            self.close_client(id, reason);
        }
    }

    fn read_packets(&mut self, client: &mut Client, bytes: &[u8]) -> Result<(), Reason> {
        let mut joined = take(&mut client.partial);
        let mut stream = bytes;
        if !joined.is_empty() {
            joined.extend_from_slice(bytes);
            stream = &joined;
        }
        let length = stream.len();
        let size_limit = self.context.settings.size_limit;
        while let Some(packet) = packet::take(&mut stream, client.dialect.version, size_limit)? {
            self.context.received.packets += 1;
            client.last_packet = self.context.now;
            self.handle_packet(client, packet)?;
        }
        // A large packet arrives in many pieces, and must not be copied again for each piece.
        client.partial = if stream.len() == length && !joined.is_empty() {
            joined
        } else {
            stream.to_vec()
        };
        if self.context.unsent(client.id) > CLIENT_UNSENT_MAX {
            Err(Reason::QuotaExceeded)
        } else {
            Ok(())
        }
    }

    fn handle_packet(&mut self, client: &mut Client, packet: Packet) -> Result<(), Reason> {
        let Some(session_id) = client.session else {
            return self.handle_first_packet(client, packet);
        };
        let (session, context) = self.session(session_id);
        session.hear(context);
        match packet {
            Packet::Connect(_) | Packet::UnknownVersion => return Err(Reason::ProtocolError),
            Packet::Publish { id, alias, content } => {
                let message = client.resolve(alias, content)?;
                self.handle_publish(client, session_id, id, message)?;
            }
            Packet::Acknowledgement(kind, id) => {
                let ticket = session.handle_acknowledgement(kind, id, context)?;
                self.settle(ticket, Outcome::Finished);
            }
            Packet::Release(id) => {
                session.delete(Key::Unreleased(session_id, id), context);
                let is_known = session.unreleased.remove(&id);
                let code = if is_known {
                    SUCCESS
                } else {
                    PubcompReasonCode::PacketIdentifierNotFound as u8
                };
                client.dialect.acknowledge(
                    context.buffer(client.id),
                    FixedHeader::Pubcomp,
                    id,
                    code,
                );
            }
            Packet::Subscribe {
                id,
                entries,
                identifier,
            } => self.subscribe(client, session_id, id, &entries, identifier)?,
            Packet::Unsubscribe { id, filters } => {
                let unsubscribe =
                    |filter: &MqttString| self.unsubscribe(session_id, filter.as_str()) as u8;
                let codes: Vec<_> = filters.iter().map(unsubscribe).collect();
                client
                    .dialect
                    .unsubscribed(self.context.buffer(client.id), id, &codes);
            }
            Packet::Ping => {
                reply::write(context.buffer(client.id), FixedHeader::Pingresp as u8, &[])
            }
            Packet::Disconnect {
                expiry_s: Some(1..),
                ..
            } if session.record.expiry_s == 0 => {
                return Err(Reason::ProtocolError);
            }
            Packet::Disconnect {
                keeps_will,
                expiry_s,
            } => {
                let earlier_expiry_s = session.record.expiry_s;
                session.record.expiry_s = expiry_s.unwrap_or(earlier_expiry_s);
                if let Some(will) = session.record.will.take_if(|_| !keeps_will) {
                    self.cancel_will(&will);
                }
                self.advertise_session(session_id, earlier_expiry_s);
                return Err(Reason::NormalDisconnection);
            }
        }
        Ok(())
    }

    fn handle_publish(
        &mut self,
        client: &Client,
        session_id: SessionId,
        id: u16,
        message: Message,
    ) -> Result<(), Reason> {
        let qos = message.qos;
        let is_retained = message.retain;
        let unreleased = &self.sessions[&session_id].unreleased;
        let code = match qos {
            2 if unreleased.contains(&id) => PubackReasonCode::Success,
            2 if client.dialect.is_v5() && unreleased.len() >= IN_FLIGHT_MAX.into() => {
                return Err(Reason::ReceiveMaximumExceeded);
            }
            _ => self.publish(session_id, message, client.dialect.is_v5() && qos > 0),
        };
        let (session, context) = self.session(session_id);
        if qos == 2 && code == PubackReasonCode::Success {
            session.unreleased.insert(id);
            session.store(Key::Unreleased(session_id, id), (), context);
        }
        session.has_unsynced_retained |= is_retained;
        if qos > 0 {
            // A client may take an acknowledgement as a receipt for its earlier messages too.
            context.needs_sync |= take(&mut session.has_unsynced_retained);
            let header = if qos == 1 {
                FixedHeader::Puback
            } else {
                FixedHeader::Pubrec
            };
            client
                .dialect
                .acknowledge(context.buffer(client.id), header, id, code as u8);
        }
        Ok(())
    }

    pub(crate) fn close_client(&mut self, id: ConnectionId, reason: Reason) {
        let Some(client) = self.clients.remove(&id) else {
            return;
        };
        if client.dialect.is_v5() && reason != Reason::NormalDisconnection {
            reply::write(
                self.context.buffer(id),
                FixedHeader::Disconnect as u8,
                &[&[reason as u8, 0]],
            );
        }
        self.context.close(id);
        if let Some(id) = client.session {
            self.protect_local_will(id, reason);
            let (session, context) = self.session(id);
            session.detach(context);
            let expiry_s = session.record.expiry_s;
            self.advertise_session(id, expiry_s);
            self.expire_session(id);
        }
    }

    /// Closes the connection of a session, if it has one.
    pub(crate) fn disconnect_session(&mut self, id: SessionId, reason: Reason) {
        if let Some((connection, _)) = self.sessions[&id].connection {
            self.close_client(connection, reason);
        }
    }

    /// Publishes the will of a disconnected session when the will is due, and ends the session when
    /// it expires.
    pub(crate) fn expire_session(&mut self, id: SessionId) {
        let will = self.sessions.get(&id).and_then(Session::will);
        if !will.is_some_and(|will| self.context.defers(will)) {
            self.expire_session_now(id);
        }
    }

    /// Like [`Broker::expire_session`], but does not wait for other hubs.
    fn expire_session_now(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get(&id) else {
            return;
        };
        let Some(since) = session.record.disconnected else {
            return;
        };
        let mut is_due = |seconds| self.context.is_due(since + Time::from(seconds) * SECOND);
        let is_expired = is_due(session.record.expiry_s);
        let will = session.record.will.as_ref();
        if will.is_some_and(|will| is_expired || session.has_moved || is_due(will.delay_s)) {
            self.execute_will(id);
        }
        if is_expired {
            self.end_session(id);
        }
    }

    /// Ends a disconnected session before it expires, if it still exists. Its will is due at once.
    pub(crate) fn discard_session(&mut self, id: SessionId) {
        if self.sessions.contains_key(&id) {
            self.execute_will(id);
            self.end_session(id);
        }
    }

    fn end_session(&mut self, id: SessionId) {
        for filter in self.sessions[&id].filters.clone() {
            self.unsubscribe(id, &filter);
        }
        let Some(mut session) = self.sessions.remove(&id) else {
            return;
        };
        for delivery in session.extract(|_| true, &mut self.context) {
            if (delivery.job.is_none() || shared::is_bound(&delivery)) && !delivery.is_received {
                self.context
                    .lose(&delivery.message, Loss::SessionEnded, &session.record);
            }
            self.reassign(delivery);
        }
        for packet_id in &session.unreleased {
            session.delete(Key::Unreleased(id, *packet_id), &mut self.context);
        }
        session.delete(Key::Session(id), &mut self.context);
        self.owners
            .entry(session.record.owner)
            .or_default()
            .sessions
            .remove(&session.record.client_id);
        self.owners.retain(|_, owner| !owner.sessions.is_empty());
        self.context
            .owner_queued
            .retain(|owner, _| self.owners.contains_key(owner));
    }
}
