//! Damaged state files, and state files of other versions.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use node::state::StoredLedger;

use super::*;
use crate::error::CallError;
use crate::store::Fate;

/// The frozen state of a network with version 0.3.
const VERSION_0_3: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compatibility/501e15c3");

/// Overwrites a file as a failing disk might, with the usual permissions.
fn put(path: &Path, bytes: &[u8]) {
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .unwrap();
    file.write_all(bytes).unwrap();
}

/// The files of a directory, except for its lock.
fn files_in(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    let named = entries.map(|it| (it.file_name().into_string().unwrap(), it.path()));
    let files = named.filter(|(name, _)| name.contains(".state"));
    files
        .map(|(name, it)| (name, fs::read(it).unwrap()))
        .collect()
}

fn directory_with(files: &BTreeMap<String, Vec<u8>>) -> (tempfile::TempDir, StateDirectory) {
    let folder = tempfile::tempdir().unwrap();
    let directory = StateDirectory::open(&folder.path().join("state")).unwrap();
    for (name, bytes) in files {
        put(&directory.path().join(name), bytes);
    }
    (folder, directory)
}

/// The files of a member of version 0.3, after a start of this version.
fn started(machine: &str) -> BTreeMap<String, Vec<u8>> {
    let (_folder, directory) = directory_with(&files_in(&Path::new(VERSION_0_3).join(machine)));
    start(&directory).unwrap();
    files_in(directory.path())
}

/// Reads the state as a start does. Returns the content that exists only on this machine.
fn start(directory: &StateDirectory) -> Result<(StoredLedger, [Vec<u8>; 6])> {
    directory.refuse_later()?;
    let loaded = load(directory)?.expect("a member must not pass for a new machine");
    let lists = [
        wire::cbor::encode(&loaded.invites),
        wire::cbor::encode(&loaded.published_services),
        wire::cbor::encode(&loaded.guests),
        wire::cbor::encode(&loaded.app_records),
        wire::cbor::encode(&(loaded.logins, loaded.offers)),
        format!("{:?}", load_inherited(directory)).into(),
    ];
    Ok((loaded.ledger, lists))
}

/// The ways in which a file is damaged; `None` deletes it.
fn damaged(whole: &[u8]) -> Vec<Option<Vec<u8>>> {
    let mut all = vec![None];
    for at in [0, 7, whole.len() / 2, whole.len() - 1] {
        let mut flipped = whole.to_vec();
        flipped[at] ^= 2;
        all.extend([Some(whole[..at].to_vec()), Some(flipped)]);
    }
    all
}

#[test]
fn damage_to_one_file_loses_nothing_or_stops_the_node_without_a_change() {
    for machine in ["founder", "company", "host", "gateway"] {
        let intact = started(machine);
        let expected = start(&directory_with(&intact).1).unwrap();

        for (name, damage) in intact
            .iter()
            .flat_map(|(name, whole)| damaged(whole).into_iter().map(move |damage| (name, damage)))
        {
            let mut files = intact.clone();
            files.remove(name);
            files.extend(damage.map(|bytes| (name.clone(), bytes)));
            let (_folder, directory) = directory_with(&files);
            let result = start(&directory);

            if ["identity.state", "network.state"].contains(&name.as_str()) {
                let said = CallError::from(result.unwrap_err()).to_string();
                assert!(said.contains(name) && said.contains("backup"), "{said}");
                assert!(files_in(directory.path()) == files, "{machine}: {name}");
            } else {
                assert!(result.unwrap() == expected, "{machine}: {name}");
                assert!(directory.remains(Fate::Lost).is_empty(), "{name}");
            }
        }
    }
}

#[test]
fn damage_to_a_file_and_its_mirror_is_reported_and_the_node_starts() {
    let intact = started("host");
    let mirrored = intact.keys().filter_map(|it| it.strip_suffix(".mirror"));
    let mirrored: Vec<&str> = mirrored.collect();
    assert!(mirrored.contains(&"ledger.state") && mirrored.contains(&"guests.state"));

    for name in mirrored {
        let mut files = intact.clone();
        for copy in [name.to_owned(), format!("{name}.mirror")] {
            files.get_mut(&copy).unwrap()[20] ^= 1;
        }
        let (_folder, directory) = directory_with(&files);

        let first = start(&directory).unwrap();
        assert!(start(&directory).unwrap() == first, "{name}");
        let remains = [1, 2].map(|number| format!("{name}.lost-{number}"));
        assert_eq!(directory.remains(Fate::Lost), remains);
        let has_loss = first.0.entries().any(<[u8]>::is_empty);
        assert_eq!(has_loss, name == "ledger.state");
        assert!(first.0.entries().count() > 10, "{name}");
    }
}

