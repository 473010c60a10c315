//! The directory on its own: inputs go in, outputs come out.

use super::{AppRecordError, Context, Directory, DirectoryOutput, LookupAnswer};
use crate::limits::SYNC_RETRY;
use component::{ConnectState, Connection};
use keys::{Identity, Random};
use membership::Members;
use membership::fixture;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wire::control::{Message, ShardReport};
use wire::gossip::GossipMessage;
use wire::record::{AppRecordName, Content, Lease};
use wire::{Chain, Claims, Name, NodeId, Record, Shard, ShardKey};

const UNIX_S: u64 = 1_800_000_000;

/// The directory of node `a`, and what it reads from the other components.
struct Bench {
    directory: Directory,
    members: Members,
    random: Random,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let identity = Identity::generate([1; 32]);
        let range = "10.7.0.0/24".parse().unwrap();
        let network = membership::found(
            "home".parse().unwrap(),
            "a".parse().unwrap(),
            range,
            &identity,
            UNIX_S,
            [2; 32],
        );
        let mut random = Random::new([3; 32]);
        let directory = Directory::new(&identity, 100, vec![], &mut random, now);
        Self {
            directory,
            members: fixture::founder(network),
            random,
            now,
        }
    }

    /// Adds a member with which there is a session.
    fn connect(&mut self, seed: u8, name: &str) -> Identity {
        let identity = Identity::generate([seed; 32]);
        let claims = Claims {
            node: identity.node(),
            noise_key: identity.noise_key(),
            name: name.parse().unwrap(),
            ipv4: format!("10.7.0.{seed}/24").parse().unwrap(),
            ..self.members.own().clone()
        };
        let root = self.members.network().root.clone().unwrap();
        let chain = Chain::of_root(claims, identity.binding(&self.members.id()), &root);
        fixture::admit(&mut self.members, chain);
        let connection = Connection {
            is_connected: true,
            connect_state: ConnectState::Established,
        };
        self.directory.handle_known(identity.node(), self.now);
        self.directory
            .handle_connection(&identity.node(), connection);
        self.directory.handle_connected(identity.node(), self.now);
        self.outputs();
        identity
    }

    fn input<T>(&mut self, input: impl FnOnce(&mut Directory, &Context<'_>, Instant) -> T) -> T {
        let own_services = BTreeSet::<Name>::new;
        let context = Context {
            members: &self.members,
            is_revoked: false,
            own_services: &own_services,
            network_s: UNIX_S,
            system_s: UNIX_S,
        };
        input(&mut self.directory, &context, self.now)
    }

    fn outputs(&mut self) -> Vec<DirectoryOutput> {
        std::iter::from_fn(|| self.directory.poll_output()).collect()
    }

    /// Lets time pass, and returns the outputs.
    fn run(&mut self, duration: Duration) -> Vec<DirectoryOutput> {
        self.now += duration;
        let mut random = Random::new(self.random.bytes());
        self.input(|directory, context, now| directory.handle_timeout(context, &mut random, now));
        self.outputs()
    }

    /// Reports a peer's digest and shard, and returns the outputs.
    fn report(&mut self, node: NodeId, digest: u64, share: ShardReport) -> Vec<DirectoryOutput> {
        self.directory.handle_report(node, digest, share, self.now);
        self.directory
            .compare_digests(node, digest, share, self.now);
        self.outputs()
    }
}

fn sent(outputs: Vec<DirectoryOutput>) -> Vec<(NodeId, Message)> {
    let sent = |output| {
        if let DirectoryOutput::Send { to, message } = output {
            Some((to, message))
        } else {
            None
        }
    };
    outputs.into_iter().filter_map(sent).collect()
}

fn lease_of(owner: &Identity, name: &str) -> Record {
    let node = owner.node();
    let name = name.parse().unwrap();
    let content = Content::AppRecord {
        node,
        name,
        value: b"x".to_vec(),
        is_leased: true,
    };
    let lease = Lease {
        sequence: 1,
        not_before_s: UNIX_S,
        ttl_s: 60,
        labels: BTreeMap::new(),
    };
    content.sign_lease(lease, &owner.signing).unwrap()
}

#[test]
fn a_new_record_is_applied_and_forwarded_and_a_duplicate_is_neither() {
    let mut bench = Bench::new();
    let b = bench.connect(4, "b");
    let c = bench.connect(5, "c");
    let record = lease_of(&b, "hub/x");
    let receive = |bench: &mut Bench, from: &Identity| {
        let bytes = record.bytes().to_vec();
        let from = Some(from.node());
        bench.input(|directory, context, now| {
            directory.handle_record(&bytes, Some(0), from, context, now)
        });
        bench.outputs()
    };
    let outputs = receive(&mut bench, &b);
    assert!(
        matches!(&outputs[..], [DirectoryOutput::LeaseChanged { record: changed, .. }] if *changed == record)
    );
    let message = Message::Record {
        bytes: record.bytes().to_vec().into(),
        age_s: Some(0),
    };
    assert_eq!(sent(bench.run(Duration::ZERO)), [(c.node(), message)]);
    assert_eq!(receive(&mut bench, &c), []);
    assert_eq!(
        sent(bench.run(Duration::ZERO)),
        [(c.node(), Message::Gossip(GossipMessage::Prune))]
    );
}

