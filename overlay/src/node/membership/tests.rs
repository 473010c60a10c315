//! Membership on its own: inputs go in, outputs come out.

use super::*;
use crate::handshake_limiter::HandshakeLimiter;
use crate::identity::Identity;
use crate::joiner::{JoinError, JoinOutput, Joiner};
use crate::members::found;
use crate::node::naming::{ExitParams, Naming};
use crate::node::{CommandError, Event, InviteRequest};
use crate::peers::Peers;
use crate::random::Random;
use nat::{Remote, Topology};
use registry::{Registry, Zone};
use std::time::Duration;
use wire::datagram::Datagram;
use wire::enrolment::EnrolmentRefusal;
use wire::invite::InviteRole;
use wire::{Candidate, Chain, Claims, Name, Roles};

const UNIX_S: u64 = 1_800_000_000;
const HOUR: Duration = Duration::from_secs(3600);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// The membership of one node, and what it reads from the other components.
struct Bench {
    identity: Identity,
    membership: Membership,
    registry: Registry,
    naming: Naming,
    peers: Peers,
    topology: Topology,
    limiter: HandshakeLimiter,
    random: Random,
    now: Instant,
}

impl Bench {
    fn new(identity: Identity, network: Network) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let mut random = Random::new([3; 32]);
        let zone = Zone::empty(network.name.clone(), identity.node());
        Self {
            membership: Membership::new(network, vec![], now),
            registry: Registry::of_node(identity.node(), 100),
            naming: Naming::new(zone, vec![], vec![], ExitParams::default(), now),
            peers: Peers::default(),
            topology: Topology::default(),
            limiter: HandshakeLimiter::new(&mut random, now),
            random,
            identity,
            now,
        }
    }

    /// The founder of a network.
    fn founder() -> Self {
        let identity = Identity::generate([1; 32]);
        let range = "10.7.0.0/24".parse().unwrap();
        let network = found(name("home"), name("a"), range, &identity, UNIX_S, [2; 32]);
        Self::new(identity, network)
    }

    /// A member that the founder has admitted.
    fn member_of(founder: &mut Self, text: &str) -> Self {
        let identity = Identity::generate([4; 32]);
        let network = founder.membership.members.network.clone();
        let claims = Claims {
            node: identity.node(),
            noise_key: identity.noise_key(),
            name: name(text),
            ipv4: "10.7.0.9/24".parse().unwrap(),
            roles: Roles {
                admin: false,
                ..Roles::default()
            },
            ..network.chain.claims().clone()
        };
        let root = network.root.clone().unwrap();
        let chain = Chain::of_root(claims, identity.binding(&network.id()), &root);
        founder.membership.handle_credential(chain.clone());
        let mut member = Self::new(
            identity,
            Network {
                chain,
                root: None,
                ..network
            },
        );
        member
            .membership
            .handle_credential(founder.membership.members.own().clone());
        member
    }

    fn input<T>(
        &mut self,
        input: impl FnOnce(&mut Membership, &mut Context<'_>, Instant) -> T,
    ) -> T {
        let candidate = Candidate::new(([198, 51, 100, 1], 7).into()).unwrap();
        let mut context = Context {
            identity: &self.identity,
            registry: &self.registry,
            naming: &self.naming,
            peers: &self.peers,
            topology: &self.topology,
            candidates: &[candidate],
            limiter: &self.limiter,
            network_s: UNIX_S,
            system_s: UNIX_S,
            random: &mut self.random,
        };
        input(&mut self.membership, &mut context, self.now)
    }

    fn outputs(&mut self) -> Vec<MembershipOutput> {
        std::iter::from_fn(|| self.membership.poll_output()).collect()
    }

    /// Lets time pass, and returns the outputs.
    fn run(&mut self, duration: Duration) -> Vec<MembershipOutput> {
        self.now += duration;
        self.input(|membership, context, now| membership.handle_timeout(context, now));
        self.outputs()
    }

    /// Handles the end of a write that something waits for, and returns the outputs.
    fn write(&mut self, file: StateFile, ticket: u64, written: bool) -> Vec<MembershipOutput> {
        self.membership.handle_ticket(file, ticket);
        self.input(|membership, context, now| {
            membership.handle_written(ticket, written, true, context, now);
        });
        self.outputs()
    }

    fn epoch(&self) -> u32 {
        self.membership.members.network.secrets.current().epoch()
    }
}

