//! Naming alone. Its outputs are carried out as by a Node without a connection.

use super::*;
use crate::guest::GuestRequest;
use component::state::StateFile;
use component::{CommandError, Event};
use fastpath::Routes;
use ipnet::IpNet;
use keys::{Identity, Random};
use membership::fixture;
use membership::{Members, found};
use nat::Topology;
use overlay::{Peer, Peers};
use registry::Registry;
use std::time::Duration;
use wire::record::{AdvertisedRoute, Lease, key_of_claim};
use wire::service::{HealthCheck, Protocol, Sharing};
use wire::{Claims, GuestKey, Roles, Shard};

const UNIX_S: u64 = 1_800_000_000;
const SECOND: Duration = Duration::from_secs(1);
const OFFICE: &str = "192.168.9.0/24";

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn service(text: &str) -> PublishedService {
    PublishedService {
        name: name(text),
        version: None,
        protocol: Protocol::Tcp,
        port: 80,
        labels: BTreeMap::new(),
        ttl_s: 60,
        sharing: Sharing::Owner,
        health: HealthCheck::None,
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    }
}

fn phone() -> GuestRequest {
    GuestRequest {
        name: name("phone"),
        key: GuestKey([5; 32]),
        address: None,
    }
}

/// The state of the other components.
struct Others {
    members: Members,
    is_revoked: bool,
    registry: Registry,
    peers: Peers,
    topology: Topology,
}

impl Others {
    fn context(&self) -> Context<'_> {
        let Self {
            members,
            is_revoked,
            registry,
            peers,
            topology,
        } = self;
        let is_revoked = *is_revoked;
        Context {
            members,
            is_revoked,
            registry,
            peers,
            topology,
            is_ipv4_only: false,
        }
    }
}

/// The naming of the founder `a`.
struct Bench {
    own: Identity,
    others: Others,
    known: Shard,
    was_asked: bool,
    has_agreement: bool,
    random: Random,
    now: Instant,
    naming: Naming,
    /// All outputs so far.
    outputs: Vec<NamingOutput>,
}

