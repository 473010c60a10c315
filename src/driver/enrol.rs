//! Enrolment from the joiner's side: runs the sans-IO `Joiner` on real sockets, before there is a
//! Node.

mod names;
mod rendezvous;
mod silence;
mod tcp;

pub(super) use rendezvous::DhtParams;
pub(crate) use silence::{ExpiredInvite, Unanswered};

use std::io;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use node::limits::{JOINER_DHT_AFTER, JOINER_STREAM_AFTER};
use node::state::{Contact, Network};
use node::{Identity, JoinError, JoinOutput, Joiner, LoginMethod, Remote};
use tokio::time::sleep_until;
use wire::{Invite, Name, StreamUrl};

use super::Prompter;
use super::progress::{Progress, Steps};
use crate::stream::Proxy;
use names::Lookups;
use platform::multicast::MulticastClient;
use platform::udp::{Family, ReceiveBuffers, SocketId, TEST, Udp};
use platform::{clock, entropy};
use rendezvous::Rendezvous;
use silence::Circumstances;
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
/// 20 s, or within two minutes if the DHT answers. Tries TCP and the DHT if there is no answer over
/// UDP for a while.
pub(super) async fn enrol(
    transports: Transports<'_>,
    invite: Invite,
    identity: Identity,
    name: Name,
    requires_name: bool,
    login: Option<LoginMethod>,
    on_progress: impl FnMut(&Progress),
) -> Result<Joined> {
    let expires_s = invite.expires_s;
    let mut steps = Steps::new(on_progress, clock::now());
    let mut io = Io::new(transports, &invite)?;
    let mut prompter = Prompter::new(login.as_ref()).await?;
    let (seed, is_login) = (entropy::seed(), login.is_some());
    let mut joiner = Joiner::new(invite, identity, name, requires_name, seed, clock::now());
    if let Some(method) = login {
        joiner.handle_login(method, clock::now());
    }

    loop {
        let on_url = |url: &StreamUrl| steps.report(Progress::Dialling(url.clone()));
        io.begin_fallbacks(&mut joiner, on_url);
        steps.follow(&joiner, clock::now());
        match joiner.poll_output(clock::now()) {
            JoinOutput::Transmit { remote, bytes } => {
                if let Some(address) = remote.address() {
                    steps.report(Progress::Asking(address));
                    send(io.udp, remote, &bytes, None);
                } else {
                    io.tcp.send(remote, bytes);
                }
            }
            JoinOutput::Knock { remote, bytes, ttl } => send(io.udp, remote, &bytes, ttl),
            JoinOutput::OpenSockets { first, count } => io.rendezvous.open_spares(first, count),
            JoinOutput::CloseSockets { first, count } => io.rendezvous.close_spares(first, count),
            JoinOutput::Dht(request) => io.rendezvous.ask(request),
            JoinOutput::Group(bytes) => {
                if io.lan.send(&bytes) > 0 {
                    steps.report(Progress::LookingOnLan);
                }
            }
            JoinOutput::Done(network, contacts) => {
                return Ok(io.finish(*network, contacts, joiner.punched_path()));
            }
            JoinOutput::Prompt(prompt) => {
                steps.repeat(&Progress::Prompt(prompter.instruction(&prompt)))
            }
            JoinOutput::Renewed(_) => bail!(JoinError::Unusable),
            JoinOutput::Failed(error) => {
                let circumstances = Circumstances {
                    addresses: joiner.addresses(),
                    streams: io.tcp.findings(),
                    is_login,
                    has_dht: io.rendezvous.is_enabled(),
                    late_s: clock::unix_s().checked_sub(expires_s),
                };
                return Err(silence::explain(error, &circumstances));
            }
            JoinOutput::Wait(until) => {
                if io.rendezvous.poll(&mut joiner) {
                    // The joiner has new outputs, and `until` is outdated.
                    continue;
                }
                tokio::select! {
                    waited = io.wait(&mut joiner, until) => waited?,
                    code = prompter.next_code() => joiner.handle_grant(code?, clock::now()),
                }
                io.receive(&mut joiner);
            }
        }
    }
}

/// The transports of a running enrolment.
struct Io<'a> {
    udp: &'a Udp,
    buffers: ReceiveBuffers,
    lan: &'a MulticastClient,
    tcp: Tcp,
    rendezvous: Rendezvous<'a>,
    lookups: Lookups,
}

