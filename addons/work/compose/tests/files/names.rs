//! The names, ports and networks of services.

use work_model::{Content, Kind, Port, ServiceOptions};

use crate::{assert_note, container, names, object, one, problems, project, workload};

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
        assert!(options.includes_unready && options.has_all_ports);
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
fn deploy_decides_what_a_name_resolves_to() {
    let options = |deploy: &str| -> ServiceOptions {
        let project = project(&one(&format!("restart: always, deploy: {{{deploy}}}")));
        let Content::Service { options, .. } = object(&project, Kind::Service, "a") else {
            unreachable!()
        };
        options.clone()
    };
    assert!(options("endpoint_mode: vip").has_all_ports);
    assert!(!options("endpoint_mode: dnsrr").has_all_ports);
    assert!(!options("update_config: {order: start-first}").includes_unready);
}

#[test]
fn a_service_in_the_network_of_its_machine_has_no_names() {
    let project = project(&one(
        "network_mode: host, container_name: b, ports: ['80:80']",
    ));
    assert!(container(&project).has_host_network);
    assert!(names(&project, Kind::Service).is_empty());
    assert_note(&project, "ports below 1024");
}

#[test]
fn extra_hosts_can_name_the_machine() {
    for hosts in [
        "['host:host-gateway', 'nas=[::1]']",
        "{host: host-gateway, nas: '::1'}",
    ] {
        let project = project(&one(&format!("extra_hosts: {hosts}")));
        let resolver = workload(&project, "a").template.resolver;
        assert_eq!(resolver.machine_names, ["host"]);
        assert_eq!(
            resolver.hosts,
            [("::1".parse().unwrap(), vec!["nas".into()])]
        );
    }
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
