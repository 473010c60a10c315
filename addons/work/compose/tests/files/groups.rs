//! The services that stay on one machine.

use work_compose::Project;
use work_model::Kind;

use crate::{names, problems, project, workload};

#[test]
fn the_volumes_of_a_project_stay_on_one_machine() {
    let project = project(
        "
volumes: {x: , foreign: {external: true}}
services:
  a: {image: box, volumes: ['x:/x'], deploy: {placement: {constraints: [node.hostname==nas]}}}
  b: {image: box, volumes: ['./y:/y']}
  c: {image: box}
  d: {image: box, volumes: ['foreign:/foreign']}",
    );
    assert_eq!(companions(&project, "a"), ["y--my-shop"]);
    assert_eq!(companions(&project, "b"), ["x--my-shop"]);
    assert_eq!(workload(&project, "b").selector["node"], "nas");
    for free in ["c", "d"] {
        assert!(companions(&project, free).is_empty(), "{free}");
        assert!(workload(&project, free).selector.is_empty(), "{free}");
    }
}

#[test]
fn a_service_stays_with_the_machine_folder_that_it_writes_to() {
    let project = project(
        "
services:
  a: {image: box, volumes: ['/srv/media:/media']}
  b: {image: box, volumes: ['/srv/media/films:/films:ro']}
  c: {image: box, volumes: ['/usr/share/fonts:/fonts:ro']}",
    );
    let marker = ["machine-folders--my-shop"];
    assert_eq!(names(&project, Kind::Claim), marker);
    assert_eq!(companions(&project, "a"), marker);
    assert_eq!(companions(&project, "b"), marker);
    assert!(companions(&project, "c").is_empty());
}

#[test]
fn conflicting_constraints_spread_the_data() {
    let project = project(
        "
x-nas: &nas {placement: {constraints: [node.hostname==nas]}}
x-pi: &pi {placement: {constraints: [node.hostname==pi]}}
services:
  a: {image: box, volumes: ['./x:/x', '/srv:/srv'], deploy: *nas}
  b: {image: box, volumes: ['./y:/y', '/srv:/srv'], deploy: *pi}",
    );
    assert_eq!(companions(&project, "a"), ["machine-folders-a--my-shop"]);
    assert_eq!(companions(&project, "b"), ["machine-folders-b--my-shop"]);
    assert_eq!(workload(&project, "b").selector["node"], "pi");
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

fn companions(project: &Project, service: &str) -> Vec<String> {
    Vec::from_iter(workload(project, service).companions)
}
