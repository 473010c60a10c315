//! Gives the replicas of this machine the access to the internet that its offer states. The daemon
//! enforces it.

use std::rc::Rc;

use anyhow::{Result, ensure};
use api::{AttachWireRequest, InternetAccess};
use tokio::time::sleep;
use work_model::Internet;

use crate::agent::Agent;
use crate::guest::pod_of;
use crate::limits::{RETRY, SURVEY_INTERVAL};

/// The value of [`AttachWireRequest::internet`] for the replicas of this machine.
pub(crate) fn access(agent: &Agent) -> i32 {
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
    let internet = access(agent);
    let mut outdated = agent.mirror.borrow().vwires.clone();
    outdated.retain(|id, vwire| {
        pod_of(id).is_some() && !vwire.interface.is_empty() && vwire.internet != internet
    });
    for (id, vwire) in outdated {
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
