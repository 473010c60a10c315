//! Tests with a directory as the machine's root, and a script in place of `launchctl`.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

/// Keeps a file for each loaded job, with the text that `print` shows.
const LAUNCHCTL: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
case $1 in
    bootstrap) test -f "$3" && echo '    pid = 7' >"$(basename "$3" .plist)" ;;
    kickstart) test -f "${2#system/}" && echo '    pid = 8' >"${2#system/}" ;;
    print) cat "${2#system/}" ;;
    bootout) rm "${2#system/}" ;;
esac
"#;

fn machine() -> (TempDir, Launchd) {
    let root = tempfile::tempdir().unwrap();
    // A program cannot be run while the child of another test has inherited it open for writing.
    let install = r#"mkdir "$0/bin"; cat >"$0/bin/launchctl"; chmod +x "$0/bin/launchctl""#;
    let timeout = Duration::from_secs(30);
    subprocess::run_command(
        Command::new("sh").args(["-ec", install]).arg(root.path()),
        LAUNCHCTL,
        timeout,
    )
    .unwrap();
    fs::write(root.path().join("hopmeshd"), "program").unwrap();
    let launchd = Launchd::at(root.path(), timeout);
    launchd.copy_daemon(&root.path().join("hopmeshd")).unwrap();
    (root, launchd)
}

#[test]
#[ignore = "needs Python: `cargo xtask test` runs it"]
fn python_reads_the_property_list() {
    let convert =
        "import json, plistlib, sys; print(json.dumps(plistlib.loads(sys.stdin.buffer.read())))";
    let mut python = Command::new("python3");
    let text = subprocess::run_command(
        python.args(["-c", convert]),
        &job("lab"),
        Duration::from_secs(30),
    );
    let job: Value = serde_json::from_str(&text.unwrap()).unwrap();
    assert_eq!(job["Label"], "hopmesh.lab");
    assert_eq!(
        job["ProgramArguments"],
        json!([format!("/{DAEMON}"), "--network=lab", "service", "up"])
    );
    assert_eq!(job["KeepAlive"], json!({ "SuccessfulExit": false }));
    assert_eq!(
        job["EnvironmentVariables"][LOG_VARIABLE],
        job["StandardErrorPath"]
    );
}

#[test]
fn the_daemon_is_removed_with_the_last_job() {
    let (root, launchd) = machine();
    for network in ["home", "lab", "office"] {
        launchd.start(network, || true).unwrap();
        assert!(launchd.is_enabled(network) && launchd.is_active(network));
    }
    assert_eq!(launchd.remove("home").unwrap(), [launchd.plist("home")]);
    assert!(!launchd.is_enabled("home") && !launchd.is_active("home"));
    assert_eq!(
        launchd.remove_all().unwrap().last(),
        Some(&root.path().join(DAEMON))
    );
    assert!(launchd.remove_all().unwrap().is_empty());
}

#[test]
fn a_job_that_has_exited_starts_again_with_its_edited_file() {
    let (root, launchd) = machine();
    launchd.start("home", || true).unwrap();
    fs::write(root.path().join("bin/hopmesh.home"), "state = not running").unwrap();
    fs::write(launchd.plist("home"), "edited").unwrap();
    assert!(!launchd.is_active("home"));
    launchd.start("home", || true).unwrap();
    assert!(launchd.is_active("home"));
    assert_eq!(fs::read_to_string(launchd.plist("home")).unwrap(), "edited");
}

#[test]
fn a_failed_start_removes_only_a_new_job() {
    let (root, launchd) = machine();
    launchd.start("home", || true).unwrap();
    fs::remove_file(root.path().join("bin/launchctl")).unwrap();
    assert!(launchd.start("home", || true).is_err() && launchd.is_enabled("home"));
    assert!(launchd.start("lab", || true).is_err() && !launchd.is_enabled("lab"));
}
