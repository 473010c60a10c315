//! A key is honoured, refused with an alternative, or named in a note.

use crate::{assert_note, container, one, problems, project};

#[test]
fn reports_all_problems_at_once_with_their_places() {
    let text = problems(
        "
services:
  web: {build: ., ports: ['80:http'], privileged: true, imagee: x, depends_on: [db, nobody]}
  db: {image: '${TAG:?choose one}', volumes: ['lost:/lost'], depends_on: [web]}
  invalid: {image: box, deploy: {replicas: many}}
networks: {proxy: {driver: macvlan}}",
    );
    let expected = [
        "services.web.build: no machine builds",
        "services.web.ports: \"http\" is not a port",
        "services.web.privileged: a replica gets only what its machine offers",
        "services.web.imagee: this key is unknown",
        "services.web.depends_on: there is no service nobody",
        "services.db.depends_on: the service waits for itself",
        "services.db.image: set TAG in the shell or in .env. choose one",
        "services.db.volumes: declare lost",
        "services.invalid: the agent refuses it",
        "services.invalid.deploy.replicas:",
        "networks.proxy.driver:",
    ];
    for problem in expected {
        assert!(text.contains(problem), "{problem} is missing in:\n{text}");
    }
}

#[test]
fn refuses_keys_that_it_cannot_honour() {
    let refused = [
        ("pid: host", "list the `devices`"),
        ("ipc: host", "only private or shareable"),
        ("gpus: all", "/dev/dri"),
        (
            "deploy: {resources: {reservations: {devices: [{count: 1}]}}}",
            "/dev/dri",
        ),
        ("networks: {default: {ipv4_address: 10.0.0.2}}", "use names"),
        ("network_mode: 'service:b'", "use the names of services"),
        ("network_mode: none", "remove it"),
        (
            "security_opt: ['seccomp:strict.json']",
            "would change the machine's sandbox",
        ),
        (
            "healthcheck: {test: x, typo: 1}",
            "typo: this key is unknown",
        ),
        ("ulimits: {files: 1}", "files: this key is unknown"),
        (
            "ulimits: {nofile: {soft: 2, hard: 1}}",
            "at least that value",
        ),
        ("stop_signal: SIGNOTHING", "not a signal"),
        ("pull_policy: sometimes", "write always"),
        ("volumes: [/data], scale: 2", "would share /data"),
        ("volumes: [{type: volume, target: /data, typo: 1}]", "typo"),
        ("volumes: ['${UNSET}:/data']", "is a variable missing?"),
        ("volumes: ['/dev:/dev']", "all of /dev"),
        ("volumes: ['/dev/sda:/disk']", "below /dev"),
        ("devices: ['/dev/sda:/dev/sda:r']", "could also write"),
        ("ports: ['80:81', '80:82']", "collides"),
        ("ports: ['80:81', '81:82']", "collides"),
        ("ports: ['1-100:101-200']", "list fewer"),
        ("ports: [{target: 80, typo: 1}]", "typo"),
        ("restart: 'always:3'", "number of attempts"),
        ("command: echo 'open", "not closed"),
    ];
    for (keys, advice) in refused {
        let text = problems(&one(keys));
        assert!(
            text.contains("services.a") && text.contains(advice),
            "{keys}: {text}"
        );
    }
}

#[test]
fn names_each_key_without_effect_in_a_note() {
    let noted = [
        ("build: .", "nothing is built; box is pulled"),
        ("cap_add: [NET_ADMIN]", "no replica gets NET_ADMIN"),
        ("security_opt: ['seccomp:unconfined']", "a.security_opt"),
        ("sysctls: {a: 1}", "a.sysctls"),
        ("dns: 192.0.2.1", "a.dns"),
        ("pids_limit: 5", "a.pids_limit"),
        ("group_add: [video]", "write its number"),
        ("logging: {driver: syslog}", "a.logging.driver"),
        ("container_name: a.b", "cannot find the name a.b"),
        ("tmpfs: ['/run:size=1m']", "Options of `tmpfs`"),
        ("ports: ['127.0.0.1:81:80']", "keeps port 80 closed"),
        (
            "volumes: ['/var/run/docker.sock:/socket']",
            "Docker's socket",
        ),
        ("volumes: ['/dev/sda:/dev/sda:ro']", "can write to it"),
        ("volumes: ['/mnt:/mnt:rslave']", "propagation"),
        ("healthcheck: {interval: 1s}", "a.healthcheck.interval"),
    ];
    for (keys, note) in noted {
        assert_note(&project(&one(keys)), note);
    }

    let project = project(&(one("") + "\nnetworks: {x: {internal: true}, y: {external: true}}"));
    for note in ["networks.y.external", "do not separate"] {
        assert_note(&project, note);
    }
}

#[test]
fn keys_that_change_nothing_need_no_note() {
    let project = project(&one(
        "privileged: false, devices: [], x-note: text, logging: {options: {max-size: 1m}},
        security_opt: ['no-new-privileges:true'], cap_drop: [ALL], cap_add: [cap_chown]",
    ));
    assert!(project.notes.is_empty(), "{:?}", project.notes);
    assert_eq!(container(&project).security.added, ["CHOWN".into()].into());
}
