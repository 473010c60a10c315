//! Gives the replicas of this machine the access to the internet that its offer states. The daemon
//! enforces it.

use std::rc::Rc;

use anyhow::{Result, ensure};
use api::{AttachWireRequest, InternetAccess};
use tokio::time::sleep;
use work_model::{Internet, NO_INTERNET};

use crate::agent::Agent;
use crate::guest::pod_of;
use crate::limits::{RETRY, SURVEY_INTERVAL};
use crate::pod::Pod;

/// The value of [`AttachWireRequest::internet`] for a replica of this machine.
pub(crate) fn access(agent: &Agent, pod: &Pod) -> i32 {
    if pod.context.annotations.contains_key(NO_INTERNET) {
        return InternetAccess::Denied.into();
    }
    let access = match agent
        .settings
        .borrow()
        .offer
        .as_ref()
        .map(|offer| offer.internet)
    {
        Some(Internet::Direct) => InternetAccess::Direct,
        Some(Internet::ThroughExit) => InternetAccess::Unspecified,
        Some(Internet::Denied) | None => InternetAccess::Denied,
    };
    access.into()
}

/// Applies a changed offer to the replicas that already run.
pub(crate) async fn follow_offer(agent: Rc<Agent>) {
    let mut mirror = agent.mirror.subscribe();
    let mut settings = agent.settings.subscribe();
    loop {
        let pause = match apply(&agent).await {
            Ok(()) => None,
            Err(error) if error.is::<tonic::Status>() => Some(RETRY),
            Err(error) => {
                tracing::warn!(
                    "cannot apply the offer to the replicas' internet access: {error:#}"
                );
                Some(SURVEY_INTERVAL)
            }
        };
        match pause {
            Some(pause) => sleep(pause).await,
            None => tokio::select! {
                _ = mirror.changed() => {}
                _ = settings.changed() => {}
            },
        }
    }
}

async fn apply(agent: &Agent) -> Result<()> {
    let vwires = agent.mirror.borrow().vwires.clone();
    for (id, vwire) in vwires {
        let pod = pod_of(&id).and_then(|pod| agent.pods.borrow().get(pod).cloned());
        // A wire without a replica is being closed.
        let internet = pod.map_or(vwire.internet, |pod| access(agent, &pod));
        if vwire.interface.is_empty() || vwire.internet == internet {
            continue;
        }

        let request = AttachWireRequest {
            id,
            descriptor: None,
            context: vwire.context,
            internet,
        };
        let applied = agent
            .node
            .client()?
            .wires()
            .attach(request)
            .await?
            .into_inner();
        ensure!(
            applied.internet == internet,
            "the node is too old: upgrade the package hopmesh, and restart it"
        );
    }
    Ok(())
}
