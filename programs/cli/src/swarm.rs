//! `services watch --rtt`: follows all instances of a service, and measures the round-trip time to
//! their nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{ChangeKind, Client, Instance, WatchReply};
use cmdline::{Context, Failure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status, Streaming};

use super::client::Daemon;
use super::service::change_line;
use super::text;

/// Maximum number of nodes to measure. Each ping needs a session, and a large swarm must not become
/// a full mesh.
const MEASURED_MAX: usize = 64;
/// Minimum time between two pings. With the timeout, this uses at most half of the daemon's
/// simultaneous pings.
const PING_SPACING: Duration = Duration::from_millis(100);
/// Timeout for a response, in milliseconds. It allows for a handshake and one lost packet.
const PING_TIMEOUT_MS: u32 = 3000;
/// Time between two pings to one node. All measured nodes fit into it.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// A round-trip time is printed again if it has changed by this fraction, and by [`JITTER_MS`].
const JITTER_FRACTION: f64 = 0.25;
/// Changes below this number of milliseconds are noise.
const JITTER_MS: f64 = 2.0;

/// The nodes that have instances, by ID. The daemon's registry limits their number.
#[derive(Debug, Default)]
struct Members {
    service: String,
    own_id: String,
    nodes: BTreeMap<String, Member>,
    /// The time of the next ping to each measured node.
    due: BTreeMap<String, Instant>,
}

#[derive(Debug, Default)]
struct Member {
    by_version: BTreeMap<Option<String>, Instance>,
    /// The value that was printed last.
    rtt_ms: Option<f64>,
}

/// Prints the instances of the service `name`, then each change, until the daemon stops.
pub(super) fn run(name: String, context: &mut Context<'_>) -> Result<(), Failure> {
    let daemon = Daemon::reach(context)?;
    let request = api::WatchRequest {
        name: Some(name.clone()),
    };
    let changes = daemon.call(async |client| client.services().watch(request).await)?;
    let own_id = daemon.status()?.node.unwrap_or_default().id;
    let members = Members {
        service: name,
        own_id,
        ..Members::default()
    };
    daemon
        .runtime
        .block_on(follow(members, changes, &daemon.client, context))
}

async fn follow(
    mut members: Members,
    mut changes: Streaming<WatchReply>,
    client: &Client,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let mut pings = JoinSet::new();
    let mut earliest = Instant::now();
    let ended = || Failure::Failed("the daemon ended the stream: run the command again".to_owned());
    loop {
        let lines = tokio::select! {
            change = changes.message() => Vec::from_iter(members.handle_change(change?.ok_or_else(ended)?)),
            Some(node) = members.next_due(earliest) => {
                earliest = Instant::now() + PING_SPACING;
                pings.spawn(ping(client.clone(), node));
                continue;
            }
            Some(Ok((node, result))) = pings.join_next() => match result {
                Ok(rtt_ms) => members.handle_measurement(&node, Some(rtt_ms)),
                Err(status) if status.code() == Code::DeadlineExceeded => members.handle_measurement(&node, None),
                Err(status) if status.code() == Code::PermissionDenied => return Err(status.into()),
                Err(_busy_or_no_longer_a_member) => continue,
            },
        };
        lines.iter().try_for_each(|change| print(change, context))?;
    }
}

async fn ping(client: Client, node: String) -> (String, Result<f64, Status>) {
    let request = api::PingRequest {
        node: node.clone(),
        timeout_ms: PING_TIMEOUT_MS,
    };
    (
        node,
        client
            .diagnosis()
            .ping(request)
            .await
            .map(|reply| reply.into_inner().rtt_ms),
    )
}

fn print(change: &WatchReply, context: &mut Context<'_>) -> Result<(), Failure> {
    let Some(instance) = &change.instance else {
        return context.print(change, ["-- end of current instances; changes follow --"]);
    };
    let rtt = instance
        .rtt_ms
        .map_or_else(|| "unknown".to_owned(), text::milliseconds);
    context.print(
        change,
        [format!("{}, round trip {rtt}", change_line(change))],
    )
}

