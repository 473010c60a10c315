//! The metrics of the services of add-ons.

use std::collections::BTreeMap;

use sdk::report::{Health, Kind, Metric};

use super::exposition::Exposition;

/// The text for the result of [`sdk::report::gather`]. It is empty on a machine without add-ons.
pub(crate) fn render_add_ons(services: &BTreeMap<&str, Health>) -> String {
    if services.is_empty() {
        return String::new();
    }

    let reports = services.iter().map(|(program, health)| match health {
        Health::Up(report) => (*program, Some(report)),
        Health::Down(_) => (*program, None),
    });
    let mut out = Exposition::default();

    out.gauge(
        "hopmesh_add_on_up",
        "Whether the service of an add-on answers.",
    )
    .by(
        "program",
        reports
            .clone()
            .map(|(program, report)| (program, u8::from(report.is_some()))),
    );

    out.gauge(
        "hopmesh_add_on_problems",
        "Problems of an add-on that `hopmesh status` shows.",
    )
    .by(
        "program",
        reports
            .clone()
            .map(|(program, report)| (program, report.map_or(1, |it| it.problems.len()))),
    );

    for (program, report) in reports {
        let metrics = report.iter().flat_map(|report| &report.metrics);
        // One malformed line would make Prometheus reject the metrics of the node too.
        for (name, metric) in metrics.filter(|(name, _)| is_valid(name)) {
            let Metric { kind, help, value } = metric;
            let kind = match kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Untyped => "untyped",
            };
            let help = sdk::printable(help).replace('\\', r"\\");
            out.family(&format!("hopmesh_{program}_{name}"), kind, &help)
                .value(value);
        }
    }

    out.finish()
}

fn is_valid(name: &str) -> bool {
    name.bytes()
        .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}
