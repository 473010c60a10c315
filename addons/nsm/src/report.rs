//! The manager's part of `hopmesh status`, `hopmesh doctor` and the node's metrics.

use api::WireRole;
use nsm_protocol::permanent::Permanent;
use sdk::report::Kind::{Counter, Gauge};
use sdk::report::{Problem, Report, count};

use crate::directory::Directory;
use crate::end::Key;
use crate::grpc::Handlers;
use crate::table::Table;

pub(crate) fn report(table: &Table, directory: &Directory, handlers: &Handlers) -> Report {
    let ends = table.all();
    let endpoint_ends = ends
        .iter()
        .filter(|end| end.role() == WireRole::Endpoint)
        .count();
    let services = directory.offers.len();
    let summary = format!(
        "{}, {} on offer",
        count(ends.len(), "wire end"),
        count(services, "service")
    );
    let mut report = Report {
        summary,
        ..Report::default()
    };
    if !table.devices.helper.exists() {
        let problem = "the helper that creates the devices of wires is not running: run \
            `sudo systemctl start hopmesh-wire-helper.socket`, or `sudo hopmesh-wire-helper` with \
            the manager's --state-dir";
        report
            .problems
            .push(Problem::new("wire-helper-not-running", problem));
    }
    for permanent in Permanent::all(&handlers.clients.gateway.options) {
        let Permanent {
            id,
            service,
            interface,
            ..
        } = &permanent;
        let (kind, is_up) = match interface {
            Some(_) => ("wire", table.get(&Key::Client(id.clone(), 0)).is_some()),
            None => (
                "offer",
                handlers
                    .registry
                    .endpoint(id)
                    .is_some_and(|(server, _)| server.owner.uid == 0),
            ),
        };
        if !is_up {
            let unit = permanent.unit();
            let text = format!(
                "the permanent {kind} {id} of the service {service} is down: see \
                 `journalctl -u {unit}`, or run `sudo hopmesh wire remove {id}`"
            );
            report
                .problems
                .push(Problem::new("permanent-wire-down", text));
        }
    }
    report.add(
        Gauge,
        "client_ends",
        "Ends of wires that local clients hold.",
        ends.len() - endpoint_ends,
    );
    report.add(
        Gauge,
        "endpoint_ends",
        "Ends of wires that local endpoints serve.",
        endpoint_ends,
    );
    report.add(
        Gauge,
        "services",
        "Network services that have an endpoint.",
        services,
    );
    report.add(
        Gauge,
        "endpoints",
        "Endpoints in the network.",
        directory.endpoints.len(),
    );
    report.add(
        Counter,
        "ends_opened_total",
        "Ends that were opened or restored.",
        table.opened.get(),
    );
    let help = "Requests of local clients for a wire or its refresh that have failed.";
    report.add(
        Counter,
        "requests_failed_total",
        help,
        handlers.failed_requests.get(),
    );
    report
}
