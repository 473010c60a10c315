//! The rules of version 0.2, with records that the tests sign. `netns-tests/tests/compatibility`
//! converts the files that the real programs have written.

use ed25519_dalek::{Signer, SigningKey};
use ledger::{Action, Cause, Decision, InheritedRole, RemovedGuest, Scope};
use minicbor::Encode;
use minicbor::bytes::ByteArray;
use wire::policy::{CompressedFiles, VersionHeader};
use wire::{Claims, GuestKey, KeyBinding, NetworkId, NoisePublicKey, Roles, cbor};

use super::*;
use crate::decisions::VERSION_PREFIX;
use crate::log::{Change, CredentialChange, LogEntry, LogSeal};
use crate::record::{Body, PolicyChunk, RevocationPayload, SIGNED_PREFIX, admin_revocation, kind};

const ROOT: &str = "root";
const NOW_S: u64 = 1_800_000_000;

fn key(name: &str) -> SigningKey {
    SigningKey::from_bytes(&wire::secret::sha256(&[name.as_bytes()]))
}

fn id(name: &str) -> NodeId {
    NodeId(key(name).verifying_key().to_bytes())
}

fn network() -> NetworkId {
    NetworkId::of_root(&id(ROOT).0)
}

fn empty_ledger() -> Ledger {
    Ledger::new(Scope {
        root: id(ROOT).0,
        range: "10.7.0.0/16".parse().unwrap(),
        pools: vec![],
    })
}

/// A credential. The root key signs those of admins.
fn credential(signer: &str, node: &str, serial: u64) -> Chain {
    let noise_key = NoisePublicKey([9; 32]);
    let claims = Claims {
        network: network(),
        node: id(node),
        noise_key,
        name: node.parse().unwrap(),
        former_name: None,
        ipv4: format!("10.7.0.{}/16", node.as_bytes()[0]).parse().unwrap(),
        kept_ipv6: None,
        prefixes: vec![],
        tags: vec![],
        services: vec![],
        roles: Roles {
            admin: signer == ROOT,
            ..Roles::default()
        },
        serial,
        not_before_s: NOW_S,
        expires_s: NOW_S + 3600,
        invite: None,
    };

    let binding = KeyBinding::sign(&network(), &noise_key, &key(node));
    if signer == ROOT {
        return Chain::of_root(claims, binding, &key(ROOT));
    }
    admin(signer).extend(claims, binding, &key(signer)).unwrap()
}

fn admin(node: &str) -> Chain {
    credential(ROOT, node, 1)
}

fn bytes(chain: &Chain) -> ByteVec {
    chain.encode().into()
}

fn signature(signer: &str, message: &[u8]) -> ByteArray<64> {
    key(signer).sign(message).to_bytes().into()
}

fn record_with(kind: u8, owner: &str, payload: Vec<u8>) -> ByteVec {
    let body = cbor::encode(&Body {
        kind,
        owner: id(owner),
        name: String::new(),
        sequence: 1,
        signed_s: NOW_S + 100,
        ttl_s: 0,
        labels: BTreeMap::new(),
        payload: payload.into(),
        revision: None,
    });
    let signature = signature(owner, &[SIGNED_PREFIX, &body].concat());
    cbor::encode(&(ByteVec::from(body), signature)).into()
}

fn record(kind: u8, owner: &str, payload: &impl Encode<()>) -> ByteVec {
    record_with(kind, owner, cbor::encode(payload))
}

fn reissue(signer: &str, node: &str, serial: u64) -> ByteVec {
    record_with(
        kind::REISSUE,
        signer,
        credential(signer, node, serial).encode(),
    )
}

/// A revocation that `owner` signs with this credential. `root` adds the root key's signature.
fn revocation_with(owner: &str, by: &Chain, node: &str, root: Option<&str>) -> ByteVec {
    let payload = RevocationPayload {
        node: id(node),
        by: bytes(by),
        root_signature: root.map(|it| signature(it, &admin_revocation(&network(), id(node)))),
    };
    record(kind::REVOCATION, owner, &payload)
}

fn revocation(by: &str, node: &str) -> ByteVec {
    revocation_with(by, &admin(by), node, None)
}

fn demotion(signer: &str, node: &str) -> ByteVec {
    record(
        kind::DEMOTION,
        signer,
        &(1, bytes(&credential("b", node, 2))),
    )
}

fn guest_removal(owner: &str, by: &Chain) -> ByteVec {
    let guest = RemovedGuest {
        name: "phone".parse().unwrap(),
        host: "fd00::1".parse().unwrap(),
        key: GuestKey([5; 32]),
        ipv4: None,
    };
    record(kind::GUEST_REMOVAL, owner, &(guest, bytes(by)))
}

