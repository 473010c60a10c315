//! What a user may do alone, and what a suspension ends.

use std::io::{ErrorKind, Read};
use std::net::{TcpListener, TcpStream};

use netns_tests::{DEADLINE, Guest, Lab, Machine, await_output};

/// Runs a command at a terminal, answers each question with yes, and saves an edit as it is.
const AGREE: &str = "import os, pty, sys
os.environ['VISUAL'] = 'true'
pid, terminal = pty.fork()
if pid == 0:
    os.execvp(sys.argv[1], [it for it in sys.argv[1:] if it != '--json'])
shown, answers = b'', 0
try:
    while data := os.read(terminal, 4096):
        shown += data
        if shown.count(b'[y/N]') > answers:
            answers += 1
            os.write(terminal, b'y\\n')
except OSError:
    pass
sys.stdout.buffer.write(shown)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))";

/// Adds a user with one machine.
fn join_as(user: &str, machine: &Machine, admin: &Machine) {
    admin.allow_everything();
    let added = admin.json(&["user", "add", user]);
    machine.join(added["invite"].as_str().expect("it has an invite"));
    await_output(machine, "user list", user);
}

#[test]
fn a_suspension_ends_the_idle_connections_of_a_machine_and_a_phone() {
    let lab = Lab::new();
    let [admin, nas, laptop, pocket] =
        ["admin", "nas", "laptop", "pocket"].map(|it| lab.machine(it));
    admin.up();
    let server = nas.join(&admin.invite(&[])).v4;
    join_as("ana", &laptop, &admin);
    let added = admin.json(&["guest", "add", "phone", "--user", "ana"]);
    let _phone = Guest::up(&pocket, added["configuration"].as_str().unwrap());
    pocket.await_ping(server.into(), DEADLINE);

    let listener = nas.enter(|| TcpListener::bind("[::]:8")).unwrap();
    let connections = [&laptop, &pocket].map(|device| {
        let client = device.enter(|| TcpStream::connect((server, 8))).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        // It neither hears of the suspension nor sends a reset.
        device.unplug();
        (client, accepted)
    });

    admin.json(&["user", "suspend", "ana"]);
    for (_client, mut accepted) in connections {
        accepted.set_read_timeout(Some(DEADLINE)).unwrap();
        let error = accepted.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionAborted, "{accepted:?}");
    }

    for command in ["status", "peers"] {
        let suspended = &admin.json(&[command])["suspended_machines"];
        assert_eq!(*suspended, serde_json::json!(["laptop"]), "{command}");
    }
}

#[test]
fn a_user_changes_only_her_own_devices_and_keeps_to_her_limit() {
    let lab = Lab::new();
    let [admin, laptop, desk, tower] =
        ["admin", "laptop", "desk", "tower"].map(|it| lab.machine(it));
    admin.up();
    join_as("ana", &laptop, &admin);
    join_as("bob", &tower, &admin);
    admin.json(&["user", "limit", "ana", "2"]);

    desk.join(&laptop.invite(&[]));
    laptop.refused(&["invite"], &["limit of 2"]);
    laptop.refused(&["invite", "--role", "admin"], &["admin"]);
    laptop.refused(&["invite", "--user", "bob"], &["admin"]);
    laptop.refused(&["group", "add", "ops", "ana"], &["admin"]);
    await_output(&laptop, "machines", "tower");
    laptop.refused(&["revoke", "tower"], &["does not belong"]);
    laptop.refused(&["rename", "tower", "mine"], &["does not belong"]);

    await_output(&laptop, "machines", "desk");
    laptop.json(&["revoke", "desk"]);
    await_output(&admin, "log", "revoked");
    let _ = laptop.invite(&[]);

    let _ = admin.stop();
    laptop.refused(&["invite"], &["admin"]);
}

#[test]
fn the_first_user_needs_a_policy_and_a_terminal_asks_for_it() {
    let lab = Lab::new();
    let admin = lab.machine("admin");
    admin.up();
    let add = ["user", "add", "ana"];
    admin.refused(&add, &["no access policy", "hopmesh policy set"]);

    let added = admin.launch(&["python3", "-c", AGREE], &add, None);
    let shown = added.done(DEADLINE).ok();
    for words in ["Write one now?", "Signed version", "Added the user ana"] {
        assert!(shown.contains(words), "{shown}");
    }

    admin.json(&["user", "remove", "ana"]);
    admin.refused(&add, &["removed user", "another name"]);
}
