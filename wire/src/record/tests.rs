use super::*;
use crate::credential::{Claims, Roles};
use crate::policy::{CHUNK_LENGTH_MAX, CompressedFiles, PolicyChunk, PolicyVersion, VersionHeader};
use crate::{Candidate, Chain, Commitment, KeyBinding, NetworkId, NoisePublicKey};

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
fn revocations_come_from_the_node_itself_or_an_admin() {
    let keys = keys();
    let of = |target: &SigningKey, by: &Chain, by_root| Content::Revocation {
        node: node(target),
        by: Box::new(by.clone()),
        by_root,
    };
    for (content, key, root) in [
        (
            of(&keys.member, &keys.admin_chain, false),
            &keys.admin,
            None,
        ),
        (
            of(&keys.member, &keys.member_chain, false),
            &keys.member,
            None,
        ),
        (
            of(&keys.admin, &keys.admin_chain, true),
            &keys.admin,
            Some(&keys.root),
        ),
    ] {
        let record = content.sign(1, 2, key, root).unwrap();
        assert_eq!(record.content(&keys.network), Ok(content));
    }
    let by_member = of(&keys.admin, &keys.member_chain, false)
        .sign(1, 2, &keys.member, None)
        .unwrap();
    assert_eq!(
        by_member.content(&keys.network),
        Err(RecordError::Authority)
    );
    let in_its_name = of(&keys.member, &keys.admin_chain, false)
        .sign(1, 2, &keys.member, None)
        .unwrap();
    assert_eq!(
        in_its_name.content(&keys.network),
        Err(RecordError::Authority)
    );
    let false_root = of(&keys.admin, &keys.admin_chain, true)
        .sign(1, 2, &keys.admin, Some(&keys.admin))
        .unwrap();
    assert_eq!(
        false_root.content(&keys.network),
        Err(RecordError::Signature)
    );
}

#[test]
fn reissues_carry_their_authority_in_the_chain() {
    let keys = keys();
    let content = Content::Reissue {
        chain: keys.member_chain.clone(),
    };
    let record = content.sign(1, 2, &keys.admin, None).unwrap();
    assert_eq!(record.content(&keys.network), Ok(content.clone()));
    let by_member = content.sign(1, 2, &keys.member, None).unwrap();
    assert_eq!(
        by_member.content(&keys.network),
        Err(RecordError::Authority)
    );
    // Only the root key may publish credentials that the root key has signed.
    let content = Content::Reissue {
        chain: keys.admin_chain.clone(),
    };
    let by_root = content.sign(1, 2, &keys.root, None).unwrap();
    assert_eq!(by_root.content(&keys.network), Ok(content.clone()));
    let by_admin = content.sign(1, 2, &keys.admin, None).unwrap();
    assert_eq!(by_admin.content(&keys.network), Err(RecordError::Authority));
}

fn epoch(number: u32, nodes: Vec<NodeId>) -> Epoch {
    Epoch {
        number,
        commitment: Commitment([5; 32]),
        nodes,
        revocations: u32::MAX,
    }
}

#[test]
fn epoch_records_need_an_admin_and_a_matching_number_and_the_longest_fits() {
    let keys = keys();
    let of = |epoch: Epoch, by: &Chain| Content::Epoch {
        epoch,
        by: Box::new(by.clone()),
    };
    let nodes: Vec<NodeId> = (0..EPOCH_NODES_MAX as u8)
        .map(|n| NodeId([n; 32]))
        .collect();
    let content = of(epoch(u32::MAX, nodes.clone()), &keys.admin_chain);
    let record = content
        .sign(u32::MAX.into(), u64::from(u32::MAX), &keys.admin, None)
        .unwrap();
    assert_eq!(record.content(&keys.network), Ok(content.clone()));
    assert!(
        record.bytes().len() + 300 < RECORD_LENGTH_MAX,
        "the record must leave room for longer credentials"
    );

    let validate = |content: &Content, sequence, key: &SigningKey| {
        content
            .sign(sequence, 1, key, None)
            .unwrap()
            .content(&keys.network)
    };
    let by_member = of(epoch(2, vec![]), &keys.member_chain);
    assert_eq!(
        validate(&by_member, 2, &keys.member),
        Err(RecordError::Authority)
    );
    let in_its_name = of(epoch(2, vec![]), &keys.admin_chain);
    assert_eq!(
        validate(&in_its_name, 2, &keys.member),
        Err(RecordError::Authority)
    );
    assert_eq!(
        validate(&in_its_name, 0, &keys.admin),
        Err(RecordError::Malformed),
        "epochs count from 1"
    );
    assert_eq!(
        validate(&in_its_name, 1 << 32, &keys.admin),
        Err(RecordError::Malformed)
    );
    assert!(
        matches!(validate(&in_its_name, 3, &keys.admin), Ok(Content::Epoch { epoch, .. }) if epoch.number == 3)
    );
    let mut unsorted = nodes.clone();
    unsorted.reverse();
    let twice = vec![nodes[0]; 2];
    let many = (0..=EPOCH_NODES_MAX as u8)
        .map(|n| NodeId([n; 32]))
        .collect();
    for nodes in [unsorted, twice, many] {
        let content = of(epoch(2, nodes), &keys.admin_chain);
        assert_eq!(
            validate(&content, 2, &keys.admin),
            Err(RecordError::Malformed)
        );
    }
    // The record is named after its commitment, so two epochs that were started independently are
    // two records.
    let Body {
        kind,
        owner,
        sequence,
        payload,
        ..
    } = record.body().clone();
    let body = Body {
        kind,
        owner,
        name: String::new(),
        sequence,
        not_before_s: 1,
        ttl_s: 0,
        labels: BTreeMap::new(),
        payload,
        revision: None,
    };
    assert_eq!(
        Record::sign(body, &keys.admin)
            .unwrap()
            .content(&keys.network),
        Err(RecordError::Malformed)
    );
}

