//! The joiner's side of an enrolment, which turns an invite into a credential.
//!
//! The joiner contacts all addresses of the invite at the same time: those of the issuer, and those
//! of members that relay the enrolment or answer it themselves (`members`). It continues with the
//! first that replies. A lost message only costs a retry. If the chosen address stops replying, the
//! joiner starts over at all of them. If none replies, it calls the issuer through the DHT
//! (`rendezvous`).

mod link;
mod login;
mod members;
mod rendezvous;

pub(crate) use link::{Renewal, admin_for};
pub use login::{LoginMethod, LoginPrompt};
pub use rendezvous::{RendezvousParams, RendezvousStep};

use crate::limits::{
    ENROLMENT_RESTART_AFTER, ENROLMENT_RETRY, ENROLMENT_TIMEOUT, RENDEZVOUS_TIMEOUT,
    STREAM_DIALS_MAX,
};
use crate::state::Network;
use dht::session::{Event as DhtEvent, Request as DhtRequest};
use keys::{Handshake, Identity, Noise, Random, RawKeys, Secrets, open_answer};
use link::Link;
use login::Login;
use members::OtherMembers;
use nat::{Remote, SocketId};
use rendezvous::Rendezvous;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use wire::datagram::{Datagram, Enrolment, write_enrolment};
use wire::enrolment::{self, Answer, Contact, EnrolmentRefusal, Request};
use wire::invite::InviteRole;
use wire::login::LoginRefusal;
use wire::open::Application;
use wire::{Candidate, Chain, Invite, Name, NetworkSecret, NodeId, NoisePublicKey, cbor};

/// Why an enrolment failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The issuer rejected it, or all other members that answered.
    #[error(transparent)]
    Refused(#[from] EnrolmentRefusal),
    /// There was no reply at any address.
    #[error("no answer at any address in the invite")]
    NoAnswer,
    /// There was no reply at any address, nor to our call through the DHT.
    #[error("no answer at any address in the invite, nor through the DHT")]
    NoRendezvous,
    /// Our call was answered, but no hole could be punched.
    #[error("the inviting machine answers through the DHT, but no datagram passes between the two")]
    NoPath,
    /// Our call was answered, and both NATs assign ports that the other side cannot find.
    #[error(
        "the inviting machine answers through the DHT, but both machines are behind NATs that use \
         a random port for each destination, as hotspots and some providers do"
    )]
    HardNats,
    /// The reply is authentic but invalid.
    #[error(
        "the answer of the inviting machine is not valid: install the same version of Hopmesh on \
         both machines"
    )]
    Unusable,
    /// An admin has refused a login.
    #[error(transparent)]
    Login(#[from] LoginRefusal),
    /// The admins name another login page than the link.
    #[error("the network's identity provider is not the one in this link: ask for a new link")]
    OtherLoginPage,
    /// The token or the authorization code does not fit into a login.
    #[error("the token is longer than 12 kB")]
    ProofTooLong,
    /// The person has not finished the login.
    #[error("the login was not finished within 15 minutes: try again")]
    LoginTimeout,
}

