//! Tests of `exit`: arguments, JSON and text output.

use serde_json::json;

use super::{FakeDaemon, assert_sends, hopmesh};

fn exits() -> api::ListExitsReply {
    let exit = |node: &str, state: api::ExitState, ipv6, is_selected| api::Exit {
        is_standby: false,
        is_in_use: false,
        only: vec![],
        except: vec![],
        node: node.to_owned(),
        id: format!("{node}0{node}1"),
        state: state.into(),
        ipv4: true,
        ipv6,
        is_selected,
        problem: String::new(),
        problem_detail: None,
    };
    api::ListExitsReply {
        requires_approval: false,
        needs_approval: false,
        is_automatic: false,
        exits: vec![
            exit("home-server", api::ExitState::Unreachable, true, true),
            exit("office", api::ExitState::Reachable, false, false),
        ],
        allow_lan: true,
        is_exit: false,
    }
}

#[test]
fn in_userspace_an_exit_is_said_to_cover_only_the_proxy() {
    let reply = api::SelectExitReply {
        node: "b".to_owned(),
        is_userspace: true,
        ..<_>::default()
    };
    let daemon = FakeDaemon::new().on(move |_: api::SelectExitRequest| Ok(reply.clone()));
    let said = daemon.run(&["exit", "use", "b"]).out;
    assert_eq!(
        said,
        "Only the connections of the proxy, forward and nc are now sent to b.\n"
    );
}

#[test]
fn exit_list_prints_one_line_per_exit() {
    let daemon = FakeDaemon::new().on(|_: api::ListExitsRequest| Ok(exits()));
    let golden = "\
EXIT         STATE            HERE                   FAMILIES
home-server  does not answer  selected, LAN allowed  IPv4 IPv6
office       reachable        -                      IPv4
";
    assert_eq!(daemon.run(&["exit", "list"]).out, golden);
    let listed = daemon.run(&["exit", "list", "--json"]).json();
    assert_eq!(
        (&listed["allow_lan"], &listed["is_exit"]),
        (&json!(true), &json!(false))
    );
    assert_eq!(
        listed["exits"][0],
        json!({
            "node": "home-server", "id": "home-server0home-server1", "state": "unreachable", "ipv4": true, "ipv6": true,
            "is_selected": true, "problem": null, "problem_detail": null, "is_standby": false, "is_in_use": false, "only": [], "except": [],
        })
    );
    let none = FakeDaemon::new().on(|_: api::ListExitsRequest| Ok(api::ListExitsReply::default()));
    let said = none.run(&["exit", "list"]).out;
    assert!(said.starts_with("No exits yet: run `hopmesh"), "{said}");
    let offered = || api::ListExitsReply {
        is_exit: true,
        ..<_>::default()
    };
    let alone = FakeDaemon::new().on(move |_: api::ListExitsRequest| Ok(offered()));
    assert_eq!(
        alone.run(&["exit", "list"]).out,
        "This machine is an exit.\nThere are no other exits.\n"
    );
}

#[test]
fn exit_use_selects_an_exit_or_none() {
    let daemon = FakeDaemon::new().on(
        |api::SelectExitRequest {
             node, allow_lan, ..
         }| {
            let (node, id) = node.map_or_else(Default::default, |node| (node, "b0b1".to_owned()));
            Ok(api::SelectExitReply {
                node,
                id,
                allow_lan,
                ..<_>::default()
            })
        },
    );
    let words = ["exit", "use", "b", "--allow-lan"];
    assert_eq!(
        daemon.run(&words).out,
        "All traffic of this machine is now sent to b; local networks remain reachable.\n"
    );
    let json = daemon.run(&["exit", "use", "b", "--json"]).json();
    assert_eq!(
        json,
        json!({ "node": "b", "id": "b0b1", "allow_lan": false, "problem": null, "problem_detail": null, "is_userspace": false,
            "standbys": [], "only": [], "except": [] })
    );
    assert_eq!(
        daemon.run(&["exit", "use", "none"]).out,
        "This machine uses no exit.\n"
    );
    assert_eq!(
        daemon.run(&["exit", "use", "none", "--json"]).json(),
        json!({ "node": null })
    );
    assert_eq!(daemon.run(&["exit", "use", "none", "--allow-lan"]).code, 2);
}

#[test]
fn an_exit_that_cannot_forward_is_shown_with_its_problem() {
    let problem = || "The exit office cannot forward.".to_owned();
    let mut listed = exits();
    listed.exits[1].problem = problem();
    let daemon = FakeDaemon::new()
        .on(move |_: api::ListExitsRequest| Ok(listed.clone()))
        .on(move |_: api::SelectExitRequest| {
            Ok(api::SelectExitReply {
                problem: problem(),
                ..<_>::default()
            })
        });
    assert!(
        daemon
            .run(&["exit", "list"])
            .out
            .contains("office       cannot forward")
    );
    for words in [&["exit", "list"][..], &["exit", "use", "office"]] {
        assert!(
            daemon
                .run(words)
                .out
                .ends_with("! The exit office cannot forward.\n"),
            "{words:?}"
        );
    }
}

#[test]
fn exit_use_none_works_without_a_daemon() {
    let parent = tempfile::tempdir().unwrap();
    let state = parent.path().join("never-there");
    let words = ["--state-dir", state.to_str().unwrap(), "exit", "use"];
    let done = hopmesh(&[&words[..], &["none"]].concat());
    assert_eq!(
        (done.code, done.out.as_str()),
        (0, "This machine uses no exit.\n")
    );
    assert!(!state.exists());
    let done = hopmesh(&[&words[..], &["b"]].concat());
    assert_eq!(done.code, 1);
    assert!(done.err.contains("no daemon is running"), "{}", done.err);
}

#[test]
fn exit_arguments_reach_the_daemon() {
    for (word, withdraw) in [("offer", false), ("remove", true)] {
        assert_sends::<_, api::OfferExitReply>(&["exit", word], api::OfferExitRequest { withdraw });
    }
    for (word, node) in [("b", Some("b".to_owned())), ("none", None)] {
        let request = api::SelectExitRequest {
            node,
            ..<_>::default()
        };
        assert_sends::<_, api::SelectExitReply>(&["exit", "use", word], request);
    }
    assert_sends::<_, api::ListExitsReply>(&["exit", "list"], api::ListExitsRequest {});

    let owned = |words: &[&str]| words.iter().map(ToString::to_string).collect();
    let ordered = api::SelectExitRequest {
        node: Some("b".to_owned()),
        fallbacks: owned(&["c", "d"]),
        only: owned(&["a.org", "8.0.0.0/8"]),
        ..<_>::default()
    };
    let words = ["exit", "use", "b", "c", "d", "--only", "a.org,8.0.0.0/8"];
    assert_sends::<_, api::SelectExitReply>(&words, ordered);
    let fastest = api::SelectExitRequest {
        fastest: true,
        except: owned(&["a.org"]),
        ..<_>::default()
    };
    assert_sends::<_, api::SelectExitReply>(&["exit", "use", "auto", "--except", "a.org"], fastest);
}

#[test]
fn auto_and_none_stand_alone() {
    for words in [["auto", "b"], ["b", "none"], ["none", "--only=a.org"]] {
        let done = FakeDaemon::new().run(&[&["exit", "use"], &words[..]].concat());
        assert_eq!(done.code, 2, "{words:?}");
    }
}
