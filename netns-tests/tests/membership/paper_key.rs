//! The root key lives only on paper, and commands borrow it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use netns_tests::{DEADLINE, Lab, Machine, await_output, wait_until, words};
use wire::{Invite, RecoveryKey};

/// The contents of all files in the state directory.
fn state(machine: &Machine) -> Vec<u8> {
    let entries = fs::read_dir(machine.state_dir()).expect("the state directory must be readable");
    let paths = entries.flatten().map(|entry| entry.path());
    let files = paths.filter(|path| path.is_file());
    files.flat_map(fs::read).flatten().collect()
}

/// The secret bytes of a printed root key. The invite names its network.
fn seed(line: &str, invite: &str) -> [u8; 32] {
    let key: RecoveryKey = line.parse().expect("the line must be a recovery key");
    let invite: Invite = invite.parse().expect("the text must be an invite");
    let root = RecoveryKey::recover(&[key], &invite.network);
    root.expect("the key must be whole").to_bytes()
}

#[test]
fn an_erased_root_key_is_borrowed_for_one_command_and_never_stored() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    a.refused(&["recovery", "erase"], &["recovery create"]);
    let before = state(&a);

    let created = a.json(&["recovery", "create", "--erase"]);

    let line = created["keys"][0]["line"]
        .as_str()
        .expect("a key is a line");
    let seed = seed(line, &a.invite(&[]));
    let has_key = |state: &[u8]| state.windows(seed.len()).any(|window| window == seed);
    assert!(has_key(&before), "the search must find a stored key");
    assert!(!has_key(&state(&a)), "the key must be erased");
    a.refused(&["promote", "b"], &["root key", "--root-key"]);

    let promote = words("promote b --root-key -");
    let _ = a
        .launch(&[], &promote, Some(line.as_bytes()))
        .done(DEADLINE)
        .ok();

    await_output(&b, "invite", "hopmesh1");
    a.refused(&["demote", "b"], &["root key"]);
    let log = a.stop();
    assert!(!has_key(&state(&a)), "a borrowed key must not be stored");
    assert!(!log.stderr.contains(line), "the key must not be logged");

    a.up();
    let file = a.folder().join("root.key");
    fs::write(&file, line).expect("the test's folder must be writable");
    let path = file.to_str().expect("the path must be UTF-8");
    let renewed = a.json(&["--root-key", path, "recovery", "renew"]);
    assert_eq!(renewed["changed"], false, "nothing is due");
    a.refused(&["demote", "b"], &["root key"]);
    let copy = a.json(&["--root-key", path, "recovery", "create"]);
    assert_eq!(copy["keys"][0]["line"], line);
    assert_eq!(a.json(&["recovery", "erase"])["changed"], false);

    a.json(&["--root-key", path, "demote", "b"]);
    assert_eq!(a.json(&words("machines show b"))["roles"][0], "member");
}

/// The mappings of a machine's daemon that contain some bytes.
fn mappings_with(machine: &Machine, bytes: &[u8]) -> Vec<String> {
    let process = format!("/proc/{}", machine.pid());
    let memory = File::open(format!("{process}/mem")).expect("root may read it");
    let contains = |line: &&str| {
        let (range, _) = line.split_once(" rw")?;
        let (start, end) = range.split_once('-')?;
        let start = u64::from_str_radix(start, 16).ok()?;
        let end = u64::from_str_radix(end, 16).ok()?;
        let mut content = vec![0; usize::try_from(end - start).ok()?];
        memory.read_exact_at(&mut content, start).ok()?;
        content.windows(bytes.len()).position(|it| it == bytes)
    };

    let mappings = fs::read_to_string(format!("{process}/maps")).expect("the daemon runs");
    let found = mappings.lines().filter(|line| contains(line).is_some());
    found.map(str::to_owned).collect()
}

#[test]
fn a_borrowed_root_key_leaves_the_memory() {
    let lab = Lab::new();
    let (a, _, _b, _) = lab.pair();
    let created = a.json(&["recovery", "create", "--erase"]);
    let line = created["keys"][0]["line"].as_str().unwrap();
    let seed = seed(line, &a.invite(&[]));
    a.stop();
    a.up();

    let promote = words("promote b --root-key -");
    let command = a.launch(&[], &promote, Some(line.as_bytes()));
    let _ = command.done(DEADLINE).ok();
    assert_ne!(
        mappings_with(&a, &seed),
        [""; 0],
        "the search must find the loan"
    );

    wait_until("the key is gone", 3 * DEADLINE, || {
        let found = [line.as_bytes(), &seed].map(|bytes| mappings_with(&a, bytes));
        println!("{found:?}");
        found.iter().all(Vec::is_empty).then_some(())
    });
}
