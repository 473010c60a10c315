//! A client's connection, from CONNECT to the end of its session.

use std::collections::BTreeMap;
use std::mem::take;

use hub_engine::{Action, ConnectionId, Grants};
use mqtt_protocol_core::mqtt::packet::{FixedHeader, MqttString};
use mqtt_protocol_core::mqtt::result_code::{ConnectReasonCode, PubackReasonCode, PubcompReasonCode};

use crate::Broker;
use crate::context::{Context, Receiver};
use crate::limits::{
    ALIASES_MAX, CLIENT_UNSENT_MAX, CONNECT_TIMEOUT, IN_FLIGHT_MAX, NAME_MAX, OWNER_SESSIONS_MAX,
    OWNER_WILLS_MAX, SECOND, SESSIONS_MAX, Time, WILLS_MAX,
};
use crate::link::Outcome;
use crate::message::{Content, Message};
use crate::packet::{self, Connect, Dialect, Packet, Reason, SUCCESS};
use crate::session::{Record, Session, SessionId};
use crate::store::Key;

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
    pub(crate) fn new(id: ConnectionId, owner: String, grants: Grants, context: &mut Context) -> Self {
        context.wake_after(CONNECT_TIMEOUT);
        Self { id, owner, grants, last_packet: context.now, timeout: CONNECT_TIMEOUT, ..Self::default() }
    }

    pub(crate) fn is_timed_out(&mut self, context: &mut Context) -> bool {
        if context.sockets[&self.id].pauses > 0 {
            self.last_packet = context.now;
        }
        self.timeout > 0 && context.is_due(self.last_packet + self.timeout)
    }

    fn resolve(&mut self, alias: Option<u16>, mut content: Content) -> Result<Message, Reason> {
        match alias {
            Some(alias) if alias == 0 || alias > ALIASES_MAX => return Err(Reason::TopicAliasInvalid),
            Some(alias) if content.topic.is_empty() => {
                content.topic.clone_from(self.aliases.get(&alias).ok_or(Reason::ProtocolError)?);
            }
            Some(alias) => drop(self.aliases.insert(alias, content.topic.clone())),
            None => {}
        }
        if content.is_valid() { Ok(Message::new(content)) } else { Err(Reason::ProtocolError) }
    }
}

