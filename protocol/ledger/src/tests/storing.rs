//! Entries, their limits, and the disk.

use wire::ledger::ENTRY_LENGTH_MAX;
use wire::{NetworkId, cbor};

use super::*;
use crate::entry::Body;
use crate::limits::{
    ADMIN_SIZE_MAX, BRANCHES_MAX, ITEMS_MAX, MEMBER_ENTRIES_MAX, PARENTS_MAX, PART_LENGTH_MAX,
    PARTS_MAX, VOID_ENTRIES_MAX,
};
use crate::{EntryError, Note, WriteError};

fn long_statement(length: usize) -> Statement {
    Statement {
        cause: Cause::Command {
            user: Some("x".repeat(length)),
        },
        ..statement(Decision::Admit(Box::new(admission("web"))))
    }
}

fn entry_of(signer: &str, parents: Vec<EntryId>, part: Vec<u8>) -> Entry {
    let body = Body {
        signer: id(signer),
        parents,
        time_s: u64::MAX,
        parts: 1,
        part: part.into(),
    };
    Entry::sign(body, &scope().network(), key(signer))
}

#[test]
fn the_longest_entry_verifies_only_unchanged_and_in_its_network() {
    let parents = (0..PARENTS_MAX).map(|it| EntryId([it as u8; 32])).collect();
    let entry = entry_of("a", parents, vec![0; PART_LENGTH_MAX]);
    let (mut bytes, network) = (entry.encode(), scope().network());
    assert!(bytes.len() <= ENTRY_LENGTH_MAX);
    assert_eq!(Entry::verify(&bytes, &network), Ok(entry));
    assert_eq!(
        Entry::verify(&bytes, &NetworkId([0; 16])),
        Err(EntryError::Signature)
    );

    bytes[500] ^= 1;
    assert_eq!(Entry::verify(&bytes, &network), Err(EntryError::Signature));
}

#[test]
fn the_example_in_the_protocol_is_an_entry_that_cancels_an_invite() {
    let (root, invite) = (SigningKey::from_bytes(&[1; 32]), EntryId([6; 32]));
    let cancellation = Statement {
        cause: Cause::Duty,
        ..statement(Decision::Cancel(invite))
    };
    let body = Body {
        signer: NodeId(root.verifying_key().to_bytes()),
        parents: vec![invite],
        time_s: 100,
        parts: 1,
        part: cbor::encode(&cancellation).into(),
    };
    let network = NetworkId::of_root(&body.signer.0);
    let bytes = Entry::sign(body, &network, &root).encode();

    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let row = format!("| ledger entry | `{hex}` |");
    assert!(
        include_str!("../../../wire/PROTOCOL.md").contains(&row),
        "{row}"
    );
}

#[test]
fn a_long_statement_applies_with_its_last_part() {
    let (mut writer, mut reader) = (View::founded(), View::founded());
    let statement = long_statement(3 * PART_LENGTH_MAX);
    writer.ledger.write(&statement, key("a"), NOW_S).unwrap();
    let parts = writer.ledger.handle_saved(u32::MAX);
    assert_eq!(parts.len(), 4);
    assert_eq!(
        reader.ledger.insert(&parts[1].clone()),
        Err(Refusal::Orphan)
    );

    for part in parts {
        assert!(!reader.accepts("web"));
        reader.ledger.insert(&part).unwrap();
    }
    assert!(reader.accepts("web"));

    let too_long = long_statement(PARTS_MAX * PART_LENGTH_MAX);
    assert_eq!(
        writer.ledger.write(&too_long, key("a"), NOW_S),
        Err(WriteError::TooLong)
    );
}

#[test]
fn each_kind_of_decision_leaves_room_for_the_more_urgent_ones() {
    let mut view = View::founded();
    view.admit("a", "laptop");
    let policy = Decision::Policy {
        number: 1,
        parents: vec![],
        files: files("x"),
        is_difference: false,
    };
    let note = Decision::Note(Note::CopiedRootKey);
    let revocation = Decision::Revoke {
        machine: id("laptop"),
        node: id("laptop"),
    };

    // Long statements fill the room quickly, and short ones completely.
    let mut fill_with = |decision: &Decision| {
        let mut count = 0;
        for length in [50 * PART_LENGTH_MAX, 0] {
            let statement = Statement {
                decision: decision.clone(),
                ..long_statement(length)
            };
            while view.ledger.write(&statement, key("a"), NOW_S).is_ok() {
                count += 1;
            }
        }
        count
    };
    let counts = [&policy, &note, &revocation].map(&mut fill_with);
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
    assert!(!view.accepts("laptop"));
    assert!(view.size_of(&id("a")) <= ADMIN_SIZE_MAX);
}

