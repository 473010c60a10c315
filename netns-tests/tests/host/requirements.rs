//! Hosts on which a node cannot run, and the error messages.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use netns_tests::{DEADLINE, Done, Lab, Machine, OwnEtc, refused, with_mount};
use wire::SplitMix64;

fn under(machine: &Machine, mount: &str, words: &[&str]) -> Done {
    let wrap = with_mount(mount);
    machine.refused_under(&wrap.each_ref().map(String::as_str), &["up"], words)
}

#[test]
fn a_missing_tun_device_is_reported() {
    let lab = Lab::new();
    let a = lab.machine("a");
    under(
        &a,
        "mount -t tmpfs none /dev/net",
        &["/dev/net/tun", "modprobe|load|exist|create"],
    );
    a.up();
}

#[test]
fn missing_root_privileges_are_reported() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let state = a.folder().join("theirs");
    fs::create_dir(&state).unwrap();
    chown(&state, Some(65534), Some(65534)).unwrap();
    refused(
        a.nobody_runs(&state, &["up"]),
        &["root|CAP_NET_ADMIN", "--userspace"],
    );
}

#[test]
fn another_program_adds_a_command() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let program = a.folder().join("hopmesh-notes");
    fs::write(&program, "#!/bin/sh\necho notes \"$@\"\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("PATH={}:/usr/bin:/bin", a.folder().display());
    let run = |args: &[&str]| a.launch(&["env", &path], args, None).done(DEADLINE);
    let said = run(&["notes", "add", "--now"]).ok();
    assert!(
        said.starts_with("notes --state-dir ") && said.ends_with(" --json add --now\n"),
        "{said}"
    );
    let help = run(&["help"]).ok();
    assert!(
        help.lines()
            .any(|line| line.starts_with("Other installed commands:") && line.contains("notes"))
    );
    refused(run(&["notse"]), &["notse"]);
    refused(run(&["stauts"]), &["status"]);
}

#[test]
fn an_existing_interface_with_our_name_is_not_changed() {
    let lab = Lab::new();
    let a = lab.machine("a");
    // A link-local address would change from tentative to valid during the test.
    a.ip("link add hm-home type bridge\nlink set hm-home addrgenmode none");
    a.ip("addr add 203.0.113.5/24 dev hm-home\nlink set hm-home up");
    let before = a.run(&["ip", "addr", "show", "dev", "hm-home"]).ok();
    a.refused(&["up"], &["hm-home", "use|exists|already"]);
    assert_eq!(
        a.run(&["ip", "addr", "show", "dev", "hm-home"]).ok(),
        before
    );
    a.ip("link del hm-home");
    let up = a.up();
    // Start a second node on the same host, with its own state but the same interface name.
    let second = a.folder().join("second");
    refused(
        a.launch_at(&second, &["up"]).done(DEADLINE),
        &["hm-home|port"],
    );
    assert_eq!(a.status()["node"]["id"], up.id);
}

#[test]
fn a_port_in_use_is_reported() {
    let lab = Lab::new();
    let a = lab.machine("a");
    for taken in ["0.0.0.0:51999", "[::]:51999"] {
        a.configure("[listen]\nport = 51999\n");
        let holder = a.enter(|| UdpSocket::bind(taken).unwrap());
        a.refused(&["up"], &["51999", "use"]);
        let links = a.run(&["ip", "-o", "link"]).ok();
        assert!(!links.contains("hm-home"), "{links}");
        drop(holder);
        assert_eq!(a.up().port, 51999);
        a.stop();
    }
}

#[test]
fn an_unwritable_state_directory_is_reported() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let state = a.state_dir().display().to_string();
    let mount =
        |options: &str| format!("mkdir -p {state} && mount -t tmpfs {options} none {state}");
    under(&a, &mount("-o ro"), &[&state, "read-only|write"]);
    under(
        &a,
        &mount("-o size=4k,nr_inodes=2"),
        &[&state, "space|full|write"],
    );
    a.wipe();
    fs::write(a.state_dir(), "a file, no directory").unwrap();
    a.refused(&["up"], &[&state, "director"]);
    fs::remove_file(a.state_dir()).unwrap();
    a.up();
    a.stop();
    // No other user may read the keys.
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&a.state_dir()), 0o700);
    for path in files(&a.state_dir()) {
        assert_eq!(mode(&path) & 0o077, 0, "{}", path.display());
    }
}

