//! The output of `sso show`.

use std::collections::BTreeMap;
use std::time::Duration;

use cmdline::Context;
use sdk::Line;

use crate::text::{self, Table};

pub(super) fn lines(settings: &api::SsoSettings, context: &Context<'_>) -> Vec<Line> {
    let mut lines = match &settings.provider {
        Some(provider) => of_provider(provider, &settings.redirect_uri).render(context.screen),
        None => {
            let set = context.command_line("sso set");
            vec![format!("No identity provider for people: `{set}` names one.").into()]
        }
    };

    if !settings.workloads.is_empty() {
        lines.push("".into());
        lines.extend(of_workloads(&settings.workloads).render(context.screen));
        lines.push(format!("Their tokens need the audience {}", settings.audience).into());
    }
    lines
}

fn of_provider(provider: &api::Provider, redirect_uri: &str) -> Table<2> {
    let time = |seconds| text::duration(Duration::from_secs(seconds));
    let checks = if provider.skips_checks {
        "none: a disabled account keeps access until its login ends".to_owned()
    } else {
        format!("every {}", time(provider.check_interval_s))
    };
    let codes = if provider.trusts_codes {
        "admit a machine without a confirmation"
    } else {
        "need a confirmation"
    };
    let mapping = |it: &api::GroupMapping| format!("{}={}", it.provider, it.network);
    let groups = Vec::from_iter(provider.groups.iter().map(mapping));

    let rows = [
        ("issuer", provider.issuer.clone()),
        ("client", provider.client_id.clone()),
        ("redirect URI", redirect_uri.to_owned()),
        ("scopes", provider.scopes.join(" ")),
        ("permitted domains", provider.domains.join(" ")),
        ("permitted groups", provider.permitted_groups.join(", ")),
        ("required claims", conditions(&provider.claims)),
        ("groups", groups.join(", ")),
        ("period", time(provider.period_s)),
        ("checks", checks),
        ("codes", codes.to_owned()),
    ];
    let mut table = Table::new();
    for (name, value) in rows.into_iter().filter(|(_, value)| !value.is_empty()) {
        table.row([name.to_owned(), value]);
    }
    table
}

fn of_workloads(workloads: &[api::Workload]) -> Table<4> {
    let mut table = Table::with_headings(["WORKLOAD", "TAGS", "ISSUER", "CLAIMS"]);
    for workload in workloads {
        table.row([
            workload.name.clone(),
            workload.tags.join(" "),
            workload.issuer.clone(),
            conditions(&workload.claims),
        ]);
    }
    table
}

fn conditions(claims: &BTreeMap<String, String>) -> String {
    let pairs = claims.iter().map(|(name, value)| format!("{name}={value}"));
    Vec::from_iter(pairs).join(" ")
}
