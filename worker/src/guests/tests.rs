use std::collections::VecDeque;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::mpsc::channel;

use boringtun::noise::TunnResult;
use node::HostedGuest;

use super::*;
use platform::clock;

/// Longer than any step takes unless something is broken.
const PATIENCE: Duration = Duration::from_secs(10);

/// A `WireGuard` client.
struct Client {
    secret: StaticSecret,
    tunnel: Tunn,
    address: Remote,
}

impl Client {
    fn new(number: u8, host: GuestKey) -> Self {
        let secret = StaticSecret::from([number; 32]);
        let tunnel = Tunn::new(
            secret.clone(),
            PublicKey::from(host.0),
            None,
            None,
            number.into(),
            None,
        );
        let address = Remote::udp(SocketAddr::from(([192, 0, 2, number], 51_820)));
        Self {
            secret,
            tunnel,
            address,
        }
    }

    fn key(&self) -> GuestKey {
        GuestKey(PublicKey::from(&self.secret).to_bytes())
    }

    /// The message for a packet: data, or an initiation if there is no session.
    fn say(&mut self, packet: &[u8]) -> Vec<u8> {
        let mut room = [0; QUEUED_LENGTH_MAX];
        sent(self.tunnel.encapsulate(packet, &mut room))
    }

    /// Processes a message. Returns the decrypted packet and a reply to send.
    fn hear(&mut self, message: &[u8]) -> (Vec<u8>, Option<Vec<u8>>) {
        let mut room = [0; QUEUED_LENGTH_MAX];
        match self.tunnel.decapsulate(None, message, &mut room) {
            TunnResult::WriteToTunnelV4(packet, _) | TunnResult::WriteToTunnelV6(packet, _) => {
                (packet.to_vec(), None)
            }
            TunnResult::WriteToNetwork(answer) => (vec![], Some(answer.to_vec())),
            TunnResult::Done => (vec![], None),
            TunnResult::Err(error) => panic!("{error:?}"),
        }
    }
}

/// A host with its guest thread.
struct Host {
    guests: Arc<Guests>,
    scratch: Scratch,
    sent: VecDeque<(Remote, Vec<u8>)>,
    by_thread: Receiver<(Remote, Vec<u8>)>,
    thread: Option<GuestThread>,
}

impl Host {
    fn new() -> Self {
        Self::which_remembers(&[], vec![])
    }

    /// A host that starts with these guests and their last known addresses.
    fn which_remembers(clients: &[&Client], places: Vec<(GuestKey, Candidate)>) -> Self {
        let (guests, queued_handshakes) = Guests::new([9; 32], Arc::default());
        guests.set(&hosted(clients));
        let (sender, by_thread) = channel();
        let send = move |remote: Remote, bytes: &[u8]| drop(sender.send((remote, bytes.to_vec())));
        let thread =
            Some(GuestThread::start(guests.clone(), queued_handshakes, places, send).unwrap());
        Self {
            guests,
            scratch: Scratch::default(),
            sent: VecDeque::new(),
            by_thread,
            thread,
        }
    }

    fn with(clients: &[&Client]) -> Self {
        let host = Self::new();
        host.host(clients);
        host
    }

    fn host(&self, clients: &[&Client]) {
        self.guests.set(&hosted(clients));
    }

    /// Processes a message like a worker. Returns the position of the guest and its packet.
    fn hear(&mut self, message: &[u8], from: Remote) -> Option<(u32, Vec<u8>)> {
        let sent = &mut self.sent;
        let mut send = |remote: Remote, bytes: &[u8]| sent.push_back((remote, bytes.to_vec()));
        let (guest, length) = self
            .guests
            .take(message, from, &mut self.scratch, &mut send)?;
        Some((guest, self.scratch.opened(length).to_vec()))
    }

    fn say(&mut self, guest: u32, packet: &[u8]) {
        let sent = &mut self.sent;
        let mut send = |remote: Remote, bytes: &[u8]| sent.push_back((remote, bytes.to_vec()));
        self.guests
            .send(guest, packet, &mut self.scratch, &mut send);
    }

    /// Establishes a session, with a cookie if one is required. Returns the position and packet
    /// that the host receives.
    fn connect(&mut self, client: &mut Client, packet: &[u8]) -> Option<(u32, Vec<u8>)> {
        let mut initiation = client.say(packet);
        let mut room = [0; QUEUED_LENGTH_MAX];
        let response = loop {
            assert!(self.hear(&initiation, client.address).is_none());
            let reply = match self.sent.pop_front() {
                Some((_, cookie)) => cookie,
                None => self.by_thread.recv().unwrap().1,
            };
            let (_, answer) = client.hear(&reply);
            match answer {
                Some(keepalive) => break keepalive,
                None => {
                    initiation = sent(client.tunnel.format_handshake_initiation(&mut room, true))
                }
            }
        };
        assert!(self.hear(&response, client.address).is_none());
        let queued = sent(client.tunnel.decapsulate(None, &[], &mut room));
        self.hear(&queued, client.address)
    }

