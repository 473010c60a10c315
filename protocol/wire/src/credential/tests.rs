use super::*;
use crate::NoisePublicKey;
use crate::address::ipv6_address;

const NOW: u64 = 1_800_000_000;

/// The key binding for the Noise key in [`claims`].
fn binding(network: NetworkId, node: &SigningKey) -> KeyBinding {
    KeyBinding::sign(&network, &NoisePublicKey([9; 32]), node)
}

struct Network {
    root: SigningKey,
    admin: SigningKey,
    chain: Chain,
}

fn claims(network: NetworkId, node: &SigningKey, name: &str, ipv4: &str, admin: bool) -> Claims {
    Claims {
        network,
        node: NodeId(node.verifying_key().to_bytes()),
        noise_key: NoisePublicKey([9; 32]),
        name: name.parse().unwrap(),
        ipv4: ipv4.parse().unwrap(),
        kept_ipv6: None,
        former_name: None,
        prefixes: vec![],
        tags: vec![],
        services: vec![],
        roles: Roles {
            admin,
            hop: true,
            ..Roles::default()
        },
        serial: 7,
        not_before_s: NOW,
        expires_s: NOW + 1000,
        invite: None,
    }
}

fn network() -> Network {
    let root = SigningKey::from_bytes(&[1; 32]);
    let admin = SigningKey::from_bytes(&[2; 32]);
    let id = NetworkId::of_root(&root.verifying_key().to_bytes());
    let chain = Chain::of_root(
        claims(id, &admin, "a", "10.7.0.1/16", true),
        binding(id, &admin),
        &root,
    );
    Network { root, admin, chain }
}

impl Network {
    fn id(&self) -> NetworkId {
        self.chain.claims().network
    }

    fn bind(&self, node: &SigningKey) -> KeyBinding {
        binding(self.id(), node)
    }

    fn member(&self) -> Chain {
        let node = SigningKey::from_bytes(&[3; 32]);
        let claims = claims(self.id(), &node, "b", "10.7.0.2/16", false);
        self.chain
            .extend(claims, self.bind(&node), &self.admin)
            .unwrap()
    }
}

#[test]
fn chains_of_one_and_two_credentials_verify() {
    let network = network();
    for chain in [network.chain.clone(), network.member()] {
        let bytes = chain.encode();
        let short = chain.encode_without_root();
        assert_eq!(short.len() + 34, bytes.len());
        assert_eq!(
            Chain::verify_under(&short, chain.root()).as_ref(),
            Ok(&chain)
        );
        assert_eq!(
            Chain::verify_under(&short, &[9; 32]),
            Err(CredentialError::Signature),
            "another root key must be rejected"
        );
        assert!(Chain::verify_under(&bytes, chain.root()).is_err());
        assert_eq!(Chain::verify(&bytes, &network.id()), Ok(chain));
    }
    let node = SigningKey::from_bytes(&[3; 32]);
    let mut rich = claims(network.id(), &node, "b", "10.7.0.2/16", false);
    rich.kept_ipv6 = Some(ipv6_address(&network.id(), &NodeId([5; 32])));
    rich.prefixes = vec![
        "192.168.1.0/24".parse().unwrap(),
        "2001:db8::/32".parse().unwrap(),
    ];
    rich.tags = vec!["web".parse().unwrap()];
    rich.services = vec!["db".parse().unwrap(), "web".parse().unwrap()];
    let chain = network
        .chain
        .extend(rich.clone(), network.bind(&node), &network.admin)
        .unwrap();
    assert_eq!(
        Chain::verify(&chain.encode(), &network.id())
            .unwrap()
            .claims(),
        &rich
    );
}

#[test]
fn an_ordinary_chain_leaves_room_in_a_record() {
    assert!(
        network().member().encode().len() < 600,
        "{}",
        network().member().encode().len()
    );
}

#[test]
fn every_flipped_bit_and_every_truncation_is_refused() {
    let network = network();
    let bytes = network.member().encode();
    for length in 0..bytes.len() {
        assert!(
            Chain::verify(&bytes[..length], &network.id()).is_err(),
            "truncated to {length}"
        );
    }
    for i in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[i / 8] ^= 1 << (i % 8);
        assert!(Chain::verify(&flipped, &network.id()).is_err(), "bit {i}");
    }
}