/// The next action of the caller.
pub enum JoinOutput {
    /// Send a datagram.
    Transmit {
        /// Destination.
        remote: Remote,
        /// UDP payload.
        bytes: Vec<u8>,
    },
    /// Send a probe of a hole punch.
    Knock {
        /// Destination.
        remote: Remote,
        /// UDP payload.
        bytes: Vec<u8>,
        /// The TTL or hop limit; `None` is the system default.
        ttl: Option<u8>,
    },
    /// Open spare sockets for a hole punch. At the end of the enrolment, close all but that of
    /// [`Joiner::punched_path`].
    OpenSockets {
        /// The first number.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Close these sockets again.
    CloseSockets {
        /// The first number.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Send a datagram to the multicast group on all local networks, where the issuer or another
    /// member may receive it.
    Group(Vec<u8>),
    /// Send a request to the DHT, and pass the results to [`Joiner::handle_dht`].
    Dht(DhtRequest),
    /// The enrolment succeeded. Contains our membership, and the nodes to contact first, starting
    /// with the issuer.
    Done(Box<Network>, Vec<Contact>),
    /// Show this to the person who logs in.
    Prompt(LoginPrompt),
    /// A member's login has succeeded for this user.
    Renewed(Name),
    /// The enrolment failed.
    Failed(JoinError),
    /// Nothing until this time.
    Wait(Instant),
}

enum Stage {
    AwaitSecond {
        handshake: Box<Handshake>,
        first: Vec<u8>,
    },
    AwaitAnswer {
        keys: RawKeys,
        issuer: NoisePublicKey,
        third: Vec<u8>,
        remote: Remote,
        since: Instant,
    },
    Over,
}

/// An enrolment from the joiner's point of view.
pub struct Joiner {
    invite: Invite,
    /// How many of the invite's addresses come from its names.
    resolved: usize,
    /// Connections over TCP, in case UDP is blocked.
    streams: Vec<Remote>,
    rendezvous: Option<Rendezvous>,
    /// Present if the invite is a public link.
    link: Option<Link>,
    /// Present for a login, which also has a `link`.
    login: Option<Login>,
    members: OtherMembers,
    /// The remote from which the latest answer came.
    answer_path: Option<Remote>,
    identity: Identity,
    name: Name,
    requires_exact_name: bool,
    random: Random,
    conversation: u32,
    /// How often the enrolment has started over.
    attempts: u32,
    stage: Stage,
    started: Instant,
    next: Instant,
    outputs: VecDeque<JoinOutput>,
}

impl Joiner {
    /// Starts an enrolment that requests `name`. If `requires_exact_name`, the joiner accepts no
    /// other name.
    #[must_use]
    pub fn new(
        invite: Invite,
        identity: Identity,
        name: Name,
        requires_exact_name: bool,
        seed: [u8; 32],
        now: Instant,
    ) -> Self {
        let mut random = Random::new(seed);
        let link = (invite.id == wire::open::LINK_ID).then(|| Link::new(random.bytes()));
        let stage = begin(&invite, &identity, link.as_ref(), &mut random);
        let members = OtherMembers::default();

        Self {
            conversation: if link.is_some() {
                random.u32()
            } else {
                conversation(&stage, &members)
            },
            link,
            login: None,
            members,
            random,
            attempts: 1,
            stage,
            invite,
            resolved: 0,
            streams: vec![],
            rendezvous: None,
            answer_path: None,
            identity,
            name,
            requires_exact_name,
            started: now,
            next: now,
            outputs: VecDeque::new(),
        }
    }

    /// The addresses of the invite and of its names, in the order in which to dial them.
    #[must_use]
    pub fn addresses(&self) -> &[Candidate] {
        &self.invite.addresses
    }

    /// Adds the addresses of one of the invite's names. They alternate with its own, so that
    /// neither kind displaces the other: the name may be any member's, and the invite's addresses
    /// may be outdated.
    pub fn handle_resolved(&mut self, candidates: Vec<Candidate>, now: Instant) {
        let addresses = &mut self.invite.addresses;
        for candidate in candidates {
            if !addresses.contains(&candidate) {
                addresses.insert(addresses.len().min(2 * self.resolved + 1), candidate);
                self.resolved += 1;
                self.next = now;
            }
        }
    }

    /// Adds a TCP connection to an address of the invite, and tries it as well.
    pub fn handle_stream(&mut self, stream: Remote, now: Instant) {
        if self.streams.len() < STREAM_DIALS_MAX {
            self.streams.push(stream);
            self.next = now;
        }
    }

    /// Adds the DHT, through which the joiner then also tries to reach the issuer.
    pub fn handle_rendezvous(&mut self, params: RendezvousParams, now: Instant) {
        self.rendezvous = Some(Rendezvous::new(&self.invite, params, now));
    }

    /// Processes an event from the DHT.
    pub fn handle_dht(&mut self, event: DhtEvent, now: Instant) {
        if let DhtEvent::Peers(addresses) = &event {
            self.handle_entry_nodes(addresses.iter().map(|it| it.socket_address().into()));
        }
        if let Some(rendezvous) = &mut self.rendezvous {
            rendezvous.handle_dht(event, &self.identity, &mut self.random, now);
        }
    }

    /// How far the joiner has got through the DHT, if it uses that.
    #[must_use]
    pub fn rendezvous_step(&self) -> Option<RendezvousStep> {
        self.rendezvous.as_ref().map(Rendezvous::step)
    }

    /// The path of the answer, if a hole punch has opened it. The Node must continue there, with
    /// `PeeringCommands::handle_enrolment_path`.
    #[must_use]
    pub fn punched_path(&self) -> Option<Remote> {
        let opened = self.rendezvous.as_ref()?.paths();
        self.answer_path.filter(|path| opened.contains(path))
    }

    /// Processes a datagram. One that is not a reply to us changes nothing.
    pub fn handle_datagram(&mut self, bytes: &[u8], remote: Remote, now: Instant) {
        let Some(Datagram::Enrolment(message)) = Datagram::parse(bytes) else {
            let rendezvous = self.rendezvous.as_mut();
            if rendezvous.is_some_and(|it| it.handle_datagram(bytes, remote, now)) {
                self.next = now;
            }
            return;
        };
        let ours = message.invite == self.invite.id
            && message.conversation == self.conversation
            && message.passes(&self.invite.mac_key());
        if ours {
            match message.stage {
                2 if self.link.is_some() && message.body.len() == wire::mac::MAC_LENGTH => {
                    self.consume_challenge(message.body, remote)
                }
                2 => self.consume_second(&message, remote, now),
                4 => self.consume_answer(&message, remote, now),
                _ => {}
            }
        }
    }

    fn consume_second(&mut self, message: &Enrolment<'_>, remote: Remote, now: Instant) {
        if self.link.is_none() && self.members.must_wait(remote, &self.invite) {
            return;
        }
        let Stage::AwaitSecond { handshake, .. } = &mut self.stage else {
            return;
        };
        let Ok(payload) = handshake.read(message.body) else {
            return;
        };

        if let Some(link) = &self.link {
            let Some(admin) = link.accept_admin(&payload, handshake.remote(), remote, &self.invite)
            else {
                // Reading has advanced the handshake. The same seed restores it for the next reply.
                self.stage = begin(&self.invite, &self.identity, Some(link), &mut self.random);
                return;
            };
            self.invite.issuer = admin;
        } else if !payload.is_empty() {
            let Ok(responder) = NodeId::try_from(&payload[..]) else {
                return self.ask_others(remote, now);
            };
            self.members.responder = Some(responder);
            handshake.set_enrolment_psk(&wire::invite::member_psk(&self.invite.mac_key()));
        }

        let request = Request {
            node: self.identity.node(),
            binding: self.identity.binding(&self.invite.network),
            name: self.name.clone(),
            requires_exact_name: self.requires_exact_name,
        };
        let third = handshake.write(&match (&self.login, &self.link) {
            (Some(login), _) => cbor::encode(&Application::Login {
                request,
                call: login.call(),
                is_renewal: login.is_renewal,
            }),
            (None, Some(link)) => cbor::encode(&link.application(request)),
            (None, None) if self.members.responder.is_none() => cbor::encode(&request),
            (None, None) => cbor::encode(&self.members.sign_request(
                request,
                &self.invite,
                &self.identity,
            )),
        });

        let issuer = handshake.remote();
        if let Stage::AwaitSecond { handshake, first } =
            std::mem::replace(&mut self.stage, Stage::Over)
            && let (Ok(third), Some(issuer), Ok(keys)) = (third, issuer, handshake.finish())
        {
            // The issuer stores no state for the first message, so the third one repeats it.
            let third = [first, third].concat();
            self.stage = Stage::AwaitAnswer {
                keys,
                issuer,
                third,
                remote,
                since: now,
            };
        } else {
            self.outputs
                .push_back(JoinOutput::Failed(JoinError::Unusable));
        }

        self.next = now;
    }

    fn consume_answer(&mut self, message: &Enrolment<'_>, remote: Remote, now: Instant) {
        let Stage::AwaitAnswer { keys, issuer, .. } = &self.stage else {
            return;
        };
        let Some(answer) = open_answer(keys, message.body) else {
            return;
        };

        self.answer_path = Some(remote);
        // A responder that has not proved the invite's secret needs more checks.
        if self.members.responder.is_some() {
            return self.consume_members_answer(answer, *issuer, remote, now);
        }

        let output = match answer {
            Answer::Accepted {
                network_name: _,
                chain,
                epoch,
                secret,
                contacts,
                policy_number,
            } => {
                match self.membership(&chain, NetworkSecret::new(epoch, secret.into())) {
                    None => JoinOutput::Failed(JoinError::Unusable),
                    // Every holder of the invite can prove its secret.
                    Some(network) if !self.is_signed_by(&network.chain, *issuer) => {
                        return self.ask_others(remote, now);
                    }
                    Some(network) => JoinOutput::Done(
                        Box::new(Network {
                            policy_number,
                            ..network
                        }),
                        self.contacts(*issuer, contacts, remote),
                    ),
                }
            }
            // In an open network, another admin may still have a place for us.
            Answer::Refused { refusal } if self.link.is_some() && self.login.is_none() => {
                return self.try_other_admins(refusal.into(), now);
            }
            Answer::Login(reply) if self.login.is_some() => {
                return self.consume_login_reply(reply, remote, now);
            }
            Answer::Refused { refusal } => JoinOutput::Failed(refusal.into()),
            // The issuer is an admin, so it has no reason to admit us provisionally.
            Answer::Offered { .. } | Answer::Provisional { .. } | Answer::Login(_) => {
                JoinOutput::Failed(JoinError::Unusable)
            }
        };
        self.end_with(output);
    }

    fn end_with(&mut self, output: JoinOutput) {
        self.stage = Stage::Over;
        self.outputs.push_back(output);
    }

    /// Whether the responder is the admin that has signed our credential. Only then can we trust
    /// the rest of its answer, which has no signature.
    fn is_signed_by(&self, chain: &Chain, responder: NoisePublicKey) -> bool {
        match chain.admin() {
            Some(admin) => !chain.is_provisional() && admin.noise_key == responder,
            // The root key signs for a new admin. Only we and the issuer know that invite's secret.
            None => self.invite.role == InviteRole::Admin && self.members.responder.is_none(),
        }
    }

    /// The first contacts of the new member. The responder gets all addresses of the invite that
    /// belong to no other member.
    fn contacts(
        &self,
        issuer: NoisePublicKey,
        mut members: Vec<Contact>,
        remote: Remote,
    ) -> Vec<Contact> {
        let responder = self.members.responder.unwrap_or(self.invite.issuer);
        members.retain(|member| member.node != responder);
        members.truncate(enrolment::CONTACTS_MAX);
        members.iter_mut().for_each(|member| {
            member
                .candidates
                .truncate(enrolment::CONTACT_CANDIDATES_MAX)
        });

        let asked = remote
            .candidate()
            .into_iter()
            .chain(self.invite.addresses.iter().copied());
        let belongs_to_member =
            |c: &Candidate| members.iter().any(|member| member.candidates.contains(c));
        let mut candidates: Vec<Candidate> = asked.filter(|c| !belongs_to_member(c)).collect();
        candidates.dedup();

        members.insert(
            0,
            Contact {
                node: responder,
                noise_key: issuer,
                candidates,
            },
        );
        members
    }

    fn membership(&self, chain: &[u8], secret: NetworkSecret) -> Option<Network> {
        let chain = Chain::verify(chain, &self.invite.network).ok()?;
        let claims = chain.claims();
        let is_ours =
            claims.node == self.identity.node() && claims.noise_key == self.identity.noise_key();
        // An invited member accepts routes and opens its ports, to which the holder of a link has
        // not agreed.
        let is_link = self.link.is_some() && self.login.is_none();
        let is_link = is_link || self.invite.role == InviteRole::Public;
        let has_expected_role = !is_link || claims.roles.is_public();
        let secrets = Secrets::new(secret);
        (is_ours && has_expected_role).then_some(Network {
            // The name selects a DNS zone and firewall rules, and only the one in the invite has
            // been checked.
            name: self.invite.network_name.clone(),
            chain,
            secrets,
            root: None,
            has_root_copy: false,
            entries: vec![],
            policy_number: None,
        })
    }

    /// The remote from which the issuer has replied, while it still processes our request.
    #[must_use]
    pub fn answered_by(&self) -> Option<Remote> {
        match &self.stage {
            Stage::AwaitAnswer { remote, .. } => Some(*remote),
            Stage::AwaitSecond { .. } | Stage::Over => None,
        }
    }

    /// Whether the joiner still looks for a way to an admin.
    #[must_use]
    pub fn is_searching(&self) -> bool {
        self.answered_by().is_none() && self.server().is_none()
    }

    /// The remote that has answered the previous step of a login.
    fn server(&self) -> Option<Remote> {
        let (_, remote) = self.link.as_ref()?.server?;
        Some(remote)
    }

    /// Returns the next action.
    pub fn poll_output(&mut self, now: Instant) -> JoinOutput {
        if let Some(output) = self.outputs.pop_front() {
            return output;
        }
        if matches!(self.stage, Stage::Over) {
            return JoinOutput::Wait(now + ENROLMENT_TIMEOUT);
        }

        if let Some(refusal) = self
            .link
            .as_ref()
            .and_then(|link| link.final_refusal(&self.stage, now))
        {
            self.stage = Stage::Over;
            return JoinOutput::Failed(refusal);
        }
        if self.review_login(now) {
            self.stage = Stage::Over;
            return JoinOutput::Failed(JoinError::LoginTimeout);
        }

        let (end, error) = self.end();
        if now >= end {
            self.stage = Stage::Over;
            return JoinOutput::Failed(error);
        }

        // A meeting must not close the socket of an enrolment that is under way.
        let mut dht = None;
        if self.is_searching()
            && let Some(rendezvous) = &mut self.rendezvous
        {
            let outputs;
            (outputs, dht) = rendezvous.poll(&self.identity, &mut self.random, now);
            self.outputs.extend(outputs);
        }
        if let Some(output) = self.outputs.pop_front() {
            return output;
        }
        if now < self.next {
            return JoinOutput::Wait(self.next.min(end).min(dht.unwrap_or(end)));
        }

        self.next = now + ENROLMENT_RETRY;
        let patience = ENROLMENT_RESTART_AFTER * self.attempts;
        let is_stuck = match &self.link {
            Some(link) => link.is_stuck(&self.stage),
            None => self.answered_by().is_none() && self.members.gets_stuck(self.started, now),
        };
        if is_stuck {
            self.begin_again();
        } else if let Stage::AwaitAnswer { since, remote, .. } = self.stage
            && now >= since + patience
        {
            self.members.doubt(remote);
            // With a link, a silent address is more likely hostile than slow.
            self.attempts += u32::from(self.link.is_none());
            self.begin_again();
        }

        self.transmit();
        let wait = JoinOutput::Wait(self.next.min(dht.unwrap_or(self.next)));
        self.outputs.pop_front().unwrap_or(wait)
    }

    /// How long the joiner tries in all, as far as is known now.
    #[must_use]
    pub fn time_limit(&self) -> Duration {
        self.end().0.saturating_duration_since(self.started)
    }

    /// When to give up, and why.
    fn end(&self) -> (Instant, JoinError) {
        let is_in_dht = self.rendezvous_step() > Some(RendezvousStep::Entering);
        let late = self.started + RENDEZVOUS_TIMEOUT;
        let (end, error) = match self.rendezvous.as_ref().and_then(|it| it.failure) {
            // Another admin of a link may be easier to reach.
            Some(error @ JoinError::HardNats) if self.is_searching() && self.link.is_none() => {
                (self.started, error)
            }
            Some(error) => (late, error),
            None if let Some(rendezvous) = self.rendezvous.as_ref().filter(|_| is_in_dht) => (
                self.started + rendezvous.time_limit(),
                JoinError::NoRendezvous,
            ),
            None => (self.started + ENROLMENT_TIMEOUT, JoinError::NoAnswer),
        };
        match self.members.refusal() {
            // An honest responder may still be on its way: through the DHT, or in this attempt.
            Some((refusal, _)) if is_in_dht || self.answered_by().is_some() => {
                (end, refusal.into())
            }
            Some((refusal, believed)) => (end.min(believed), refusal.into()),
            None => (end, error),
        }
    }

    fn begin_again(&mut self) {
        let silent = self.answered_by();
        self.link
            .iter_mut()
            .for_each(|link| link.begin_again(silent, self.random.bytes()));
        self.stage = begin(
            &self.invite,
            &self.identity,
            self.link.as_ref(),
            &mut self.random,
        );
        self.members.responder = None;
        self.members.rounds = 0;
        self.conversation = match &self.link {
            Some(link) => link.conversation(self.conversation, self.random.u32()),
            None => conversation(&self.stage, &self.members),
        };
    }

    /// Queues the current message for all remotes.
    fn transmit(&mut self) {
        let entry_nodes = self
            .link
            .as_mut()
            .map(|link| link.next_round(&self.stage))
            .unwrap_or_default();
        let remotes: Vec<Remote> = match self.answered_by().or(self.server()) {
            // The third message proves our address to the remote that replied, and to no other.
            Some(remote) => vec![remote],
            None => {
                self.members.rounds += 1;
                self.outputs
                    .extend(self.datagram(None).map(JoinOutput::Group));
                let named = self
                    .invite
                    .addresses
                    .iter()
                    .map(|c| Remote::udp(c.socket_address()));
                let met = self.rendezvous.iter().flat_map(Rendezvous::paths).copied();
                named
                    .chain(self.streams.iter().copied())
                    .chain(met)
                    .chain(entry_nodes)
                    .collect()
            }
        };

        remotes
            .into_iter()
            .for_each(|remote| self.transmit_to(remote));
    }

    fn transmit_to(&mut self, remote: Remote) {
        self.outputs.extend(
            self.datagram(Some(remote))
                .map(|bytes| JoinOutput::Transmit { remote, bytes }),
        );
    }

    fn datagram(&self, remote: Option<Remote>) -> Option<Vec<u8>> {
        let (stage, mut body) = match &self.stage {
            Stage::AwaitSecond { first, .. } => (1, first.clone()),
            Stage::AwaitAnswer { third, .. } => (3, third.clone()),
            Stage::Over => return None,
        };
        body.extend(self.link.iter().flat_map(|link| link.nonce(remote)));
        Some(write_enrolment(
            stage,
            &self.invite.id,
            self.conversation,
            &body,
            &self.invite.mac_key(),
        ))
    }
}

/// Starts a new handshake, and creates its first message.
fn begin(invite: &Invite, identity: &Identity, link: Option<&Link>, random: &mut Random) -> Stage {
    let noise = Noise::enrolment(&identity.noise, &invite.network, &invite.id, invite.psk());
    let mut handshake = noise.initiator(None, link.map(Link::random).as_mut().unwrap_or(random));
    let first = handshake
        .write(b"")
        .expect("the first message of XX always fits");
    Stage::AwaitSecond {
        handshake: Box::new(handshake),
        first,
    }
}

/// The number of the conversation that begins at this stage. It tells members where to relay it.
fn conversation(stage: &Stage, members: &OtherMembers) -> u32 {
    let Stage::AwaitSecond { first, .. } = stage else {
        return 0;
    };
    members.routing().conversation(first)
}
