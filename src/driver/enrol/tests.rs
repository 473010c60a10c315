//! An enrolment over loopback. The issuer is a Node in another thread.

use super::*;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use wire::Candidate;

use fastpath::SlowInput;
use node::{InviteRequest, Io, Node, Output, Params, found};
use wire::handshake::Suite;
use wire::invite::InviteRole;

/// How often the issuer checks whether it must stop.
const LOOK: Duration = Duration::from_millis(20);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// The founder of a network, on a loopback socket.
struct Issuer {
    invite: Invite,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Issuer {
    fn new() -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(LOOK)).unwrap();
        let mut node = node(1);
        let candidate = Candidate::new(socket.local_addr().unwrap()).unwrap();
        node.peering_mut()
            .handle_candidates(vec![candidate], clock::now());
        let life = Duration::from_secs(3600);
        let request = InviteRequest {
            name: None,
            address: None,
            role: InviteRole::Member,
            life,
            services: vec![],
            replaces: None,
            tags: vec![],
            is_ephemeral: false,
            uses: Some(1),
            owner: None,
            workload: None,
        };
        let invite = node
            .membership_mut()
            .invite(&request, clock::now())
            .unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let stop = stop.clone();
            move || {
                while !stop.load(Relaxed) {
                    answer(&mut node, &socket);
                }
            }
        });
        Self {
            invite,
            stop,
            thread: Some(thread),
        }
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        let ended = self.thread.take().map(JoinHandle::join);
        if !std::thread::panicking() {
            ended.unwrap().unwrap();
        }
    }
}

/// The founder of a network, with keys from this seed.
pub(crate) fn node(seed: u8) -> Node {
    let identity = Identity::generate([seed; 32]);
    let range = "10.7.0.0/24".parse().unwrap();
    let network = found(
        name("home"),
        name("a"),
        range,
        &identity,
        clock::unix_s(),
        [2; 32],
    );
    let params = Params {
        identity,
        network,
        ledger: node::state::StoredLedger::default(),
        invites: vec![],
        records: node::state::StoredRecords::default(),
        contacts: vec![],
        published_services: vec![],
        guests: vec![],
        app_records: vec![],
        leases: node::state::Leases::default(),
        last_seen: vec![],
        legacy: <_>::default(),
        rekey_after: Duration::from_secs(120),
        suites: vec![Suite::ChaCha20Poly1305],
        revisions: wire::Revisions::OURS,
        seed: [3; 32],
        hop: node::HopParams::default(),
        exit: node::ExitParams::default(),
        full_replication_max: 1000,
        streams: node::DialStreams::Never,
        mtu_max: node::MTU_MAX,
        test_port: 1,
        unix_s: clock::unix_s(),
    };
    Node::new(params, clock::now())
}