impl Bench {
    fn new() -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let own = Identity::generate([1; 32]);
        let range = "10.7.0.0/24".parse().unwrap();
        let network = found(name("home"), name("a"), range, &own, UNIX_S, [2; 32]);
        let zone = Zone::empty(network.name.clone(), own.node());
        let others = Others {
            members: fixture::founder(network),
            is_revoked: false,
            registry: Registry::of_node(own.node(), registry::limits::FULL_REPLICATION_MAX),
            peers: Peers::default(),
            topology: Topology::default(),
        };
        Self {
            own,
            others,
            known: Shard::WHOLE,
            was_asked: false,
            has_agreement: false,
            random: Random::new([3; 32]),
            now,
            naming: Naming::new(zone, vec![], vec![], ExitParams::default(), now),
            outputs: vec![],
        }
    }

    /// Adds a member that is a peer without a session.
    fn add_member(&mut self, seed: u8, text: &str, change: impl FnOnce(&mut Claims)) -> Identity {
        let identity = Identity::generate([seed; 32]);
        let own = self.others.members.credential().clone();
        let mut claims = Claims {
            node: identity.node(),
            noise_key: identity.noise_key(),
            name: name(text),
            ipv4: format!("10.7.0.{seed}/24").parse().unwrap(),
            roles: Roles::default(),
            ..own.claims().clone()
        };
        change(&mut claims);
        let binding = identity.binding(&own.claims().network);
        let chain = own.extend(claims, binding, &self.own.signing).unwrap();
        fixture::admit(&mut self.others.members, chain);
        let position = self.others.peers.free_position();
        let peer = Peer::new(
            identity.node(),
            position,
            identity.noise_key(),
            7,
            1420,
            self.now,
        );
        self.others.peers.insert(identity.node(), peer);
        identity
    }

    fn enter<T>(&mut self, call: impl FnOnce(&mut Naming, Context<'_>, Instant) -> T) -> T {
        let result = call(&mut self.naming, self.others.context(), self.now);
        self.carry_out();
        result
    }

    fn carry_out(&mut self) {
        let outputs: Vec<NamingOutput> = std::iter::from_fn(|| self.naming.poll_output()).collect();
        for output in outputs {
            match &output {
                NamingOutput::Publish {
                    content,
                    key,
                    ttl_s,
                    labels,
                } => {
                    self.apply(&self.own.clone(), content, key, *ttl_s, labels.clone());
                }
                NamingOutput::Withdraw(key) => {
                    let content = Content::Withdrawn { key: key.clone() };
                    let ttl_s = key.kind.tombstone_s().unwrap();
                    self.apply(&self.own.clone(), &content, key, ttl_s, BTreeMap::new());
                }
                NamingOutput::LookUp(_)
                | NamingOutput::NeedSession(_)
                | NamingOutput::Grant { .. }
                | NamingOutput::Zone(_)
                | NamingOutput::Guests(_)
                | NamingOutput::Write(_)
                | NamingOutput::Event(_) => {}
            }
            self.outputs.push(output);
        }
    }

    /// Stores a lease, and passes it to naming.
    fn apply(
        &mut self,
        owner: &Identity,
        content: &Content,
        key: &Key,
        ttl_s: u32,
        labels: BTreeMap<String, String>,
    ) {
        let sequence = self.others.registry.next_sequence(key);
        let lease = Lease {
            sequence,
            not_before_s: UNIX_S,
            ttl_s,
            labels,
        };
        let record = content.sign_lease(lease, &owner.signing).unwrap();
        assert!(
            self.others
                .registry
                .insert(record.clone(), Duration::ZERO, self.now)
                .is_new()
        );
        self.enter(|naming, context, now| naming.handle_record(&record, content, context, now));
    }

    /// Applies another member's claim to a name.
    fn claim(&mut self, owner: &Identity, text: &str) {
        let node = owner.node();
        let name = name(text);
        let key = key_of_claim(node, &name);
        let content = Content::Claim {
            node,
            name,
            sharing: Sharing::Owner,
        };
        self.apply(owner, &content, &key, 3600, BTreeMap::new());
    }

    /// Does everything that is due within this time.
    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some((at, _)) = self.naming.deadline().filter(|(at, _)| *at <= end) {
            self.now = self.now.max(at);
            while self.run_step() {}
        }
        self.now = end;
    }

    fn run_step(&mut self) -> bool {
        let was_asked = self.was_asked;
        let has_agreement = self.has_agreement;
        let facts = NamingInputs {
            system_s: UNIX_S,
            known: self.known,
            was_asked: &|_| was_asked,
            has_agreement: &|| has_agreement,
        };
        let is_more =
            self.naming
                .handle_timeout(self.others.context(), facts, &mut self.random, self.now);
        self.carry_out();
        is_more
    }

    fn refresh_routes(&mut self) -> (Routes, RouteChanges) {
        let mut routes = Routes::default();
        let changes = self
            .naming
            .refresh_routes(&mut routes, self.others.context());
        (routes, changes)
    }

    /// The kinds of the records that were published, in order.
    fn published(&self) -> Vec<Kind> {
        let kind = |output: &NamingOutput| {
            let NamingOutput::Publish { key, .. } = output else {
                return None;
            };
            Some(key.kind)
        };
        self.outputs.iter().filter_map(kind).collect()
    }

    fn has_reported(&self, wanted: &Event) -> bool {
        self.outputs
            .iter()
            .any(|output| matches!(output, NamingOutput::Event(event) if event == wanted))
    }
}

#[test]
fn a_node_claims_a_name_and_then_publishes_its_instance() {
    let mut bench = Bench::new();
    bench
        .enter(|naming, context, now| naming.publish(service("web"), context, now))
        .unwrap();
    assert!(matches!(
        bench.outputs[..],
        [NamingOutput::Write(StateFile::Services)]
    ));
    bench.run(SECOND);
    assert!(matches!(&bench.outputs[1], NamingOutput::LookUp(web) if *web == name("web")));
    assert_eq!(bench.published(), [Kind::Claim, Kind::Service]);
    assert_eq!(bench.naming.name_status(&name("web")), NameStatus::Held);
    let web = &bench.naming.zone().services[&name("web")];
    assert_eq!((web.owner, web.instances.len()), (bench.own.node(), 1));
    bench
        .enter(|naming, context, now| naming.unpublish(&name("web"), None, context, now))
        .unwrap();
    bench.run(SECOND);
    assert!(!bench.naming.zone().services.contains_key(&name("web")));
    assert!(bench.naming.own_names().is_empty());
}

