//! CONNECT: admits a client, and gives it a new or resumed session.

use hub_engine::Action;
use mqtt_protocol_core::mqtt::result_code::ConnectReasonCode;

use super::Client;
use crate::context::Receiver;
use crate::eviction::{Demand, Resource};
use crate::limits::{NAME_MAX, SECOND, Time};
use crate::packet::{Connect, Packet, Reason};
use crate::session::{Record, Session, SessionId};
use crate::{Broker, system};

impl Broker {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "only CONNECT may come first"
    )]
    pub(super) fn handle_first_packet(
        &mut self,
        client: &mut Client,
        packet: Packet,
    ) -> Result<(), Reason> {
        let mut detail = String::new();
        let result = match packet {
            Packet::Connect(connect) => {
                let topic = connect
                    .will
                    .as_ref()
                    .map(|will| &will.message.topic)
                    .filter(|topic| topic.len() <= NAME_MAX);
                detail.extend(topic.map(|topic| format!("will on {topic:?}")));
                self.connect(client, connect)
            }
            Packet::UnknownVersion => Err(ConnectReasonCode::UnsupportedProtocolVersion),
            _ => return Err(Reason::ProtocolError),
        };
        result.map_err(|reason| {
            self.context.report_refusal(&client.owner, reason, detail);
            client
                .dialect
                .refuse(self.context.buffer(client.id), reason);
            Reason::NormalDisconnection
        })
    }

    fn connect(
        &mut self,
        client: &mut Client,
        mut connect: Connect,
    ) -> Result<(), ConnectReasonCode> {
        client.dialect = connect.dialect;
        connect
            .will
            .take_if(|will| system::is_bridge_state(&will.message.topic));
        let testator = self.testator(&client.owner, &connect.client_id);
        connect.will = connect.will.map(|will| will.with_testator(testator));
        admit(client, &connect)?;
        self.make_room_for_client(&client.owner, &connect)?;

        let serial = self.context.next_serial();
        let assigned_id = connect
            .client_id
            .is_empty()
            .then(|| format!("auto-{:x}-{serial}", self.seed));
        let client_id = assigned_id.clone().unwrap_or(connect.client_id);
        let present = self.take_over(&client.owner, &client_id, connect.is_clean);
        let id = present.unwrap_or(serial);
        self.owners
            .entry(client.owner.clone())
            .or_default()
            .sessions
            .insert(client_id.clone(), id);

        let owner = client.owner.clone();
        let grants = client.grants.clone();
        let expiry_s = connect.expiry_s;
        let session = self.sessions.entry(id).or_insert_with(|| {
            Session::new(
                id,
                Record {
                    owner: owner.clone(),
                    ..Record::default()
                },
                expiry_s > 0,
            )
        });
        let record = Record {
            owner,
            client_id,
            grants,
            expiry_s,
            will: None,
            disconnected: None,
        };
        let earlier = std::mem::replace(&mut session.record, record);
        session.connection = Some((client.id, client.dialect));
        earlier.will.iter().for_each(|will| self.cancel_will(will));
        self.register_will(id, connect.will);
        let (session, context) = self.session(id);
        session.hear(context);
        session.store_record(context);

        client.session = Some(id);
        client.timeout = Time::from(connect.keepalive_s) * SECOND * 3 / 2;
        let size_limit = self.context.settings.size_limit;
        let buffer = self.context.buffer(client.id);
        client.dialect.accept(
            buffer,
            present.is_some(),
            assigned_id.as_deref(),
            size_limit,
        );
        self.context.wake_after(client.timeout);
        self.context.sockets.entry(client.id).or_default().receiver = Some(Receiver::Session(id));
        self.context.ready.insert(Receiver::Session(id));
        self.advertise_session(id, earlier.expiry_s);
        Ok(())
    }

    /// Evicts abandoned sessions if a client's session or will would exceed a limit.
    fn make_room_for_client(
        &mut self,
        owner: &str,
        connect: &Connect,
    ) -> Result<(), ConnectReasonCode> {
        let replaced = self.find_session(owner, &connect.client_id);
        let demand = |resource, amount| Demand {
            owner,
            resource,
            amount,
            replaced,
        };
        let will = connect.will.as_ref();
        let for_will = will.map(|will| demand(Resource::WillBytes, will.message.size()));
        let for_session = replaced.is_none().then(|| demand(Resource::Sessions, 1));
        let mut demands = for_will.iter().chain(&for_session);
        if demands.all(|demand| self.make_room(demand)) {
            Ok(())
        } else {
            Err(ConnectReasonCode::QuotaExceeded)
        }
    }

    /// Disconnects an earlier client with the same ID. Returns that client's session if it is
    /// resumed.
    fn take_over(&mut self, owner: &str, client_id: &str, is_clean: bool) -> Option<SessionId> {
        let id = self.find_session(owner, client_id)?;
        self.disconnect_session(id, Reason::SessionTakenOver);
        if is_clean {
            self.discard_session(id);
        } else {
            self.expire_session_now(id);
        }
        self.find_session(owner, client_id)
    }

    pub(crate) fn find_session(&self, owner: &str, client_id: &str) -> Option<SessionId> {
        self.owners.get(owner)?.sessions.get(client_id).copied()
    }
}

/// Checks that a CONNECT is valid and allowed.
fn admit(client: &Client, connect: &Connect) -> Result<(), ConnectReasonCode> {
    let needs_id = !connect.dialect.is_v5() && !connect.is_clean;
    let will = connect.will.as_ref().map(|will| &will.message);
    if connect.wants_authentication {
        Err(ConnectReasonCode::BadAuthenticationMethod)
    } else if connect.client_id.len() > NAME_MAX || (needs_id && connect.client_id.is_empty()) {
        Err(ConnectReasonCode::ClientIdentifierNotValid)
    } else if will.is_some_and(|will| !will.is_valid()) {
        Err(ConnectReasonCode::TopicNameInvalid)
    } else if will.is_some_and(|will| {
        system::is_system(&will.topic) || !client.grants.allows(Action::Publish, &will.topic)
    }) {
        Err(ConnectReasonCode::NotAuthorized)
    } else {
        Ok(())
    }
}
