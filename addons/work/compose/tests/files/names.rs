//! The names, ports and networks of services.

use work_model::{Content, Kind, NO_INTERNET, Port, ServiceOptions};

use crate::{assert_note, container, names, object, one, problems, project, workload};

#[test]
fn each_name_is_a_service_and_the_first_has_the_ports() {
    let project = project(&one(
        "container_name: b, networks: {default: {aliases: [c]}},
        ports: ['8080:80', 90, '[::]:70-71:60-61/udp', {target: 50, published: '${UNSET:-51}', mode: host}]",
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
        problems("services: {a_b: {image: box}, a-b: {image: box}}")
            .contains("also has the name a-b")
    );
}

#[test]
fn a_service_whose_networks_are_all_internal_has_no_internet() {
    let is_closed = |keys, networks| {
        let project = project(&format!("{}\nnetworks: {{{networks}}}", one(keys)));
        workload(&project, "a")
            .template
            .annotations
            .contains_key(NO_INTERNET)
    };
    let (two, default) = (
        "back: {internal: true}, front: ",
        "default: {internal: true}",
    );

    assert!(is_closed("networks: [back]", two) && is_closed("", default));
    assert!(!is_closed("networks: [back, front]", two) && !is_closed("", two));
    assert!(!is_closed("network_mode: host", default));
}

#[test]
fn only_a_port_without_an_address_is_published() {
    let published = |keys: &str| {
        let project = project(&one(keys));
        let Content::Service { ports, options, .. } = object(&project, Kind::Service, "a") else {
            unreachable!()
        };
        let listed = ports.iter().map(|(port, _)| port.number.to_string());
        Vec::from_iter(listed.chain(options.ranges.iter().map(ToString::to_string)))
    };

    for closed in [
        "expose: [80, 81-82/udp]",
        "ports: ['127.0.0.1:80:80', '127.8.9.1:81:80/udp', '127.0.0.1::82']",
        "ports: ['[::1]:80:80', '::1:81:81', '[::ffff:127.0.0.1]:82:82', 'localhost:83:83']",
        "ports: ['127.0.0.1:80-81:80-81', '127.0.0.1:1000-9000:1000-9000/udp']",
        "ports: ['172.17.0.1:80:80', '192.168.1.5:30080:80']",
        "ports: [{target: 80, host_ip: 127.0.0.1}, {target: 81, published: 81, host_ip: '::1'}]",
    ] {
        assert_eq!(published(closed), [""; 0], "{closed}");
    }
    for open in [
        "80",
        "'0.0.0.0:80:81'",
        "'[::0]:80:81/udp'",
        "'127.0.0.1:80:80', '80:80'",
        "{target: 80, host_ip: '::'}",
    ] {
        assert_eq!(published(&format!("ports: [{open}]")), ["80"], "{open}");
    }
    assert_eq!(published("ports: [80, 1000-9000]"), ["80", "1000-9000"]);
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
