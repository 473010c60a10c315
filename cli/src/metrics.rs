//! `metrics`: prints the counters of a node.

use clap::Args;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;

/// Print this node's metrics in the Prometheus text format
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh metrics | grep drops\n\n\
    To provide them over HTTP at a loopback port, set `listen` in [metrics] of the configuration.")]
pub(super) struct Metrics {}

impl Metrics {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::MetricsRequest {};
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.diagnosis().metrics(request).await)?;
        if context.json() {
            return context.print_json(&reply);
        }
        context.print_lines(reply.text.lines())
    }
}
