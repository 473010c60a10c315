//! The ledger, as a log of events.

use node::log::{Asker, Log, LogEvent};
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
            let member = machine.and_then(|machine| driver.membership().select(&machine).ok());
            Ok((
                driver.membership().log().map_err(status)?,
                member.map(|member| member.node),
            ))
        });
        let (log, member) = snapshot.await?;

        // A long history takes too long to convert for the control thread.
        let reply = tokio::task::spawn_blocking(move || select(log, &request, member)).await;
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
        gaps: vec![],
    }
}

fn event(event: LogEvent) -> api::LogEvent {
    let text = event.sentence();
    let (account, owner, machine) = match event.asked_by {
        Some(Asker::Account(account)) => (Some(account), None, None),
        Some(Asker::Machine(machine)) => (None, None, Some(machine)),
        Some(Asker::User(user, machine)) => (None, Some(user), Some(machine)),
        None => (None, None, None),
    };

    api::LogEvent {
        time_unix: event.unix_s,
        by_id: event.actor.as_ref().map(|actor| actor.node.to_string()),
        by: event.actor.map(|actor| actor.name),
        action: event.action.name,
        subject: event.action.subject,
        subject_id: event.action.node.map(|node| node.to_string()),
        details: event.action.details,
        text,
        entry_id: event.entry.map(|it| it.to_string()).unwrap_or_default(),
        asked_by_user: account,
        asked_by_owner: owner,
        asked_by_machine_id: machine.as_ref().map(|machine| machine.node.to_string()),
        asked_by_machine: machine.map(|machine| machine.name),
        is_of_root: event.is_of_root,
        is_void: event.is_void,
        ..<_>::default()
    }
}

#[cfg(test)]
mod tests {
    use node::log::Action;

    use super::*;

    #[test]
    fn filters_select_the_latest_events() {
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
                entry: None,
                asked_by: Some(Asker::Account("ana".to_owned())),
                is_of_root: false,
                is_void: unix_s == 4,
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
        assert_eq!(reply.events[0].asked_by_user(), "ana");
        assert!(!reply.events[0].is_void && reply.events[1].is_void);
    }
}
