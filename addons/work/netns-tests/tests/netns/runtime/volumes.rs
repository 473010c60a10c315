//! Images, volumes, files and the rights of containers.

use netns_tests::{Booted, wait_until};
use serde_json::{Value, json};
use work_netns_tests::Work;

use super::life::{await_status, start_pod};
use super::{
    IDLE, IMAGE, PATIENCE, act, await_problem, call, container, exec, finish, with_machine,
};

const BOX: Option<&str> = Some("localhost/box");
/// An image with a volume below `/db`, and with device nodes inside and outside that volume.
const ODD: Option<&str> = Some("localhost/odd");
/// Starts a registry that needs the login `ada:secret`.
const REGISTRY: &str = r#"set -e; cd /root
python3 -W ignore -c 'import crypt; print("ada:" + crypt.crypt("secret", "$2b$04$" + "." * 22))' >logins
echo '{version: 0.1, storage: {filesystem: {rootdirectory: /root/store}}, http: {addr: "localhost:5000"},
    auth: {htpasswd: {realm: test, path: /root/logins}}}' >registry.yml
systemd-run --quiet --collect --unit registry docker-registry serve /root/registry.yml
printf '[[registry]]\nlocation = "localhost:5000"\ninsecure = true\n' >/etc/containers/registries.conf
until curl --silent localhost:5000; do sleep 0.1; done"#;
/// Pushes a new image with an index, and prints the digest of the index.
const PUSH: &str = r#"set -e; cd /root; { date +%N >image/version; tar -C image -c . | podman import - localhost/new
podman manifest create localhost/index; podman manifest add localhost/index containers-storage:localhost/new
podman manifest push --all --creds ada:secret --digestfile digest localhost/index docker://localhost:5000/site:1
podman manifest rm localhost/index; podman rmi localhost/new; } >&2; cat digest"#;

#[test]
fn images_get_their_volumes_and_rights_and_leave_no_dead_containers() {
    with_machine(|ada| {
        ada.shell(IMAGE);
        ada.shell(REGISTRY);
        tags_resolve_to_the_digest_of_their_index(ada);
        claims_are_shared_and_links_are_refused(ada, BOX);
        an_image_gives_no_orders_to_the_runtime(ada);
        an_image_reaches_no_device_or_file_of_the_machine(ada);
        a_claim_gets_and_keeps_the_files_of_an_image(ada);
        the_security_settings_apply(ada);

        ada.shell("podman create --name mine localhost/box true");
        Work::signal(ada, "hopmesh-work-runner.service", "STOP");
        ada.shell(
            "systemctl kill --signal KILL hopmesh_work.slice; umount --recursive \
             /run/hopmesh-work-runner",
        );
        // The store of this machine is in memory, so only the runner's state is lost.
        ada.shell(
            "rm -r /run/hopmesh-work-runner/home; systemctl kill --signal KILL hopmesh-work-runner",
        );
        wait_until("only the owner's container remains", PATIENCE, || {
            let remains = "podman ps --all --format '{{.Names}}'; ls \
                /var/lib/private/hopmesh-work-runner/home/temporary";
            (ada.shell(remains) == "mine\n").then_some(())
        });
    });
}

fn tags_resolve_to_the_digest_of_their_index(ada: &Booted) {
    let login =
        json!({"auths": {"localhost:5000": {"username": "ada", "password": "secret"}}}).to_string();
    let pull = |image: &str, policy: &str, logins: &[&str]| {
        call(
            ada,
            json!({"pull": {"image": image, "policy": policy, "logins": logins}}),
        )
        .map(|(digest, _)| digest)
    };
    let site = "localhost:5000/site:1";
    let first = ada.shell(PUSH);
    assert!(
        pull(site, "never", &[&login])
            .unwrap_err()
            .contains("Never")
    );
    assert!(
        pull(site, "missing", &[])
            .unwrap_err()
            .contains("authentication required")
    );
    assert_eq!(pull(site, "missing", &[&login]).unwrap(), first);
    let second = ada.shell(PUSH);
    assert_eq!(pull(site, "missing", &[&login]).unwrap(), first);
    for policy in ["never", "missing", "newer"] {
        pull(site, policy, &[&login.replace("secret", "guess")])
            .expect_err("a stored image needs the login that has pulled it");
    }
    ada.shell("systemctl stop registry");
    assert_eq!(
        pull(site, "newer", &[&login]).unwrap(),
        first,
        "the stored image must replace a failed pull"
    );
    pull(site, "always", &[&login]).unwrap_err();
    ada.shell(REGISTRY);
    assert_eq!(pull(site, "newer", &[&login]).unwrap(), second);
    assert_eq!(
        pull(&format!("localhost:5000/site@{first}"), "never", &[&login]).unwrap(),
        first
    );
    assert_eq!(pull("localhost/box", "newer", &[]).unwrap(), Value::Null);
}

