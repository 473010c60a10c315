//! The validation that stands between a deployer and root.

use serde_json::{Value, json};
use work_runtime::check;
use work_runtime::limits::MOUNTS_MAX;

/// Whether a container is accepted with an image, and as a program of the machine.
fn verdicts(fields: &Value) -> [bool; 2] {
    [json!("box"), Value::Null].map(|image| {
        let mut container = fields.clone();
        container["name"] = "main".into();
        container["image"] = image;
        check::containers(&[serde_json::from_value(container).expect("the fields exist")]).is_ok()
    })
}

fn volume() -> Value {
    json!({"name": "data", "is_persistent": false})
}

#[test]
fn hostile_containers_are_refused() {
    let paths = [
        "",
        "/",
        "//",
        "x",
        "/a/../x",
        "/a/./x",
        "/a//x",
        "/a\nUser=root",
        "/proc/x",
        "/dev",
        "/dev/shm",
    ];
    let mut cases = paths.map(|path| json!({"files": {path: ""}})).to_vec();
    for path in ["", "/etc", "..", "a/../..", "a\0"] {
        cases.push(
            json!({"volumes": {"/a": {"name": "a", "is_persistent": true, "sub_path": path}}}),
        );
    }
    let http = |path, value| json!({"http": {"port": 1, "path": path, "headers": [["A", value]], "is_tls": false}});
    cases.extend([
        json!({"volumes": {"/a": {"name": "a", "is_persistent": true, "claim": "../x"}}}),
        json!({"volumes": {"/a": volume(), "/a/": volume()}}),
        json!({"files": {"/a": ""}, "volumes": {"/a/b": volume()}}),
        json!({"directories": ["/sys/fs"]}),
        json!({"modes": {"/a": 0o4755}}),
        json!({"environment": {"A*": ""}}),
        json!({"environment": {"A=B": ""}}),
        json!({"security": {"user": 65536}}),
        json!({"security": {"volume_group": 0x9000_0000_u32}}),
        json!({"security": {"added": ["SYS_ADMIN"]}}),
        json!({"security": {"added": ["ALL"]}}),
        json!({"role": "init"}),
        json!({"pre_stop": http("/\r\nA: b", "")}),
        json!({"pre_stop": http("/", "\r\nA: b")}),
        json!({"liveness": {"handler": {"tcp": 1}, "delay_s": 0, "period_s": 0, "timeout_s": 1, "successes": 1, "failures": 1}}),
    ]);
    for case in cases {
        assert_eq!(verdicts(&case), [false, false], "{case}");
    }
}

#[test]
fn only_images_may_have_users_terminals_and_mounts_in_volumes() {
    for case in [
        json!({"files": {"/srv/data/a": ""}, "volumes": {"/srv/data": volume()}}),
        json!({"volumes": {"/srv": volume(), "/srv/data": volume()}}),
        json!({"volumes": {"/dev/shm": volume()}}),
        json!({"files": {"/usr/share/a": ""}}),
        json!({"files": {"/a b/c:%h": ""}}),
        json!({"security": {"user": 1000}}),
        json!({"security": {"added": ["CHOWN"]}}),
        json!({"input": "once"}),
    ] {
        assert_eq!(verdicts(&case), [true, false], "{case}");
    }
}

#[test]
fn a_pod_cannot_fill_the_mount_table_of_its_machine() {
    for (field, value) in [("is_memory", json!(true)), ("sub_path", json!("a"))] {
        let volume = |name| json!({"name": name, "is_persistent": false, field: value});
        let volumes = |count| {
            (0..count)
                .map(|n| (format!("/{n}"), volume(n.to_string())))
                .collect::<Value>()
        };
        assert_eq!(
            verdicts(&json!({"volumes": volumes(MOUNTS_MAX)})),
            [true, true]
        );
        assert_eq!(
            verdicts(&json!({"volumes": volumes(MOUNTS_MAX + 1)})),
            [false, false]
        );
    }
}

#[test]
fn ordinary_containers_are_accepted() {
    for case in [
        json!({"volumes": {"/tmp": volume(), "/var/run/": volume()}}),
        json!({"directories": ["/etc/app"], "files": {"/etc/app/a": ""}, "volumes": {"/etc/app/b": volume()}}),
        json!({"environment": {"Logging:Level": "", "a.b[0]": ""}}),
        json!({"security": {"refuses_root": true, "dropped": ["ALL"], "added": ["NET_BIND_SERVICE"]}}),
    ] {
        assert_eq!(verdicts(&case), [true, true], "{case}");
    }
}

#[test]
fn an_image_names_no_file_and_no_option() {
    for image in [
        "",
        "docker-archive:/root/x",
        "oci:a/../../x",
        "a&tlsVerify=false",
        "-a",
        "a?b",
        "a%2f",
    ] {
        check::image(image).unwrap_err();
    }
    check::image("nas:5000/team/app:1.2@sha256:00").unwrap();
}