#[test]
fn authority_comes_from_the_root_alone() {
    let network = network();
    let mallory = SigningKey::from_bytes(&[66; 32]);
    let own_admin = claims(network.id(), &mallory, "m", "10.7.0.9/16", true);
    let bound = network.bind(&mallory);
    let by_admin = network
        .chain
        .extend(own_admin.clone(), bound, &network.admin);
    assert_eq!(by_admin, Err(CredentialError::Authority));
    let member = network.member();
    assert_eq!(
        member.extend(
            claims(network.id(), &mallory, "m", "10.7.0.9/16", false),
            bound,
            &mallory
        ),
        Err(CredentialError::Authority)
    );
    let own_root = Chain::of_root(own_admin, bound, &mallory);
    assert_eq!(
        Chain::verify(&own_root.encode(), &network.id()),
        Err(CredentialError::WrongNetwork)
    );
    let plain = claims(network.id(), &mallory, "m", "10.7.0.9/16", false);
    let no_admin = Chain::of_root(plain.clone(), bound, &network.root);
    assert_eq!(
        Chain::verify(&no_admin.encode(), &network.id()),
        Err(CredentialError::Authority)
    );
    let forged = network.chain.extend(plain, bound, &mallory).unwrap();
    assert_eq!(
        Chain::verify(&forged.encode(), &network.id()),
        Err(CredentialError::Signature)
    );
}

#[test]
fn an_admin_cannot_bind_another_nodes_id_to_a_noise_key() {
    let network = network();
    let victim = network.member();
    let own_key = NoisePublicKey([66; 32]);
    let claims = Claims {
        noise_key: own_key,
        serial: 8,
        ..victim.claims().clone()
    };
    let bindings = [
        victim.binding(),
        network.chain.binding(),
        KeyBinding::sign(&network.id(), &own_key, &network.admin),
    ];
    for binding in bindings {
        let stolen = network
            .chain
            .extend(claims.clone(), binding, &network.admin)
            .unwrap();
        assert_eq!(
            Chain::verify(&stolen.encode(), &network.id()),
            Err(CredentialError::KeyBinding)
        );
    }
    let elsewhere = KeyBinding::sign(
        &NetworkId([1; 16]),
        &victim.claims().noise_key,
        &SigningKey::from_bytes(&[3; 32]),
    );
    let other = network
        .chain
        .extend(victim.claims().clone(), elsewhere, &network.admin)
        .unwrap();
    assert_eq!(
        Chain::verify(&other.encode(), &network.id()),
        Err(CredentialError::KeyBinding),
        "a binding for another network must be rejected"
    );
}

#[test]
fn a_credential_is_bound_to_its_network_and_has_no_redundant_ipv6_address() {
    let network = network();
    let node = SigningKey::from_bytes(&[3; 32]);
    let good = claims(network.id(), &node, "b", "10.7.0.2/16", false);
    let derived = good.ipv6();
    let outside = ipv6_address(&NetworkId([1; 16]), &good.node);
    for kept in [
        derived,
        outside,
        crate::address::ipv6_prefix(&network.id()).network(),
    ] {
        let claims = Claims {
            kept_ipv6: Some(kept),
            ..good.clone()
        };
        let chain = network
            .chain
            .extend(claims, network.bind(&node), &network.admin)
            .unwrap();
        assert_eq!(
            Chain::verify(&chain.encode(), &network.id()),
            Err(CredentialError::Malformed),
            "{kept}"
        );
    }
}

#[test]
fn a_member_cannot_leave_the_range_or_the_network() {
    let network = network();
    let node = SigningKey::from_bytes(&[3; 32]);
    let outside = claims(network.id(), &node, "b", "10.8.0.2/16", false);
    assert_eq!(
        network
            .chain
            .extend(outside, network.bind(&node), &network.admin),
        Err(CredentialError::Malformed)
    );
    let other_network = claims(NetworkId([1; 16]), &node, "b", "10.7.0.2/16", false);
    let other_network = network
        .chain
        .extend(other_network, network.bind(&node), &network.admin);
    assert_eq!(other_network, Err(CredentialError::WrongNetwork));
}

#[test]
fn rejects_unusable_addresses_and_default_routes() {
    let network = network();
    let node = SigningKey::from_bytes(&[3; 32]);
    let verdict = |claims: Claims| {
        let chain = network
            .chain
            .extend(claims, network.bind(&node), &network.admin)
            .unwrap();
        Chain::verify(&chain.encode(), &network.id()).map(|_| ())
    };
    let good = claims(network.id(), &node, "b", "10.7.0.2/16", false);
    assert_eq!(verdict(good.clone()), Ok(()));
    for address in ["10.7.0.0/16", "10.7.255.255/16"] {
        let claims = Claims {
            ipv4: address.parse().unwrap(),
            ..good.clone()
        };
        assert_eq!(
            verdict(claims),
            Err(CredentialError::Malformed),
            "{address}"
        );
    }
    for prefix in [
        "0.0.0.0/0",
        "128.0.0.0/1",
        "127.0.0.0/8",
        "224.0.0.0/8",
        "::/0",
        "8000::/1",
        "::ffff:0:0/96",
        "10.1.2.3/24",
    ] {
        let claims = Claims {
            prefixes: vec![prefix.parse().unwrap()],
            ..good.clone()
        };
        assert_eq!(verdict(claims), Err(CredentialError::Malformed), "{prefix}");
    }
}
