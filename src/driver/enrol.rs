//! Enrolment from the joiner's side: runs the sans-IO `Joiner` on real sockets, before there is a
//! Node.

mod names;
mod rendezvous;
mod silence;
mod tcp;

pub(super) use rendezvous::DhtParams;
pub(crate) use silence::Unanswered;

use std::io;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use overlay::limits::{JOINER_DHT_AFTER, JOINER_STREAM_AFTER};
use overlay::state::{Contact, Network};
use overlay::{Identity, JoinError, JoinOutput, Joiner, LoginMethod, Remote};
use tokio::time::sleep_until;
use wire::{Candidate, Invite, Name, StreamUrl};

use super::Prompter;
use super::outputs::sockets;
use super::progress::{Progress, Steps};
use crate::stream::Proxy;
use names::Lookups;
use platform::multicast::MulticastClient;
use platform::udp::{Family, ReceiveBuffers, SocketId, TEST, Udp};
use platform::{clock, entropy};
use rendezvous::Rendezvous;
use tcp::Tcp;

/// Minimum sleep, so that a deadline that has just passed does not cause a busy loop.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// Polling interval of the LAN sockets, which cannot wake the loop.
const LAN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The ways to reach the issuer.
pub(super) struct Transports<'a> {
    /// The node's UDP sockets.
    pub(super) udp: &'a Udp,
    /// Multicast on the machine's local networks.
    pub(super) lan: &'a MulticastClient,
    /// Whether to try TCP if the issuer does not answer over UDP.
    pub(super) tcp: bool,
    /// The HTTP proxy for that.
    pub(super) proxy: Option<Proxy>,
    /// The DHT, if it may be used.
    pub(super) dht: Option<DhtParams>,
}

/// The result of a successful enrolment.
pub(super) struct Joined {
    /// The network that this machine has joined.
    pub(super) network: Network,
    /// The peers to connect to first, starting with the issuer.
    pub(super) contacts: Vec<Contact>,
    /// The path to the first of them, if a hole punch has opened it. Its socket is still open.
    pub(super) punched_path: Option<Remote>,
    /// Whether the issuer answered over TCP, because UDP did not work.
    pub(super) by_tcp: bool,
    /// The URLs of the invite, starting with the one that has answered.
    pub(super) invite_urls: Vec<StreamUrl>,
}

/// Joins a network with an invite and reports progress. Fails if the issuer does not answer within
/// 20 s, or within two minutes if the DHT answers. Tries TCP and the
/// DHT if there is no answer over UDP for a while.
pub(super) async fn enrol(
    Transports {
        udp,
        lan,
        tcp,
        proxy,
        dht,
    }: Transports<'_>,
    invite: Invite,
    identity: Identity,
    name: Name,
    requires_name: bool,
    login: Option<LoginMethod>,
    on_progress: impl FnMut(&Progress),
) -> Result<Joined> {
    let has_only_dht = invite.addresses.is_empty() && invite.endpoints.is_empty() && lan.is_empty();
    if has_only_dht && dht.is_none() {
        bail!(
            "the invite contains no address of the machine that created it: connect that machine \
             to a network, and create a new invite there"
        );
    }

    let mut buffers = ReceiveBuffers::new();
    let mut steps = Steps::new(on_progress, clock::now());
    let mut tcp = Tcp::new(
        &invite,
        proxy,
        tcp.then(|| clock::now() + JOINER_STREAM_AFTER),
    );

    // The DHT is a fallback, unless there is no other way to find the issuer.
    let dht_after = if has_only_dht {
        Duration::ZERO
    } else {
        JOINER_DHT_AFTER
    };
    let has_dht = dht.is_some();
    let mut rendezvous = Rendezvous::new(udp, dht, clock::now() + dht_after);
    let mut lookups = names::resolve(&invite);

    let mut joiner = Joiner::new(
        invite,
        identity,
        name,
        requires_name,
        entropy::seed(),
        clock::now(),
    );
    let mut prompter = Prompter::new(login.as_ref()).await?;
    let is_login = login.is_some();
    if let Some(method) = login {
        joiner.handle_login(method, clock::now());
    }

    loop {
        match joiner.poll_output(clock::now()) {
            JoinOutput::Transmit { remote, bytes } => {
                if let Some(address) = remote.address() {
                    steps.report(Progress::Asking(address));
                    send(udp, remote, &bytes, None);
                } else {
                    tcp.send(remote, bytes);
                }
            }
            JoinOutput::Knock { remote, bytes, ttl } => send(udp, remote, &bytes, ttl),
            JoinOutput::OpenSockets { first, count } => {
                sockets(first, count).for_each(|socket| rendezvous.open_spare(socket));
            }
            JoinOutput::CloseSockets { first, count } => {
                sockets(first, count).for_each(|socket| rendezvous.close_spare(socket));
            }
            JoinOutput::Dht(request) => rendezvous.ask(request),
            JoinOutput::Group(bytes) => {
                if lan.send(&bytes) > 0 {
                    steps.report(Progress::LookingOnLan);
                }
            }
            JoinOutput::Done(network, contacts) => {
                rendezvous.keep(joiner.punched_path());
                let by_tcp = tcp.has_answered();
                return Ok(Joined {
                    network: *network,
                    contacts,
                    punched_path: joiner.punched_path(),
                    by_tcp,
                    invite_urls: tcp.into_urls(),
                });
            }
            JoinOutput::Prompt(prompt) => {
                steps.repeat(&Progress::Prompt(prompter.instruction(&prompt)))
            }
            JoinOutput::Renewed(_) => bail!(JoinError::Unusable),
            JoinOutput::Failed(error) => {
                return Err(explain(error, &joiner, &tcp, is_login, has_dht));
            }
            JoinOutput::Wait(until) => {
                // TCP and the DHT start only while the issuer has not answered.
                if joiner.is_searching() {
                    let on_url = |url: &StreamUrl| steps.report(Progress::Dialling(url.clone()));
                    tcp.dial_if_due(joiner.addresses(), on_url, clock::now());
                    rendezvous.begin_if_due(&mut joiner, clock::now());
                }
                if rendezvous.poll(&mut joiner) {
                    // The joiner has new outputs, and `until` is outdated.
                    continue;
                }
                steps.follow(&joiner, clock::now());

                tokio::select! {
                    waited = wait(&mut joiner, udp, lan, &mut tcp, &mut rendezvous, &mut lookups, until) => waited?,
                    code = prompter.next_code() => joiner.handle_grant(code?, clock::now()),
                }
                receive_udp(&mut joiner, udp, &mut rendezvous, &mut buffers);
                receive_lan(&mut joiner, lan);

                tcp.note_answer(joiner.answered_by());
                steps.follow(&joiner, clock::now());
            }
        }
    }
}