#[test]
fn a_node_claims_no_name_before_it_knows_the_records_of_others() {
    let mut bench = Bench::new();
    bench.add_member(2, "b", |_| ());
    bench
        .enter(|naming, context, now| naming.publish(service("web"), context, now))
        .unwrap();
    bench.run(SECOND);
    assert_eq!(bench.published(), []);
    // A peer has the same records, but the name belongs to another shard.
    bench.has_agreement = true;
    bench.known = Shard::NOTHING;
    bench.run(SECOND);
    assert_eq!(bench.published(), []);
    bench.was_asked = true;
    bench.run(SECOND);
    assert_eq!(bench.published(), [Kind::Claim, Kind::Service]);
}

#[test]
fn a_name_is_lost_to_its_delegate_and_regained_when_that_claim_ends() {
    let mut bench = Bench::new();
    bench
        .enter(|naming, context, now| naming.publish(service("web"), context, now))
        .unwrap();
    bench.run(SECOND);
    let b = bench.add_member(2, "b", |claims| claims.services = vec![name("web")]);
    bench.claim(&b, "web");
    bench.run(SECOND);
    assert_eq!(
        bench.naming.name_status(&name("web")),
        NameStatus::Taken(b.node())
    );
    assert!(bench.has_reported(&Event::NameLost(name("web"), b.node(), name("b"))));
    let ended = [key_of_claim(b.node(), &name("web"))];
    bench.enter(|naming, context, now| naming.handle_ends(&ended, context, now));
    bench.run(SECOND);
    assert!(bench.has_reported(&Event::NameWon(name("web"))));
}

#[test]
fn an_admin_attests_claims_only_after_synchronizing() {
    let mut bench = Bench::new();
    let b = bench.add_member(2, "b", |_| ());
    bench.claim(&b, "web");
    bench.run(10 * SECOND);
    assert_eq!(bench.published(), []);
    bench.enter(|naming, context, now| naming.handle_agreement(context, now));
    bench.run(10 * SECOND);
    assert_eq!(bench.published(), [Kind::Attestation]);
    let ownership = bench
        .naming
        .ownership(&name("web"), &bench.others.members)
        .unwrap();
    let basis = registry::claim::OwnershipBasis::Attested;
    assert_eq!(
        (ownership.holder.node, ownership.holder.basis()),
        (b.node(), basis)
    );
}

#[test]
fn a_new_guest_is_published_and_an_admin_grants_its_host_addresses() {
    let mut bench = Bench::new();
    bench
        .enter(|naming, context, _| naming.add_guest(phone(), false, context))
        .unwrap();
    let [
        NamingOutput::Write(StateFile::Guests),
        NamingOutput::Guests(hosted),
        ..,
    ] = &bench.outputs[..]
    else {
        panic!("{:?}", bench.outputs);
    };
    assert_eq!(
        (hosted[&0].name.clone(), hosted[&0].v4),
        (name("phone"), None)
    );
    assert_eq!(bench.published(), [Kind::Guest]);
    let refused =
        bench.enter(|naming, context, now| naming.publish(service("phone"), context, now));
    assert_eq!(refused, Err(PublishError::GuestName(name("phone"))));
    bench.run(SECOND);
    let grant = |output: &NamingOutput| {
        let NamingOutput::Grant { host, blocks } = output else {
            return None;
        };
        Some((*host, blocks.len()))
    };
    let granted = bench
        .outputs
        .iter()
        .find_map(grant)
        .expect("the founder grants itself a block");
    assert_eq!(granted, (bench.own.node(), 1));
}

