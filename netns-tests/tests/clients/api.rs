//! The API for other programs: the client in the documentation, and records that several machines
//! share.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use netns_tests::{
    DEADLINE, Lab, Machine, OwnEtc, Process, Python, hopmesh, refused, wait_until, with_mount,
};
use serde_json::Value;

/// The page with the client.
const PAGE: &str = include_str!("../../../docs/reference/api.md");
/// Generates Python modules in the folder `$2` from our proto files, with the interpreter `$1`, in
/// the checkout `$0`.
const GENERATE: &str = r#"cd "$0" && exec "$1" -m grpc_tools.protoc -I programs/api/proto --python_out="$2" --grpc_python_out="$2" \
    programs/api/proto/hopmesh/v1/*.proto"#;
/// The lifetime of leases: long enough that a busy machine sees them before they end.
const LEASE: Duration = Duration::from_secs(10);

#[test]
fn the_python_client_in_the_documentation_works_unchanged() {
    let python = Python::API
        .interpreter()
        .expect("the packages can be installed")
        .display()
        .to_string();
    let code = PAGE
        .split_once("```python\n")
        .and_then(|(_, rest)| rest.split_once("```"));
    let (code, _) = code.expect("the page has a client");
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let folder = a.folder().join("client");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("client.py"), code).unwrap();
    let [client, folder] =
        [folder.join("client.py"), folder].map(|path| path.display().to_string());
    let checkout = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let _ = a
        .run(&["sh", "-c", GENERATE, checkout, &python, &folder])
        .ok();
    // The client uses the socket of an installed daemon.
    let wrap = with_mount(&format!(
        "mount -t tmpfs none /run && mkdir /run/hopmesh && ln -s {}/control.sock \
         /run/hopmesh/home.sock",
        a.state_dir().display()
    ));
    let said = a
        .run(
            &[
                &wrap.each_ref().map(String::as_str)[..],
                &[&python, &client],
            ]
            .concat(),
        )
        .ok();
    assert_eq!(said, "a notes/greeting hello\n");
    let held = &a.json(&["record", "list"])["records"];
    assert_eq!(
        (&held[0]["name"], &held[0]["value"]),
        (&"notes/greeting".into(), &"hello".into())
    );
}

/// The owners and values of the records with this name, as `record get` finds them; empty if there
/// are none.
fn values(machine: &Machine, name: &str) -> Vec<(String, String)> {
    let done = machine.hopmesh(&["record", "get", name]);
    let found: Value = serde_json::from_str(&done.stdout).expect("JSON, whatever the end");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let records = found["records"].as_array().into_iter().flatten();
    let mut values: Vec<_> = records
        .map(|record| (text(&record["owner"]), text(&record["value"])))
        .collect();
    values.sort();
    values
}

/// Waits until a machine finds exactly these records.
fn await_values(machine: &Machine, name: &str, expected: &[(&str, &str)]) {
    let what = format!("{} finds {expected:?} under {name}", machine.name());
    wait_until(&what, DEADLINE, || {
        let found = values(machine, name);
        let found = found
            .iter()
            .map(|(owner, value)| (owner.as_str(), value.as_str()));
        found.eq(expected.iter().copied()).then_some(())
    });
}

/// Waits until `watch` prints this change of a record, after the first `seen` bytes. Returns the
/// end of its line.
fn wait_for_change(watch: &Process, seen: usize, change: &str, owner: &str, value: &str) -> usize {
    let is_wanted = |line: &str| {
        let told: Value = serde_json::from_str(line).unwrap_or_default();
        let record = &told["record"];
        told["change"] == change && record["owner"] == owner && record["value"] == value
    };
    let found = watch.wait_stdout(LEASE + DEADLINE, |text| {
        let mut end = seen;
        text[seen..].split_inclusive('\n').find_map(|line| {
            end += line.len();
            is_wanted(line).then_some(end)
        })
    });
    found.unwrap_or_else(|| {
        panic!(
            "no {change} of {owner}, {value}, in\n{}",
            &watch.stdout()[seen..]
        )
    })
}

#[test]
fn a_record_is_on_all_machines_until_it_expires_or_is_deleted() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let c = lab.machine("c");
    c.join(&a.invite(&[]));
    let watch = c.launch(&[], &["record", "watch", "notes"], None);
    let present = |text: &str| text.contains("\"present\"").then_some(());
    watch
        .wait_stdout(DEADLINE, present)
        .expect("the watch must report an empty list at once");

    let _ = a.json(&["record", "put", "notes/door", "open"]);
    assert_eq!(
        values(&a, "notes/door"),
        [("a".to_owned(), "open".to_owned())],
        "the writing machine must have the record at once"
    );
    let seen = wait_for_change(&watch, 0, "added", "a", "open");
    await_values(&b, "notes/door", &[("a", "open")]);
    let list = b.json(&["record", "list", "notes"]);
    assert_eq!(
        (&list["records"][0]["name"], &list["is_complete"]),
        (&"notes/door".into(), &true.into())
    );
    assert_eq!(
        b.json(&["record", "list", "other"])["records"],
        serde_json::json!([])
    );

    let lease = LEASE.as_secs().to_string();
    let _ = b.json(&["record", "put", "notes/door", "ajar", "--ttl", &lease]);
    let seen = wait_for_change(&watch, seen, "added", "b", "ajar");
    let seen = wait_for_change(&watch, seen, "removed", "b", "ajar");
    await_values(&a, "notes/door", &[("a", "open")]);

    a.stop();
    await_values(&b, "notes/door", &[("a", "open")]);
    a.up();
    await_values(&a, "notes/door", &[("a", "open")]);
    let _ = a.json(&["record", "put", "notes/door", "closed"]);
    let seen = wait_for_change(&watch, seen, "changed", "a", "closed");

    b.refused(
        &["record", "remove", "notes/door"],
        &["this machine has no record notes/door"],
    );
    let _ = a.json(&["record", "remove", "notes/door"]);
    wait_for_change(&watch, seen, "removed", "a", "closed");
    await_values(&b, "notes/door", &[]);
    c.refused(
        &["record", "get", "notes/door"],
        &["no machine has a record notes/door"],
    );
}

#[test]
fn a_binary_value_arrives_unchanged() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let _ = a
        .launch(&[], &["record", "put", "notes/key"], Some(&[0, 255, b'\n']))
        .done(DEADLINE)
        .ok();
    await_values(&b, "notes/key", &[("a", "")]);
    assert_eq!(
        b.json(&["record", "get", "notes/key"])["records"][0]["value_base64"],
        "AP8K"
    );
    let [program, state_dir] = [hopmesh(), b.state_dir()].map(|path| path.display().to_string());
    let script = r#""$0" --state-dir "$1" record get notes/key | od -An -tx1"#;
    assert_eq!(
        b.run(&["sh", "-c", script, &program, &state_dir])
            .ok()
            .trim(),
        "00 ff 0a"
    );
}

#[test]
fn programs_write_records_only_in_their_namespaces() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let etc = OwnEtc::new(&a, "nameserver 192.0.2.53\n");
    let folder = a.folder().join("etc");
    fs::write(folder.join("passwd"), "nobody:x:65534:65534::/:/bin/sh\n").unwrap();
    let file = folder.join("hopmesh/callers/hub.toml");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    a.adopt(a.launch(&etc.wrap(), &["up", "--machine-name", "a"], None));
    fs::set_permissions(a.state_dir(), fs::Permissions::from_mode(0o755)).unwrap();
    let _ = a.json(&["record", "put", "work/slot", "full"]);
    let program = |args: &[&str]| a.nobody_runs(&a.state_dir(), args);
    let put = ["record", "put", "hub/door", "open"];

    for words in [
        &put[..],
        &["record", "list"],
        &["record", "get", "work/slot"],
        &["record", "watch"],
    ] {
        refused(
            program(words),
            &["user 65534 may not", "join the group hopmesh"],
        );
    }
    fs::write(&file, "user = \"nobody\"\nallow = [\"whois\"]\n").unwrap();
    refused(
        program(&put),
        &["user 65534 may not", "\"records\"", "/etc/hopmesh/callers"],
    );

    fs::write(
        &file,
        "user = \"nobody\"\nallow = [\"records\"]\nnamespaces = [\"hub\"]\n",
    )
    .unwrap();
    let _ = program(&put).ok();
    let list: Value = serde_json::from_str(&program(&["record", "list"]).ok()).unwrap();
    let names: Vec<_> = (0..2).map(|n| &list["records"][n]["name"]).collect();
    assert_eq!(names, ["hub/door", "work/slot"]);
    for words in [
        &["record", "put", "work/slot", "free"][..],
        &["record", "remove", "work/slot"],
    ] {
        refused(
            program(words),
            &["namespace work", "`namespaces`", "/etc/hopmesh/callers"],
        );
    }
    let _ = program(&["record", "remove", "hub/door"]).ok();
    assert_eq!(
        values(&a, "work/slot"),
        [("a".to_owned(), "full".to_owned())]
    );
    assert!(values(&a, "hub/door").is_empty());
}
