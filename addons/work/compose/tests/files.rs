//! Reads whole Compose files, and compares the objects with Compose's reference.

use std::fs;

use anyhow::{Result, ensure};
use work_compose::{Project, Settings, load, owns};
use work_model::{
    Condition, Container, Content, Handler, Job, Key, Kind, Manifest, Mode, Port, Restart, Workload,
};

/// Loads `compose.yaml` from a folder `My_Shop` with these other files. The shell has `FROM_SHELL`
/// and an empty `EMPTY`.
fn try_load(yaml: &str, others: &[(&str, &str)]) -> Result<Project> {
    let root = tempfile::tempdir()?;
    let folder = root.path().join("My_Shop");
    fs::create_dir_all(folder.join("site"))?;
    fs::write(root.path().join("private"), "secret")?;
    fs::create_dir(folder.join("linked"))?;
    std::os::unix::fs::symlink("../../private", folder.join("linked/escape"))?;
    for (name, content) in [("compose.yaml", yaml)].iter().chain(others) {
        fs::write(folder.join(name), content)?;
    }
    let variables = [
        ("FROM_SHELL".into(), "shell".into()),
        ("EMPTY".into(), String::new()),
    ]
    .into();
    let check = |key: &Key, _: &Content| {
        ensure!(!key.name.starts_with("invalid"), "the agent refuses it");
        Ok(())
    };
    load(
        &folder.join("compose.yaml"),
        &Settings {
            name: None,
            variables,
            grace_s: 60,
            check,
        },
    )
}

fn project(yaml: &str) -> Project {
    try_load(yaml, &[]).expect("the file is valid")
}

fn problems(yaml: &str) -> String {
    format!("{:#}", try_load(yaml, &[]).expect_err(yaml))
}

/// A file whose only service `a` has an image and these keys.
fn one(keys: &str) -> String {
    format!("services: {{a: {{image: box, {keys}}}}}")
}

fn object<'a>(project: &'a Project, kind: Kind, name: &str) -> &'a Content {
    let key = Key {
        kind,
        name: format!("{name}--{}", project.name),
    };
    &project
        .objects
        .iter()
        .find(|(known, _)| *known == key)
        .expect("the project has this object")
        .1
}

fn workload(project: &Project, name: &str) -> Workload {
    let Content::Workload(workload) = object(project, Kind::Workload, name) else {
        unreachable!()
    };
    (**workload).clone()
}

fn container(project: &Project) -> Container {
    workload(project, "a").template.containers.remove(0)
}

#[test]
fn reports_all_problems_at_once_with_their_places() {
    let text = problems(
        "
services:
  web: {build: ., ports: ['80:http'], privileged: true, imagee: x, depends_on: [db, nobody]}
  db: {image: '${TAG:?choose one}', volumes: ['./data:/data', 'lost:/lost'], depends_on: [web]}
  invalid: {image: box, deploy: {replicas: many}}
networks: {proxy: {external: true}}",
    );
    let expected = [
        "services.web.build: no machine builds",
        "services.web.ports: \"http\" is not a port",
        "services.web.privileged: a replica has no access",
        "services.web.imagee: this key is unknown",
        "services.web.depends_on: there is no service nobody",
        "services.db.depends_on: the service waits for itself",
        "services.db.image: set TAG in the shell or in .env. choose one",
        "services.db.volumes: a replica cannot write to ./data",
        "services.db.volumes: declare lost",
        "services.invalid: the agent refuses it",
        "services.invalid.deploy.replicas:",
        "networks.proxy.external:",
    ];
    for problem in expected {
        assert!(text.contains(problem), "{problem} is missing in:\n{text}");
    }
}

#[test]
fn refuses_keys_that_it_cannot_honour() {
    let refused = [
        "network_mode: host",
        "init: true",
        "sysctls: {a: 1}",
        "security_opt: ['seccomp:unconfined']",
        "extra_hosts: ['host:host-gateway']",
        "logging: {driver: syslog}",
        "healthcheck: {test: x, typo: 1}",
        "volumes: ['/var/run/docker.sock:/socket:ro']",
        "volumes: ['../private:/private:ro']",
        "volumes: ['./linked:/linked:ro']",
        "volumes: [/data], scale: 2",
        "volumes: [{type: volume, target: /data, typo: 1}]",
        "ports: ['80:81', '80:82']",
        "ports: ['80:81', '81:82']",
        "ports: [1-65535]",
        "ports: [{target: 80, typo: 1}]",
        "container_name: a.b",
        "restart: 'always:3'",
        "command: echo 'open",
    ];
    for keys in refused {
        assert!(problems(&one(keys)).contains("services.a"), "{keys}");
    }
    project(&one("privileged: false, devices: [], x-note: text"));
}