/// An enrolment up to the point where its issuer writes the used invite.
fn enrol(bench: &mut Bench) -> Joiner {
    let request = InviteRequest {
        name: None,
        address: None,
        role: InviteRole::Member,
        life: HOUR,
        services: vec![],
        replaces: None,
        tags: vec![],
        is_ephemeral: false,
        uses: Some(1),
    };
    let invite = bench
        .input(|membership, context, _| membership.invite(&request, context))
        .unwrap();
    let outputs = bench.outputs();
    assert!(matches!(
        outputs[..],
        [
            MembershipOutput::InvitesChanged,
            MembershipOutput::Write(StateFile::Invites),
            MembershipOutput::Log(_)
        ]
    ));
    let mut joiner = Joiner::new(
        invite,
        Identity::generate([5; 32]),
        name("b"),
        false,
        [6; 32],
        bench.now,
    );
    send(bench, &mut joiner, 1);
    let outputs = bench.outputs();
    receive(&mut joiner, &outputs, bench.now);
    send(bench, &mut joiner, 3);
    let outputs = bench.outputs();
    assert!(matches!(
        outputs[..],
        [
            MembershipOutput::InvitesChanged,
            MembershipOutput::WriteFirst {
                file: StateFile::Invites,
                ..
            }
        ]
    ));
    joiner
}

/// Passes the joiner's message of this stage to the issuer.
fn send(bench: &mut Bench, joiner: &mut Joiner, stage: u8) {
    let remote = Remote::udp(([198, 51, 100, 2], 7).into());
    for _ in 0..10 {
        let JoinOutput::Transmit { bytes, .. } = joiner.poll_output(bench.now) else {
            continue;
        };
        let Some(Datagram::Enrolment(message)) = Datagram::parse(&bytes) else {
            panic!()
        };
        if message.stage == stage {
            let outcome = bench.input(|membership, context, now| {
                membership.handle_enrolment(&message, remote, context, now)
            });
            return assert_eq!(outcome, Some(()));
        }
    }
    panic!("the joiner must send a datagram");
}

/// Passes the issuer's datagram, which must be its last output, to the joiner.
fn receive(joiner: &mut Joiner, outputs: &[MembershipOutput], now: Instant) {
    let Some(MembershipOutput::Transmit { bytes, .. }) = outputs.last() else {
        panic!()
    };
    joiner.handle_datagram(bytes, Remote::udp(([198, 51, 100, 1], 7).into()), now);
}

#[test]
fn a_joiner_is_admitted_when_its_invite_is_marked_on_disk() {
    let mut bench = Bench::founder();
    let mut joiner = enrol(&mut bench);
    let outputs = bench.write(StateFile::Invites, 7, true);
    assert!(matches!(
        &outputs[..],
        [
            MembershipOutput::Publish { with_root: true, .. },
            MembershipOutput::Admitted { candidate: Some(_), .. },
            MembershipOutput::Event(Event::Enrolled(_, joined)),
            MembershipOutput::Transmit { .. },
        ] if *joined == name("b")
    ));
    receive(&mut joiner, &outputs, bench.now);
    assert!(
        matches!(joiner.poll_output(bench.now), JoinOutput::Done(network, _) if network.root.is_none())
    );
}

#[test]
fn a_failed_write_refuses_the_joiner_and_opens_the_invite_again() {
    let mut bench = Bench::founder();
    let mut joiner = enrol(&mut bench);
    assert!(bench.membership.invites[0].used_by.is_some());
    let outputs = bench.write(StateFile::Invites, 7, false);
    assert!(bench.membership.invites[0].used_by.is_none());
    receive(&mut joiner, &outputs, bench.now);
    let refused = JoinError::Refused(EnrolmentRefusal::Unable);
    assert!(matches!(joiner.poll_output(bench.now), JoinOutput::Failed(error) if error == refused));
}

