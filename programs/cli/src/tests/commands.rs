//! Tests of how people find commands and names: the help, completions, and `ip`.

use std::collections::BTreeSet;

use clap::CommandFactory;
use sdk::Screen;
use tonic::Status;

use super::super::{Cli, help};
use super::screens::assert_snapshot;
use super::services::services;
use super::{FakeDaemon, hopmesh, status};

/// A node called `a`, with the peers `b`, `c` and `d`, the guest `phone`, and the services `db` and
/// `web`.
fn daemon() -> FakeDaemon {
    let machine = |name: &str, host: &str, addresses: &[&str]| api::Machine {
        name: name.to_owned(),
        host: host.to_owned(),
        former_name: format!("old-{name}"),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        ..api::Machine::default()
    };
    let machines = vec![
        machine("a", "", &["10.7.0.1", "fd12::1"]),
        machine("b", "", &["10.7.0.2", "fd12::2"]),
        machine("c", "", &[]),
        machine("d", "", &[]),
        machine("phone", "b", &["fd12::9"]),
        machine("$(reboot)", "b", &[]),
    ];
    FakeDaemon::new()
        .on(|_: api::StatusRequest| Ok(status()))
        // Every selector matches, as if it were the beginning of an ID.
        .on(move |_: api::ListMachinesRequest| {
            Ok(api::ListMachinesReply {
                machines: machines.clone(),
            })
        })
        .on(|_: api::ListServicesRequest| Ok(services()))
        .on(|request: api::ResolveRequest| match request.name.as_str() {
            "web" => Ok(api::ResolveReply {
                name: request.name,
                instances: services().services.remove(1).instances,
            }),
            _ => Err(Status::not_found("no such service")),
        })
        .on_stream(|_: api::WatchRequest| {
            vec![Ok(api::WatchReply {
                change: api::ChangeKind::Present.into(),
                ..<_>::default()
            })]
        })
}

#[test]
fn every_command_is_in_exactly_one_group() {
    let program = Cli::command();
    for command in program.get_subcommands() {
        let name = command.get_name();
        let groups = help::listed().filter(|listed| *listed == name).count();
        assert_eq!(
            groups,
            usize::from(!command.is_hide_set()),
            "check `{name}` in the groups of programs/cli/src/help.rs"
        );
    }
    assert!(
        help::listed().all(|name| program.find_subcommand(name).is_some()),
        "a group names an unknown command"
    );
}

#[test]
fn the_help_fits_about_one_screen() {
    let text = |is_wide| {
        let screen = Screen {
            is_wide,
            ..Screen::default()
        };
        help::grouped(&BTreeSet::new(), screen)
            .term_width(80)
            .render_help()
            .to_string()
    };
    assert!(text(false).lines().count() <= 32, "{}", text(false));
    assert_snapshot("help", &text(false));
    assert_snapshot("help-wide", &text(true));
    for arguments in [&["--help"][..], &["-h"], &["help"]] {
        assert!(
            hopmesh(arguments).out.contains("\nEvery day:\n  status "),
            "{arguments:?}"
        );
    }
    assert!(hopmesh(&[]).err.contains("\nEvery day:\n"));
    assert!(
        hopmesh(&["--help", "--wide"])
            .out
            .contains("\nFind faults:\n")
    );
}

#[test]
fn services_lists_by_default() {
    let daemon = daemon();
    let listed = daemon.run(&["services", "list"]).out;
    assert!(!listed.is_empty());
    assert_eq!(daemon.run(&["services"]).out, listed);
}

#[test]
fn install_and_uninstall_work_below_another_root() {
    let root = tempfile::tempdir().unwrap();
    for (command, word) in [("install", "installed "), ("uninstall", "removed ")] {
        let done = hopmesh(&[command, "--root", root.path().to_str().unwrap()]);
        assert!(done.out.starts_with(word), "{done:?}");
    }
}