#[test]
fn policy_records_come_from_admins_and_cannot_be_replaced() {
    let keys = keys();
    let bytes = vec![7; CHUNK_LENGTH_MAX].into();
    let next = Some(crate::ChunkId([1; 32]));
    let chunk = PolicyChunk {
        number: u64::MAX,
        is_first: true,
        bytes,
        next,
    };
    let of = |chunk: &PolicyChunk, by: &Chain| Content::Policy {
        chunk: chunk.clone(),
        by: Box::new(by.clone()),
    };
    let record = of(&chunk, &keys.admin_chain)
        .sign(u64::MAX, u64::MAX, &keys.admin, None)
        .unwrap();
    assert_eq!(
        record.content(&keys.network),
        Ok(of(&chunk, &keys.admin_chain))
    );
    let longest_chain = crate::credential::CHAIN_LENGTH_MAX / 2;
    assert!(
        record.bytes().len() - keys.admin_chain.encode().len() + longest_chain <= RECORD_LENGTH_MAX
    );
    for (by, key, sequence, error) in [
        (
            &keys.member_chain,
            &keys.member,
            u64::MAX,
            RecordError::Authority,
        ),
        (
            &keys.admin_chain,
            &keys.member,
            u64::MAX,
            RecordError::Authority,
        ),
        (&keys.admin_chain, &keys.admin, 4, RecordError::Malformed),
    ] {
        let short = PolicyChunk {
            bytes: vec![].into(),
            ..chunk.clone()
        };
        assert_eq!(
            of(&short, by)
                .sign(sequence, 1, key, None)
                .unwrap()
                .content(&keys.network),
            Err(error)
        );
    }
    let other = of(
        &PolicyChunk {
            next: None,
            ..chunk
        },
        &keys.admin_chain,
    )
    .sign(u64::MAX, 1, &keys.admin, None);
    let replacement = Body {
        name: record.body().name.clone(),
        ..other.unwrap().body().clone()
    };
    assert_eq!(
        Record::sign(replacement, &keys.admin)
            .unwrap()
            .content(&keys.network),
        Err(RecordError::Malformed)
    );
}

#[test]
fn a_policy_version_needs_all_chunks_and_the_signature_of_its_admin() {
    let keys = keys();
    let files = [(
        "access.toml".to_owned(),
        format!("{:?}", keys.member_chain.encode()),
    )]
    .into();
    let assemble = |author: &Chain, key, missing: usize| {
        let header = VersionHeader {
            number: 5,
            signed_s: 5,
            parents: vec![],
        };
        let chunks = PolicyChunk::sign(header, CompressedFiles::new(&files).unwrap(), author, key);
        let held = chunks[..chunks.len() - missing]
            .iter()
            .map(|chunk| (chunk.id(), chunk))
            .collect();
        PolicyVersion::assemble(chunks[0].id(), &held, &keys.network)?
            .files
            .open()
    };
    assert_eq!(
        assemble(&keys.admin_chain, &keys.admin, 0).as_ref(),
        Some(&files)
    );
    assert_eq!(assemble(&keys.admin_chain, &keys.admin, 1), None);
    assert_eq!(assemble(&keys.admin_chain, &keys.member, 0), None);
    assert_eq!(assemble(&keys.member_chain, &keys.member, 0), None);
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
    for kind in [
        Kind::Member,
        Kind::Revocation,
        Kind::Reissue,
        Kind::LinkState,
    ] {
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
fn a_record_states_the_revision_of_the_chain_in_it() {
    let keys = keys();
    let reissue = |chain| {
        Content::Reissue { chain }
            .sign(1, 2, &keys.admin, None)
            .unwrap()
    };
    let plain = reissue(keys.member_chain.clone());
    assert_eq!(
        (plain.revision(), plain.body().revision),
        (Revision::FIRST, None)
    );
    let later = reissue(ephemeral_chain(&keys));
    assert_eq!(later.revision(), Revision::SIXTH);
    assert!(later.content(&keys.network).is_ok());

    let stating = |revision| {
        Record::sign(
            Body {
                revision,
                ..later.body().clone()
            },
            &keys.admin,
        )
    };
    for too_early in [None, Some(Revision::FIFTH)] {
        assert_eq!(
            stating(too_early).unwrap().content(&keys.network),
            Err(RecordError::Malformed)
        );
    }
    for invalid in [1, Revision::CURRENT.number() + 1] {
        assert_eq!(
            stating(Revision::new(invalid)),
            Err(RecordError::Malformed),
            "{invalid}"
        );
    }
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
