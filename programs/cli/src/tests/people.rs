//! Tests of the text output.

use tonic::Status;

use super::golden::{admin, pong, silent};
use super::{FakeDaemon, hopmesh, status};

#[test]
fn peers_without_any_advises_an_invite() {
    let alone = FakeDaemon::new().on(|_: api::StatusRequest| Ok(api::StatusReply::default()));
    assert!(
        alone
            .run(&["peers"])
            .out
            .starts_with("No peers yet: `hopmesh --state-dir ")
    );
}

#[test]
fn names_cannot_inject_terminal_escapes() {
    let daemon = FakeDaemon::new().on(|_: api::StatusRequest| {
        let mut reply = status();
        reply.peers[0].name = "evil\x1b]0;owned\x07\nb".to_owned();
        reply.problems = vec!["\x1b[2Jnothing\u{202e}".to_owned()];
        Ok(reply)
    });
    for command in ["status", "peers"] {
        let out = daemon.run(&[command]).out;
        assert!(out.contains("evil]0;ownedb "), "{out}");
        assert!(
            !out.contains(|c: char| c != '\n' && c.is_control()),
            "{out:?}"
        );
        assert!(!out.contains('\u{202e}'));
    }
    let refusal = || Err::<(), _>(Status::not_found("no\x1b[1m node\n is"));
    let daemon = FakeDaemon::new().on(move |_: api::RevokeMachinesRequest| refusal());
    assert_eq!(daemon.run(&["revoke", "b"]).err, "hopmesh: no[1m node is\n");
}

#[test]
fn ping_prints_one_line_per_reply_and_a_summary() {
    let mut sent = 0;
    let daemon = FakeDaemon::new().on(move |_: api::PingRequest| {
        sent += 1;
        match sent {
            1 => Ok(pong()),
            2 => Err(Status::deadline_exceeded("no answer")),
            _ => {
                let kind = api::PathKind::Via.into();
                let path = api::Path {
                    kind,
                    hops: vec!["c".to_owned()],
                    ..api::Path::default()
                };
                Ok(api::PingReply {
                    rtt_ms: 2.4,
                    path: Some(path),
                    ..pong()
                })
            }
        }
    });
    let done = daemon.run(&["ping", "b", "-c3", "--interval-ms=0"]);
    let golden = "\
from b 10.7.0.2: sequence 1, direct 203.0.113.5:41641, 0.8 ms
no answer from b within 3 s: sequence 2
from b 10.7.0.2: sequence 3, via c, 2.4 ms
3 sent, 2 received, 33.3 % lost, time min 0.8 ms, avg 1.6 ms, max 2.4 ms
";
    assert_eq!((done.code, done.out.as_str()), (0, golden));
    let done = silent().run(&["ping", "b", "-c1"]);
    assert_eq!(done.code, 1);
    let has_hint = done.out.ends_with(" why b`\n");
    assert!(
        has_hint && done.out.contains("1 sent, 0 received: no answer"),
        "{}",
        done.out
    );
}

#[test]
fn an_admins_commands_answer_in_one_line() {
    let daemon = admin();
    for (arguments, said) in [
        (&["invite"][..], "hopmesh1x\n"),
        (
            &["assign", "b", "10.7.0.9"],
            "b now has the address 10.7.0.9.\n",
        ),
        (&["delegate", "b", "web", "db"], "b owns web, db.\n"),
        (
            &["delegate", "b"],
            "b no longer has reserved service names.\n",
        ),
        (
            &["revoke", "b"],
            "Revoked b (id b0); rotating the network key.\n",
        ),
        (&["down"], "Network home: the node is down.\n"),
        (
            &["leave"],
            "Network home: this machine is no longer a member.\n",
        ),
    ] {
        let done = daemon.run(arguments);
        assert_eq!(
            (done.code, done.out.as_str(), done.err.as_str()),
            (0, said, ""),
            "{arguments:?}"
        );
    }
}

#[test]
fn version_and_completions_are_plain() {
    assert_eq!(
        hopmesh(&["version"]).out,
        format!("hopmesh {}\n", env!("CARGO_PKG_VERSION"))
    );
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let done = hopmesh(&["completions", shell]);
        assert_eq!(done.code, 0);
        assert!(
            done.out.contains("complete -- ") || done.out.contains("invite"),
            "{shell}"
        );
    }
}