/// Version 7 of the policy by `a`, in several chunks.
fn policy(publisher: &str) -> Vec<ByteVec> {
    let header = VersionHeader {
        number: 7,
        signed_s: NOW_S,
        parents: vec![],
    };
    let files = CompressedFiles::new(&[("rules".to_owned(), "text".to_owned())].into()).unwrap();
    let body = (header, bytes(&admin("a")), files);
    let signature = signature("a", &[VERSION_PREFIX, &cbor::encode(&body)].concat());

    let mut records = vec![];
    let mut next = None;
    for (at, part) in cbor::encode(&(body, signature))
        .chunks(100)
        .enumerate()
        .rev()
    {
        let chunk = PolicyChunk {
            number: 7,
            is_first: at == 0,
            bytes: part.to_vec().into(),
            next,
        };
        next = Some(chunk.id());
        records.push(record(
            kind::POLICY,
            publisher,
            &(chunk, bytes(&admin(publisher))),
        ));
    }
    records
}

/// The state of `laptop`, which `a` has admitted, and which knows the admins `a` and `b`.
fn converted(further: &[ByteVec]) -> Legacy {
    let records = [&[reissue(ROOT, "a", 1), reissue(ROOT, "b", 1)], further].concat();
    convert(
        &credential("a", "laptop", 1),
        &cbor::encode(&records),
        &empty_ledger(),
    )
}

fn extended(legacy: &Legacy, proofs: &[ByteVec]) -> Option<Legacy> {
    extend(legacy, proofs, id("laptop"), &empty_ledger())
}

fn role(legacy: &Legacy, node: &str) -> Option<InheritedRole> {
    legacy.facts.iter().find_map(|fact| {
        let Inherited::Machine(machine) = fact else {
            return None;
        };
        (machine.admission.keys.node == id(node)).then_some(machine.role)
    })
}

fn has_policy(legacy: &Legacy) -> bool {
    legacy
        .facts
        .iter()
        .any(|it| matches!(it, Inherited::Policy(_)))
}

#[test]
fn a_demotion_voids_the_credentials_that_no_admin_takes_over() {
    let legacy = converted(&[demotion(ROOT, "a")]);
    assert_eq!(role(&legacy, "a"), Some(InheritedRole::FormerAdmin));
    assert_eq!((role(&legacy, "laptop"), legacy.credential), (None, None));

    let legacy = converted(&[demotion(ROOT, "a"), reissue("b", "laptop", 2)]);
    assert_eq!(role(&legacy, "laptop"), Some(InheritedRole::Member));
    assert_eq!(
        legacy.credential,
        Some(bytes(&credential("b", "laptop", 2)))
    );
}

#[test]
fn only_the_root_key_revokes_an_admin() {
    let legacy = converted(&[revocation("b", "a"), revocation("b", "c")]);
    assert_eq!(role(&legacy, "a"), Some(InheritedRole::Admin));
    assert_eq!(legacy.revoked, [id("c")]);

    let legacy = converted(&[revocation_with("b", &admin("b"), "a", Some(ROOT))]);
    assert_eq!(role(&legacy, "a"), Some(InheritedRole::FormerAdmin));
    assert_eq!(legacy.revoked, [id("a")]);
}

#[test]
fn a_policy_needs_all_chunks_from_a_present_admin() {
    assert!(has_policy(&converted(&policy("a"))));
    assert!(!has_policy(&converted(&policy("a")[1..])));

    let mut records = [policy("a"), vec![demotion(ROOT, "a")]].concat();
    let legacy = converted(&records);
    assert!(!has_policy(&legacy) && legacy.policy_number == Some(7));

    records.extend(policy("b"));
    assert!(has_policy(&converted(&records)));
}

#[test]
fn machines_that_exchange_their_proofs_in_any_parts_get_the_same_facts() {
    let first = [
        policy("a"),
        vec![reissue("a", "d", 1), revocation("a", "c")],
    ]
    .concat();
    let second = [reissue("b", "c", 1), guest_removal("b", &admin("b"))];
    let whole = converted(&[&first[..], &second].concat());
    assert_eq!(whole.facts.len(), 8);

    let [first, second] = [converted(&first), converted(&second)];
    assert_eq!(extended(&first, &second.proofs).unwrap().facts, whole.facts);
    let add = |legacy: Legacy, proof| extended(&legacy, proof).unwrap_or(legacy);
    let in_parts = first.proofs.chunks(1).fold(second, add);
    assert_eq!(in_parts.digest(), whole.digest());
    assert_eq!(
        in_parts.revoked,
        [],
        "it has not known that revocation itself"
    );
    assert_eq!(extended(&whole, &in_parts.proofs), None);
}

#[test]
fn the_proof_of_a_demotion_voids_a_revocation_of_the_own_state() {
    let legacy = converted(&[revocation("a", "c"), revocation("b", "d")]);
    let legacy = extended(&legacy, &[demotion(ROOT, "a")]).unwrap();
    assert_eq!(legacy.revoked, [id("d")]);
}

#[test]
fn removals_are_offered_first() {
    let removal = revocation("a", "c");
    let legacy = converted(&[reissue("a", "c", 1), removal.clone()]);
    assert_eq!(legacy.proofs[0], removal);
}