#[test]
fn a_ledger_that_was_deleted_with_its_mirror_is_in_doubt() {
    let mut files = started("founder");
    files.retain(|name, _| !name.starts_with("ledger"));
    let (_folder, directory) = directory_with(&files);
    let ledger = store_file(state::StateFile::Ledger);
    directory.reserve(ledger, 0).unwrap();

    let (salvaged, _) = start(&directory).unwrap();
    assert!(salvaged.entries().eq([b""]));
}

#[test]
fn only_a_directory_with_unused_keys_can_get_a_new_membership() {
    let intact = started("host");
    for name in ["identity.state", "ledger.state.mirror", "guests.state"] {
        let (_folder, directory) = directory_with(&[(name.into(), intact[name].clone())].into());
        assert!(load(&directory).is_err(), "{name}");
    }

    let (_folder, directory) = directory_with(&BTreeMap::new());
    crate::driver::start::identity_of(&directory).unwrap();
    assert!(load(&directory).unwrap().is_none());
}

#[test]
fn some_dht_nodes_are_remembered_across_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let directory = StateDirectory::open(&folder.path().join("state")).unwrap();
    assert_eq!(load_dht(&directory), []);
    let all: Vec<SocketAddrV4> = (1..=9)
        .map(|n| SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, n), 6880 + u16::from(n)))
        .collect();
    save_dht(&directory, &all).unwrap();
    assert_eq!(load_dht(&directory), all[..dht::limits::CONTACTS_MAX]);
    directory
        .write(DHT, &[1, 2, 3, 4, 0, 0, 192, 0, 2, 1, 1, 1, 7])
        .unwrap();
    assert_eq!(load_dht(&directory), ["192.0.2.1:257".parse().unwrap()]);
}

/// State files written by version 0.1. They must stay readable forever, so never regenerate them:
/// other versions get files of their own.
const VERSION_0_1: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compatibility/0.1");

#[test]
fn the_state_of_version_0_1_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let directory = StateDirectory::open(&folder.path().join("state")).unwrap();
    for entry in fs::read_dir(VERSION_0_1).unwrap() {
        let entry = entry.unwrap();
        put(
            &directory.path().join(entry.file_name()),
            &fs::read(entry.path()).unwrap(),
        );
    }
    directory.refuse_later().unwrap();
    let loaded = load(&directory).unwrap().unwrap();
    let claims = loaded.network.chain.claims();
    assert_eq!(
        (loaded.network.name.as_str(), claims.name.as_str()),
        ("home", "a")
    );
    assert_eq!(claims.node, loaded.identity.node());
    assert!(
        loaded.network.root.is_some(),
        "a founder's state must have the root key"
    );
    let counts = [
        loaded.invites.len(),
        loaded.records.records.len(),
        loaded.contacts.len(),
    ];
    assert_eq!(
        counts,
        [1, 2, 1],
        "unexpected counts of invites, records and contacts"
    );
    assert_eq!(
        loaded.legacy.facts.len(),
        2,
        "both machines must be inherited"
    );
    assert_eq!(
        (loaded.published_services.len(), loaded.leases.claims.len()),
        (1, 2),
        "expected a claim and its attestation"
    );
    assert_eq!(load_port(&directory), Some(41_820));
    assert_eq!(load_dht(&directory), ["192.0.2.1:6881".parse().unwrap()]);
    let left = fs::read_dir(directory.path())
        .unwrap()
        .filter_map(Result::ok)
        .map(|entry| entry.file_name());
    let aside: Vec<_> = left
        .filter(|name| name.to_string_lossy().contains("corrupt"))
        .collect();
    assert!(aside.is_empty(), "no file may be set aside: {aside:?}");
}

#[test]
fn an_empty_list_of_inherited_subnets_differs_from_none() {
    let folder = tempfile::tempdir().unwrap();
    let directory = StateDirectory::open(&folder.path().join("state")).unwrap();
    assert_eq!(load_inherited(&directory), None);
    for subnets in [
        vec![],
        vec![
            "203.0.113.0/24".parse().unwrap(),
            "2001:db8::/32".parse().unwrap(),
        ],
    ] {
        save_inherited(&directory, &subnets);
        assert_eq!(load_inherited(&directory), Some(subnets));
    }
}