/// All regular files below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)
        .expect("the state directory must be readable")
        .map(|entry| entry.expect("the state directory must be readable"))
    {
        let kind = entry.file_type().expect("the file type must be readable");
        if kind.is_dir() {
            found.extend(files(&entry.path()));
        } else if kind.is_file() {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}

/// Damaged versions of a file: truncated at several positions, zeroed, with flipped bits, and with
/// additional or random content.
fn damaged(whole: &[u8]) -> Vec<Vec<u8>> {
    let flipped = |at: usize| {
        let mut bytes = whole.to_vec();
        bytes[at] ^= 0x20;
        bytes
    };
    let mut zeros = whole.to_vec();
    zeros.fill(0);
    let mut garbage = vec![0; 1000];
    SplitMix64::new(1).fill(&mut garbage);
    let size = whole.len();
    let mut all = vec![garbage, [whole, b"and more"].concat()];
    if size > 0 {
        all.extend([
            vec![],
            whole[..1].to_vec(),
            whole[..size / 2].to_vec(),
            whole[..size - 1].to_vec(),
            zeros,
        ]);
        all.extend([0, size / 3, size / 2, size - 1].map(flipped));
    }
    all
}

/// Restores the content and the mode of a file, because the node may have moved a damaged one.
fn restore(path: &Path, bytes: &[u8]) {
    fs::write(path, bytes).expect("the file must be writable");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
        .expect("the test must be able to set the permissions");
}

/// Damages each state file in turn. The node must either name the damaged file, or start with its
/// old identity.
fn survives_damage(node: &Machine, id: &str) {
    for path in files(&node.state_dir()) {
        let whole = fs::read(&path).expect("the file must be readable");
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .expect("the file name must be UTF-8");
        for (kind, bad) in damaged(&whole).into_iter().enumerate() {
            let all: Vec<_> = files(&node.state_dir())
                .into_iter()
                .map(|p| (fs::read(&p).expect("the file must be readable"), p))
                .collect();
            fs::write(&path, &bad).expect("the file must be writable");
            let run = node.launch(&[], &["up"], None);
            let up = run.wait_stdout(DEADLINE, |text| {
                text.contains("\"addresses\"").then(|| text.to_owned())
            });
            match up {
                Some(text) => {
                    assert!(
                        text.contains(id),
                        "{name}, damage {kind}: the node must keep its identity: {text}"
                    );
                    drop(run);
                }
                None => drop(refused(run.done(DEADLINE), &[name])),
            }
            all.into_iter()
                .for_each(|(bytes, path)| restore(&path, &bytes));
        }
    }
}

#[test]
fn damaged_state_of_a_founder_is_reported_and_its_identity_kept() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let founder = a.up();
    let joiner = b.join(&a.invite(&[]));
    let _open = a.invite(&[]);
    a.must_ping(joiner.v4.into());
    a.stop();
    survives_damage(&a, &founder.id);
    assert_eq!(a.up().id, founder.id);
    a.must_ping(joiner.v4.into());
}

#[test]
fn an_invalid_configuration_is_reported() {
    let lab = Lab::new();
    let a = lab.machine("a");
    for (toml, word) in [
        ("nonsense = 1\n", "nonsense"),
        ("[session]\nrekey_after_hours = 1\n", "rekey_after_hours"),
        ("[session]\nrekey_after_s = \"soon\"\n", "rekey_after_s"),
        ("[session]\nrekey_after_s = -1\n", "rekey_after_s"),
        ("[listen]\nport = 70000\n", "port"),
        ("[session\n", "hopmesh.toml"),
    ] {
        a.configure(toml);
        a.refused(&["up"], &[word, "hopmesh.toml"]);
    }
    a.configure("");
    fs::remove_file(a.folder().join("hopmesh.toml")).unwrap();
    a.refused(&["up"], &["hopmesh.toml"]);
}

#[test]
fn only_one_daemon_runs() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.up();
    a.refused(&["up"], &["already|running"]);
    a.refused(
        &["join", "--foreground", &a.invite(&[])],
        &["already|running"],
    );
    assert_eq!(a.status()["node"]["id"], up.id);
}

#[test]
fn commands_report_that_no_daemon_is_running() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let commands: [&[&str]; 6] = [
        &["status"],
        &["peers"],
        &["invite"],
        &["ping", "b"],
        &["assign", "b", "10.0.0.1"],
        &["revoke", "b"],
    ];
    let all_say_so = || {
        for command in commands {
            a.refused(command, &["run", "hopmesh up|hopmesh --network|`up`| up"]);
        }
    };
    all_say_so();
    a.refused(&["down"], &["run"]);
    a.up();
    a.kill();
    // Now the socket of the killed daemon still exists.
    all_say_so();
}