#[test]
fn a_statement_of_a_later_version_is_stored_and_ignored() {
    let mut view = View::founded();
    let before = view.full_verdict();
    let heads = view.graph().heads().iter().copied().collect();
    let entry = entry_of("a", heads, cbor::encode(&((99, ()), (2, ()))));
    view.ledger.insert(&entry.clone()).unwrap();

    assert!(view.decided(&entry.id()).unwrap().statement.is_none());
    assert_eq!(view.full_verdict(), before);
}

#[test]
fn a_statement_of_a_later_version_is_void_if_its_signer_is_no_admin() {
    let mut view = View::founded();
    view.demote("a");

    for (signer, void) in [("a", Some(Reason::SignerNotAdmin)), ("b", None)] {
        let heads = view.graph().heads().iter().copied().collect();
        let entry = entry_of(signer, heads, cbor::encode(&((99, ()), (2, ()))));
        view.ledger.insert(&entry.clone()).unwrap();

        assert_eq!(view.decided(&entry.id()).unwrap().void, void);
    }
}

#[test]
fn a_member_stores_only_a_few_entries_about_itself() {
    let mut view = View::founded();
    view.admit("a", "laptop");
    let (mut stranger, mut usurper, mut member) = (view.clone(), view.clone(), view.clone());
    stranger.leave("stranger");
    usurper.admit("laptop", "mole");
    for _ in 0..=MEMBER_ENTRIES_MAX {
        member.decide("laptop", Decision::Note(Note::Upgraded));
    }

    assert_eq!(
        [stranger, usurper, member].map(|it| view.offer(&it)),
        [1; 3]
    );
}

#[test]
fn a_former_admin_gains_no_room_from_a_restart_or_a_failed_write() {
    let mut view = View::founded();
    let mut former = view.clone();
    view.demote("a");
    for _ in 0..VOID_ENTRIES_MAX + 5 {
        former.decide("a", Decision::Note(Note::CopiedRootKey));
    }
    assert_eq!(view.offer(&former), 5);
    assert_eq!(view.restarted().offer(&former), 5);

    view.ledger.discard_unsaved();
    assert_eq!(view.offer(&former), 5);
}

#[test]
fn an_admin_has_a_limited_number_of_branches_and_merges_them() {
    let (mut view, mut reader) = (View::founded(), View::founded());
    let mut refused = 0;
    for number in 0..BRANCHES_MAX + 2 {
        let mut branch = reader.clone();
        branch.admit("a", &format!("m{number}"));
        refused += view.offer(&branch);
    }
    assert_eq!(refused, 2);

    view.admit("b", "web");
    assert_eq!(view.graph().heads().len(), 1);
    assert_eq!(reader.offer(&view), 0);
}

#[test]
fn a_second_resignation_is_refused_on_any_state() {
    let mut view = View::founded();
    let (mut before_grant, mut after_grant) = (View::empty(), view.clone());
    view.admit("a", "web");
    view.leave("a");
    before_grant.leave("a");
    after_grant.leave("a");

    assert_eq!(
        [before_grant, after_grant].map(|it| view.offer(&it)),
        [1; 2]
    );
    assert!(view.accepts("web"));
}

#[test]
fn a_demoted_admin_cannot_force_key_rotations_by_leaving_again_and_again() {
    let mut view = View::founded();
    view.demote("a");
    let mut former = view.clone();
    for _ in 0..3 {
        former.decide("a", Decision::Leave { machine: id("b") });
    }
    assert_eq!(view.offer(&former), 2);
}

#[test]
fn a_decision_with_too_many_items_is_ignored() {
    let mut view = View::founded();
    let decision = Decision::Add {
        machine: id("b"),
        items: vec![tag("x").remove(0); ITEMS_MAX + 1],
    };
    let entry = view.decide("a", decision);
    assert_eq!(view.decision(&entry), None);
}

#[test]
fn a_failed_write_takes_back_only_our_own_entries() {
    let mut view = View::founded();
    let mut peer = view.clone();
    view.ledger
        .write(&long_statement(1000), key("a"), NOW_S)
        .unwrap();
    peer.admit("b", "db");
    view.learn(&peer);
    assert!(view.has_unsaved() && view.accepts("web"));

    view.ledger.discard_unsaved();
    assert!(!view.has_unsaved());
    assert_eq!(view.stored(), peer.stored());
    assert_eq!(view.full_verdict(), peer.full_verdict());
    assert!(view.ledger.take_changes().nodes.contains(&id("web")));
}

#[test]
fn restoring_detaches_the_descendants_of_a_damaged_entry() {
    let mut view = View::founded();
    view.admit("a", "web");
    view.admit("a", "db");
    view.admit("a", "mail");
    let mut entries: Vec<_> = view.entries_from(0).map(|it| it.encode()).collect();
    entries[view.len() as usize - 2].truncate(9);
    let stored = crate::StoredLedger::of(entries);

    view.ledger = Ledger::restore(scope(), &stored);
    assert!(view.accepts("web") && !view.accepts("db") && !view.accepts("mail"));
    assert!(view.is_in_doubt() && view.has_detached());
}
