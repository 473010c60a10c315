//! `policy status`: shows which version of the policy each machine applies.

use api::PolicyState;
use serde_json::{Value, json};

use super::SHORT_ID_LENGTH;
use crate::client::{ANSWER_TIMEOUT, Daemon};
use crate::context::Context;
use crate::failure::Failure;
use crate::text::Table;

pub(super) fn show(context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::PolicyMachinesRequest {};
    let api::PolicyMachinesReply { versions, machines } = Daemon::reach(context)?
        .ask(ANSWER_TIMEOUT, async |client| client.policy().machines(request).await)?;
    if context.json() {
        let machines: Vec<Value> = machines.iter().map(machine_json).collect();
        return context.print_json(&json!({ "versions": versions, "machines": machines }));
    }
    context.print_line(format!("Latest version: {}", short(&versions)))?;
    let mut table = Table::with_headings(["MACHINE", "VERSION", "STATE"]);
    for machine in &machines {
        let (_, explanation) = describe(machine.state());
        let has_report = !matches!(machine.state(), PolicyState::OldNode | PolicyState::Unspecified);
        let version = if has_report { short(&machine.versions) } else { "?".to_owned() };
        table.row([machine.name.clone(), version, explanation.to_owned()]);
    }
    context.print_lines(table.lines())
}

fn machine_json(machine: &api::MachinePolicy) -> Value {
    let (state, _) = describe(machine.state());
    json!({ "name": machine.name, "state": state, "versions": machine.versions })
}

/// The word for `--json`, and the text for people.
fn describe(state: PolicyState) -> (&'static str, &'static str) {
    match state {
        PolicyState::Current => ("current", "up to date"),
        PolicyState::Different => ("different", "differs; it catches up when it connects"),
        PolicyState::Closed => ("closed", "denies all traffic; see `hopmesh status` there"),
        PolicyState::OldNode => ("old-node", "older Hopmesh; see `hopmesh policy log` there"),
        PolicyState::Unspecified => ("unknown", "no report; it is offline or runs an older Hopmesh"),
    }
}

/// The beginnings of the ids of merged versions, joined by `+`.
fn short(versions: &[String]) -> String {
    let ids: Vec<String> = versions.iter().map(|id| format!("{id:.SHORT_ID_LENGTH$}")).collect();
    if ids.is_empty() { "none".to_owned() } else { ids.join("+") }
}
