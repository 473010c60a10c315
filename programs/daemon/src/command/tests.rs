//! Tests of `hopmeshd` from its arguments to the exit status.

use clap::{CommandFactory, Parser};

use super::{Arguments, Command};

/// The result of a command.
#[derive(Debug)]
struct Done {
    code: u8,
    out: String,
    err: String,
}

/// Runs `hopmeshd` with these arguments.
fn hopmeshd(arguments: &[&str]) -> Done {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let code = super::run(
        ["hopmeshd"].iter().chain(arguments).map(Into::into),
        &mut out,
        &mut err,
    );
    Done {
        code,
        out: String::from_utf8(out).unwrap(),
        err: String::from_utf8(err).unwrap(),
    }
}

#[test]
fn the_arguments_of_hopmesh_are_accepted_alone_and_after_prepare() {
    Arguments::command().debug_assert();
    for words in [
        "--network lab up --foreground --open --json",
        "--json join - --machine-name b --network lab",
    ] {
        let parse = |program: &str| {
            Arguments::try_parse_from(program.split(' ').chain(words.split(' '))).unwrap()
        };
        let alone = parse("hopmeshd");
        let prepared = parse("hopmeshd prepare");
        assert!(matches!(alone.command, Command::Start(_)), "{words}");
        assert!(matches!(prepared.command, Command::Prepare(_)), "{words}");
        for global in [alone.global, prepared.global] {
            assert_eq!(
                global.arguments(),
                ["--network", "lab", "--json"],
                "{words}"
            );
        }
    }
}

#[test]
fn a_configuration_that_is_missing_or_wrong_is_a_failure() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("c.toml");
    let state_dir = directory.path().join("state");
    let up = || {
        hopmeshd(&[
            "--config",
            path.to_str().unwrap(),
            "--state-dir",
            state_dir.to_str().unwrap(),
            "up",
        ])
    };
    let done = up();
    assert_eq!(done.code, 1);
    assert!(done.err.starts_with(&format!(
        "hopmesh: cannot read configuration {}",
        path.display()
    )));
    std::fs::write(&path, "[listen]\nprot = 5\n").unwrap();
    let done = up();
    assert_eq!(done.code, 1);
    assert!(
        done.err.starts_with(&format!(
            "hopmesh: in configuration {}: line 2",
            path.display()
        )),
        "{done:?}"
    );
    assert!(
        !state_dir.exists(),
        "the state directory must not be created"
    );
}

#[test]
fn offline_commands_create_no_state_directory() {
    let parent = tempfile::tempdir().unwrap();
    let state_dir = parent.path().join("absent");
    for (command, code, output) in [
        ("restore-host", 0, r#"{"restored":false}"#),
        ("close-exit", 0, r#"{"closed":false}"#),
        ("open-exit", 0, r#"{"opened":false}"#),
        ("check-state", 0, r#"{"Skipped":"there is no "#),
        (
            "leave",
            1,
            r#"{"code":"failed","error":"this machine is not a member"#,
        ),
    ] {
        let done = hopmeshd(&[
            "--json",
            "--state-dir",
            state_dir.to_str().unwrap(),
            command,
        ]);
        assert!(
            done.code == code && done.out.starts_with(output),
            "{command}: {done:?}"
        );
        assert!(!state_dir.exists(), "{command}");
    }
}