    /// The next message that the thread sends.
    fn answer(&self) -> (Remote, Vec<u8>) {
        self.by_thread
            .recv_timeout(PATIENCE)
            .expect("the handshake thread must send a message")
    }

    /// Sends initiations without a cookie until the host responds.
    fn await_answer(&mut self, client: &mut Client, otherwise: &str) {
        let deadline = clock::now() + PATIENCE;
        loop {
            assert_eq!(self.hear(&begin(client), client.address), None);
            if self.by_thread.recv_timeout(PATIENCE / 100).is_ok() {
                return;
            }
            assert!(clock::now() < deadline, "{otherwise}");
        }
    }

    fn refused(&self) -> u64 {
        self.guests.drops.of(DropReason::Guest)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.thread.take().into_iter().for_each(GuestThread::stop);
    }
}

fn hosted(clients: &[&Client]) -> HostedGuests {
    let hosted = |client: &&Client| HostedGuest {
        is_transient: false,
        name: "phone".parse().unwrap(),
        key: client.key(),
        v4: None,
        v6: Ipv6Addr::LOCALHOST,
    };
    (0..).zip(clients.iter().map(hosted)).collect()
}

/// Any number of source addresses.
fn addresses() -> impl Iterator<Item = Remote> {
    (0xc633_6401u32..).map(|ip| Remote::udp(SocketAddr::from((ip.to_be_bytes(), 9))))
}

/// A new initiation.
fn begin(client: &mut Client) -> Vec<u8> {
    sent(
        client
            .tunnel
            .format_handshake_initiation(&mut [0; QUEUED_LENGTH_MAX], true),
    )
}

/// The message that a tunnel wants to send.
fn sent(result: TunnResult<'_>) -> Vec<u8> {
    let TunnResult::WriteToNetwork(message) = result else {
        panic!("{result:?}")
    };
    message.to_vec()
}

fn packet(text: &[u8]) -> Vec<u8> {
    let length = (20 + text.len() as u16).to_be_bytes();
    let head = [
        0x45, 0, length[0], length[1], 0, 0, 0, 0, 64, 253, 0, 0, 10, 7, 0, 1, 10, 7, 0, 2,
    ];
    [&head[..], text].concat()
}

fn host_public_key() -> GuestKey {
    GuestKey(PublicKey::from(&StaticSecret::from([9; 32])).to_bytes())
}

#[test]
fn packets_go_both_ways_and_each_guest_has_its_own_tunnel() {
    let mut phone = Client::new(1, host_public_key());
    let mut tablet = Client::new(2, host_public_key());
    let mut host = Host::with(&[&phone, &tablet]);
    assert_eq!(host.guests.public_key(), host_public_key());
    for (number, client) in [(0, &mut phone), (1, &mut tablet)] {
        let text = packet(&[number; 100]);
        assert_eq!(host.connect(client, &text), Some((number.into(), text)));
        let state = host.guests.state(number.into());
        assert_eq!((state.remote, state.rx_bytes), (Some(client.address), 120));
        assert!(state.last_handshake.is_some());
    }
    host.say(1, &packet(b"to tablet"));
    let (to, message) = host.sent.pop_front().unwrap();
    assert_eq!(
        (to, tablet.hear(&message).0),
        (tablet.address, packet(b"to tablet"))
    );
    assert_eq!(host.refused(), 0);
}

#[test]
fn only_authenticated_packets_change_a_guests_address() {
    let mut phone = Client::new(1, host_public_key());
    let mut host = Host::with(&[&phone]);
    host.connect(&mut phone, &packet(b"here"));
    let home = phone.address;
    let elsewhere = Remote::udp(SocketAddr::from(([203, 0, 113, 1], 9)));
    let mut forged = phone.say(&packet(b"forged"));
    *forged.last_mut().unwrap() ^= 1;
    assert_eq!(host.hear(&forged, elsewhere), None);
    assert_eq!(
        (host.guests.state(0).remote, host.refused()),
        (Some(home), 1)
    );
    let message = phone.say(&packet(b"moved"));
    assert_eq!(host.hear(&message, elsewhere), Some((0, packet(b"moved"))));
    assert_eq!(host.guests.state(0).remote, Some(elsewhere));
    assert_eq!(host.hear(&message, home), None, "a replay must be dropped");
    assert_eq!(
        (host.guests.state(0).remote, host.refused()),
        (Some(elsewhere), 2)
    );
    // An attacker who intercepts an initiation can send it from another address before the original
    // arrives.
    let initiation = begin(&mut phone);
    assert_eq!(host.hear(&initiation, home), None);
    assert_eq!(host.answer().0, home);
    assert_eq!(
        host.guests.state(0).remote,
        Some(elsewhere),
        "an initiation must not change the guest's address"
    );
    // The address from before a restart is ignored once the guest has sent something.
    let mut begun = 0;
    host.guests
        .at(0)
        .unwrap()
        .begin(home, &mut [0; QUEUED_LENGTH_MAX], &mut |_, _| begun += 1);
    assert_eq!((begun, host.guests.state(0).remote), (0, Some(elsewhere)));
}

