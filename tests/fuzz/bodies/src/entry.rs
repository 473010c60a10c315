//! Fuzzes the entries of the ledger and their exchange. Whatever the root key and an admin sign,
//! the verdict equals the one from scratch. Without their keys, a peer changes nothing.

use crate::{steps, world};
use ed25519_dalek::SigningKey;
use ledger::{
    Admission, Cause, Decision, Entry, Exchange, Item, Ledger, MachineState, Scope, Statement,
};
use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use wire::ledger::{ENTRY_LENGTH_MAX, LedgerMessage, LogPosition, Status};
use wire::record::RECORD_LENGTH_MAX;
use wire::{EntryId, NodeId, cbor};

/// The bits of a step's kind that choose the signer of a statement, or a peer.
const ACTOR: u8 = 3;
/// The bit that makes a statement concurrent with all earlier steps.
const BACKDATED: u8 = 4;
/// The bit that makes the step an encoded entry in place of a statement.
const ENCODED: u8 = 8;
/// Further steps would only slow the fuzzer down.
const STEPS_MAX: usize = 32;

/// A network with an admin.
static FOUNDED: LazyLock<Ledger> = LazyLock::new(|| {
    let mut ledger = Ledger::new(scope());
    let node = world::node(&world::admin());
    let grant = Decision::Grant {
        machine: node,
        node,
        credential: vec![].into(),
    };
    for decision in [admit(&world::admin(), 1), grant] {
        write(&mut ledger, &statement(decision), &world::root());
    }
    ledger
});

/// The same after the admin has admitted the member.
static GROWN: LazyLock<Ledger> = LazyLock::new(|| {
    let mut ledger = FOUNDED.clone();
    write(
        &mut ledger,
        &statement(admit(&world::member(), 2)),
        &world::admin(),
    );
    ledger
});

/// Each step is an entry, or a statement that is signed here, so that the fuzzer also reaches the
/// code behind the signature check.
pub(crate) fn entry(bytes: &[u8]) -> bool {
    let mut ledger = FOUNDED.clone();
    for (kind, step) in steps::split(bytes).take(STEPS_MAX) {
        if kind & ENCODED == 0 {
            apply_statement(&mut ledger, kind, step);
        } else if let Ok(entry) = Entry::verify(step, &world::network()) {
            assert_eq!(entry.encode().as_slice(), step);
            assert!(step.len() <= ENTRY_LENGTH_MAX);
            _ = ledger.insert(&entry);
        }
    }

    check_verdict(&ledger);
    ledger.len() > FOUNDED.len()
}

fn apply_statement(ledger: &mut Ledger, kind: u8, bytes: &[u8]) {
    let Ok(statement) = cbor::decode::<Statement>(bytes) else {
        return;
    };
    let key = match kind & ACTOR {
        0 => world::root(),
        1 => world::admin(),
        _ => world::member(),
    };

    if kind & BACKDATED == 0 {
        write(ledger, &statement, &key);
    } else {
        for entry in write(&mut FOUNDED.clone(), &statement, &key) {
            _ = ledger.insert(&entry);
        }
    }
}

fn check_verdict(ledger: &Ledger) {
    let restored = Ledger::restore(scope(), &ledger.stored());
    assert_eq!(ledger.full_verdict(), restored.full_verdict());
    assert!(ledger.setbacks().eq(restored.setbacks()));
    assert_eq!(ledger.network_key(), restored.network_key());
    assert!(ledger.history().count() <= ledger.entries().count());

    let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for machine in ledger.machines() {
        if machine.state == MachineState::Member && !machine.is_ephemeral {
            assert!(names.insert(machine.name) && addresses.insert(machine.ipv4));
        }
    }
}

