//! No command replaces or deletes what it does not name.

use std::path::{Path, PathBuf};

use super::*;

/// Every command that changes a project.
const COMMANDS: [&str; 4] = ["up", "pull", "down", "down --volumes"];
const RULES: [Rule<'_>; 2] = [("a", "deploy:* subscribe:#"), ("b", "deploy:*")];

#[test]
fn a_project_changes_only_with_its_own_file() {
    let [a, b] = pair(&RULES);
    let _agents = agents([&a, &b]);
    let wiki = write_project(&a, "wiki", "box:1");
    let photos = write_project(&a, "photos", "box:1");
    let assert_protected = |owner: &Path, others: [(&Machine, &Path); 2]| {
        let folder = owner.parent().expect("it is in a folder").display();
        for (machine, file) in others {
            assert_powerless(machine, file, &format!("belongs to {folder}"));
        }
    };

    succeed(&a, "up", &wiki);
    assert_protected(&wiki, [(&a, &photos), (&b, &wiki)]);
    let [renamed, other] = ["docker-compose.yml", "photos.yaml"].map(|it| wiki.with_file_name(it));
    fs::copy(&wiki, &renamed).expect("the folder is ours");
    fs::copy(&photos, &other).expect("the folder is ours");
    succeed(&a, "up", &renamed);
    assert_powerless(&a, &other, "belongs to");

    // Edits keep the location, and so do the volumes that outlast the services.
    b.json(&words("work scale app--docker 2"));
    let claim = "api/v1/namespaces/docker/persistentvolumeclaims/data";
    let mut labelled: Value = get(&b, claim);
    labelled["metadata"]["labels"] = json!({"backed-up": "yes"});
    let _ = send(&b, "PUT", claim, &labelled).ok();
    assert_protected(&wiki, [(&a, &photos), (&b, &wiki)]);
    succeed(&a, "down", &wiki);
    assert_protected(&wiki, [(&a, &photos), (&b, &wiki)]);

    let volume = get(&a, claim)["metadata"]["uid"].take();
    succeed(&a, "up", &wiki);
    succeed(&b, "up --take-over", &photos);
    assert_protected(&photos, [(&a, &wiki), (&a, &photos)]);
    succeed(&b, "up", &photos);
    assert_eq!(get(&b, claim)["metadata"]["uid"], volume);

    succeed(&a, "up --project-name wiki", &wiki);
    succeed(&b, "down --volumes", &photos);
    succeed(&a, "up", &wiki);
    await_names(&b, "workloads", &["app--docker", "app--wiki"]);
}

#[test]
fn a_project_without_a_location_recognises_only_its_own_file() {
    let [a, b] = pair(&RULES);
    let mut own = agent(&a);
    let wiki = write_project(&a, "wiki", "box:1");
    let photos = write_project(&a, "photos", "box:1");
    await_output(&a, &format!("work up {}", wiki.display()), "app--docker");
    forget_locations(&mut own, &a);
    let _other = agent(&b);
    await_output(&b, "work list", "app--docker");
    for machine in [&a, &b] {
        await_names(machine, "machines", &["a", "b"]);
    }
    await_manifest(&b, r#""service":"#);
    await_manifest(&b, r#""empty""#);

    assert_powerless(&a, &photos, "may not come from this file");
    assert_powerless(&b, &wiki, "may not come from this file");

    write_project(&a, "wiki", "box:2");
    succeed(&a, "up", &wiki);
    assert_powerless(&a, &photos, "belongs to");
}

#[test]
fn a_repeated_definition_drops_no_volume_and_no_other_workload() {
    let [a, _] = pair(&RULES);
    let _agent = agent(&a);
    submit(&a, "run db --volume /srv/a --volume /srv/b -- /bin/true");
    submit(&a, "on door/open -- /bin/true");
    succeed(&a, "up", &write_project(&a, "wiki", "box:1"));
    let file = a.folder().join("db.toml");
    fs::write(&file, "volumes = ['/srv/a']").expect("the folder is ours");

    for (line, reason) in [
        ("run db", "--volume /srv/a and --volume /srv/b"),
        ("run db --volume /srv/a --volume /srv/c", "--volume /srv/b"),
        (&format!("run db {}", file.display()), "--volume /srv/b"),
        ("on jobs --name db", "--volume /srv/a"),
        ("run app--docker --volume /data", "data--docker"),
        ("on door-open", "--name"),
    ] {
        assert_changes_nothing(&a, &format!("{line} -- /bin/false"), reason);
    }

    for line in [
        "run db --volume /srv/b/ --volume /srv/a --volume /srv/c -- /bin/false",
        "on door/open -- /bin/false",
        "stop db",
        "run db -- /bin/true",
    ] {
        a.json(&words(&format!("work {line}")));
    }
}

#[test]
fn a_repeated_definition_keeps_the_number_of_replicas_unless_it_states_one() {
    let [a, _] = pair(&RULES);
    let _agent = agent(&a);
    let file = a.folder().join("web.toml");
    fs::write(&file, "replicas = 4").expect("the folder is ours");

    for (line, replicas) in [
        ("run web -- /bin/true", 1),
        ("scale web 3", 3),
        ("run web -- /bin/false", 3),
        (&format!("run web {} -- /bin/true", file.display()), 4),
        ("on jobs --name web -- /bin/true", 4),
        ("run web --replicas 1 -- /bin/true", 1),
    ] {
        a.json(&words(&format!("work {line}")));
        let web = get(&a, "apis/apps/v1/namespaces/default/deployments/web");
        assert_eq!(web["spec"]["replicas"], replicas, "{line}");
    }
}

/// Writes `APPLICATION/docker/compose.yaml`. All machines see it.
fn write_project(machine: &Machine, application: &str, image: &str) -> PathBuf {
    let folder = machine.folder().join(application).join("docker");
    let text = format!(
        "services: {{app: {{image: '{image}', pull_policy: never, command: {application}, \
         restart: always, volumes: ['data:/data']}}}}\nvolumes: {{data: }}"
    );
    fs::create_dir_all(&folder).expect("the folder is ours");
    fs::write(folder.join("compose.yaml"), text).expect("the folder is ours");
    folder.join("compose.yaml")
}

fn succeed(machine: &Machine, command: &str, file: &Path) {
    machine.json(&words(&format!("work {command} {}", file.display())));
}

fn assert_powerless(machine: &Machine, file: &Path, reason: &str) {
    for command in COMMANDS {
        assert_changes_nothing(machine, &format!("{command} {}", file.display()), reason);
    }
}

fn assert_changes_nothing(machine: &Machine, line: &str, reason: &str) {
    let versions = || {
        let rows = heads(machine).as_array().cloned().unwrap_or_default();
        Vec::from_iter(rows.iter().map(|row| row[1].clone()))
    };
    let before = versions();

    let done = machine.hopmesh(&words(&format!("work {line}")));

    assert!(
        done.code == Some(1) && done.stderr.contains(reason),
        "`{line}` on {} must fail with {reason:?}: {}{}",
        machine.name(),
        done.stdout,
        done.stderr
    );
    assert_eq!(versions(), before, "{line}");
}

fn get(machine: &Machine, path: &str) -> Value {
    let reply = send(machine, "GET", path, &json!({})).ok();
    reply.parse().expect("the reply must be JSON")
}

/// Turns the stored objects into those of version 0.3.
fn forget_locations(agent: &mut AddOn<'_>, machine: &Machine) {
    for row in heads(machine).as_array().into_iter().flatten() {
        let digest = row[1]["digest"].as_str().expect("the object exists");
        let file = machine.state_dir().join("work/manifests").join(digest);
        let text = fs::read_to_string(file).expect("the agent has stored it");
        let (rest, _) = text.split_once(r#","origin":"#).expect("it has an origin");
        let is_it = |other: &Value| other[0] == row[0];
        forge_row(agent, machine, is_it, &format!("{rest}}}"), |_| {});
    }
}
