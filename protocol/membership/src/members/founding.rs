//! Creates a network.

use ed25519_dalek::SigningKey;
use ipnet::Ipv4Net;
use ledger::{Cause, Decision, Inherited, Ledger, Scope, Statement};
use wire::credential::SERIAL_BITS;
use wire::{Admission, Chain, Claims, Commitment, Name, NetworkId, NetworkSecret, NodeId, Roles};

use crate::limits::NEVER_S;
use crate::state::Network;
use keys::{Identity, Random, Secrets};

/// Creates a network with this node as its founder: the root key, the network secret, the founder's
/// credential and the first entries of the ledger.
///
/// # Panics
/// If `range` has no host address. The configuration only allows prefixes up to /30.
#[must_use]
pub fn found(
    network_name: Name,
    node_name: Name,
    range: Ipv4Net,
    identity: &Identity,
    unix_s: u64,
    seed: [u8; 32],
) -> Network {
    let mut random = Random::new(seed);
    let root = SigningKey::from_bytes(&random.bytes());
    let secret = NetworkSecret::new(1, random.bytes());
    let first = range.hosts().next().expect("a range has host addresses");
    let network = NetworkId::of_root(&root.verifying_key().to_bytes());

    let claims = Claims {
        network,
        node: identity.node(),
        noise_key: identity.noise_key(),
        name: node_name,
        ipv4: Ipv4Net::new_assert(first, range.prefix_len()),
        kept_ipv6: None,
        former_name: None,
        prefixes: vec![],
        tags: vec![],
        services: vec![],
        roles: Roles {
            admin: true,
            needs_ledger: true,
            ..Roles::default()
        },
        serial: serial(unix_s, &mut random),
        not_before_s: unix_s,
        expires_s: NEVER_S,
        invite: None,
    };
    let chain = Chain::of_root(claims, identity.binding(&network), &root);

    Network {
        name: network_name,
        entries: first_entries(&chain, &secret, &root),
        chain,
        secrets: Secrets::new(secret),
        root: Some(root),
        has_root_copy: false,
        policy_number: None,
    }
}

/// Like [`found`], for a network that anyone can join. Its Node signs the first policy when it
/// starts.
#[must_use]
pub fn found_open(
    network_name: Name,
    node_name: Name,
    range: Ipv4Net,
    identity: &Identity,
    unix_s: u64,
    seed: [u8; 32],
) -> Network {
    let mut network = found(network_name, node_name, range, identity, unix_s, seed);
    let mut claims = network.chain.claims().clone();
    claims.roles.admission = Admission::Invited;

    if let Some(root) = &network.root {
        network.chain = Chain::of_root(claims, network.chain.binding(), root);
        network.entries = first_entries(&network.chain, network.secrets.current(), root);
    }
    network
}

fn first_entries(founder: &Chain, secret: &NetworkSecret, root: &SigningKey) -> Vec<ledger::Entry> {
    let claims = founder.claims();
    let decisions = [
        Decision::Inherit(Box::new(Inherited::Complete)),
        Decision::Admit(Box::new(ledger::Admission::of(claims, founder.binding()))),
        grant(claims.node, founder),
        Decision::NetworkKey {
            epoch: secret.epoch(),
            commitment: Commitment::of(&claims.network, secret),
        },
    ];

    let mut ledger = Ledger::new(scope_of(founder));
    for decision in decisions {
        let statement = Statement {
            decision,
            cause: Cause::Command { user: None },
            through: Some(claims.node),
        };
        let written = ledger.write(&statement, root, claims.not_before_s);
        written.expect("the ledger is empty, and the decisions are short");
    }
    ledger.entries().collect()
}

/// The decision that makes the node of this credential an admin.
pub fn grant(machine: NodeId, credential: &Chain) -> Decision {
    Decision::Grant {
        machine,
        node: credential.claims().node,
        credential: credential.encode_without_root().into(),
    }
}

/// The network of any credential.
pub fn scope_of(credential: &Chain) -> Scope {
    let range = credential.claims().ipv4.trunc();
    let is_open = credential.claims().roles.admission != Admission::Private;
    Scope {
        root: *credential.root(),
        range,
        pools: if is_open {
            crate::open::pools(range).collect()
        } else {
            vec![]
        },
    }
}

/// The serial of a node's first credential. The lower bits are random, because two admins may issue
/// credentials in the same second.
pub(crate) fn serial(unix_s: u64, random: &mut Random) -> u64 {
    unix_s << SERIAL_BITS | u64::from(random.u32() >> (u32::BITS - SERIAL_BITS))
}
