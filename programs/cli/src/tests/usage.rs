//! Tests of the arguments: how they are parsed, and the exit status for mistakes.

use std::path::Path;
use std::sync::mpsc;

use clap::{CommandFactory, Parser};

use super::super::{Cli, Command as Parsed, lifecycle};
use super::{FakeDaemon, assert_sends, hopmesh};

/// Every command with its required arguments.
const COMMANDS: &[&[&str]] = &[
    &["up"],
    &["invite"],
    &["join", "hopmesh1x"],
    &["login"],
    &["down"],
    &["leave"],
    &["status"],
    &["peers"],
    &["whois", "10.7.0.2"],
    &["ip"],
    &["machines"],
    &["promote", "b"],
    &["demote", "b"],
    &["top"],
    &["ping", "b"],
    &["speedtest", "b"],
    &["netcheck"],
    &["why", "b"],
    &["doctor"],
    &["bug-report"],
    &["rename", "desk"],
    &["assign", "b", "10.7.0.9"],
    &["delegate", "b", "web"],
    &["revoke", "b"],
    &["approve", "b"],
    &["dismiss", "--all"],
    &["log"],
    &["user", "list"],
    &["group", "list"],
    &["ssh", "check", "ana@nas"],
    &["sso", "show"],
    &["network", "link"],
    &["policy", "show"],
    &["tag", "b", "server"],
    &["can", "a", "b:22"],
    &["recovery", "create"],
    &["rotate-key"],
    &["guest", "list"],
    &["route", "list"],
    &["exit", "list"],
    &["broadcast"],
    &["dns"],
    &["publish", "web", "--port", "80"],
    &["forward", "5432", "db:5432"],
    &["nc", "b", "22"],
    &["cert"],
    &["trust", "--system"],
    &["ca", "replace", "--admin-days", "60", "--yes"],
    &["services", "resolve", "web"],
    &["record", "list"],
    &["web"],
    &["set", "log.level", "warn"],
    &["get"],
    &["unset", "log.level"],
    &["metrics"],
    &["reload"],
    &["debug", "on"],
    &["restore-host"],
    &["close-exit"],
    &["set-resolver"],
    &["eval-rego"],
    &["dht-node"],
    &["install"],
    &["uninstall"],
    &["version"],
    &["completions", "bash"],
    &["complete"],
    &["man", "man1"],
];

/// Commands that start a daemon or need none. These tests do not run them, because some of them,
/// such as `install`, change the machine.
const WITHOUT_DAEMON: &[&str] = &[
    "set",
    "get",
    "unset",
    "doctor",
    "bug-report",
    "up",
    "join",
    "login",
    "leave",
    "restore-host",
    "close-exit",
    "set-resolver",
    "eval-rego",
    "dht-node",
    "install",
    "uninstall",
    "complete",
    "version",
    "completions",
    "man",
];