#[test]
fn an_approved_subnet_is_routed_unless_it_overlaps_another_mesh() {
    let mut bench = Bench::new();
    let b = bench.add_member(2, "b", |claims| claims.prefixes = vec![net(OFFICE)]);
    bench.refresh_routes();
    let offer = AdvertisedRoute {
        prefix: net(OFFICE),
        behind: None,
        is_masqueraded: false,
    };
    bench
        .naming
        .handle_advertised_routes(b.node(), vec![offer], &bench.others.members);
    assert!(bench.naming.has_new_routes());
    let (routes, changes) = bench.refresh_routes();
    assert_eq!(
        changes.events,
        [Event::Routed(net(OFFICE), b.node(), name("b"))]
    );
    assert_eq!(changes.host.unwrap().taken, [net(OFFICE)]);
    let printer = "192.168.9.10".parse().unwrap();
    assert_eq!(routes.next(printer), Some(0));
    assert!(!bench.naming.has_new_routes());
    assert_eq!(bench.refresh_routes().1, RouteChanges::default());

    let networks = HostNetworks {
        attached: vec![net("192.168.0.0/16")],
        ..HostNetworks::default()
    };
    bench
        .naming
        .handle_consent(Consent::new(networks, None, bench.others.members.own()));
    let (routes, changes) = bench.refresh_routes();
    assert_eq!(
        (routes.next(printer), changes.host.unwrap().blocked),
        (None, vec![net(OFFICE)])
    );
    let refusal = RouteRefusal::Local(net("192.168.0.0/16"));
    assert_eq!(
        bench.naming.routes(&bench.others.members)[0].state,
        RouteState::Rejected(refusal)
    );
}

#[test]
fn an_exit_is_idle_until_we_try_to_reach_it() {
    let mut bench = Bench::new();
    let b = bench.add_member(2, "b", |_| ());
    let offer = AdvertisedRoute::exit(net("0.0.0.0/0"));
    bench
        .naming
        .handle_advertised_routes(b.node(), vec![offer], &bench.others.members);
    let state = |bench: &Bench| bench.naming.exits(bench.others.context())[0].state;
    assert_eq!(state(&bench), ExitState::Idle);
    bench.others.peers.need_session(&b.node(), bench.now);
    assert_eq!(state(&bench), ExitState::Silent);
}

#[test]
fn the_chosen_exit_stays_chosen_whatever_its_state() {
    let mut bench = Bench::new();
    let b = bench.add_member(2, "b", |_| ());
    bench
        .naming
        .handle_exit(Some(b.node().into()), bench.others.context());
    let state = |bench: &Bench| {
        bench
            .naming
            .exit(bench.others.context())
            .map(|exit| exit.state)
    };
    assert_eq!(state(&bench), Some(ExitState::NotOffered));
    let offer = AdvertisedRoute::exit(net("0.0.0.0/0"));
    bench
        .naming
        .handle_advertised_routes(b.node(), vec![offer], &bench.others.members);
    assert_eq!(state(&bench), Some(ExitState::Silent));
    assert_eq!(bench.refresh_routes().0.exit.v4, Some(0));
    fixture::decide(
        &mut bench.others.members,
        ledger::Decision::Revoke {
            machine: b.node(),
            node: b.node(),
        },
    );
    bench.enter(|naming, context, now| naming.handle_removal(b.node(), context, now));
    assert_eq!(state(&bench), Some(ExitState::Gone));
}

#[test]
fn a_revoked_node_publishes_nothing() {
    let mut bench = Bench::new();
    bench
        .enter(|naming, context, now| naming.publish(service("web"), context, now))
        .unwrap();
    bench.others.is_revoked = true;
    let refused = bench.enter(|naming, context, now| naming.publish(service("db"), context, now));
    assert_eq!(refused, Err(PublishError::Revoked));
    let refused = bench.enter(|naming, context, _| naming.add_guest(phone(), false, context));
    assert_eq!(refused, Err(CommandError::Revoked));
    bench.run(SECOND);
    assert_eq!(bench.published(), []);
    assert!(bench.naming.zone().nodes.is_empty());
}
