//! Variables, and projects of several files.

use work_compose::name_of;
use work_model::{Kind, Labels};

use crate::{Shop, container, container_of, names, one, problems, try_load, workload};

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
fn an_override_file_merges_mappings_and_replaces_commands_and_mounts() {
    let base = "
services:
  a:
    image: box
    command: [one, two]
    environment: [KEPT=1, CHANGED=1, GONE=1]
    volumes: ['/srv/old:/data', '/srv/kept:/kept']
    cap_drop: [KILL]
    dns_search: [old.example]
    privileged: true";
    let other = "
services:
  a:
    command: [three]
    environment: {CHANGED: 2, GONE: !reset null}
    volumes: ['/srv/new:/data']
    cap_drop: [CHOWN]
    dns_search: !override [new.example]
    privileged: !reset null
  b: {image: box}";
    let project = try_load(base, &[("compose.override.yaml", other)]).unwrap();

    let container = container(&project);
    assert_eq!(container.arguments, ["three"]);
    assert_eq!(assignments(&container.environment), ["CHANGED=2", "KEPT=1"]);
    assert_eq!(container.folders["/data"].path, "/srv/new");
    assert_eq!(container.folders["/kept"].path, "/srv/kept");
    assert_eq!(container.security.dropped.len(), 2);
    assert_eq!(
        workload(&project, "a").template.resolver.searches,
        ["new.example"]
    );
    assert_eq!(names(&project, Kind::Workload).len(), 2);
}

#[test]
fn an_extended_service_keeps_the_paths_of_its_own_file() {
    let common = "
services:
  root: {image: box, environment: {A: root, B: root}}
  base: {extends: root, env_file: values, volumes: ['./text:/text:ro']}";
    let files = [
        ("lib/common.yaml", common),
        ("lib/values", "C=file"),
        ("lib/text", "hi"),
    ];
    let yaml =
        "services: {a: {extends: {file: lib/common.yaml, service: base}, environment: [B=a]}}";
    let project = try_load(yaml, &files).unwrap();

    let container = container(&project);
    assert_eq!(
        assignments(&container.environment),
        ["A=root", "B=a", "C=file"]
    );
    assert_eq!(container.files["/text"], "aGk=");
    assert_eq!(names(&project, Kind::Workload), ["a--my-shop"]);
}

#[test]
fn an_included_file_has_its_own_folder_and_variables() {
    let included = "services: {db: {image: 'db:$TAG-$FROM_SHELL', volumes: ['./data:/data']}}";
    let files = [
        ("db/compose.yaml", included),
        ("db/.env", "TAG=1\nFROM_SHELL=ignored"),
        ("db/data/table", "row"),
    ];
    let shop = Shop::new(&files);
    let yaml = one("depends_on: [db], command: x$TAG") + "\ninclude: [db/compose.yaml]";
    let project = shop.load(&yaml).unwrap();

    assert_eq!(container_of(&project, "db").image.unwrap(), "db:1-shell");
    assert_eq!(container(&project).arguments, ["x"]);
    assert_eq!(project.seeds[0].path, shop.path.join("db/data"));
}

#[test]
fn cycles_of_files_and_services_are_refused() {
    assert!(problems("include: [compose.yaml]").contains("include itself"));
    assert!(problems("services: {a: {extends: b}, b: {extends: a}}").contains("extends itself"));
}

#[test]
fn a_file_with_problems_still_has_a_name() {
    let shop = Shop::new(&[
        ("compose.yaml", "name: Other_$END\ntypo: 1"),
        (".env", "END=x"),
    ]);
    let files = [shop.path.join("compose.yaml")];
    assert_eq!(name_of(&files, &Labels::new()).unwrap(), "other-x");

    let shell = [("COMPOSE_PROJECT_NAME".into(), "chosen".into())].into();
    assert_eq!(name_of(&files, &shell).unwrap(), "chosen");
}

fn assignments(variables: &Labels) -> Vec<String> {
    let assignment = |(name, value)| format!("{name}={value}");
    variables.iter().map(assignment).collect()
}
