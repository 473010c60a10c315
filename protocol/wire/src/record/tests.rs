use super::*;
use crate::credential::{Claims, Roles};
use crate::{Candidate, Chain, KeyBinding, NetworkId, NoisePublicKey};

fn claims(network: NetworkId, key: &SigningKey, host: u8, admin: bool) -> Claims {
    Claims {
        network,
        node: NodeId(key.verifying_key().to_bytes()),
        noise_key: NoisePublicKey([9; 32]),
        name: "a".repeat(63).parse().unwrap(),
        ipv4: format!("10.7.0.{host}/16").parse().unwrap(),
        kept_ipv6: None,
        former_name: None,
        prefixes: vec![],
        tags: vec![],
        services: vec![],
        roles: Roles {
            admin,
            ..Roles::default()
        },
        serial: 1,
        not_before_s: 1,
        expires_s: 2,
        invite: None,
    }
}

struct Keys {
    network: NetworkId,
    root: SigningKey,
    admin: SigningKey,
    member: SigningKey,
    admin_chain: Chain,
    member_chain: Chain,
}

fn keys() -> Keys {
    let [root, admin, member] = [1, 2, 3].map(|n| SigningKey::from_bytes(&[n; 32]));
    let network = NetworkId::of_root(&root.verifying_key().to_bytes());
    let bind = |key| KeyBinding::sign(&network, &NoisePublicKey([9; 32]), key);
    let admin_chain = Chain::of_root(claims(network, &admin, 1, true), bind(&admin), &root);
    let member_chain = admin_chain
        .extend(claims(network, &member, 2, false), bind(&member), &admin)
        .unwrap();
    Keys {
        network,
        root,
        admin,
        member,
        admin_chain,
        member_chain,
    }
}

fn node(key: &SigningKey) -> NodeId {
    NodeId(key.verifying_key().to_bytes())
}

#[test]
fn the_longest_member_record_round_trips_and_fits() {
    let keys = keys();
    let candidates = vec![Candidate::new("[2001:db8::1]:65535".parse().unwrap()).unwrap(); 8];
    let content = Content::Member {
        chain: keys.member_chain.clone(),
        candidates,
    };
    let record = content
        .sign(u64::MAX, u64::from(u32::MAX), &keys.member, None)
        .unwrap();
    let read = Record::verify(record.bytes()).unwrap();
    assert_eq!(read, record);
    assert_eq!(read.content(&keys.network), Ok(content));
    assert_eq!(
        read.content(&NetworkId([0; 16])),
        Err(RecordError::Malformed),
        "a record of another network must be rejected"
    );
}

#[test]
fn every_flipped_bit_is_refused() {
    let keys = keys();
    let content = Content::Member {
        chain: keys.member_chain.clone(),
        candidates: vec![],
    };
    let record = content.sign(1, 2, &keys.member, None).unwrap();
    for i in 0..record.bytes().len() * 8 {
        let mut flipped = record.bytes().to_vec();
        flipped[i / 8] ^= 1 << (i % 8);
        assert!(Record::verify(&flipped).is_err(), "bit {i}");
    }
}

#[test]
fn a_member_cannot_sign_the_member_record_of_another_node() {
    let keys = keys();
    let content = Content::Member {
        chain: keys.admin_chain.clone(),
        candidates: vec![],
    };
    let record = content.sign(1, 2, &keys.member, None).unwrap();
    assert_eq!(record.content(&keys.network), Err(RecordError::Authority));
}

#[test]
fn records_of_one_name_share_a_range_of_hashes() {
    let key = |kind, owner: u8, name: &str| Key {
        kind,
        owner: NodeId([owner; 32]),
        name: name.to_owned(),
    };
    let of_web = [
        key(Kind::Claim, 1, "web"),
        key(Kind::Service, 2, "web"),
        key(Kind::Service, 3, "web/1.4"),
    ];
    let begin = |key: &Key| key.hash() >> (63 - POSITION_BITS);
    let expected = 1 << POSITION_BITS | u64::from(ShardKey::of_name("web").number());
    assert!(of_web.iter().all(|key| begin(key) == expected));
    assert_ne!(begin(&key(Kind::Claim, 1, "db")), expected);
    for part in (0..=15).map(|depth| crate::Shard::around(ShardKey::of_name("web"), depth)) {
        assert!(
            of_web.iter().all(|key| part.covers_hash(key.hash())),
            "{part:?}"
        );
        assert!(!part.sibling().covers_hash(of_web[0].hash()) || part.depth() == 0);
    }
    for kind in [Kind::Member, Kind::Guest, Kind::LinkState] {
        let key = key(kind, 1, "web");
        assert_eq!((key.hash() >> 63, key.position()), (0, None));
        assert!(!crate::Shard::WHOLE.covers_hash(key.hash()));
    }
}

fn ephemeral_chain(keys: &Keys) -> Chain {
    let mut claims = keys.member_chain.claims().clone();
    claims.roles.is_ephemeral = true;
    keys.admin_chain
        .extend(claims, keys.member_chain.binding(), &keys.admin)
        .unwrap()
}

#[test]
fn the_earlier_kinds_state_the_revision_as_version_0_3_requires() {
    let keys = keys();
    let node = node(&keys.member);
    let routes = Content::Routes {
        node,
        offers: vec![],
    };
    let ipv4_only = Content::Ipv4Only {
        node,
        is_ipv4_only: true,
    };
    let [earlier, later] = [routes, ipv4_only].map(|it| it.sign(1, 2, &keys.member, None).unwrap());
    assert_eq!(
        (earlier.body().revision, later.body().revision),
        (Revision::new(9), None)
    );

    let is_valid = |record: &Record, revision| {
        let body = Body {
            revision: Revision::new(revision),
            ..record.body().clone()
        };
        Record::sign(body, &keys.member).is_ok()
    };
    assert!(is_valid(&earlier, 0) && is_valid(&earlier, 6));
    assert!(!is_valid(&earlier, 10) && !is_valid(&later, 9));
}

#[test]
fn only_the_member_record_of_an_ephemeral_member_is_a_lease() {
    let keys = keys();
    let is_valid = |chain: &Chain, ttl_s| {
        let lease = Lease {
            sequence: 1,
            not_before_s: 2,
            ttl_s,
            labels: BTreeMap::new(),
        };
        let content = Content::Member {
            chain: chain.clone(),
            candidates: vec![],
        };
        content
            .sign_lease(lease, &keys.member)
            .unwrap()
            .content(&keys.network)
            .is_ok()
    };
    let lifetimes = [
        0,
        TTL_S_MIN - 1,
        TTL_S_MIN,
        EPHEMERAL_TTL_S,
        EPHEMERAL_TTL_S + 1,
    ];
    let ephemeral = ephemeral_chain(&keys);
    assert_eq!(
        lifetimes.map(|ttl_s| is_valid(&ephemeral, ttl_s)),
        [false, false, true, true, false]
    );
    assert_eq!(
        lifetimes.map(|ttl_s| is_valid(&keys.member_chain, ttl_s)),
        [true, false, false, false, false]
    );
}

#[test]
fn an_ephemeral_admin_is_invalid() {
    let keys = keys();
    let mut claims = keys.admin_chain.claims().clone();
    claims.roles.is_ephemeral = true;
    let chain = Chain::of_root(claims, keys.admin_chain.binding(), &keys.root);
    assert_eq!(
        Chain::verify(&chain.encode(), &keys.network),
        Err(crate::CredentialError::Malformed)
    );
}
