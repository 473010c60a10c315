//! The workload that runs the members of an etcd.

use std::collections::BTreeSet;

use work_model::{Container, Error, NodeId, Port, Template, Volume, Workload};
use work_placement::{Head, Resources, Spec, View};

use crate::limits::MEMBER_MEMORY_BYTES;

pub(crate) const SUFFIX: &str = "-etcd";
pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;
/// The persistent volume of a member.
pub(crate) const DATA: &str = "/srv/etcd";
/// A volume that ends with the pod, but outlives its process.
const RUN: &str = "/srv/run";
const PROGRAM: &str = "/usr/bin/etcd";

const SETTINGS: [(&str, &str); 13] = [
    ("DATA", DATA),
    ("RUN", RUN),
    ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
    ("ETCD_LISTEN_PEER_URLS", "http://0.0.0.0:2380"),
    // Homes are further apart than racks, and their disks are slower.
    ("ETCD_HEARTBEAT_INTERVAL", "200"),
    ("ETCD_ELECTION_TIMEOUT", "2000"),
    // A member that returns from a partition must not depose the leader.
    ("ETCD_PRE_VOTE", "true"),
    // These keep a member within its memory limit without maintenance.
    ("ETCD_AUTO_COMPACTION_RETENTION", "1h"),
    ("ETCD_SNAPSHOT_COUNT", "5000"),
    ("ETCD_QUOTA_BACKEND_BYTES", "134217728"),
    ("ETCD_LOGGER", "zap"),
    ("ETCD_LOG_LEVEL", "warn"),
    // etcd 3.4 refuses to start on arm64 without this setting.
    ("ETCD_UNSUPPORTED_ARCH", "arm64"),
];

/// The name and definition of the workload that runs the etcd of `workload`, if it has one. It
/// inherits the selector.
pub fn members(name: &str, workload: &Workload) -> Option<(String, Workload)> {
    if workload.etcd_members == 0 {
        return None;
    }
    let volume = |path: &str, name: &str, is_persistent| {
        (
            path.to_owned(),
            Volume {
                name: name.to_owned(),
                is_persistent,
                ..Volume::default()
            },
        )
    };
    let container = Container {
        name: "etcd".to_owned(),
        command: ["/bin/sh", "-ec", include_str!("member.sh"), PROGRAM]
            .map(String::from)
            .into(),
        environment: SETTINGS
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        volumes: [volume(DATA, "data", true), volume(RUN, "run", false)].into(),
        memory_bytes: MEMBER_MEMORY_BYTES,
        ..Container::default()
    };
    let ports = vec![Port {
        number: CLIENT_PORT,
        is_udp: false,
    }];
    let health = "http:/health".to_owned();
    let template = Template {
        containers: vec![container],
        ports,
        health,
        ..Template::default()
    };
    // Members need separate machines, so they cannot follow a workload to a single one.
    let mut selector = workload.selector.clone();
    selector.remove("node");
    let members = Workload {
        replicas: workload.etcd_members,
        template,
        selector,
        grace_s: workload.grace_s,
        ..Workload::default()
    };
    Some((format!("{name}{SUFFIX}"), members))
}

/// Records the founders of a new workload's etcd in its head. Every version of a workload passes
/// through here before it is published.
pub fn found(
    head: &mut Head,
    workload: &Workload,
    forbidden: BTreeSet<NodeId>,
    view: &View,
) -> Result<(), Error> {
    if head.founders.len() == workload.etcd_members as usize {
        return Ok(());
    }
    // Two machines could add different founders to an existing workload at once.
    let is_new =
        head.founders.is_empty() && view.workloads.values().all(|spec| spec.uid != head.uid);
    let Some((
        _,
        Workload {
            replicas, selector, ..
        },
    )) = members("", workload).filter(|_| is_new)
    else {
        return Err(Error::Invalid(
            "the size of a workload's etcd cannot change; stop the workload and run it again"
                .to_owned(),
        ));
    };
    let needs = Resources {
        memory_bytes: MEMBER_MEMORY_BYTES,
        millicpus: 0,
    };
    let spec = Spec {
        uid: head.uid,
        replicas,
        selector,
        forbidden,
        needs,
        ..Spec::default()
    };
    head.founders = work_placement::founders(view, &spec).map_err(|unable| {
        let able = view.machines.len() - unable.len();
        let reasons: String = unable
            .iter()
            .map(|(name, obstacle)| format!("\n  {name} {obstacle}"))
            .collect();
        Error::Unavailable(format!(
            "its etcd needs {replicas} machines with an offer and the \
            package etcd-server, but found {able}{reasons}"
        ))
    })?;
    Ok(())
}

/// The workload whose head and grants apply: `db` for both `db` and `db-etcd`.
pub fn owner(name: &str) -> &str {
    name.strip_suffix(SUFFIX).unwrap_or(name)
}

/// Whether this machine can run members.
pub fn is_installed() -> bool {
    std::path::Path::new(PROGRAM).exists()
}
