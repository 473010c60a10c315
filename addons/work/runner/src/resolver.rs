//! A pod's `/etc/resolv.conf` and `/etc/hosts`, as Kubernetes writes them.

use std::net::{IpAddr, Ipv4Addr};

use work_model::{CLUSTER_DOMAIN, Pod};

const DEFAULT_NAMESPACE: &str = "default";

/// The paths and contents of both files. `addresses` are the pod's own.
pub(crate) fn files(pod: &Pod, addresses: &[IpAddr]) -> [(&'static str, String); 2] {
    let namespace = if pod.namespace.is_empty() {
        DEFAULT_NAMESPACE
    } else {
        &pod.namespace
    };
    let services = format!("{namespace}.svc.{CLUSTER_DOMAIN}");
    let hosts = hosts(pod, &services, addresses);
    let mut searches = vec![
        services,
        format!("svc.{CLUSTER_DOMAIN}"),
        CLUSTER_DOMAIN.into(),
    ];
    // The mesh has the short names of the default namespace. Pods of other namespaces must not fall
    // back to them.
    searches.extend((namespace == DEFAULT_NAMESPACE).then(|| pod.domain.clone()));
    searches.extend(pod.resolver.searches.iter().cloned());
    let mut options = pod.resolver.options.clone();
    // musl uses the first value of an option, and glibc the last.
    if !options.iter().any(|option| option.starts_with("ndots:")) {
        options.push("ndots:5".into());
    }
    let servers: String = pod
        .dns
        .iter()
        .map(|server| format!("nameserver {server}\n"))
        .collect();
    let settings = format!(
        "{servers}search {}\noptions {}\n",
        searches.join(" "),
        options.join(" ")
    );
    [("/etc/resolv.conf", settings), ("/etc/hosts", hosts)]
}

fn hosts(pod: &Pod, services: &str, addresses: &[IpAddr]) -> String {
    let hostname = if pod.hostname.is_empty() {
        &pod.name
    } else {
        &pod.hostname
    };
    let full = pod
        .subdomain
        .iter()
        .map(|subdomain| format!("{hostname}.{subdomain}.{services}"));
    // Services have only IPv4 addresses, and a server that binds its own name must listen there.
    let address = addresses
        .iter()
        .copied()
        .find(IpAddr::is_ipv4)
        .unwrap_or(Ipv4Addr::LOCALHOST.into());
    let own = (address, full.chain([hostname.clone()]).collect());
    let lines = [&own].into_iter().chain(&pod.resolver.hosts);
    let lines: String = lines
        .map(|(address, names)| format!("{address} {}\n", names.join(" ")))
        .collect();
    format!("127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n{lines}")
}

#[cfg(test)]
mod tests {
    use work_model::Resolver;

    use super::*;

    fn pod(namespace: &str) -> Pod {
        Pod {
            name: "db-0".into(),
            namespace: namespace.into(),
            domain: "home.internal".into(),
            ..Pod::default()
        }
    }

    #[test]
    fn only_the_default_namespace_searches_the_mesh() {
        let settings = |namespace| files(&pod(namespace), &[])[0].1.clone();
        let cluster = "svc.cluster.local svc.cluster.local cluster.local";
        assert_eq!(
            settings("default"),
            format!("search default.{cluster} home.internal\noptions ndots:5\n")
        );
        assert_eq!(
            settings("lab"),
            format!("search lab.{cluster}\noptions ndots:5\n")
        );
    }

    #[test]
    fn a_pod_has_its_full_name_and_its_own_settings() {
        let resolver = Resolver {
            searches: vec!["corp.example".into()],
            options: vec!["ndots:2".into()],
            hosts: vec![("192.0.2.1".parse().unwrap(), vec!["a".into(), "b".into()])],
            ..Resolver::default()
        };
        let pod = Pod {
            hostname: "one".into(),
            subdomain: Some("peers".into()),
            resolver,
            ..pod("lab")
        };
        let [(_, settings), (_, hosts)] = files(&pod, &["10.7.0.9".parse().unwrap()]);
        assert!(
            settings.ends_with(" cluster.local corp.example\noptions ndots:2\n"),
            "{settings}"
        );
        assert!(
            hosts.ends_with("\n10.7.0.9 one.peers.lab.svc.cluster.local one\n192.0.2.1 a b\n"),
            "{hosts}"
        );
    }
}