/// Each step is a message of one of four peers.
pub(crate) fn exchange(bytes: &[u8]) -> bool {
    let (mut ledger, mut exchange) = (FOUNDED.clone(), Exchange::new(1));
    let mut now = Instant::now();
    let mut accepted = false;
    for (kind, step) in steps::split(bytes).take(STEPS_MAX) {
        let Ok(message) = cbor::decode::<LedgerMessage>(step) else {
            continue;
        };
        let peer = NodeId([kind & ACTOR; 32]);
        accepted |= exchange.handle_message(peer, message, &mut ledger, now);

        now += Duration::from_millis(u64::from(kind) * 100);
        exchange.handle_timeout(&ledger, now);
        assert!(exchange.deadline().is_none_or(|deadline| deadline > now));
        while let Some((_, answer)) = exchange.poll_output() {
            assert!(cbor::encode(&answer).len() <= RECORD_LENGTH_MAX);
        }
    }

    assert!(ledger.entries().all(|entry| GROWN.contains(&entry.id())));
    accepted
}

pub(crate) fn scope() -> Scope {
    Scope {
        root: world::node(&world::root()).0,
        range: "10.7.0.0/16".parse().expect("the literal is valid"),
        pools: vec![],
    }
}

fn write(ledger: &mut Ledger, statement: &Statement, key: &SigningKey) -> Vec<Entry> {
    _ = ledger.write(statement, key, world::NOT_BEFORE_S);
    ledger.handle_saved(u32::MAX)
}

fn statement(decision: Decision) -> Statement {
    Statement {
        decision,
        cause: Cause::Duty,
        through: None,
    }
}

/// All machines ask for the same name.
fn admit(key: &SigningKey, host: u8) -> Decision {
    let claims = world::claims(key, host, false);
    Decision::Admit(Box::new(Admission::of(&claims, world::binding(key))))
}

pub(crate) fn seeds() -> Vec<crate::corpus::Seed> {
    let latest = GROWN.entries().last().expect("the ledger has entries");
    let mut forged = latest.encode().to_vec();
    *forged.last_mut().expect("an entry has a signature") ^= 1;

    let encoded = |bytes: &[u8]| steps::join(&[(ENCODED, bytes.to_vec())]);
    let entries = |bytes: &[u8]| LedgerMessage::Entries {
        entries: vec![bytes.to_vec().into()],
        is_last: true,
        span: Some((0, 3)),
    };
    let status = LedgerMessage::Status(Status {
        end: LogPosition { run: 2, length: 3 },
        digest: [0; 16],
        is_request: true,
        read: None,
    });
    let want = LedgerMessage::Want {
        from: 0,
        have: vec![EntryId([6; 32])],
    };
    let fetch = LedgerMessage::Fetch { id: latest.id() };
    let messages = |messages: &[LedgerMessage]| {
        let steps: Vec<_> = messages.iter().map(|it| (1, cbor::encode(it))).collect();
        steps::join(&steps)
    };

    vec![
        ("entry", "signed", encoded(&latest.encode())),
        ("entry", "refused-forged", encoded(&forged)),
        ("entry", "decisions", decisions()),
        (
            "exchange",
            "catching-up",
            messages(&[status, entries(&latest.encode()), want, fetch]),
        ),
        ("exchange", "refused-forged", messages(&[entries(&forged)])),
    ]
}

/// The admin admits, tags and revokes the member, and the root key ends the admin concurrently.
fn decisions() -> Vec<u8> {
    let machine = world::node(&world::member());
    let items = vec![Item::Tag("web".parse().expect("the literal is valid"))];
    let end = FOUNDED.end_of(world::node(&world::admin()));
    let decisions = [
        (1, admit(&world::member(), 2)),
        (1, Decision::Add { machine, items }),
        (
            1 | BACKDATED,
            Decision::Revoke {
                machine,
                node: machine,
            },
        ),
        (2, Decision::Leave { machine }),
        (BACKDATED, end.expect("the admin has a grant")),
    ];
    steps::join(&decisions.map(|(kind, it)| (kind, cbor::encode(&statement(it)))))
}
