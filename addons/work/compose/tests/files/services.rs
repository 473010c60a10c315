//! The process of a service, its restarts, its updates and its dependencies.

use work_model::{Amount, Condition, Handler, Job, Mode, Pull, Restart, Strategy};

use crate::{assert_note, container, one, problems, project, workload};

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
fn a_process_gets_its_init_signal_and_ulimits() {
    let container = container(&project(&one(
        "init: true, stop_signal: SIGQUIT, ulimits: {memlock: -1, nofile: {soft: 10, hard: 20}}",
    )));
    assert!(container.has_init);
    assert_eq!(container.stop_signal, Some(3));
    assert_eq!(container.ulimits["memlock"], (u64::MAX, u64::MAX));
    assert_eq!(container.ulimits["nofile"], (10, 20));
}

#[test]
fn each_pull_policy_has_a_meaning() {
    let cases = [
        ("null", Pull::Missing),
        ("if_not_present", Pull::Missing),
        ("build", Pull::Missing),
        ("always", Pull::Always),
        ("never", Pull::Never),
        ("daily", Pull::Newer),
        ("every_12h", Pull::Newer),
    ];
    for (policy, expected) in cases {
        let project = project(&one(&format!("pull_policy: {policy}")));
        assert_eq!(container(&project).pull, expected, "{policy}");
    }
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
fn update_config_makes_an_update_roll() {
    let file = |config: &str| {
        one(&format!(
            "restart: always, deploy: {{update_config: {config}}}"
        ))
    };
    let updates = |config| {
        let workload = workload(&project(&file(config)), "a");
        (workload.strategy.unwrap(), workload.min_ready_s)
    };
    let rolling = |surge, unavailable| Strategy::Rolling { surge, unavailable };
    let none = Amount::Count(0);

    assert_eq!(updates("null"), (Strategy::Recreate, 0));
    assert_eq!(
        updates("{delay: 10s}"),
        (rolling(none, Amount::Count(1)), 10)
    );
    assert_eq!(
        updates("{parallelism: 0}"),
        (rolling(none, Amount::Percent(100)), 0)
    );
    assert_eq!(
        updates("{order: start-first, parallelism: 2, monitor: 1m}"),
        (rolling(Amount::Count(2), none), 60)
    );
    assert_note(&project(&file("{failure_action: rollback}")), "only pauses");
    assert_note(
        &project(&one(
            "restart: always, volumes: [/data], deploy: {update_config: {order: start-first}}",
        )),
        "stops first",
    );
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
}

#[test]
fn an_awaited_service_without_a_test_uses_that_of_its_image() {
    let file = |keys: &str| {
        format!(
            "
services:
  a: {{image: box, {keys}}}
  b: {{image: box, depends_on: {{a: {{condition: service_healthy}}}}}}"
        )
    };
    let has_image_probe = |yaml: &str| container(&project(yaml)).has_image_probe;
    assert!(has_image_probe(&file("")));
    assert!(has_image_probe(&one("healthcheck: {disable: false}")));
    assert!(!has_image_probe(&file("healthcheck: {test: x}")));
    assert!(!has_image_probe(&one("")));
    assert!(problems(&file("healthcheck: {disable: true}")).contains("never becomes healthy"));
}

#[test]
fn a_change_replaces_the_services_that_restart_with_it() {
    let revisions = |image: &str| {
        let project = project(&format!(
            "
services:
  a: {{image: box, depends_on: {{b: {{restart: true}}}}}}
  b: {{image: box, depends_on: {{db: {{restart: true}}}}}}
  c: {{image: box, depends_on: [db]}}
  db: {{image: {image}}}"
        ));
        ["a", "b", "c"].map(|name| workload(&project, name).revision())
    };
    let (old, new) = (revisions("old"), revisions("new"));
    assert_eq!(
        [0, 1, 2].map(|index| old[index] != new[index]),
        [true, true, false]
    );
}
