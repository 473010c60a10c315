//! Compose files.

use std::fs;

use work_compose::{Project, Settings};

use crate::corpus::Seed;

const PROJECT: &str = r#"name: shop
x-base: &base {restart: always, stop_grace_period: 1m30s}
services:
  web:
    <<: *base
    image: nginx:${TAG:-1}
    command: sh -c 'echo "$$HOME"'
    ports: ["80:80", {target: 53, protocol: udp}]
    environment: [A=b, "C=${D:?unset}"]
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 2, resources: {limits: {cpus: "0.5", memory: 64M}}}
  db:
    image: postgres
    env_file: .env
    volumes: ["data:/var/lib/data", {type: tmpfs, target: /tmp}]
    healthcheck: {test: [CMD, "true"], interval: 5s}
volumes: {data: {}}
"#;

/// The bytes are a Compose file and, after a zero byte, its `.env`.
pub(crate) fn file(bytes: &[u8]) -> bool {
    let folder = tempfile::tempdir().expect("the folder for temporary files is writable");
    let contents = bytes.splitn(2, |byte| *byte == 0);
    for (name, content) in ["compose.yaml", ".env"].into_iter().zip(contents) {
        fs::write(folder.path().join(name), content).expect("the folder is ours");
    }

    let settings = Settings {
        name: None,
        variables: Default::default(),
        grace_s: 30,
        check: |_, _| Ok(()),
    };
    let Ok(project) = work_compose::load(&[folder.path().join("compose.yaml")], &settings) else {
        return false;
    };

    // The command sends the project to its agent in this form.
    let sent = serde_json::to_string(&project).expect("a project must encode");
    let received: Project = serde_json::from_str(&sent).expect("a project must decode");
    assert_eq!(received.objects, project.objects);
    true
}

pub(crate) fn seeds() -> Vec<Seed> {
    let with_variables = format!("{PROJECT}\0D='e f' # a comment\n");
    let unknown_key = "services: {a: {image: b, privileged: true}}";
    vec![
        ("compose", "project", with_variables.into()),
        ("compose", "refused-privileged", unknown_key.into()),
    ]
}