#[test]
fn removing_a_guest_keeps_the_sessions_of_the_others() {
    let mut phone = Client::new(1, host_public_key());
    let mut tablet = Client::new(2, host_public_key());
    let mut host = Host::with(&[&phone, &tablet]);
    host.connect(&mut phone, &packet(b"x"));
    host.connect(&mut tablet, &packet(b"x"));
    host.host(&[&phone]);
    let message = tablet.say(&packet(b"still here"));
    assert_eq!(
        (host.hear(&message, tablet.address), host.refused()),
        (None, 1)
    );
    let message = phone.say(&packet(b"still here"));
    assert!(host.hear(&message, phone.address).is_some());
    host.say(1, &packet(b"to tablet"));
    assert!(host.sent.is_empty());
    assert_eq!(host.guests.drops.of(DropReason::GuestOffline), 1);
    // A new guest at the same position does not inherit the session.
    let mut watch = Client::new(3, host_public_key());
    host.host(&[&phone, &watch]);
    let message = tablet.say(&packet(b"still here"));
    assert_eq!(host.hear(&message, tablet.address), None);
    host.connect(&mut watch, &packet(b"x"));
    host.host(&[&phone, &tablet]);
    let message = watch.say(&packet(b"still here"));
    assert_eq!(host.hear(&message, watch.address), None);
}

#[test]
fn unknown_clients_get_no_answer_and_a_flood_requires_cookies() {
    let mut phone = Client::new(1, host_public_key());
    let mut stranger = Client::new(7, host_public_key());
    let mut host = Host::with(&[&phone]);
    // It knows the host's key, but is not a guest.
    let initiation = stranger.say(&[]);
    assert_eq!(host.hear(&initiation, stranger.address), None);
    // These have a wrong MAC or are malformed.
    let mut lost = Client::new(7, GuestKey([4; 32]));
    for bytes in [
        lost.say(&[]),
        vec![1, 0, 0, 0],
        vec![4; 40],
        initiation[..147].to_vec(),
    ] {
        assert_eq!(host.hear(&bytes, stranger.address), None);
    }
    let mut cookies = 0;
    let mut froms = addresses();
    while cookies < 10 {
        host.hear(&initiation, froms.next().unwrap());
        cookies += host
            .sent
            .drain(..)
            .filter(|(_, reply)| reply.len() == 64)
            .count();
    }
    assert_eq!(
        host.by_thread.try_iter().count(),
        0,
        "the handshake thread must not have answered"
    );
    // A guest that returns its cookie gets a session.
    let mut initiation = phone.say(&packet(b"me"));
    assert_eq!(host.hear(&initiation, phone.address), None);
    if let Some((_, cookie)) = host.sent.pop_front() {
        phone.hear(&cookie);
        let mut room = [0; QUEUED_LENGTH_MAX];
        initiation = sent(phone.tunnel.format_handshake_initiation(&mut room, true));
        assert_eq!(host.hear(&initiation, phone.address), None);
        assert!(host.sent.is_empty(), "no further cookie may be required");
    }
    assert_eq!(host.by_thread.recv().unwrap().0, phone.address);
}

#[test]
fn a_flood_from_one_address_is_counted_and_requires_no_cookies_from_others() {
    let mut phone = Client::new(1, host_public_key());
    let mut stranger = Client::new(7, host_public_key());
    let mut host = Host::with(&[&phone]);
    let initiation = stranger.say(&[]);
    (0..10_000).for_each(|_| drop(host.hear(&initiation, stranger.address)));
    assert!(
        host.sent.is_empty(),
        "a flood from one address must not get a cookie reply"
    );
    assert!(host.refused() > 9_000, "{}", host.refused());
    assert_eq!(host.hear(&phone.say(&packet(b"me")), phone.address), None);
    assert!(
        host.sent.is_empty(),
        "a flood from another address must not require a cookie"
    );
    assert_eq!(host.by_thread.recv().unwrap().0, phone.address);
}