impl Members {
    /// Returns the change to print, if any.
    fn handle_change(&mut self, mut change: WatchReply) -> Option<WatchReply> {
        let kind = change.change();
        let Some(instance) = &mut change.instance else {
            // Of the messages without an instance, only the end of the initial list is printed.
            return (kind == ChangeKind::Present).then_some(change);
        };

        let rtt_ms = if instance.id == self.own_id {
            Some(0.0)
        } else {
            instance.rtt_ms
        };

        // The daemon's round-trip time is only the initial value. Our own pings update it.
        let member = self.nodes.entry(instance.id.clone()).or_insert(Member {
            rtt_ms,
            ..Member::default()
        });
        instance.rtt_ms = member.rtt_ms;

        if kind == ChangeKind::Removed {
            member.by_version.remove(&instance.version);
        } else {
            member
                .by_version
                .insert(instance.version.clone(), instance.clone());
        }
        if member.by_version.is_empty() {
            self.nodes.remove(&instance.id);
            self.due.remove(&instance.id);
        }

        self.choose_measured();
        Some(change)
    }

    /// Chooses the nodes whose IDs follow ours, so that each node of a large swarm gets the same
    /// number of pings.
    fn choose_measured(&mut self) {
        let ring = self
            .nodes
            .range(self.own_id.clone()..)
            .chain(self.nodes.range(..self.own_id.clone()));
        let chosen = ring
            .map(|(id, _)| id)
            .filter(|id| **id != self.own_id)
            .take(MEASURED_MAX);
        self.due = chosen
            .map(|id| {
                (
                    id.clone(),
                    self.due.get(id).copied().unwrap_or_else(Instant::now),
                )
            })
            .collect();
    }

    /// Waits for the next node to ping. Returns `None` at once if there are no other nodes.
    async fn next_due(&mut self, earliest: Instant) -> Option<String> {
        let (node, due) = self.due.iter_mut().min_by_key(|(_, due)| **due)?;
        sleep_until(earliest.max(*due)).await;
        *due = Instant::now() + PING_INTERVAL;
        Some(node.clone())
    }

    /// Returns the changes to print. `None` means that the node did not answer.
    fn handle_measurement(&mut self, node: &str, rtt_ms: Option<f64>) -> Vec<WatchReply> {
        let differs = |member: &&mut Member| match (member.rtt_ms, rtt_ms) {
            (Some(old), Some(new)) => (new - old).abs() > JITTER_MS.max(old * JITTER_FRACTION),
            (old, new) => old.is_some() != new.is_some(),
        };
        let Some(member) = self.nodes.get_mut(node).filter(differs) else {
            return vec![];
        };
        member.rtt_ms = rtt_ms;
        let change = |instance: &Instance| WatchReply {
            change: ChangeKind::Changed.into(),
            service: self.service.clone(),
            instance: Some(Instance {
                rtt_ms,
                ..instance.clone()
            }),
            ..WatchReply::default()
        };
        member.by_version.values().map(change).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measures_only_part_of_a_large_swarm_and_ignores_jitter() {
        let mut members = Members {
            own_id: "990".to_owned(),
            ..Members::default()
        };
        for id in 0..1000 {
            let instance = Some(Instance {
                id: format!("{id:03}"),
                ..Instance::default()
            });
            let change = WatchReply {
                change: ChangeKind::Added.into(),
                instance,
                ..WatchReply::default()
            };
            assert!(members.handle_change(change).is_some());
        }
        assert_eq!(members.due.len(), MEASURED_MAX);
        assert_eq!(
            ["989", "990", "991", "000"].map(|id| members.due.contains_key(id)),
            [false, false, true, true]
        );
        let measured = [Some(40.0), Some(45.0), Some(51.0), None, None];
        assert_eq!(
            measured.map(|rtt_ms| members.handle_measurement("991", rtt_ms).len()),
            [1, 0, 1, 1, 0]
        );
    }
}