#[test]
fn interpolates_as_compose_does() {
    let cases = [
        ("$FROM_SHELL/${FROM_FILE}", "shell/shell file"),
        ("${UNSET}$$HOME $1 $", "$HOME $1 $"),
        ("${EMPTY:-a}${EMPTY-b}${UNSET-c}", "ac"),
        ("${EMPTY:+a}${EMPTY+b}${UNSET+c}", "b"),
        ("${UNSET:-${UNSET:-${FROM_SHELL}}}", "shell"),
        ("${FROM_SHELL:-${UNSET:?unused}}", "shell"),
        ("$COMPOSE_PROJECT_NAME", "My_Shop"),
    ];
    let defaults = [(".env", "FROM_SHELL=ignored\nFROM_FILE=\"$FROM_SHELL file\"")];
    for (text, expected) in cases {
        let project = try_load(&one(&format!("environment: {{V: '{text}'}}")), &defaults).unwrap();
        assert_eq!(container(&project).environment["V"], expected, "{text}");
    }
    let nested = format!("{}{}", "${A:-".repeat(100), "}".repeat(100));
    for text in ["${OPEN", "${A B}", "${}", "${Aé}", "${EMPTY:?}", &nested] {
        problems(&one(&format!("command: '{text}'")));
    }
}

#[test]
fn environment_overrides_the_files_in_their_order() {
    let files = [
        (
            "one",
            "# note\nA=1\nB=1 # note\nC=1\nexport D='$A\n#'\nE=\"$A\\t\\$A\"\r\nFROM_SHELL",
        ),
        ("two", "B=2$A\nC=2"),
    ];
    let keys = "env_file: [one, {path: two}, {path: three, required: false}], environment: {C: 3, \
        F: true, UNSET: }";
    let environment = container(&try_load(&one(keys), &files).unwrap()).environment;
    let expected = [
        ("A", "1"),
        ("B", "21"),
        ("C", "3"),
        ("D", "$A\n#"),
        ("E", "1\t$A"),
        ("F", "true"),
        ("FROM_SHELL", "shell"),
    ];
    assert_eq!(
        environment,
        expected
            .map(|(name, value)| (name.into(), value.into()))
            .into()
    );
}

