//! The wires that a pod's annotation asks for.
//!
//! The host opens them with its own identity. So the workload's author needs the same grants, for
//! as long as they exist.

use std::future::pending;

use anyhow::Result;
use tokio::time::sleep;
use work_model::Labels;
use work_runtime::Action;
use work_runtime::wire::{self, ANNOTATION, Wire};

use crate::access::{OFFER, WIRE};
use crate::agent::Agent;
use crate::guest;
use crate::limits::WIRE_CHECK_INTERVAL;
use crate::pod::Pod;

pub(crate) fn check(annotations: &Labels) -> Result<()> {
    wire::parse(annotation(annotations))
        .map(drop)
        .map_err(|error| anyhow::anyhow!("{error:#}"))
}

/// The grants that the author needs, as action and name. With labels, a client can skip the hops of
/// a chain or take another client's name, if its machine may offer the service.
pub(crate) fn needed_grants<'a>(
    annotations: &'a Labels,
) -> impl Iterator<Item = (&'static str, &'a str)> {
    let grants = |wire: Wire<'a>| {
        let offer = (!wire.labels.is_empty()).then_some((OFFER, wire.service));
        [(WIRE, wire.service)].into_iter().chain(offer)
    };
    wire::parse(annotation(annotations))
        .into_iter()
        .flatten()
        .flat_map(grants)
}

/// Opens the wires, and restores them. Calls `attached` whenever all of them exist. Returns only
/// after a failure.
pub(crate) async fn keep(agent: &Agent, pod: &Pod, attached: impl Fn()) -> Result<()> {
    let annotations = &pod.context.annotations;
    if annotation(annotations).is_empty() {
        attached();
        return pending().await;
    }
    guest::attached(agent, &pod.name).await?;
    loop {
        let require =
            |(action, name)| agent.require_author(&pod.context.slot.workload, action, name);
        let permitted = needed_grants(annotations).try_for_each(require);
        let wanted = if permitted.is_ok() {
            annotation(annotations)
        } else {
            ""
        };
        agent
            .runner
            .act(&pod.name, Action::Wires(wanted.into()))
            .await?;
        permitted?;
        attached();
        sleep(WIRE_CHECK_INTERVAL).await;
    }
}

fn annotation(annotations: &Labels) -> &str {
    annotations.get(ANNOTATION).map_or("", String::as_str)
}