#[test]
fn after_a_revocation_a_new_secret_is_used_as_soon_as_it_is_on_disk() {
    let mut bench = Bench::founder();
    let member = Bench::member_of(&mut bench, "b").identity.node();
    let selected =
        bench.input(|membership, context, _| membership.select_revocable("b", context.naming));
    let node = selected.unwrap().node;
    bench
        .input(|membership, context, _| membership.revoke(node, context))
        .unwrap();
    let outputs = bench.outputs();
    let [
        MembershipOutput::Publish { key, .. },
        MembershipOutput::Continue(step),
    ] = &outputs[..]
    else {
        panic!()
    };
    assert_eq!((&key.name, *step), (&member.to_string(), Step::BeginEpoch));
    bench
        .membership
        .handle_revocation(member, bench.identity.node(), 0, false);
    bench.membership.handle_exclusion(member, bench.now);
    bench.input(|membership, context, now| membership.handle_step(Step::BeginEpoch, context, now));
    bench.outputs();

    let is_secret = |output: &MembershipOutput| {
        matches!(
            output,
            MembershipOutput::WriteFirst {
                file: StateFile::Network,
                ..
            }
        )
    };
    assert!(bench.run(Duration::ZERO).iter().any(is_secret));
    assert!(matches!(
        bench.write(StateFile::Network, 7, false)[..],
        [MembershipOutput::Write(StateFile::Network)]
    ));
    assert_eq!(bench.epoch(), 1);

    assert!(
        bench.run(HOUR).iter().any(is_secret),
        "the failed write must be retried"
    );
    assert!(matches!(
        bench.write(StateFile::Network, 8, true)[..],
        [
            MembershipOutput::SecretsChanged,
            MembershipOutput::Event(Event::Epoch(2)),
            MembershipOutput::Put { .. },
            MembershipOutput::Continue(Step::BroadcastSecret),
        ]
    ));
    assert_eq!(bench.epoch(), 2);
}

#[test]
fn a_member_asks_an_admin_for_its_new_name() {
    let mut founder = Bench::founder();
    let mut member = Bench::member_of(&mut founder, "b");
    member
        .input(|membership, context, now| membership.rename(None, name("desk"), context, now))
        .unwrap();
    let admin = founder.identity.node();
    let mut outputs = member.run(Duration::ZERO);
    let Some(MembershipOutput::Send {
        to,
        message: Message::Rename { name: wanted },
    }) = outputs.pop()
    else {
        panic!()
    };
    assert!(
        to == admin
            && matches!(outputs[..], [MembershipOutput::NeedSession(node)] if node == admin)
    );

    let node = member.identity.node();
    founder.input(|membership, context, _| membership.handle_rename(node, wanted, context));
    let outputs = founder.outputs();
    let [
        MembershipOutput::Publish { content, .. },
        MembershipOutput::Event(_),
    ] = &outputs[..]
    else {
        panic!()
    };
    let Content::Reissue { chain } = &**content else {
        panic!()
    };
    assert_eq!(
        (chain.claims().node, &chain.claims().name),
        (node, &name("desk"))
    );
}

#[test]
fn a_revoked_node_is_reinstated_when_the_admin_that_revoked_it_is_revoked() {
    let mut founder = Bench::founder();
    let mut member = Bench::member_of(&mut founder, "b");
    let admin = founder.identity.node();
    let node = member.identity.node();
    let is_new = |outputs: Vec<MembershipOutput>| {
        matches!(
            outputs[..],
            [
                MembershipOutput::RoutesChanged,
                MembershipOutput::RevocationChanged
            ]
        )
    };
    member.membership.handle_revocation(node, admin, 0, false);
    assert!(is_new(member.outputs()) && member.membership.is_revoked());
    let refused = member.input(|membership, context, _| membership.revoke(admin, context));
    assert_eq!(refused, Err(CommandError::Revoked));
    member
        .membership
        .handle_revocation(admin, NodeId([9; 32]), 0, true);
    assert!(is_new(member.outputs()) && !member.membership.is_revoked());
}