#[test]
fn other_users_cannot_control_the_daemon() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.up();
    let commands: [&[&str]; 4] = [&["metrics"], &["invite"], &["down"], &["leave", "--force"]];
    for command in commands {
        refused(
            a.nobody_runs(&a.state_dir(), command),
            &["permission|root|group|user"],
        );
    }
    // The socket itself admits every user, as it does in /run/hopmesh, and the daemon rejects them.
    open(&a.state_dir());
    for command in commands {
        refused(
            a.nobody_runs(&a.state_dir(), command),
            &["user 65534 may not", "join the group hopmesh"],
        );
    }
    assert_eq!(a.status()["node"]["id"], up.id);
}

/// Lets all users enter a folder.
fn open(folder: &Path) {
    fs::set_permissions(folder, fs::Permissions::from_mode(0o755))
        .expect("the test created this folder");
}

#[test]
fn a_program_may_do_what_its_package_declares() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let etc = OwnEtc::new(&a, "nameserver 192.0.2.53\n");
    let folder = a.folder().join("etc");
    fs::write(folder.join("passwd"), "nobody:x:65534:65534::/:/bin/sh\n").unwrap();
    let file = folder.join("hopmesh/callers/hub.toml");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, "user = \"nobody\"\nallow = [\"whois\"]\n").unwrap();
    a.configure("[viewers]\nenabled = false\n");
    let up = a.adopt(a.launch(&etc.wrap(), &["up", "--machine-name", "a"], None));
    open(&a.state_dir());
    let program = |args: &[&str]| a.nobody_runs(&a.state_dir(), args);
    let address = format!("{}:443", up.v4);
    let whois = ["whois", address.as_str()];
    let found: serde_json::Value = serde_json::from_str(&program(&whois).ok()).unwrap();
    assert_eq!(found["id"], up.id);
    assert_eq!(found["is_self"], true);
    refused(
        program(&["metrics"]),
        &["user 65534 may not", "\"metrics\"", "/etc/hopmesh/callers"],
    );
    refused(
        program(&["down"]),
        &["user 65534 may not", "join the group hopmesh"],
    );
    fs::write(&file, "user = \"nobody\"\nallow = [\"fly\"]\n").unwrap();
    refused(program(&whois), &["user 65534 may not"]);
    let problems = a.status()["problems"].to_string();
    assert!(
        problems.contains("/etc/hopmesh/callers/hub.toml") && problems.contains("fly"),
        "{problems}"
    );
}

#[test]
fn usage_errors_and_failures_have_different_exit_codes() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let misuses: [&[&str]; 5] = [
        &[],
        &["fly"],
        &["join"],
        &["assign", "b"],
        &["status", "--loud"],
    ];
    for misuse in misuses {
        assert_eq!(a.hopmesh(misuse).code, Some(2), "{misuse:?}");
    }
    let help = a.hopmesh(&["--help"]);
    assert_eq!(help.code, Some(0));
    for command in
        "up invite join down leave status peers ping assign revoke version completions".split(' ')
    {
        assert!(
            help.stdout.contains(command),
            "expected {command} in {}",
            help.stdout
        );
        let said = a.hopmesh(&[command, "--help"]).ok();
        assert!(
            said.to_lowercase().contains("example"),
            "`{command} --help` has no example:\n{said}"
        );
    }
    for shell in ["bash", "zsh", "fish"] {
        assert!(a.hopmesh(&["completions", shell]).ok().contains("hopmesh"));
    }
    // Pings to an unknown node and to an offline node must end by themselves.
    a.up();
    a.refused(&["ping", "nobody"], &["nobody|no node"]);
    let b = lab.machine("b");
    b.join(&a.invite(&[]));
    b.kill();
    let gone = a.hopmesh(&["ping", "b", "-c", "1"]);
    assert_eq!(gone.code, Some(1), "{gone:?}");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long` runs it"]
    fn damaged_state_of_a_member_is_reported_and_its_identity_kept() {
        let lab = Lab::new();
        let a = lab.machine("a");
        let b = lab.machine("b");
        let founder = a.up();
        let joiner = b.join(&a.invite(&[]));
        b.must_ping(founder.v4.into());
        b.kill();
        survives_damage(&b, &joiner.id);
        assert_eq!(b.up().id, joiner.id);
        b.must_ping(founder.v4.into());
    }
}