impl Broker {
    pub(crate) fn read_client(&mut self, id: ConnectionId, bytes: &[u8]) {
        let Some(mut client) = self.clients.remove(&id) else { return };
        let result = self.read_packets(&mut client, bytes);
        self.clients.insert(id, client);
        if let Err(reason) = result {
            if reason != Reason::NormalDisconnection {
                self.context.count("protocol_errors");
            }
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
        while let Some(packet) = packet::take(&mut stream, client.dialect.is_v5)? {
            client.last_packet = self.context.now;
            self.handle_packet(client, packet)?;
        }
        // A large packet arrives in many pieces, and must not be copied again for each piece.
        client.partial = if stream.len() == length && !joined.is_empty() { joined } else { stream.to_vec() };
        if self.context.unsent(client.id) > CLIENT_UNSENT_MAX { Err(Reason::QuotaExceeded) } else { Ok(()) }
    }

    fn connect(&mut self, client: &mut Client, packet: Packet) -> Result<(), ConnectReasonCode> {
        let Packet::Connect(connect) = packet else {
            return Err(ConnectReasonCode::UnsupportedProtocolVersion);
        };
        client.dialect = connect.dialect;
        self.admit(client, &connect)?;
        let serial = self.context.next_serial();
        let assigned_id = connect.client_id.is_empty().then(|| format!("auto-{:x}-{serial}", self.seed));
        let client_id = assigned_id.clone().unwrap_or(connect.client_id);
        let present = self.take_over(&client.owner, &client_id, connect.is_clean);
        let id = present.unwrap_or(serial);
        self.owners.entry(client.owner.clone()).or_default().sessions.insert(client_id.clone(), id);

        let owner = client.owner.clone();
        let grants = client.grants.clone();
        let expiry_s = connect.expiry_s;
        let session =
            self.sessions.entry(id).or_insert_with(|| Session::new(id, Record::default(), expiry_s > 0));
        session.record =
            Record { owner, client_id, grants, expiry_s, will: connect.will, disconnected: None };
        session.connection = Some((client.id, client.dialect));
        session.store(Key::Session(id), &session.record, &mut self.context);

        client.session = Some(id);
        client.timeout = Time::from(connect.keepalive_s) * SECOND * 3 / 2;
        client.dialect.accept(self.context.buffer(client.id), present.is_some(), assigned_id.as_deref());
        self.context.wake_after(client.timeout);
        self.context.sockets.entry(client.id).or_default().receiver = Some(Receiver::Session(id));
        self.context.ready.insert(Receiver::Session(id));
        self.advertise_groups(id);
        Ok(())
    }

    fn admit(&self, client: &Client, connect: &Connect) -> Result<(), ConnectReasonCode> {
        let owned = self.owners.get(&client.owner).map_or(0, |owner| owner.sessions.len());
        let is_full = owned >= OWNER_SESSIONS_MAX || self.sessions.len() >= SESSIONS_MAX;
        let needs_id = !connect.dialect.is_v5 && !connect.is_clean;
        let will = connect.will.as_ref().map(|will| &will.message);
        let earlier = self.find_session(&client.owner, &connect.client_id);
        if connect.wants_authentication {
            Err(ConnectReasonCode::BadAuthenticationMethod)
        } else if connect.client_id.len() > NAME_MAX || (needs_id && connect.client_id.is_empty()) {
            Err(ConnectReasonCode::ClientIdentifierNotValid)
        } else if will.is_some_and(|will| !will.is_valid()) {
            Err(ConnectReasonCode::TopicNameInvalid)
        } else if will.is_some_and(|will| !client.grants.allows(Action::Publish, &will.topic)) {
            Err(ConnectReasonCode::NotAuthorized)
        } else if (is_full && earlier.is_none())
            || will.is_some_and(|will| !self.fits_will(will, &client.owner, earlier))
        {
            Err(ConnectReasonCode::QuotaExceeded)
        } else {
            Ok(())
        }
    }

    fn fits_will(&self, will: &Message, owner: &str, replaced: Option<SessionId>) -> bool {
        let others = self.sessions.values().filter(|session| Some(session.id) != replaced);
        let size = |session: &Session| session.record.will.as_ref().map_or(0, |will| will.message.size());
        let owned: usize = others.clone().filter(|session| session.record.owner == owner).map(size).sum();
        owned + will.size() <= OWNER_WILLS_MAX && others.map(size).sum::<usize>() + will.size() <= WILLS_MAX
    }

    /// Disconnects an earlier client with the same ID. Returns that client's session if it is resumed.
    fn take_over(&mut self, owner: &str, client_id: &str, is_clean: bool) -> Option<SessionId> {
        let id = self.find_session(owner, client_id)?;
        if let Some((earlier, _)) = self.sessions[&id].connection {
            self.close_client(earlier, Reason::SessionTakenOver);
        }
        if is_clean {
            self.sessions.get_mut(&id)?.record.expiry_s = 0;
        }
        self.expire_session(id);
        self.find_session(owner, client_id)
    }

    fn find_session(&self, owner: &str, client_id: &str) -> Option<SessionId> {
        self.owners.get(owner)?.sessions.get(client_id).copied()
    }

    fn handle_packet(&mut self, client: &mut Client, packet: Packet) -> Result<(), Reason> {
        let Some(session_id) = client.session else {
            return self.connect(client, packet).map_err(|reason| {
                self.context.count("connections_refused");
                client.dialect.refuse(self.context.buffer(client.id), reason);
                Reason::NormalDisconnection
            });
        };
        let (session, context) = self.session(session_id);
        match packet {
            Packet::Connect(_) | Packet::UnknownVersion => return Err(Reason::ProtocolError),
            Packet::Publish { id, alias, content } => {
                let message = client.resolve(alias, content)?;
                self.handle_publish(client, session_id, id, message)?;
            }
            Packet::Received(id) => session.handle_received(id, context),
            Packet::Completed(id) => {
                let ticket = session.handle_completed(id, context);
                self.settle(ticket, Outcome::Finished);
            }
            Packet::Release(id) => {
                session.delete(Key::Unreleased(session_id, id), context);
                let is_known = session.unreleased.remove(&id);
                let code = if is_known { SUCCESS } else { PubcompReasonCode::PacketIdentifierNotFound as u8 };
                client.dialect.acknowledge(context.buffer(client.id), FixedHeader::Pubcomp, id, code);
            }
            Packet::Subscribe { id, entries, identifier } => {
                self.subscribe(client, session_id, id, &entries, identifier)?
            }
            Packet::Unsubscribe { id, filters } => {
                let unsubscribe = |filter: &MqttString| self.unsubscribe(session_id, filter.as_str()) as u8;
                let codes: Vec<_> = filters.iter().map(unsubscribe).collect();
                client.dialect.unsubscribed(self.context.buffer(client.id), id, &codes);
            }
            Packet::Ping => packet::write(context.buffer(client.id), FixedHeader::Pingresp as u8, &[]),
            Packet::Disconnect { expiry_s: Some(1..), .. } if session.record.expiry_s == 0 => {
                return Err(Reason::ProtocolError);
            }
            Packet::Disconnect { keeps_will, expiry_s } => {
                session.record.expiry_s = expiry_s.unwrap_or(session.record.expiry_s);
                session.record.will.take_if(|_| !keeps_will);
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
        let unreleased = &self.sessions[&session_id].unreleased;
        let code = match qos {
            2 if unreleased.contains(&id) => PubackReasonCode::Success,
            2 if client.dialect.is_v5 && unreleased.len() >= IN_FLIGHT_MAX.into() => {
                return Err(Reason::ReceiveMaximumExceeded);
            }
            _ => self.publish(session_id, message, client.dialect.is_v5 && qos > 0),
        };
        let (session, context) = self.session(session_id);
        if qos == 2 && code == PubackReasonCode::Success {
            session.unreleased.insert(id);
            session.store(Key::Unreleased(session_id, id), (), context);
        }
        if qos > 0 {
            let header = if qos == 1 { FixedHeader::Puback } else { FixedHeader::Pubrec };
            client.dialect.acknowledge(context.buffer(client.id), header, id, code as u8);
        }
        Ok(())
    }

    pub(crate) fn close_client(&mut self, id: ConnectionId, reason: Reason) {
        let Some(client) = self.clients.remove(&id) else { return };
        client.dialect.disconnect(self.context.buffer(id), reason);
        self.context.close(id);
        if let Some(id) = client.session {
            let (session, context) = self.session(id);
            session.detach(context);
            self.advertise_groups(id);
            self.expire_session(id);
        }
    }

    /// Publishes the will of a disconnected session when the will is due, and ends the session when it
    /// expires.
    pub(crate) fn expire_session(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let Some(since) = session.record.disconnected else { return };
        let mut is_due = |seconds| self.context.is_due(since + Time::from(seconds) * SECOND);
        let is_expired = is_due(session.record.expiry_s);
        if let Some(will) = session.record.will.take_if(|will| is_expired || is_due(will.delay_s)) {
            session.store(Key::Session(id), &session.record, &mut self.context);
            self.publish(id, will.message, false);
        }
        if is_expired {
            self.end_session(id);
        }
    }

    fn end_session(&mut self, id: SessionId) {
        for filter in self.sessions[&id].filters.clone() {
            self.unsubscribe(id, &filter);
        }
        let Some(mut session) = self.sessions.remove(&id) else { return };
        for delivery in session.extract(|_| true, &mut self.context) {
            self.reassign(delivery);
        }
        for packet_id in &session.unreleased {
            session.delete(Key::Unreleased(id, *packet_id), &mut self.context);
        }
        session.delete(Key::Session(id), &mut self.context);
        self.owners.entry(session.record.owner).or_default().sessions.remove(&session.record.client_id);
        self.owners.retain(|_, owner| !owner.sessions.is_empty());
    }
}