#[test]
fn a_proof_without_authority_changes_nothing() {
    let legacy = converted(&[reissue("b", "c", 1), demotion(ROOT, "e")]);
    let member = credential("b", "c", 1);
    let mut flipped = revocation("a", "laptop");
    *flipped.last_mut().unwrap() ^= 1;

    for (case, proof) in [
        ("a wrong signature", flipped),
        ("a member", revocation_with("c", &member, "laptop", None)),
        (
            "a borrowed credential",
            revocation_with("c", &admin("a"), "laptop", None),
        ),
        (
            "a false root key",
            revocation_with("b", &admin("b"), "a", Some("b")),
        ),
        ("a demotion by an admin", demotion("b", "a")),
        ("a guest's removal by a member", guest_removal("c", &member)),
        ("a demoted admin's revocation", revocation("e", "laptop")),
        (
            "a demoted admin's credential",
            bytes(&credential("e", "f", 1)),
        ),
        ("no record", vec![1, 2, 3].into()),
    ] {
        assert_eq!(extended(&legacy, &[proof]), None, "{case}");
    }
    assert!(extended(&legacy, &[revocation_with("c", &member, "c", None)]).is_some());
}

#[test]
fn no_proof_counts_after_its_admin_or_the_upgrade_has_ended() {
    let legacy = converted(&[]);
    let proofs = [revocation("b", "laptop"), bytes(&credential("b", "c", 1))];
    for (signer, is_complete) in [(ROOT, true), (ROOT, false), ("b", false)] {
        let mut ledger = empty_ledger();
        ledger.assume(legacy.facts.clone());
        assert!(extend(&legacy, &proofs, id("laptop"), &ledger).is_some());

        let statement = ledger::Statement {
            decision: match signer {
                _ if is_complete => Decision::Inherit(Box::new(Inherited::Complete)),
                ROOT => ledger.end_of(id("b")).unwrap(),
                _ => Decision::Leave { machine: id("b") },
            },
            cause: Cause::Duty,
            through: None,
        };
        ledger.write(&statement, &key(signer), NOW_S).unwrap();
        assert_eq!(
            extend(&legacy, &proofs, id("laptop"), &ledger),
            None,
            "{statement:?}"
        );
    }
}

#[test]
fn only_admins_use_and_close_invites() {
    let [open, closed] = [1, 2].map(|number| InviteId([number; 16]));
    let legacy = converted(&[
        record(kind::INVITE_USE, "a", &(open, id("c"), NOW_S)),
        record(kind::INVITE_USE, "b", &(open, id("c"), NOW_S)),
        record(kind::INVITE_STATUS, "laptop", &(open, (0, NOW_S))),
        record(kind::INVITE_STATUS, "a", &(open, (3,))),
        record(kind::INVITE_STATUS, "b", &(closed, (0, NOW_S))),
    ]);
    let invite = |machines, is_closed| LegacyInvite {
        machines,
        is_closed,
    };
    let expected = [
        (open, invite(vec![id("c")], false)),
        (closed, invite(vec![], true)),
    ];
    assert_eq!(legacy.invites, expected.into());
}

#[test]
fn the_log_has_each_event_once_and_nothing_beyond_a_seal() {
    let entry = |admin, number, change| {
        let entry = LogEntry {
            number,
            parents: vec![],
            signed_s: NOW_S + number,
            change,
        };
        record(kind::LOG_ENTRY, admin, &entry)
    };
    let details = |pairs: &[(&str, &str)]| {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        pairs.collect()
    };
    let credential = |serial, tags, previous: Option<&str>| {
        Change::Credential(CredentialChange {
            node: id("c"),
            serial,
            claims: details(&[("name", "c"), ("address", "10.7.0.99"), ("tags", tags)]),
            previous: previous.map(|tags| (serial - 1, details(&[("tags", tags)]))),
        })
    };
    let other = |name, node| Change::Other(Action::new(name, "c", node));
    let seal = LogSeal {
        admin: id("b"),
        heads: Some(vec![(4, [0; 16].into())]),
    };

    let legacy = converted(&[
        reissue("a", "c", 2),
        entry("a", 1, credential(1, "x", None)),
        entry("a", 2, credential(2, "", Some("x"))),
        entry("b", 4, other("revoked", Some(id("c")))),
        revocation("b", "c"),
        entry("b", 5, other("forged", None)),
        record(kind::LOG_SEAL, ROOT, &seal),
        entry("laptop", 6, other("forged", None)),
        guest_removal("a", &admin("a")),
    ]);
    let lines = legacy
        .events
        .iter()
        .map(|it| format!("{} {}", it.action.name, it.action.subject));
    assert_eq!(
        Vec::from_iter(lines),
        [
            "created a",
            "admitted b",
            "admitted laptop",
            "admitted c",
            "untagged c",
            "revoked c",
            "removed-guest phone"
        ]
    );
}

#[test]
fn the_records_that_version_0_3_has_appended_count_too() {
    let own = credential("a", "laptop", 1);
    let mut file = cbor::encode(&[reissue(ROOT, "a", 1)]);
    file.extend(cbor::encode(&u64::MAX));
    file.extend(cbor::encode(&revocation("a", "c")));
    assert_eq!(convert(&own, &file, &empty_ledger()).revoked, [id("c")]);
}
