//! The bytes of every kind of decision. Ledgers keep their signed entries for good, so a line of
//! `vectors.txt` never changes. A new kind, or a new field, gets an example and a line of its own.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use ed25519_dalek::SigningKey;
use ledger::RemovedGuest;
use ledger::{
    Account, AccountId, Admission, AuthorityTerms, Cause, Decision, Device, Inherited,
    InheritedMachine, InheritedRole, Item, Keys, Note, Reason, Setback, Statement, UserChange,
};
use minicbor::bytes::ByteVec;
use wire::policy::{CompressedFiles, PolicyVersion, VersionHeader};
use wire::{
    ChunkId, Commitment, EntryId, GuestKey, KeyBinding, Name, NetworkId, NodeId, NoisePublicKey,
    cbor,
};

// Fields of the same type get different values, so that a swap changes the bytes.
const MACHINE: NodeId = NodeId([1; 32]);
const NODE: NodeId = NodeId([2; 32]);
const ENTRY: EntryId = EntryId([3; 32]);
const OTHER_ENTRY: EntryId = EntryId([4; 32]);
const VERSION: ChunkId = ChunkId([5; 32]);
const GUEST_KEY: GuestKey = GuestKey([6; 32]);
const IPV4: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);
const IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 8);

/// Values, each with the title of its line.
type Examples<T> = Vec<(&'static str, T)>;

#[test]
fn statements_keep_their_bytes() {
    let frozen: BTreeSet<String> = include_str!("vectors.txt")
        .lines()
        .map(String::from)
        .collect();

    let mut written = BTreeSet::new();
    for (title, statement) in statements() {
        let bytes = cbor::encode(&statement);
        assert_eq!(cbor::decode(&bytes).ok(), Some(statement), "{title}");

        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        written.insert(format!("{title}: {hex}"));
    }

    let lost: Vec<_> = frozen.difference(&written).collect();
    assert!(
        lost.is_empty(),
        "existing ledgers contain these bytes: {lost:#?}"
    );
    let new: Vec<_> = written.difference(&frozen).collect();
    assert!(new.is_empty(), "add these lines to vectors.txt: {new:#?}");
}

fn statements() -> Examples<Statement> {
    let decisions = [
        admins_and_invites(),
        machines(),
        network(),
        owners(),
        wrap(user_changes(), |change| Decision::User {
            user: name("ana"),
            change,
        }),
        wrap(notes(), Decision::Note),
        wrap(inherited(), |fact| Decision::Inherit(Box::new(fact))),
    ];
    let by_decision = wrap(decisions.concat(), |decision| Statement {
        decision,
        cause: Cause::Duty,
        through: None,
    });
    let by_cause = wrap(causes(), |cause| Statement {
        decision: Decision::Cancel(ENTRY),
        cause,
        through: Some(MACHINE),
    });
    [by_decision, by_cause].concat()
}

fn wrap<T, U>(examples: Examples<T>, outer: fn(T) -> U) -> Examples<U> {
    examples
        .into_iter()
        .map(|(title, inner)| (title, outer(inner)))
        .collect()
}

fn admins_and_invites() -> Examples<Decision> {
    let grant = Decision::Grant {
        machine: MACHINE,
        node: NODE,
        credential: opaque(),
    };
    let end = Decision::End {
        node: NODE,
        grants: vec![ENTRY],
        cut: vec![OTHER_ENTRY],
    };
    vec![
        ("grant", grant),
        ("end", end),
        ("invite", Decision::Invite(opaque())),
        ("cancel", Decision::Cancel(ENTRY)),
        ("close", Decision::Close(ENTRY)),
    ]
}

fn machines() -> Examples<Decision> {
    let rename = Decision::Rename {
        machine: MACHINE,
        name: name("nas"),
    };
    let assign = Decision::Assign {
        machine: MACHINE,
        ipv4: IPV4,
    };
    let add = Decision::Add {
        machine: MACHINE,
        items: items(),
    };
    let remove = Decision::Remove {
        machine: MACHINE,
        items: items(),
    };
    let revoke = Decision::Revoke {
        machine: MACHINE,
        node: NODE,
    };
    vec![
        ("admit", Decision::Admit(Box::new(admission()))),
        ("rename", rename),
        ("assign", assign),
        ("add", add),
        ("remove", remove),
        ("revoke", revoke),
        ("leave", Decision::Leave { machine: MACHINE }),
        ("remove a guest", Decision::RemoveGuest(guest())),
    ]
}

fn network() -> Examples<Decision> {
    let policy = Decision::Policy {
        number: 2,
        parents: vec![VERSION],
        files: files(),
        is_difference: true,
    };
    let key = Decision::NetworkKey {
        epoch: 3,
        commitment: Commitment([9; 32]),
    };
    let authority = AuthorityTerms {
        generation: 1,
        admin_days: 30,
    };
    let reasons = [
        Reason::SignerNotAdmin,
        Reason::MachineIsAdmin,
        Reason::RestsOnVoid,
        Reason::InviteCancelled,
        Reason::InviteUsedUp,
        Reason::Overruled,
        Reason::NameTaken,
        Reason::AddressTaken,
    ];
    let setbacks = reasons.map(|reason| Setback {
        entry: ENTRY,
        reason,
        machine: Some(MACHINE),
    });
    vec![
        ("policy", policy),
        ("network key", key),
        ("authority", Decision::Authority(authority)),
        ("dismiss", Decision::Dismiss(setbacks.into())),
    ]
}

fn owners() -> Examples<Decision> {
    let own = Decision::Own {
        device: Device::Machine(MACHINE),
        owner: Some(name("ana")),
    };
    let disown = Decision::Own {
        device: Device::Guest(IPV6, GUEST_KEY),
        owner: None,
    };
    vec![("own a machine", own), ("disown a guest", disown)]
}

fn user_changes() -> Examples<UserChange> {
    let address = "ana@example.org".to_owned();
    let account = Account {
        id: AccountId::new("https://id.example.org", "42"),
        address: address.clone(),
    };
    vec![
        ("user, add", UserChange::Add),
        ("user, remove", UserChange::Remove),
        ("user, suspend", UserChange::Suspend),
        ("user, resume", UserChange::Resume),
        ("user, limit", UserChange::Limit(5)),
        ("user, join a group", UserChange::JoinGroup(name("ops"))),
        ("user, leave a group", UserChange::LeaveGroup(name("ops"))),
        ("user, log in", UserChange::LogIn(account)),
        ("user, log out", UserChange::LogOut),
        ("user, link", UserChange::Link(Some(address))),
        ("user, unlink", UserChange::Link(None)),
    ]
}

fn notes() -> Examples<Note> {
    let certified = Note::Certified {
        machine: MACHINE,
        name: name("wiki"),
    };
    let counted = Note::Counted {
        invite: ENTRY,
        count: 4,
    };
    vec![
        ("note, copied root key", Note::CopiedRootKey),
        ("note, recovered root key", Note::RecoveredRootKey),
        ("note, erased root key", Note::ErasedRootKey),
        ("note, certified", certified),
        ("note, upgraded", Note::Upgraded),
        ("note, counted", counted),
    ]
}

fn inherited() -> Examples<Inherited> {
    let machine = |role| {
        Inherited::Machine(InheritedMachine {
            admission: admission(),
            role,
            signer: NODE,
            serial: 1,
            joined_s: 2,
            kept_ipv6: Some(IPV6),
            former_name: Some((name("desk"), 3)),
        })
    };
    let policy = PolicyVersion {
        id: ChunkId([10; 32]),
        header: VersionHeader {
            number: 2,
            signed_s: 3,
            parents: vec![VERSION],
        },
        author: NODE,
        files: files(),
        is_difference: false,
    };
    vec![
        ("inherit, member", machine(InheritedRole::Member)),
        ("inherit, admin", machine(InheritedRole::Admin)),
        ("inherit, former admin", machine(InheritedRole::FormerAdmin)),
        ("inherit, revoked keys", Inherited::RevokedKeys(NODE)),
        ("inherit, removed guest", Inherited::RemovedGuest(guest())),
        ("inherit, policy", Inherited::Policy(policy)),
        ("inherit, complete", Inherited::Complete),
    ]
}

fn causes() -> Examples<Cause> {
    let command = Cause::Command {
        user: Some("root".to_owned()),
    };
    let conflict = Cause::Conflict {
        name: Some(name("nas")),
        ipv4: Some(IPV4),
    };
    let user = Cause::User {
        user: name("ana"),
        node: NODE,
    };
    vec![
        ("cause, command", command),
        ("cause, request", Cause::Request(NODE)),
        ("cause, conflict", conflict),
        ("cause, user", user),
    ]
}

fn admission() -> Admission {
    let noise_key = NoisePublicKey([11; 32]);
    let signer = SigningKey::from_bytes(&[12; 32]);
    Admission {
        keys: Keys {
            node: NODE,
            noise_key,
            binding: KeyBinding::sign(&NetworkId([13; 16]), &noise_key, &signer),
        },
        name: name("laptop"),
        ipv4: IPV4,
        items: items(),
        is_ephemeral: false,
        is_approved: true,
        invite: Some(ENTRY),
        successor_of: Some(MACHINE),
        owner: Some(name("ana")),
    }
}

fn items() -> Vec<Item> {
    vec![
        Item::Tag(name("server")),
        Item::Service(name("wiki")),
        Item::Prefix("192.168.1.0/24".parse().unwrap()),
        Item::Prefix("2001:db8::/48".parse().unwrap()),
    ]
}

fn guest() -> RemovedGuest {
    RemovedGuest {
        name: name("phone"),
        host: IPV6,
        key: GUEST_KEY,
        ipv4: Some(IPV4),
    }
}

/// Not real files, because another version of the compressor may choose other bytes.
fn files() -> CompressedFiles {
    cbor::decode(&cbor::encode(&opaque())).unwrap()
}

/// Stands for bytes that have a format of their own.
fn opaque() -> ByteVec {
    vec![0xab, 0xcd].into()
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}
