//! This machine's offer: its lease, and the workloads that it can run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use sdk::control::error_text;
use tokio::time::{Instant, sleep, timeout_at};
use work_model::{Share, Workload};
use work_placement::limits::{LEASE_S, RENEWAL_S};
use work_placement::{Offer, Resources};
use work_runtime::Request;

use crate::agent::{Agent, update};
use crate::limits::{IDLE_LEASE_S, RETRY, SURVEY_INTERVAL};
use crate::records::{self, LEASE, Lease};

const PODMAN: &str = "/usr/bin/podman";

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Survey {
    /// The checks, by workload.
    pub(crate) checks: BTreeMap<String, Check>,
    pub(crate) latency_ms: u64,
    /// The pods that had persistent volumes at the last check.
    pub(crate) volumes: Vec<String>,
}

/// The runtime's verdict on one revision.
#[derive(Clone, PartialEq)]
pub(crate) struct Check {
    pub(crate) revision: u64,
    pub(crate) problem: Option<String>,
}

impl Agent {
    pub(crate) fn lease(&self) -> Lease {
        let settings = self.settings.borrow();
        let survey = self.survey.borrow();
        let unable = survey
            .checks
            .iter()
            .filter(|(_, check)| check.problem.is_some());
        let unable = unable.map(|(name, _)| name.clone()).collect();
        let mut lease = Lease {
            unable,
            ..self.lease_of(settings.offer.clone())
        };
        while !lease.unable.is_empty() && !records::fits(&lease) {
            lease.unable.pop_last();
        }
        lease
    }

    /// The lease of an offer, without the results of checks.
    pub(crate) fn lease_of(&self, offer: Option<work_model::Offer>) -> Lease {
        let is_needed_by_replicas = |share: &Share| !matches!(share, Share::LanPort { .. });
        let offer = offer.map(|offer| Offer {
            capacity: Resources {
                memory_bytes: offer.memory_bytes,
                millicpus: offer.millicpus,
            },
            labels: offer.labels,
            has_images: Path::new(PODMAN).exists(),
            has_etcd: work_consensus::is_installed(),
            disk: self.settings.borrow().disk,
            version: Workload::VERSION,
            shares: offer
                .shares
                .into_iter()
                .filter(is_needed_by_replicas)
                .collect(),
        });
        Lease {
            offer,
            unable: BTreeSet::new(),
            architecture: Some(architecture().into()),
        }
    }
}

/// The processor as Kubernetes names it.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        same => same,
    }
}

/// Renews the lease. This task waits only for the daemon.
pub(crate) async fn renew(agent: Rc<Agent>) {
    let mut network = agent.network.subscribe();
    let own = (LEASE.to_owned(), agent.node.id.clone());
    loop {
        let lease = agent.lease();
        let (ttl_s, renewal_s) = if lease.offer.is_some() {
            (LEASE_S, RENEWAL_S)
        } else {
            (IDLE_LEASE_S, IDLE_LEASE_S / 2)
        };
        let due = Instant::now() + Duration::from_secs(renewal_s.into());
        let request = api::PutRecordRequest {
            name: LEASE.into(),
            value: records::encode(&lease),
            ttl_s: Some(ttl_s),
        };
        let put = async { agent.node.client()?.records().put(request).await }.await;
        sleep(RETRY).await;
        if put.is_ok() {
            let is_current = |record: &api::Record| record.value == records::encode(&agent.lease());
            let is_outdated = |_: &_| !agent.records.borrow().get(&own).is_some_and(is_current);
            let _due = timeout_at(due, network.wait_for(is_outdated)).await;
        }
    }
}

/// Checks each new revision, and repeats failed checks from time to time.
pub(crate) async fn survey(agent: Rc<Agent>) {
    let mut network = agent.network.subscribe();
    let mut due = Instant::now();
    loop {
        drop(
            agent
                .settings
                .subscribe()
                .wait_for(|settings| settings.offer.is_some())
                .await,
        );
        let mut survey = agent.survey.borrow().clone();
        if Instant::now() >= due {
            due = Instant::now() + SURVEY_INTERVAL;
            survey.checks.retain(|_, check| check.problem.is_none());
            survey.latency_ms = latency_ms(&agent).await.unwrap_or(survey.latency_ms);
        }
        let programs = network.borrow_and_update().programs.clone();
        survey.checks.retain(|name, check| {
            programs
                .get(name)
                .is_some_and(|program| program.revision == check.revision)
        });
        for (name, program) in programs {
            if !survey.checks.contains_key(&name) {
                let mut containers = program.workload.template.containers.clone();
                crate::volumes::use_labels(&mut containers, |_| Ok(0)).unwrap_or_default();
                let result = agent.runner.call::<()>(Request::Check(containers)).await;
                let problem = result.as_ref().err().map(error_text);
                survey.checks.extend([(
                    name,
                    Check {
                        revision: program.revision,
                        problem,
                    },
                )]);
                survey.volumes = agent
                    .runner
                    .call(Request::Volumes)
                    .await
                    .unwrap_or(survey.volumes);
            }
        }
        if update(&agent.survey, survey) {
            agent.wake.notify_one();
        }
        let _due = timeout_at(due, network.changed()).await;
    }
}

/// The median round-trip time to the node's peers.
async fn latency_ms(agent: &Agent) -> Result<u64> {
    let status = agent
        .node
        .client()?
        .diagnosis()
        .status(api::StatusRequest::default())
        .await?
        .into_inner();
    let mut times: Vec<_> = status
        .peers
        .into_iter()
        .filter_map(|peer| Some(peer.path?.rtt_ms? as u64))
        .collect();
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or(0))
}