impl<'a> Io<'a> {
    fn new(transports: Transports<'a>, invite: &Invite) -> Result<Self> {
        let (udp, lan, now) = (transports.udp, transports.lan, clock::now());
        let has_only_dht =
            invite.addresses.is_empty() && invite.endpoints.is_empty() && lan.is_empty();
        if has_only_dht && transports.dht.is_none() {
            bail!(
                "the invite contains no address of the machine that created it: connect that \
                 machine to a network, and create a new invite there"
            );
        }

        // The DHT is a fallback, unless there is no other way to find the issuer.
        let dht_at = if has_only_dht {
            now
        } else {
            now + JOINER_DHT_AFTER
        };
        let tcp_at = transports.tcp.then(|| now + JOINER_STREAM_AFTER);
        Ok(Self {
            udp,
            buffers: ReceiveBuffers::new(),
            lan,
            tcp: Tcp::new(invite, transports.proxy, tcp_at),
            rendezvous: Rendezvous::new(udp, transports.dht, dht_at),
            lookups: names::resolve(invite),
        })
    }

    /// Starts TCP and the DHT when they are due, unless the issuer has answered.
    fn begin_fallbacks(&mut self, joiner: &mut Joiner, on_url: impl FnMut(&StreamUrl)) {
        if joiner.is_searching() {
            self.tcp
                .dial_if_due(joiner.addresses(), on_url, clock::now());
            self.rendezvous.begin_if_due(joiner, clock::now());
        }
    }

    /// Waits until a datagram may have arrived, a stream, a lookup or the DHT has an event for the
    /// joiner, or something is due.
    async fn wait(&mut self, joiner: &mut Joiner, until: Instant) -> io::Result<()> {
        let now = clock::now();
        let lan_at = (!self.lan.is_empty()).then(|| now + LAN_POLL_INTERVAL);
        let of_search = [self.tcp.dial_at(), lan_at].into_iter().flatten();
        let deadline = of_search
            .filter(|_| joiner.is_searching())
            .chain(self.rendezvous.deadline(joiner))
            .fold(until, Ord::min);
        tokio::select! {
            readable = self.udp.readable() => readable?,
            event = self.tcp.next_event() => Tcp::handle_event(event, joiner),
            Some(Ok(found)) = self.lookups.join_next() => joiner.handle_resolved(found, clock::now()),
            () = self.rendezvous.resolve() => {}
            () = sleep_until(deadline.max(now + SLEEP_MIN).into()) => {}
        }
        Ok(())
    }

    /// Passes on the datagrams that wait at the sockets.
    fn receive(&mut self, joiner: &mut Joiner) {
        let (udp, buffers) = (self.udp, &mut self.buffers);
        let families = [Family::V4, Family::V6];
        let spares = self.rendezvous.spares().into_iter();
        let spares = spares.map(|it| (it, Family::V4));
        for (socket, family) in spares.chain(families.map(|it| (SocketId::MAIN, it))) {
            // Sockets report ICMP errors for earlier datagrams. The next read continues.
            let _received = udp.receive(socket, family, buffers, |address, datagram| {
                let remote = Remote::Udp { socket, address };
                self.rendezvous.deliver(joiner, remote, datagram);
            });
        }
        // A joiner expects nothing here, but unread datagrams would end every sleep at once.
        for family in families {
            let _stray = udp.receive(TEST, family, buffers, |_, _| {});
        }

        let mut buffer = [0; wire::datagram::SLOW_LENGTH_MAX];
        while let Some((length, from)) = self.lan.receive(&mut buffer) {
            joiner.handle_datagram(&buffer[..length], from.into(), clock::now());
        }
        self.tcp.note_answer(joiner.answered_by());
    }

    fn finish(
        mut self,
        network: Network,
        contacts: Vec<Contact>,
        punched_path: Option<Remote>,
    ) -> Joined {
        self.rendezvous.keep(punched_path);
        Joined {
            network,
            contacts,
            punched_path,
            by_tcp: self.tcp.has_answered(),
            invite_urls: self.tcp.into_urls(),
        }
    }
}

/// Sends a UDP datagram. An invite has several addresses, and some may be unreachable from here.
fn send(udp: &Udp, remote: Remote, bytes: &[u8], ttl: Option<u8>) {
    if let Remote::Udp { socket, address } = remote
        && let Err(error) = udp.send_from(socket, address, bytes, ttl)
    {
        tracing::trace!(%address, %error, "cannot send a datagram of the enrolment");
    }
}

#[cfg(test)]
pub(crate) mod tests;
