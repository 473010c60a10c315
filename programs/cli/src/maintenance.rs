//! `metrics`, `reload` and `debug`: print the counters of a node, reload its configuration, and
//! make it log details.

use clap::Subcommand;
use cmdline::{Context, Failure};
use serde_json::json;

use super::client;
use super::invite::Setting;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Print this machine's metrics in the Prometheus text format
    #[command(after_help = "Example:\n  \
        hopmesh metrics | grep drops\n\n\
        To provide them over HTTP at a loopback port, set `listen` in [metrics] of the \
        configuration.")]
    Metrics,
    /// Reload the configuration of this machine's node without interrupting connections
    #[command(after_help = "Example:\n  \
        hopmesh reload\n\n\
        The command lists the changes that need a restart. If the new configuration is invalid, \
        the node keeps the current one. On Linux and macOS, SIGHUP does the same.")]
    Reload,
    /// Make this machine's node log details, until it is reloaded or restarted
    #[command(after_help = "Example:\n  \
        hopmesh debug on\n  \
        hopmesh debug off")]
    Debug {
        /// Whether to log details
        state: Setting,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Metrics => {
                let request = api::MetricsRequest {};
                let reply = client::call(context, async |client| {
                    client.diagnosis().metrics(request).await
                })?;
                context.print(&reply, reply.text.lines())
            }
            Self::Reload => {
                let request = api::ReloadRequest {};
                let reply = client::call(context, async |client| {
                    client.daemon().reload(request).await
                })?;
                context.print(&reply, sentences(&reply))
            }
            Self::Debug { state } => {
                let is_on = state == Setting::On;
                let request = api::DebugLogRequest { is_on };
                client::call(context, async |client| {
                    client.daemon().debug_log(request).await
                })?;

                let state = if is_on { "on" } else { "off" };
                context.print(
                    &json!({ "ok": true }),
                    [format!("The debug log is {state}.")],
                )
            }
        }
    }
}

fn sentences(reply: &api::ReloadReply) -> Vec<String> {
    let groups = [
        ("Applied: ", &reply.applied),
        ("Takes effect at the next start: ", &reply.at_start),
        (
            "Takes effect only when a network is created or joined: ",
            &reply.at_joining,
        ),
    ];
    let groups = groups.into_iter().filter(|(_, keys)| !keys.is_empty());
    let lines: Vec<String> = groups
        .map(|(heading, keys)| format!("{heading}{}.", keys.join(", ")))
        .collect();
    if lines.is_empty() {
        vec!["The configuration has not changed.".to_owned()]
    } else {
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_applied_keys_and_keys_that_need_a_restart() {
        let mut reply = api::ReloadReply::default();
        assert_eq!(sentences(&reply), ["The configuration has not changed."]);
        reply.applied = vec!["log.level".to_owned(), "service".to_owned()];
        reply.at_start = vec!["listen.port".to_owned()];
        assert_eq!(
            sentences(&reply),
            [
                "Applied: log.level, service.",
                "Takes effect at the next start: listen.port."
            ]
        );
    }
}
