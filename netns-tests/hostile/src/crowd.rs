//! Signs the history of a large network, as its founder would have over the years.

use std::net::Ipv4Addr;

use ledger::{Admission, Cause, Decision, Item, Keys, Ledger, Scope, Statement};
use node::Identity;
use node::state::{Network, decode_ledger};
use wire::invite::{InviteRole, Terms};
use wire::policy::CompressedFiles;
use wire::secret::sha256;
use wire::{Commitment, EntryId, InviteId, InviteKey, Name, NetworkSecret, NodeId};

/// Admissions with each reusable invite, before it is closed.
const USES_PER_INVITE: usize = 500;
/// Revocations for each new network key.
const REVOCATIONS_PER_KEY: usize = 10;
/// Every so many machines have a tag.
const TAG_INTERVAL: usize = 5;
const TAGS: [&str; 3] = ["server", "database", "staff"];
const KINDS: [&str; 4] = ["laptop", "build-runner", "web", "edge-gateway"];
const SITES: [&str; 5] = ["fra", "iad", "sin", "gru", "syd"];
/// Everybody reaches the founder, so that a new machine can ping it.
const POLICY: &str = r#"default = "deny"

[[allow]]
from = ["node:*"]
to = ["node:FOUNDER", "tag:server tcp/443"]

[[allow]]
from = ["tag:staff"]
to = ["node:* tcp/22"]

[[allow]]
from = ["tag:server"]
to = ["tag:database tcp/5432"]
"#;

/// The machines to add to a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Crowd {
    /// Members that never run.
    pub members: usize,
    /// Further machines that join and are revoked; at most one for each member.
    pub revoked: usize,
}

/// The new contents of the founder's state files.
#[derive(Debug)]
pub struct Grown {
    /// That of `network`, with the latest network key.
    pub network: Vec<u8>,
    /// That of `ledger`.
    pub ledger: Vec<u8>,
    /// The address of the last member. A node that knows it has all admissions.
    pub last: Ipv4Addr,
}

/// Adds a policy and a crowd to the contents of a founder's state files. Each revoked machine leaves
/// its address to the next member.
///
/// # Panics
/// If these are not a founder's files, or if the network's range or the ledger is too small.
#[must_use]
pub fn grow(identity: &[u8], network: &[u8], ledger: Vec<u8>, crowd: Crowd) -> Grown {
    let mut founder = Founder::load(identity, network, ledger);
    founder.set_policy();

    let own = founder.network.chain.claims().ipv4;
    let mut free = own.trunc().hosts().filter(|it| *it != own.addr());
    let mut last = own.addr();
    for first in (0..crowd.members).step_by(USES_PER_INVITE) {
        let invite = founder.invite(first);
        for number in first..crowd.members.min(first + USES_PER_INVITE) {
            last = free.next().expect("the range has room for the crowd");
            if number < crowd.revoked {
                founder.come_and_go(number, last, invite, crowd);
            }
            founder.admit(number, last, invite);
        }
        founder.decide(Decision::Close(invite), Cause::Duty);
    }
    founder.finish(last)
}

struct Founder {
    identity: Identity,
    network: Network,
    ledger: Ledger,
    unix_s: u64,
}

impl Founder {
    fn load(identity: &[u8], network: &[u8], ledger: Vec<u8>) -> Self {
        let identity = Identity::decode(identity).expect("a node wrote the file");
        let network = Network::decode(network, &identity).expect("a node wrote the file");
        let stored = decode_ledger(ledger).expect("a node wrote the file");
        let scope = Scope {
            root: *network.chain.root(),
            range: network.chain.claims().ipv4.trunc(),
            pools: vec![],
        };
        Self {
            ledger: Ledger::restore(scope, &stored),
            unix_s: network.chain.claims().not_before_s,
            identity,
            network,
        }
    }