pub(super) fn claims_are_shared_and_links_are_refused(ada: &Booted, image: Option<&str>) {
    let claim = |sub_path: Option<&str>, is_read_only: bool| json!({"name": "", "is_persistent": false, "claim": "shared", "sub_path": sub_path, "is_read_only": is_read_only});
    let mut main = container(image, IDLE);
    main["volumes"] = json!({
        "/all": claim(None, false), "/part": claim(Some("a/b"), false), "/view": claim(None, true),
        "/fast": {"name": "fast", "is_persistent": false, "is_memory": true},
    });
    start_pod(ada, "web-0", json!({"containers": [main]}));
    let script =
        "echo one >/part/file && ln -s /etc /all/link && touch /fast/a && ! touch /view/x 2>/dev/null &&
        ! ls /var/lib/private/* 2>/dev/null && stat -fc %T /fast";
    assert_eq!(finish(exec(ada, script, false)), ("tmpfs\n".into(), 0));

    let run = |sub_path, script| {
        let mut job = container(image, script);
        job["volumes"] = json!({"/data": claim(Some(sub_path), false)});
        start_pod(
            ada,
            "job-0",
            json!({"containers": [job], "restart": "never"}),
        );
    };
    run("link", "true");
    await_problem(ada, "link is a symbolic link");
    await_status(ada, "exit_code", "128");
    run(
        "a/b/file",
        "[ $(cat /proc/[0-9]*/root/etc/app/key /proc/[0-9]*/root/part/file | grep -c one) = 0 ] \
         && echo two >>/data",
    );
    await_status(ada, "exit_code", "0");
    act(ada, "job-0", json!("stop")).unwrap();
    assert_eq!(
        finish(exec(
            ada,
            "echo three >>/part/file; cat /view/a/b/file",
            false
        ))
        .0,
        "one\ntwo\nthree\n"
    );

    let usage = || {
        call(ada, json!("volume_use"))
            .unwrap()
            .0
            .get(0)
            .cloned()
            .unwrap_or_default()
    };
    assert!(usage()["name"] == "shared" && usage()["is_used"] == true);
    assert!(
        act(ada, "shared", json!("remove_volumes"))
            .unwrap_err()
            .contains("web-0 still uses")
    );
    act(ada, "web-0", json!("stop")).unwrap();
    ada.shell("ls /var/lib/private/hopmesh-work-runner/home/persistent/shared/claim/a/b/file");
    assert!(usage()["is_used"] == false && usage()["bytes"].as_u64() > Some(0));
    act(ada, "shared", json!("remove_volumes")).unwrap();
    assert_ne!(usage()["name"], "shared");
}

fn an_image_gives_no_orders_to_the_runtime(ada: &Booted) {
    ada.shell(
        r#"set -e; mkdir /root/hostile; cd /root/hostile; podman push localhost/box dir:.
        sed -i 's|^{|{"annotations":{"run.oci.keep_original_groups":"1"},|' manifest.json
        podman save --output ../box.tar localhost/box; podman rmi localhost/box
        podman tag $(podman pull --quiet dir:.) localhost/box"#,
    );
    start_pod(ada, "web-0", json!({"containers": [container(BOX, IDLE)]}));
    await_problem(ada, "its image has an annotation run.oci.*");
    act(ada, "web-0", json!("kill")).unwrap();
    ada.shell("podman rmi localhost/box; podman load --input /root/box.tar");
}

