//! The agent's part of `hopmesh status`, `hopmesh doctor` and the node's metrics.

use sdk::report::Kind::{Counter, Gauge};
use sdk::report::{Problem, Report, count};

use crate::agent::Agent;
use crate::commands::{ShareState, summarize};
use crate::shares::PathKind;

pub(crate) fn report(agent: &Agent) -> Report {
    let mut open: Vec<_> = agent
        .shares
        .all()
        .iter()
        .map(|shared| summarize(agent, shared))
        .collect();
    open.retain(|share| share.state == ShareState::Open);
    let visits = open
        .iter()
        .flat_map(|share| &share.visits)
        .filter(|visit| visit.connections > 0);
    let summary = format!(
        "{}, {}",
        count(open.len(), "open link"),
        count(visits.clone().count(), "visitor")
    );
    let mut report = Report {
        summary,
        ..Report::default()
    };
    for share in &open {
        report.problems.extend(
            share.problems.iter().map(|Problem { code, text }| {
                Problem::new(code, format!("{}: {text}", share.name))
            }),
        );
    }
    report.add(Gauge, "links", "Shares that admit visitors.", open.len());
    for (way, name, help) in [
        (
            PathKind::Direct,
            "direct_visitors",
            "Visitors that are connected directly.",
        ),
        (
            PathKind::Relayed,
            "relayed_visitors",
            "Visitors that are connected through a gateway.",
        ),
        (
            PathKind::Browser,
            "browser_visitors",
            "Browsers that are connected.",
        ),
    ] {
        report.add(
            Gauge,
            name,
            help,
            visits.clone().filter(|visit| visit.way == way).count(),
        );
    }
    let shares = &agent.shares;
    report.add(
        Counter,
        "admitted_total",
        "Connections of visitors that were admitted.",
        shares.admitted.get(),
    );
    let help = "Connections with a valid link that were refused, because the share had ended, was \
        used up or was full.";
    report.add(Counter, "refused_total", help, shares.refused.get());
    report
}