/// The error of a failed enrolment. For silence, it names the likeliest cause.
fn explain(
    error: JoinError,
    joiner: &Joiner,
    tcp: &Tcp,
    is_login: bool,
    has_dht: bool,
) -> anyhow::Error {
    let addresses = Vec::from_iter(joiner.addresses().iter().map(Candidate::socket_address));
    match error {
        JoinError::NoPath | JoinError::HardNats => silence::explain_punch(error).into(),
        JoinError::NoAnswer | JoinError::NoRendezvous if is_login => {
            silence::explain_login(&tcp.findings())
        }
        JoinError::NoRendezvous => silence::explain_call(&tcp.findings()).into(),
        JoinError::NoAnswer => silence::explain(&addresses, &tcp.findings(), has_dht).into(),
        JoinError::Refused(_)
        | JoinError::Unusable
        | JoinError::Login(_)
        | JoinError::OtherLoginPage
        | JoinError::ProofTooLong
        | JoinError::LoginTimeout => error.into(),
    }
}

/// Waits until a datagram may have arrived, a stream, a lookup or the DHT has an event for the
/// joiner, or something is due.
async fn wait(
    joiner: &mut Joiner,
    udp: &Udp,
    lan: &MulticastClient,
    tcp: &mut Tcp,
    rendezvous: &mut Rendezvous<'_>,
    lookups: &mut Lookups,
    mut deadline: Instant,
) -> io::Result<()> {
    let now = clock::now();
    deadline = rendezvous
        .deadline(joiner)
        .map_or(deadline, |it| it.min(deadline));
    if joiner.is_searching() {
        let lan_at = (!lan.is_empty()).then(|| now + LAN_POLL_INTERVAL);
        deadline = [tcp.dial_at(), lan_at]
            .into_iter()
            .flatten()
            .fold(deadline, Ord::min);
    }
    tokio::select! {
        readable = udp.readable() => readable?,
        event = tcp.next_event() => Tcp::handle_event(event, joiner),
        Some(Ok(found)) = lookups.join_next() => joiner.handle_resolved(found, clock::now()),
        () = rendezvous.resolve() => {}
        () = sleep_until(deadline.max(now + SLEEP_MIN).into()) => {}
    }
    Ok(())
}

/// Sends a UDP datagram. An invite has several addresses, and some may be unreachable from here.
fn send(udp: &Udp, remote: Remote, bytes: &[u8], ttl: Option<u8>) {
    if let Remote::Udp { socket, address } = remote
        && let Err(error) = udp.send_from(socket, address, bytes, ttl)
    {
        tracing::trace!(%address, %error, "cannot send a datagram of the enrolment");
    }
}

/// Passes on the datagrams that wait at the sockets.
fn receive_udp(
    joiner: &mut Joiner,
    udp: &Udp,
    rendezvous: &mut Rendezvous<'_>,
    buffers: &mut ReceiveBuffers,
) {
    let families = [Family::V4, Family::V6];
    let spares = rendezvous.spares().into_iter().map(|it| (it, Family::V4));
    for (socket, family) in spares.chain(families.map(|it| (SocketId::MAIN, it))) {
        // Sockets report ICMP errors for earlier datagrams. The next read continues.
        let _received = udp.receive(socket, family, buffers, |address, datagram| {
            rendezvous.deliver(joiner, Remote::Udp { socket, address }, datagram);
        });
    }
    // A joiner expects nothing on this socket, but unread datagrams would end every sleep at once.
    for family in families {
        let _stray = udp.receive(TEST, family, buffers, |_, _| {});
    }
}

/// Passes the answers from the LAN to the joiner.
fn receive_lan(joiner: &mut Joiner, lan: &MulticastClient) {
    let mut buffer = [0; wire::datagram::SLOW_LENGTH_MAX];
    while let Some((length, from)) = lan.receive(&mut buffer) {
        joiner.handle_datagram(&buffer[..length], from.into(), clock::now());
    }
}

#[cfg(test)]
pub(crate) mod tests;