/// Handles one datagram, if there is one, and carries out the Node's outputs.
fn answer(node: &mut Node, socket: &UdpSocket) {
    let mut bytes = [0; 2048];
    if let Ok((length, remote)) = socket.recv_from(&mut bytes) {
        node.handle_slow(
            SlowInput::Datagram(bytes[..length].to_vec()),
            remote.into(),
            clock::now(),
        );
    }
    loop {
        match node.poll_output(clock::now()) {
            Output::Io(Io::Transmit { remote, bytes, .. }) => {
                socket.send_to(&bytes, remote.address().unwrap()).unwrap();
            }
            Output::Persist { ticket, .. } => node.handle_persisted(ticket, true, clock::now()),
            Output::Wait(..) => return,
            Output::Io(Io::TransmitWhole { .. })
            | Output::Io(Io::InterfaceMtu(_))
            | Output::Io(Io::Dial(_))
            | Output::Io(Io::CloseStream(_))
            | Output::Io(Io::OpenSockets { .. })
            | Output::Io(Io::CloseSockets { .. })
            | Output::Publish(_)
            | Output::Zone(_)
            | Output::AppRecords(_)
            | Output::Routes(_)
            | Output::Found { .. }
            | Output::Io(Io::Release(_))
            | Output::Broadcast { .. }
            | Output::Io(Io::Unreachable { .. })
            | Output::Io(Io::PingDone { .. })
            | Output::Answered { .. }
            | Output::Addresses(_)
            | Output::Guests(_)
            | Output::Io(Io::Beacon(_))
            | Output::Io(Io::Dht(_))
            | Output::Proofs(_)
            | Output::Event(_) => {}
        }
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(future)
}

#[test]
fn a_joiner_reports_the_contacted_and_the_answering_nodes() {
    let issuer = Issuer::new();
    let there = issuer.invite.addresses[0].socket_address();
    // An address from the invite at which no node answers.
    let deaf = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut invite = issuer.invite.clone();
    invite
        .addresses
        .insert(0, Candidate::new(deaf.local_addr().unwrap()).unwrap());
    let udp = Udp::bind(0).unwrap();
    let mut reported = vec![];
    let transports = Transports {
        udp: &udp,
        lan: &MulticastClient::default(),
        tcp: false,
        proxy: None,
        dht: None,
    };
    let identity = Identity::generate([7; 32]);
    let Joined {
        network, contacts, ..
    } = block_on(enrol(
        transports,
        invite,
        identity,
        name("b"),
        true,
        None,
        |step| {
            reported.push(step.clone());
        },
    ))
    .unwrap();
    assert_eq!(
        (network.name, contacts[0].node),
        (name("home"), issuer.invite.issuer)
    );
    // A busy machine may be slow enough to report this.
    reported.retain(|step| !matches!(step, Progress::StillWaiting(..)));
    assert_eq!(
        reported,
        [
            Progress::Asking(deaf.local_addr().unwrap()),
            Progress::Asking(there),
            Progress::Answered(there),
        ]
    );
}

#[test]
fn names_do_not_displace_the_addresses_of_an_invite_and_all_are_dialled() {
    let closed = |host: u8| Candidate::new(([127, 0, 9, host], 1).into()).unwrap();
    let mut invite = Issuer::new().invite.clone();
    invite.addresses = vec![closed(1), closed(2)];
    block_on(async {
        let now = clock::now();
        let mut tcp = Tcp::new(&invite, None, Some(now));
        let mut joiner = Joiner::new(
            invite,
            Identity::generate([7; 32]),
            name("b"),
            true,
            [1; 32],
            now,
        );
        joiner.handle_resolved((10..25).map(closed).collect(), now);
        assert_eq!(joiner.addresses()[..4], [1, 10, 2, 11].map(closed));

        let last = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        joiner.handle_resolved(
            vec![Candidate::new(last.local_addr().unwrap()).unwrap()],
            now,
        );
        let dialling = async {
            loop {
                tcp.dial_if_due(joiner.addresses(), |_| {}, now);
                if tokio::time::timeout(LOOK, last.accept()).await.is_ok() {
                    break;
                }
                let _closed = tokio::time::timeout(LOOK, tcp.next_event()).await;
            }
        };
        let dialled = tokio::time::timeout(node::limits::ENROLMENT_TIMEOUT, dialling).await;
        assert!(dialled.is_ok(), "the last address must get its turn");
    });
}

#[test]
fn an_invite_without_addresses_fails_with_a_remedy() {
    let issuer = Issuer::new();
    let mut invite = issuer.invite.clone();
    invite.addresses.clear();
    let udp = Udp::bind(0).unwrap();
    let mut reported = 0;
    let identity = Identity::generate([7; 32]);
    let transports = Transports {
        udp: &udp,
        lan: &MulticastClient::default(),
        tcp: false,
        proxy: None,
        dht: None,
    };
    let Err(error) = block_on(enrol(
        transports,
        invite,
        identity,
        name("b"),
        true,
        None,
        |_| reported += 1,
    )) else {
        panic!("joined by nobody")
    };
    assert!(error.to_string().contains("contains no address"), "{error}");
    assert_eq!(reported, 0);
}

#[test]
fn a_joiner_does_not_block_other_tasks_of_its_runtime() {
    let issuer = Issuer::new();
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut invite = issuer.invite.clone();
    invite.addresses = vec![Candidate::new(silent.local_addr().unwrap()).unwrap()];
    block_on(async {
        let joining = tokio::spawn(async {
            let udp = Udp::bind(0).unwrap();
            let transports = Transports {
                udp: &udp,
                lan: &MulticastClient::default(),
                tcp: false,
                proxy: None,
                dht: None,
            };
            enrol(
                transports,
                invite,
                Identity::generate([7; 32]),
                name("b"),
                true,
                None,
                |_| {},
            )
            .await
            .is_ok()
        });
        silent.set_nonblocking(true).unwrap();
        tokio::net::UdpSocket::from_std(silent)
            .unwrap()
            .readable()
            .await
            .unwrap();
        assert!(
            !joining.is_finished(),
            "the joiner must yield to other tasks"
        );
    });
}