#[test]
fn command_replaces_only_the_arguments_of_the_image() {
    let parts = |keys| {
        let container = container(&project(&one(keys)));
        (container.command.join("|"), container.arguments.join("|"))
    };
    assert_eq!(
        parts(r#"command: "a 'b c' #d""#),
        (String::new(), "a|b c|#d".into())
    );
    assert_eq!(
        parts("entrypoint: [sh, -c], command: [a b, 1]"),
        ("sh|-c".into(), "a b|1".into())
    );
    assert_eq!(
        parts("entrypoint: [], command: a"),
        ("a".into(), String::new())
    );
}

#[test]
fn a_service_without_restart_is_a_job() {
    let mode = |keys| workload(&project(&one(keys)), "a").mode;
    let job = |parallelism, restart, failures_max| {
        Mode::Job(Job {
            parallelism,
            restart,
            failures_max,
            ..Job::default()
        })
    };
    assert_eq!(mode("deploy: {replicas: 2}"), job(2, Restart::Never, 0));
    assert_eq!(
        mode("restart: 'on-failure:3'"),
        job(1, Restart::OnFailure, 3)
    );
    assert_eq!(mode("restart: unless-stopped"), Mode::Replicated);
    assert_eq!(
        mode("restart: no, deploy: {restart_policy: {condition: any}}"),
        Mode::Replicated
    );
    assert_eq!(mode("deploy: {mode: global}"), Mode::Daemon);
}

#[test]
fn a_health_check_never_restarts_a_container() {
    let keys =
        "healthcheck: {test: a || b, interval: 1m30s, retries: '${UNSET:-5}', start_period: 9s}";
    let container = container(&project(&one(keys)));
    let probe = container.readiness.unwrap();
    assert_eq!(
        probe.handler,
        Handler::Exec(["/bin/sh", "-c", "a || b"].map(String::from).into())
    );
    assert_eq!(
        (probe.period_s, probe.timeout_s, probe.failures),
        (90, 30, 5)
    );
    assert_eq!(
        container
            .startup
            .map(|probe| (probe.period_s, probe.failures)),
        Some((5, u32::MAX))
    );
    assert_eq!(container.liveness, None);
}

#[test]
fn dependencies_keep_their_conditions() {
    let file = |db: &str| {
        format!(
            "
x-base: &base {{image: box}}
services:
  My_DB: {{<<: *base, {db}}}
  tools: {{<<: *base, profiles: [debug]}}
  a:
    <<: *base
    depends_on: {{My_DB: {{condition: service_healthy}}, tools: {{condition: service_started, required: false}}}}"
        )
    };
    let dependencies =
        workload(&project(&file("healthcheck: {test: [CMD, ready]}")), "a").dependencies;
    let named: Vec<_> = dependencies
        .iter()
        .map(|one| (one.workload.as_str(), one.condition))
        .collect();
    assert_eq!(named, [("my-db--my-shop", Condition::Ready)]);
    assert!(problems(&file("restart: always")).contains("has no `healthcheck.test`"));
}

#[test]
fn each_name_is_a_service_and_the_first_has_the_ports() {
    let project = project(&one(
        "container_name: b, networks: {default: {aliases: [c]}},
        ports: ['8080:80', 90, '[::1]:70-71:60-61/udp', {target: 50, published: '${UNSET:-51}', mode: host}]",
    ));
    let ports = |name| {
        let Content::Service { ports, options, .. } = object(&project, Kind::Service, name) else {
            unreachable!()
        };
        assert!(options.includes_unready && !options.has_cluster_address);
        ports
            .iter()
            .map(|(Port { number, is_udp }, target)| (*number, *target, *is_udp))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        ports("a"),
        [
            (8080, 80, false),
            (90, 90, false),
            (70, 60, true),
            (71, 61, true),
            (51, 50, false)
        ]
    );
    assert!(ports("b").is_empty() && ports("c").is_empty());
    assert!(
        project
            .notes
            .iter()
            .any(|note| note.contains("address before a port"))
    );
    assert!(
        problems("services: {a_b: {image: box}, a-b: {image: box}}")
            .contains("also has the name a-b")
    );
}

#[test]
fn a_file_drops_only_the_old_names_of_its_own_services() {
    let old = project("services: {a: {image: box, container_name: alias}, b: {image: box}}");
    let new = project(&one(""));
    let dropped = old
        .objects
        .iter()
        .filter(|(key, content)| new.has_dropped(key, content));
    assert_eq!(
        dropped.map(|(key, _)| &*key.name).collect::<Vec<_>>(),
        ["alias--my-shop"]
    );
}

#[test]
fn volumes_become_claims_and_read_only_mounts_become_files() {
    let keys = "volumes: ['data:/data', 'old:/old:ro,nocopy', './site:/site:ro'], secrets: [key], \
        tmpfs: /run/a";
    let yaml = one(keys)
        + "\nvolumes: {data: , old: {external: true}}\nsecrets: {key: {environment: FROM_SHELL}}";
    let project = try_load(&yaml, &[("site/index", "hi")]).unwrap();
    let Container {
        volumes,
        files,
        directories,
        modes,
        ..
    } = container(&project);
    assert_eq!(modes["/site/index"], 0o444);
    assert_eq!(volumes["/data"].claim.as_deref(), Some("data--my-shop"));
    assert!(volumes["/data"].is_seeded && volumes["/run/a"].is_memory);
    assert!(volumes["/old"].is_read_only && !volumes["/old"].is_seeded);
    assert_eq!(
        project.external,
        [Key {
            kind: Kind::Claim,
            name: "old".into()
        }]
    );
    assert_eq!(
        (&*files["/site/index"], &*files["/run/secrets/key"]),
        ("aGk=", "c2hlbGw=")
    );
    assert!(directories.contains("/site"));
    for (key, content) in project.objects {
        let manifest = Manifest {
            content,
            kubernetes: None,
            reach: None,
        };
        assert!(
            owns("my-shop", &key, &manifest) && !owns("shop", &key, &manifest),
            "{key:?}"
        );
    }
}

#[test]
fn services_with_a_common_volume_share_their_constraints() {
    let file = |keys: &str| {
        format!(
            "
volumes: {{x: , y: }}
services:
  a: {{image: box, volumes: ['x:/x'], deploy: {{placement: {{constraints: [node.hostname==nas]}}}}}}
  b: {{image: box, volumes: ['x:/x', 'y:/y']}}
  c: {{image: box, volumes: ['y:/y'], {keys}}}
  d: {{image: box}}"
        )
    };
    let project = project(&file(""));
    assert_eq!(workload(&project, "c").selector["node"], "nas");
    assert!(workload(&project, "d").selector.is_empty());
    assert!(
        problems(&file(
            "deploy: {placement: {constraints: [node.hostname==pi]}}"
        ))
        .contains("shares a volume")
    );
}

#[test]
fn limits_are_not_reservations() {
    let keys =
        "cpus: 0.5, deploy: {resources: {limits: {memory: 1.5G}, reservations: {memory: 64mb}}}";
    let container = container(&project(&one(keys)));
    assert_eq!(
        (container.memory_bytes, container.memory_request_bytes),
        (3 << 29, Some(64 << 20))
    );
    assert_eq!(container.millicpus, 500);
}
