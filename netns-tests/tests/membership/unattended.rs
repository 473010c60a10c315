//! `join` without a person, and commands without `--network`.

use std::fs;

use netns_tests::{DEADLINE, Lab, OwnEtc, as_nobody, wait_until};

/// Runs its arguments with the folder `$0` as `/var/lib`.
const OWN_STATE: &str = r#"mount --bind "$0" /var/lib && exec "$@""#;

#[test]
fn join_takes_the_invite_from_a_file_a_credential_or_the_environment() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.up();
    let file = b.folder().join("hopmesh.invite");
    let path = file.to_str().unwrap();
    b.refused(
        &["join", "--invite-file", path],
        &["cannot read", "hopmesh.invite"],
    );
    b.refused_under(
        &["env", "HOPMESH_INVITE=x"],
        &["join"],
        &["HOPMESH_INVITE", "not an invite"],
    );
    let credentials = format!("CREDENTIALS_DIRECTORY={}", b.folder().display());
    for name in ["file", "credential", "variable"] {
        let invite = a.invite(&[]);
        fs::write(&file, format!("{invite}\n")).unwrap();
        let variable = format!("HOPMESH_INVITE={invite}");
        let mut words = vec!["join", "--machine-name", name];
        let wrap = match name {
            "credential" => ["env", &credentials],
            "variable" => ["env", &variable],
            _ => {
                words.extend(["--invite-file", path]);
                ["env", "HOPMESH_INVITE=hopmesh1unused"]
            }
        };
        let first = b.adopt(b.launch(&wrap, &words, None));
        assert_eq!(first.json["is_new_member"], true);
        let environment = fs::read(format!("/proc/{}/environ", b.pid())).unwrap();
        assert!(!String::from_utf8_lossy(&environment).contains("hopmesh1"));
        fs::remove_file(&file).unwrap();
        let again = b.launch(&wrap, &words, None).done(DEADLINE).ok();
        assert!(again.contains(r#""changed":false"#), "{again}");
        let log = b.stop();
        assert!(!log.stderr.contains(&invite) && !log.stdout.contains(&invite));
        b.wipe();
    }
}

#[test]
fn join_fails_on_a_revoked_machine() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    a.json(&["revoke", "b"]);
    wait_until("b knows of its revocation", DEADLINE, || {
        (b.json(&["status"])["is_revoked"] == true).then_some(())
    });
    b.stop();
    b.refused(&["join", &a.invite(&[])], &["revoked", "leave"]);
}

#[test]
fn commands_use_the_only_network_of_a_machine() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let etc = OwnEtc::new(&a, "nameserver 192.0.2.53\n");
    let state = a.folder().join("lib");
    fs::create_dir(&state).unwrap();
    // This process keeps the machine's own /etc, /run and /var/lib.
    let keep = [
        "sh",
        "-c",
        OWN_STATE,
        state.to_str().unwrap(),
        "sh",
        "-c",
        "echo ready; exec sleep 600",
    ];
    let keeper = a.start(&[&etc.wrap()[..], &keep].concat());
    keeper
        .wait_stdout(DEADLINE, |text| text.find("ready"))
        .unwrap();
    let pid = keeper.pid().to_string();
    let binary = a.public_binary().display().to_string();
    let start = |user: &[&str], words: &[&str]| {
        a.start(
            &[
                &["nsenter", "--mount", "--target", &pid],
                user,
                &[&binary],
                words,
            ]
            .concat(),
        )
    };
    let up = |words: &[&str]| {
        let node = start(&[], words);
        assert!(
            node.wait_stdout(DEADLINE, |text| text.find(" is up"))
                .is_some(),
            "{}",
            node.stderr()
        );
        node
    };
    let user_status = || start(&as_nobody(), &["status"]).done(DEADLINE);

    // The remains of a failed `join`.
    let unfinished = state.join("hopmesh/guest");
    fs::create_dir_all(&unfinished).unwrap();
    fs::write(unfinished.join("identity.state"), "").unwrap();
    let refusal = start(&[], &["up"]).done(DEADLINE).stderr;
    assert!(
        refusal.contains("has not finished joining guest"),
        "{refusal}"
    );

    let office = up(&["--network", "office", "up"]);
    assert!(user_status().ok().contains("office"));
    drop(office);
    wait_until("the stopped network is named", DEADLINE, || {
        user_status().stderr.find("for network office")
    });
    assert!(
        user_status()
            .stderr
            .contains("not a member yet, use `sudo hopmesh join`")
    );
    let office = up(&["up"]);
    assert!(
        office.stdout().contains("network office"),
        "{}",
        office.stdout()
    );

    let _lab = up(&["--network", "lab", "up"]);
    for command in ["status", "up", "leave"] {
        let refusal = start(&[], &[command]).done(DEADLINE).stderr;
        assert!(
            refusal.contains("several networks (lab, office)"),
            "{command}: {refusal}"
        );
    }
    let _home = up(&["--network", "home", "up"]);
    assert!(start(&[], &["status"]).done(DEADLINE).ok().contains("home"));
    let refusal = start(&[], &["leave"]).done(DEADLINE).stderr;
    assert!(
        refusal.contains("several networks (home, lab, office)"),
        "{refusal}"
    );
}