fn parse(arguments: &[&str]) -> Cli {
    Cli::try_parse_from([&["hopmesh"], arguments].concat())
        .unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn the_parser_is_valid_and_has_exactly_the_expected_commands() {
    Cli::command().debug_assert();
    let known: Vec<_> = Cli::command()
        .get_subcommands()
        .map(|command| command.get_name().to_owned())
        .collect();
    assert_eq!(known, Vec::from_iter(COMMANDS.iter().map(|words| words[0])));
}

#[test]
fn global_arguments_work_before_and_after_every_command() {
    let globals = [
        "--network",
        "Lab",
        "--state-dir",
        "/tmp/x",
        "--config",
        "c.toml",
        "--json",
    ];
    for &words in COMMANDS {
        for arguments in [[&globals, words].concat(), [words, &globals].concat()] {
            let global = parse(&arguments).global;
            assert_eq!(global.network.as_deref(), Some("lab"), "{arguments:?}");
            assert_eq!(global.state_dir.as_deref(), Some(Path::new("/tmp/x")));
            assert_eq!(global.config.as_deref(), Some(Path::new("c.toml")));
            assert!(global.json);
        }
        let global = parse(words).global;
        assert_eq!(
            (global.network, global.state_dir, global.config, global.json),
            (None, None, None, false)
        );
    }
}

#[test]
fn the_help_of_every_command_has_an_example() {
    for &words in COMMANDS {
        let done = hopmesh(&[words[0], "--help"]);
        assert_eq!((done.code, done.err.as_str()), (0, ""), "{words:?}");
        assert!(
            done.out
                .contains(&format!("Example:\n  hopmesh {}", words[0])),
            "{}",
            done.out
        );
        assert!(done.out.contains("--json"), "{}", done.out);
    }
    assert_eq!(
        hopmesh(&["--version"]).out,
        format!("hopmesh {}\n", env!("CARGO_PKG_VERSION"))
    );
}

/// Arguments that the program refuses.
const MISTAKES: &[&[&str]] = &[
    &[],
    &["fly"],
    &["dht-node", "--listen", "192.0.2.1"],
    &["dht-node", "--listen", "[::1]:6881"],
    &["dht-node", "--bootstrap", "host"],
    &["status", "--fast"],
    &["status", "--interval-ms", "500"],
    &["status", "--watch", "--interval-ms", "5"],
    &["top", "--interval-ms", "0"],
    &["--network", "a.b", "status"],
    &["--network", "../etc", "status"],
    &["up", "--machine-name", "my laptop"],
    &["invite", "--expires", "1w"],
    &["invite", "--expires", "0s"],
    &["invite", "--role", "king"],
    &["invite", "--address", "10.7.0"],
    &["invite", "--machine-name", "-x"],
    &["join", "x", "--machine-name", "é"],
    &["ping"],
    &["ping", "b", "-c", "0"],
    &["ping", "b", "-c", "x"],
    &["ping", "b c"],
    &["why"],
    &["why", "b c"],
    &["whois"],
    &["whois", "b"],
    &["netcheck", "b"],
    &["assign", "b"],
    &["assign", "b", "300.1.1.1"],
    &["revoke"],
    &["revoke", ""],
    &["approve"],
    &["approve", "b", "--entry", "k3vq"],
    &["dismiss"],
    &["dismiss", "k3vq", "--all"],
    &["tag", "b", "web", "--add", "db"],
    &["network", "limit", "many"],
    &["route"],
    &["route", "advertise", "192.168.9.1/24"],
    &[
        "route",
        "advertise",
        "192.168.9.0/24",
        "--snat",
        "--no-snat",
    ],
    &["route", "approve", "192.168.9.0/24"],
    &["delegate"],
    &["delegate", "b", "a.b"],
    &["invite", "--service", "a b"],
    &["publish", "web"],
    &["publish", "web", "--port", "0"],
    &["publish", "web", "--port", "80", "--https-port", "8443"],
    &["trust", "--remove", "--export", "ca.crt"],
    &["publish", "web", "--port", "65536"],
    &["publish", "web.home", "--port", "80"],
    &["publish", "web", "--port", "80", "--protocol", "sctp"],
    &["publish", "web", "--port", "80", "--version", "a b"],
    &["publish", "web", "--port", "80", "--label", "zone"],
    &[
        "publish", "web", "--port", "80", "--label", "a=1", "--label", "a=2",
    ],
    &["publish", "web", "--port", "80", "--health", "http:up"],
    &["publish", "web", "--port", "80", "--ttl", "2s"],
    &["publish", "web", "--port", "80", "--allow-publisher", "a b"],
    &["services", "remove"],
    &["services", "web"],
    &["services", "resolve"],
    &["services", "resolve", "web", "--label", "=x"],
    &["services", "watch", "web", "db"],
    &["services", "watch", "--rtt"],
    &["ip", "-4", "-6"],
    &["record"],
    &["record", "put"],
    &["record", "put", "notes"],
    &["record", "put", "notes/door", "open", "--ttl", "soon"],
    &["record", "put", "notes/door", "open", "closed"],
    &["record", "get", "notes"],
    &["record", "list", "notes/door"],
    &["record", "watch", "notes/a b"],
    &["record", "remove"],
    &["web", "--port", "0"],
    &["completions", "tcsh9"],
];

#[test]
fn usage_errors_exit_with_code_2() {
    for arguments in MISTAKES {
        let done = hopmesh(arguments);
        assert_eq!(
            (done.code, done.out.as_str()),
            (2, ""),
            "{arguments:?}: {done:?}"
        );
        assert!(!done.err.is_empty());
    }
    let done = hopmesh(&["invite", "--expires", "1w", "--json"]);
    let first = done.err.lines().next().unwrap();
    assert!(
        first.starts_with("hopmesh: invalid value '1w' for '--expires <TIME>'"),
        "{first}"
    );
    assert_eq!(
        format!("hopmesh: {}", done.json()["error"].as_str().unwrap()),
        first
    );
    assert!(done.err.contains("--help"), "{}", done.err);
}

#[test]
fn an_unknown_command_gets_one_suggestion() {
    for (word, suggestion) in [
        ("stauts", "status"),
        ("serve", "publish"),
        ("logout", "leave"),
    ] {
        let error = hopmesh(&[word]).err;
        assert!(
            error.contains(&format!("exists: '{suggestion}'\n")),
            "{error}"
        );
    }
    assert!(
        !hopmesh(&["complet"]).err.contains("'complete'"),
        "hidden commands must stay hidden"
    );
}

#[test]
fn an_option_of_another_program_leads_to_our_command() {
    for (option, command) in [
        ("--authkey=secret", "`hopmesh join`"),
        ("--advertise-routes", "`hopmesh route advertise PREFIX`"),
    ] {
        let done = hopmesh(&["up", option]);
        assert_eq!(done.code, 2);
        assert!(done.err.contains(command), "{}", done.err);
        assert!(!done.err.contains("secret"), "{}", done.err);
    }
}

#[test]
fn wrong_arguments_show_the_examples_of_the_command() {
    let error = hopmesh(&["dns", "add", "printer", "192.168.9.20"]).err;
    assert!(
        error.contains("Example:\n  hopmesh dns add printer A 192.168.9.20\n"),
        "{error}"
    );
    assert!(!error.contains("forward"), "{error}");
}

#[test]
fn commands_that_need_a_daemon_fail_clearly_without_one() {
    let directory = tempfile::tempdir().unwrap();
    let state_dir = directory.path().to_str().unwrap();
    for &words in COMMANDS {
        if WITHOUT_DAEMON.contains(&words[0]) {
            continue;
        }
        let done = hopmesh(&[&["--state-dir", state_dir, "--json"], words].concat());
        let sentence = format!(
            "no daemon is running for network home: start it with \
             `hopmesh --state-dir {state_dir} up`"
        );
        assert_eq!(
            (done.code, done.err.as_str()),
            (1, format!("hopmesh: {sentence}\n").as_str()),
            "{words:?}"
        );
        assert_eq!(
            done.json(),
            serde_json::json!({ "error": sentence, "code": "not-running" })
        );
    }
}

/// Arguments of `invite` with every option, and the resulting requests without options, with every
/// option, and with `--replace`.
fn invites() -> ([&'static str; 11], [api::InviteRequest; 3]) {
    let plain = api::InviteRequest {
        role: api::Role::Member.into(),
        expires_s: 3600,
        ..api::InviteRequest::default()
    };
    let full = api::InviteRequest {
        node_name: Some("web-1".to_owned()),
        address: Some("10.7.0.9".to_owned()),
        role: api::Role::Admin.into(),
        expires_s: 7 * 86_400,
        services: vec!["web".to_owned()],
        replaces: None,
        tags: vec![],
        is_ephemeral: false,
        uses: None,
        is_reusable: false,
        user: None,
    };
    let replacing = api::InviteRequest {
        replaces: Some("b".to_owned()),
        ..plain.clone()
    };
    let full_words = [
        "invite",
        "--machine-name",
        "Web-1",
        "--address",
        "10.7.0.9",
        "--role",
        "admin",
        "--expires",
        "7d",
        "--service",
        "Web",
    ];
    (full_words, [plain, full, replacing])
}

#[test]
fn arguments_about_members_reach_the_daemon() {
    let node = || "b".to_owned();
    let (full_words, [plain, full, replacing]) = invites();
    for (words, request) in [
        (&["invite"][..], plain),
        (&full_words, full),
        (&["invite", "--replace", "b"], replacing),
    ] {
        assert_sends::<_, api::InviteReply>(words, request);
    }
    let ephemeral = api::InviteRequest {
        is_ephemeral: true,
        ..invites().1[0].clone()
    };
    assert_sends::<_, api::InviteReply>(&["invite", "--ephemeral"], ephemeral);
    let request = api::AssignRequest {
        node: node(),
        address: "fd12::9".to_owned(),
    };
    assert_sends::<_, api::AssignReply>(&["assign", "b", "fd12::9"], request);
    let services = ["web", "db"].map(str::to_owned).to_vec();
    let request = api::DelegateRequest {
        node: node(),
        services,
    };
    assert_sends::<_, api::DelegateReply>(&["delegate", "b", "Web", "db"], request);
    let request = api::RenameRequest {
        name: "desk".to_owned(),
        node: None,
    };
    assert_sends::<_, api::RenameReply>(&["rename", "Desk"], request);
    let holders = ["anna", "ben", "cleo"].map(str::to_owned).to_vec();
    for (words, holders) in [
        (&["recovery", "create"][..], vec![]),
        (
            &["recovery", "create", "--shares", "Anna,ben,cleo"],
            holders,
        ),
    ] {
        assert_sends::<_, api::CreateRecoveryKeyReply>(
            words,
            api::CreateRecoveryKeyRequest { holders },
        );
    }
}

#[test]
fn other_arguments_reach_the_daemon() {
    let node = || "b".to_owned();
    for (words, former_members) in [
        (&["status"][..], false),
        (&["peers"], false),
        (&["peers", "--all"], true),
    ] {
        assert_sends::<_, api::StatusReply>(words, api::StatusRequest { former_members });
    }
    let request = api::PingRequest {
        node: node(),
        timeout_ms: 3000,
    };
    assert_sends::<_, api::PingReply>(&["ping", "b", "-c", "1"], request);
    assert_sends::<_, api::NetcheckReply>(&["netcheck"], api::NetcheckRequest {});
    assert_sends::<_, api::WhyReply>(&["why", "b"], api::WhyRequest { node: node() });
    assert_sends::<_, api::ListServicesReply>(&["services"], api::ListServicesRequest {});
    let request = api::UnpublishRequest {
        name: "web".to_owned(),
        version: None,
    };
    assert_sends::<_, api::UnpublishReply>(&["services", "remove", "web"], request);
    assert_sends::<_, api::DownReply>(&["down"], api::DownRequest {});
    for (words, force) in [(&["leave"][..], false), (&["leave", "--force"], true)] {
        assert_sends::<_, api::LeaveReply>(words, api::LeaveRequest { force });
    }
    assert!(matches!(
        parse(&["up", "--machine-name", "A"]).command,
        Parsed::Lifecycle(lifecycle::Command::Up(_))
    ));
}

#[test]
fn ping_sends_four_requests_by_default() {
    let (sender, asked) = mpsc::channel();
    let daemon = FakeDaemon::new().on(move |request: api::PingRequest| {
        sender.send(request).unwrap();
        Ok(api::PingReply::default())
    });
    daemon.run(&["ping", "b", "--interval-ms", "0"]);
    assert_eq!(asked.try_iter().count(), 4);
}