#[test]
fn a_record_of_a_non_member_is_dropped() {
    let mut bench = Bench::new();
    let b = bench.connect(4, "b").node();
    let record = lease_of(&Identity::generate([9; 32]), "hub/x");
    bench.input(|directory, context, now| {
        directory.handle_record(record.bytes(), Some(0), Some(b), context, now);
    });
    assert_eq!(
        bench.outputs(),
        [DirectoryOutput::Dropped(crate::DropReason::Record)]
    );
    assert!(bench.directory.registry().is_empty());
}

#[test]
fn records_are_compared_until_the_peer_has_the_same() {
    let mut bench = Bench::new();
    let b = bench.connect(4, "b").node();
    let summary = sent(bench.report(b, 1, ShardReport::ALL));
    assert!(
        matches!(&summary[..], [(to, Message::Have { .. })] if *to == b),
        "{summary:?}"
    );
    assert_eq!(
        sent(bench.report(b, 1, ShardReport::ALL)),
        [],
        "a second comparison must not start during the first"
    );
    let ping = sent(bench.run(SYNC_RETRY));
    assert!(
        matches!(&ping[..], [(to, Message::Ping { .. })] if *to == b),
        "{ping:?}"
    );
    assert!(!bench.directory.has_agreement());
    assert!(
        bench
            .report(b, 0, ShardReport::ALL)
            .contains(&DirectoryOutput::Agreed)
    );
    assert!(bench.directory.has_agreement());
    assert_eq!(sent(bench.run(100 * SYNC_RETRY)), []);
}

#[test]
fn a_permanent_record_is_written_before_it_is_published() {
    let mut bench = Bench::new();
    let name: AppRecordName = "hub/x".parse().unwrap();
    let put = |bench: &mut Bench| {
        bench
            .input(|directory, context, now| {
                directory.put_app_record(&name, b"x", None, context, now)
            })
            .unwrap();
        bench.outputs()
    };
    let outputs = put(&mut bench);
    let written = DirectoryOutput::WriteAppRecords { is_changed: true };
    assert!(
        outputs[0] == written && matches!(outputs[1..], [DirectoryOutput::LeaseChanged { .. }])
    );
    assert_eq!(
        put(&mut bench),
        [DirectoryOutput::WriteAppRecords { is_changed: false }]
    );
    let [DirectoryOutput::AppRecords(records)] = &bench.run(Duration::ZERO)[..] else {
        panic!()
    };
    assert_eq!(records.with_name(&name).len(), 1);
    let delete = |bench: &mut Bench| {
        bench.input(|directory, context, now| directory.delete_app_record(&name, context, now))
    };
    assert_eq!(delete(&mut bench), Ok(()));
    assert_eq!(
        delete(&mut bench),
        Err(AppRecordError::NotFound(name.clone()))
    );
}

#[test]
fn a_name_in_another_shard_is_looked_up_at_a_peer() {
    let mut bench = Bench::new();
    let b = bench.connect(4, "b").node();
    let name: Name = "web".parse().unwrap();
    let find = |bench: &mut Bench| {
        assert!(bench.input(|directory, context, now| directory.find(&name, context, now)));
        bench.outputs()
    };
    let found = DirectoryOutput::Found {
        name: name.clone(),
        is_answered: true,
    };
    assert_eq!(
        find(&mut bench),
        std::slice::from_ref(&found),
        "without shards, we know all names"
    );
    let shard = Shard::around(ShardKey::of_name("web"), 1);
    bench.report(
        b,
        0,
        ShardReport {
            shard,
            scope: shard,
            known: shard,
            holds_all_soft_state: false,
        },
    );
    assert_eq!(find(&mut bench), []);
    let outputs = bench.run(Duration::ZERO);
    assert!(outputs.contains(&DirectoryOutput::NeedSession(b)));
    let query = sent(outputs);
    let [(to, Message::Find { nonce, .. })] = &query[..] else {
        panic!("{query:?}")
    };
    assert_eq!(*to, b);
    let answer = LookupAnswer {
        nonce: *nonce,
        count: Some(0),
        record: None,
        age_s: None,
    };
    bench.input(|directory, context, now| directory.handle_found(b, answer, context, now));
    assert!(bench.run(Duration::ZERO).contains(&found));
}
