//! The event log.

use overlay::log::{EventSource, Gap, GapReason, Log, LogEvent};
use tonic::{Request, Response, Status};
use wire::NodeId;

use super::Reply;
use super::convert::{parse_node, status};
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::log_server::Log for ControlThread {
    async fn list(&self, call: Request<api::LogRequest>) -> Reply<api::LogReply> {
        let mut request = call.into_inner();
        request.machine = request.machine.map(parse_node).transpose()?;
        let machine = request.machine.clone();
        let snapshot = self.run(move |driver| {
            let member = machine.and_then(|machine| driver.node.select(&machine).ok());
            Ok((
                driver.node.log_sources().map_err(status)?,
                member.map(|member| member.node),
            ))
        });
        let (sources, member) = snapshot.await?;
        // A long history takes too long to read for the control thread.
        let reply =
            tokio::task::spawn_blocking(move || select(sources.read(), &request, member)).await;
        reply
            .map(Response::new)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

/// The part of the log that a request asks for. `member` is the node that now has the requested
/// name.
fn select(mut log: Log, request: &api::LogRequest, member: Option<NodeId>) -> api::LogReply {
    if let Some(machine) = &request.machine {
        log.retain_machine(&machine.to_ascii_lowercase(), member);
    }
    log.events
        .retain(|event| event.unix_s >= request.since_unix);
    let earlier = if request.count == 0 {
        0
    } else {
        log.events.len().saturating_sub(request.count as usize)
    };
    api::LogReply {
        events: log.events.into_iter().skip(earlier).map(event).collect(),
        earlier: earlier as u64,
        gaps: log.gaps.into_iter().map(gap).collect(),
    }
}

fn event(event: LogEvent) -> api::LogEvent {
    let text = event.sentence();
    let LogEvent {
        unix_s,
        actor,
        action,
        source,
    } = event;
    api::LogEvent {
        time_unix: unix_s,
        by_id: actor.as_ref().map(|actor| actor.node.to_string()),
        by: actor.map(|actor| actor.name),
        action: action.name,
        subject: action.subject,
        subject_id: action.node.map(|node| node.to_string()),
        details: action.details,
        text,
        entry: if let EventSource::Entry(number) = source {
            Some(number)
        } else {
            None
        },
        is_unlogged: source == EventSource::Unlogged,
    }
}

fn gap(
    Gap {
        admin,
        reason,
        count,
    }: Gap,
) -> api::LogGap {
    let name = admin.as_ref().map_or("an admin", |admin| &admin.name);
    let counted =
        |one: &str, several: &str| format!("{count} {}", if count == 1 { one } else { several });
    let entries = counted("entry", "entries");

    let (reason, text) = match reason {
        GapReason::Displaced if count == 0 => (
            api::GapReason::Displaced,
            format!("the log of {name} is full, so older entries may be gone"),
        ),
        GapReason::Displaced => {
            let entries = counted("older entry is", "older entries are");
            (
                api::GapReason::Displaced,
                format!("the log of {name} is full, and {entries} gone"),
            )
        }
        GapReason::Missing => (
            api::GapReason::Missing,
            format!("this machine has not received {entries} of {name}"),
        ),
        GapReason::Backdated => (
            api::GapReason::Backdated,
            format!("{name} has backdated {entries}"),
        ),
        GapReason::Forked => {
            let causes = "it was restored from a backup, or runs a modified program";
            (
                api::GapReason::Forked,
                format!("{name} has signed {entries} with a reused number: {causes}"),
            )
        }
        GapReason::Pruned => (
            // The API has no separate value for this result of too many forks.
            api::GapReason::Forked,
            format!("{name} signed too many conflicting logs, so entries may be gone"),
        ),
        GapReason::Unlogged => {
            let changes = counted("change", "changes");
            let causes = "it ran an older version, or the entries were lost or suppressed";
            (
                api::GapReason::Unlogged,
                format!("{name} has signed {changes} without an entry: {causes}"),
            )
        }
        GapReason::Unsealed => {
            let remedy =
                "until the machine with the root key is upgraded, and has reached another one";
            (
                api::GapReason::Unsealed,
                format!("{name} is no longer an admin, but can add entries {remedy}"),
            )
        }
        GapReason::PolicyVersions => {
            let versions = counted("version", "versions");
            (
                api::GapReason::PolicyVersions,
                format!("the history of the access policy lacks {versions}"),
            )
        }
    };

    api::LogGap {
        reason: reason.into(),
        admin_id: admin.as_ref().map(|admin| admin.node.to_string()),
        admin: admin.map(|admin| admin.name),
        count,
        text,
    }
}

#[cfg(test)]
mod tests {
    use wire::record::Action;

    use super::*;

    #[test]
    fn filters_select_the_latest_events_and_never_hide_a_gap() {
        let event = |unix_s, subject: &str| {
            let action = Action {
                name: "revoked".to_owned(),
                subject: subject.to_owned(),
                node: None,
                details: [].into(),
            };
            LogEvent {
                unix_s,
                actor: None,
                action,
                source: EventSource::Entry(unix_s),
            }
        };
        let log = Log {
            events: vec![
                event(1, "b"),
                event(2, "b"),
                event(3, "b"),
                event(4, "b"),
                event(5, "c"),
            ],
            gaps: vec![Gap {
                admin: None,
                reason: GapReason::Missing,
                count: 1,
            }],
        };
        let request = api::LogRequest {
            machine: Some("B".to_owned()),
            since_unix: 2,
            count: 2,
        };
        let reply = select(log, &request, None);
        assert_eq!(
            reply
                .events
                .iter()
                .map(|event| event.time_unix)
                .collect::<Vec<_>>(),
            [3, 4]
        );
        assert_eq!(reply.earlier, 1);
        assert_eq!(
            reply.gaps[0].text,
            "this machine has not received 1 entry of an admin"
        );
    }
}