    fn set_policy(&mut self) {
        let text = POLICY.replace("FOUNDER", self.network.chain.claims().name.as_str());
        let files = CompressedFiles::new(&[("policy.toml".to_owned(), text)].into());
        let version = Decision::Policy {
            number: 1,
            parents: vec![],
            files: files.expect("the policy is short"),
            is_difference: false,
        };
        self.decide(version, command());
    }

    fn invite(&mut self, number: usize) -> EntryId {
        let terms = Terms {
            id: InviteId(seed("invite", number)),
            key: InviteKey(seed("invite key", number)),
            expires_s: self.unix_s,
            role: InviteRole::Member,
            uses: None,
            is_ephemeral: false,
            name: None,
            ipv4: None,
            tags: vec![],
            services: vec![],
            replaces: None,
            epoch: None,
            commitment: None,
            policy_number: None,
            owner: None,
            workload: None,
        };
        let signed = terms.sign(&self.network.id(), &self.identity.signing);
        self.decide(Decision::Invite(signed.bytes().to_vec().into()), command())
    }

    /// Admits and revokes a machine. A new network key follows each batch of revocations.
    fn come_and_go(&mut self, number: usize, ipv4: Ipv4Addr, invite: EntryId, crowd: Crowd) {
        let node = self.admit(crowd.members + number, ipv4, invite);
        let machine = node;
        self.decide(Decision::Revoke { machine, node }, command());

        let count = number + 1;
        if count.is_multiple_of(REVOCATIONS_PER_KEY) || count == crowd.revoked.min(crowd.members) {
            let epoch = self.network.secrets.current().epoch() + 1;
            let secret = NetworkSecret::new(epoch, seed("secret", number));
            let commitment = Commitment::of(&self.network.id(), &secret);
            self.decide(Decision::NetworkKey { epoch, commitment }, Cause::Duty);
            self.network.secrets.replace(secret, self.unix_s);
        }
    }

    fn admit(&mut self, number: usize, ipv4: Ipv4Addr, invite: EntryId) -> NodeId {
        let identity = Identity::generate(seed("machine", number));
        let node = identity.node();
        let (kind, site) = (KINDS[number % KINDS.len()], SITES[number % SITES.len()]);
        let tag = number
            .is_multiple_of(TAG_INTERVAL)
            .then(|| TAGS[number % TAGS.len()]);
        let admission = Admission {
            keys: Keys {
                node,
                noise_key: identity.noise_key(),
                binding: identity.binding(&self.network.id()),
            },
            name: name(&format!("{kind}-{site}-{number}")),
            ipv4,
            items: tag.map(name).map(Item::Tag).into_iter().collect(),
            is_ephemeral: false,
            is_approved: false,
            invite: Some(invite),
            successor_of: None,
            owner: None,
        };
        self.decide(Decision::Admit(Box::new(admission)), Cause::Request(node));
        node
    }

    fn decide(&mut self, decision: Decision, cause: Cause) -> EntryId {
        let statement = Statement {
            decision,
            cause,
            through: None,
        };
        let entry = self
            .ledger
            .write(&statement, &self.identity.signing, self.unix_s);
        self.ledger.handle_saved(u32::MAX);
        entry.expect("the ledger has room for the crowd")
    }

    fn finish(mut self, last: Ipv4Addr) -> Grown {
        let root = self
            .network
            .root
            .as_ref()
            .expect("a founder has the root key");
        self.ledger.witness(root, self.unix_s);
        Grown {
            network: self.network.encode().to_vec(),
            ledger: self.ledger.stored().into_bytes(),
            last,
        }
    }
}

fn command() -> Cause {
    Cause::Command {
        user: Some("root".to_owned()),
    }
}

fn name(text: &str) -> Name {
    text.parse().expect("the generated names are valid")
}

fn seed<const N: usize>(label: &str, number: usize) -> [u8; N] {
    sha256(&[label.as_bytes(), &number.to_be_bytes()])
}