#[test]
fn without_guests_nothing_listens() {
    let mut host = Host::new();
    let mut client = Client::new(1, host_public_key());
    let initiation = client.say(&[]);
    assert_eq!(
        (host.hear(&initiation, client.address), host.refused()),
        (None, 1)
    );
    assert!(host.sent.is_empty());
}

#[test]
fn a_packet_for_a_guest_without_a_session_waits_for_it() {
    let mut phone = Client::new(1, host_public_key());
    let mut host = Host::with(&[&phone]);
    host.say(0, &packet(b"nobody knows where it is"));
    assert!(host.sent.is_empty());
    host.connect(&mut phone, &packet(b"here"));
    // The new session makes the host's own handshake unnecessary, so the packet is sent
    // immediately.
    host.say(0, &packet(b"now"));
    assert_eq!(
        phone.hear(&host.sent.pop_front().unwrap().1).0,
        packet(b"now")
    );
}

#[test]
fn two_hundred_guests_connect_at_once() {
    let mut clients: Vec<Client> = (0..200)
        .map(|number| Client::new(number, host_public_key()))
        .collect();
    let mut host = Host::with(&clients.iter().collect::<Vec<_>>());
    for number in 0..200 {
        let text = packet(&[number]);
        let client = &mut clients[usize::from(number)];
        assert_eq!(host.connect(client, &text), Some((number.into(), text)));
    }
    for number in 0..200 {
        host.say(number.into(), &packet(&[number]));
        let (to, message) = host.sent.pop_front().unwrap();
        let client = &mut clients[usize::from(number)];
        assert_eq!(
            (to, client.hear(&message).0),
            (client.address, packet(&[number]))
        );
    }
}

#[test]
fn after_a_restart_the_host_initiates_to_the_last_known_addresses() {
    let mut phone = Client::new(1, host_public_key());
    let places = {
        let mut host = Host::with(&[&phone]);
        host.connect(&mut phone, &packet(b"here"));
        host.guests.places()
    };
    assert_eq!(places, [(phone.key(), phone.address.candidate().unwrap())]);
    let mut host = Host::which_remembers(&[&phone], places.clone());
    let (to, initiation) = host.answer();
    assert_eq!(to, phone.address);
    host.say(0, &packet(b"waits"));
    let (_, response) = phone.hear(&initiation);
    assert!(host.hear(&response.unwrap(), phone.address).is_none());
    let said = [host.answer(), host.answer()].map(|(_, message)| phone.hear(&message).0);
    assert_eq!(
        said,
        [vec![], packet(b"waits")],
        "expected a keepalive and then the staged packet"
    );
    let message = phone.say(&packet(b"again"));
    assert_eq!(
        host.hear(&message, phone.address),
        Some((0, packet(b"again")))
    );
    host.say(0, &packet(b"me too"));
    assert_eq!(
        phone.hear(&host.sent.pop_front().unwrap().1).0,
        packet(b"me too")
    );
    // The host's initiation is lost, then the guest starts a handshake: the staged packet is sent
    // in its session.
    let mut host = Host::which_remembers(&[&phone], places);
    let _lost = host.answer();
    host.say(0, &packet(b"waits"));
    let initiation = begin(&mut phone);
    assert_eq!(host.hear(&initiation, phone.address), None);
    let (_, keepalive) = phone.hear(&host.answer().1);
    assert_eq!(host.hear(&keepalive.unwrap(), phone.address), None);
    assert_eq!(
        phone.hear(&host.sent.pop_front().unwrap().1).0,
        packet(b"waits")
    );
}

#[test]
fn a_hosts_lost_initiation_is_retransmitted() {
    let phone = Client::new(1, host_public_key());
    let place = (phone.key(), phone.address.candidate().unwrap());
    let host = Host::which_remembers(&[&phone], vec![place]);
    let first = host.answer();
    let again = host.answer();
    assert_eq!([first.0, again.0], [phone.address; 2]);
    assert_eq!([first.1.len(), again.1.len()], [148; 2]);
}

#[test]
fn handshake_limits_reset_after_a_second() {
    let mut phone = Client::new(1, host_public_key());
    let mut host = Host::with(&[&phone]);
    // The MAC is for another host's key, so the message uses the budget of its address but does not
    // count as load.
    let foreign = Client::new(7, GuestKey([4; 32])).say(&[]);
    (0..1000).for_each(|_| drop(host.hear(&foreign, phone.address)));
    host.await_answer(&mut phone, "its address has no budget any more");
    let stranger = Client::new(7, host_public_key()).say(&[]);
    let mut froms = addresses();
    while host.sent.is_empty() {
        host.hear(&stranger, froms.next().unwrap());
    }
    host.await_answer(&mut phone, "the load is never over");
}
