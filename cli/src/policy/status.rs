//! `policy status`: shows which version of the policy each machine applies.

use api::PolicyState;

use super::SHORT_ID_LENGTH;
use crate::client::{ANSWER_TIMEOUT, Daemon};
use crate::context::Context;
use crate::failure::Failure;
use crate::text::Table;

pub(super) fn show(context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::PolicyMachinesRequest {};
    let reply = Daemon::reach(context)?
        .ask(ANSWER_TIMEOUT, async |client| client.policy().machines(request).await)?;
    if context.json() {
        return context.print_json(&reply);
    }
    let api::PolicyMachinesReply { versions, machines } = reply;
    context.print_line(format!("Latest version: {}", short(&versions)))?;
    let mut table = Table::with_headings(["MACHINE", "VERSION", "STATE"]);
    for machine in &machines {
        let has_report = !matches!(machine.state(), PolicyState::OldNode | PolicyState::Unspecified);
        let version = if has_report { short(&machine.versions) } else { "?".to_owned() };
        table.row([machine.name.clone(), version, describe(machine.state()).to_owned()]);
    }
    context.print_lines(table.lines())
}

/// Explains a state to people.
fn describe(state: PolicyState) -> &'static str {
    match state {
        PolicyState::Current => "up to date",
        PolicyState::Different => "differs; it catches up when it connects",
        PolicyState::Closed => "denies all traffic; see `hopmesh status` there",
        PolicyState::OldNode => "older Hopmesh; see `hopmesh policy log` there",
        PolicyState::Unspecified => "no report; it is offline or runs an older Hopmesh",
    }
}

/// The beginnings of the ids of merged versions, joined by `+`.
fn short(versions: &[String]) -> String {
    let ids: Vec<String> = versions.iter().map(|id| format!("{id:.SHORT_ID_LENGTH$}")).collect();
    if ids.is_empty() { "none".to_owned() } else { ids.join("+") }
}