#[test]
fn manual_pages_exist_only_for_current_spellings() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(
        hopmesh(&["man", directory.path().to_str().unwrap()]).code,
        0
    );
    let exists = |name: &str| directory.path().join(format!("hopmesh-{name}.1")).exists();
    assert!(
        ["ip", "install", "services-resolve"]
            .into_iter()
            .all(exists)
    );
    assert!(
        !["swarm", "resolve", "service", "services-install"]
            .into_iter()
            .any(exists)
    );
}

#[test]
fn ip_prints_exactly_one_address() {
    let daemon = daemon();
    for (line, address) in [
        ("ip", "10.7.0.1"),
        ("ip -6", "fd12::1"),
        ("ip b", "10.7.0.2"),
        ("ip -4 B.home.internal.", "10.7.0.2"),
        ("ip old-b", "10.7.0.2"),
        ("ip phone", "fd12::9"),
        ("ip phone.b", "fd12::9"),
        ("ip web -6", "fd12::3"),
    ] {
        let done = daemon.run(&Vec::from_iter(line.split(' ')));
        assert_eq!((done.code, done.out), (0, format!("{address}\n")), "{line}");
    }
    assert_eq!(
        daemon.run(&["ip", "b", "--json"]).json()["addresses"],
        serde_json::json!(["10.7.0.2", "fd12::2"])
    );
    for (line, error) in [
        ("ip -4 phone", "phone has no IPv4 address"),
        ("ip db", "no healthy service is called db"),
    ] {
        let done = daemon.run(&Vec::from_iter(line.split(' ')));
        assert!(
            done.code == 1 && done.out.is_empty() && done.err.contains(error),
            "{done:?}"
        );
    }
}

#[test]
fn ping_refers_guests_to_the_ordinary_ping() {
    let daemon = daemon().on(|_: api::PingRequest| Err::<(), _>(Status::not_found("no such node")));
    assert!(
        daemon
            .run(&["ping", "phone"])
            .err
            .ends_with("use `ping fd12::9`\n")
    );
    assert_eq!(
        daemon.run(&["ping", "nobody"]).err,
        "hopmesh: no such node\n"
    );
}

#[test]
fn completions_depend_on_the_position() {
    let daemon = daemon();
    let state_dir = daemon.directory().to_str().unwrap();
    let complete = |line: &str| {
        let arguments = ["complete", "--", "--state-dir", "=", state_dir]
            .into_iter()
            .chain(line.split(' '));
        let done = hopmesh(&Vec::from_iter(arguments));
        let words: Vec<&str> = done
            .out
            .lines()
            .filter_map(|line| line.split('\t').next())
            .collect();
        if done.code == 0 {
            words.join(" ")
        } else {
            "FILES".to_owned()
        }
    };
    for (line, words) in [
        ("serv", "services"),
        ("swa", ""),
        ("services ", "list resolve watch remove help"),
        ("ping ", "a b c d"),
        ("ping -c 3 b", "b"),
        ("ping b ", ""),
        ("ip ", "a b c d db phone web"),
        ("ip -4 p", "phone"),
        ("exit use ", "a auto b c d none"),
        ("guest remove ", "phone"),
        ("services resolve w", "web"),
        ("services resolve w", "web"),
        ("services remove d", "db"),
        ("invite --replace ", "a b c d"),
        ("invite --replace=b", "--replace=b"),
        ("peers --w", "--wide"),
        ("completions z", "zsh"),
        ("policy set ", "FILES"),
        ("notes add ", "FILES"),
    ] {
        assert_eq!(complete(line), words, "{line:?}");
    }
}

#[test]
fn completion_is_silent_without_a_node() {
    for state_dir in ["/nonexistent", ""] {
        let done = hopmesh(&["complete", "--", "--state-dir", state_dir, "ping", ""]);
        assert_eq!(
            (done.code, done.out.as_str(), done.err.as_str()),
            (0, "", "")
        );
    }
}