fn an_image_reaches_no_device_or_file_of_the_machine(ada: &Booted) {
    ada.shell(
        "set -e; cp -a /root/image /root/odd; cd /root/odd; mkdir -p db/data; echo seed >db/first
        for place in . db/data; do mknod -m 666 $place/device c 1 5; done
        tar c . | podman import --change 'VOLUME /db/data' - localhost/odd",
    );
    let mut main = container(ODD, IDLE);
    main["directory"] = "/not/in/image".into();
    start_pod(ada, "web-0", json!({"containers": [main]}));
    let script = "[ -c /db/data/device ] && echo device
        for file in /device /etc/hostname /run/.containerenv /dev/null $PWD/new; do
        (echo >$file) 2>/dev/null && echo $file; done; cat /etc/hostname";
    assert_eq!(
        finish(exec(ada, script, false)).0,
        "/dev/null\n/not/in/image/new\nweb-0\n"
    );
    act(ada, "web-0", json!("kill")).unwrap();

    main["files"] = json!({});
    main["volumes"] = json!({"/etc/": {"name": "links", "is_persistent": false}});
    assert!(
        call(ada, json!({"check": [main]}))
            .unwrap_err()
            .contains("cannot replace /etc")
    );
}

fn a_claim_gets_and_keeps_the_files_of_an_image(ada: &Booted) {
    let run = |image, is_backup: bool, script| {
        let mut main = container(image, IDLE);
        main["volumes"] = json!({
            "/db": {"name": "", "is_persistent": false, "claim": "db", "is_seeded": true, "is_read_only": is_backup},
        });
        main["security"] = json!({"volume_group": is_backup.then_some(7)});
        start_pod(ada, "web-0", json!({"containers": [main]}));
        let (output, _) = finish(exec(ada, script, false));
        act(ada, "web-0", json!("kill")).unwrap();
        output
    };
    assert_eq!(run(BOX, false, "ls /db"), "");
    assert_eq!(
        run(ODD, false, "cat /db/first; umask 77; touch /db/data/table"),
        "seed\n"
    );
    assert_eq!(run(ODD, true, "stat -c '%a %g' /db/data/table"), "600 0\n");
    // A program without an image gets its volumes without `nodev`.
    assert_eq!(
        run(None, false, "cat /db/first; ls /db/data"),
        "seed\ntable\n"
    );

    // Version 0.2.0 has copied device nodes into claims. This one is the kernel's log.
    ada.shell(
        "mknod -m 666 /var/lib/private/hopmesh-work-runner/home/persistent/db/claim/old c 1 11",
    );
    for image in [None, BOX] {
        let opened = run(image, false, "(: >>/db/old) 2>/dev/null && echo opened");
        assert_eq!(opened, "", "{image:?}");
    }
}

fn the_security_settings_apply(ada: &Booted) {
    let mut main = container(BOX, IDLE);
    main["security"] = json!({"refuses_root": true});
    start_pod(ada, "web-0", json!({"containers": [main]}));
    await_problem(ada, "must not run as root");

    main["security"] = json!({
        "user": 1000, "group": 2000, "groups": [7], "volume_group": 3000, "refuses_root": true, "is_read_only": true,
        "dropped": ["ALL"], "added": ["CHOWN"],
    });
    main["files"]["/srv/data/a b/c:d"] = "a2V5".into();
    main["directories"] = json!(["/etc/app", "/root"]);
    main["modes"] = json!({"/etc/app": 0o400});
    main["volumes"]["/etc/app/inner"] = json!({"name": "inner", "is_persistent": false});
    main["volumes"]["/dev/shm"] = json!({"name": "shm", "is_persistent": false, "is_memory": true});
    start_pod(
        ada,
        "web-0",
        json!({"containers": [main], "hostname": "alias"}),
    );
    let script = "hostname; id -u; id -g; id -G | xargs -n1 | sort -n | xargs; grep -E 'Cap(Eff|Bnd)' /proc/1/status | cut -f2
        touch /srv/data/new /etc/app/inner/new /dev/shm/new; stat -c '%a %g' /etc/app/key /srv/data/new
        cat /etc/app/key '/srv/data/a b/c:d'; ls -A /root; ! touch /tmp/x 2>/dev/null";
    let expected = "alias\n1000\n2000\n7 2000 3000\n0000000000000000\n0000000000000001\n440 \
        3000\n644 3000\nkeykey";
    assert_eq!(finish(exec(ada, script, false)), (expected.into(), 0));
}
