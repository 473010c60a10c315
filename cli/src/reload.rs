//! `reload`: reloads the configuration.

use clap::Args;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;

/// Reload the configuration of this machine's node without interrupting connections
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh reload\n\n\
    The command lists the changes that need a restart. If the new configuration is invalid, the node keeps the \
    current one. `systemctl reload` and SIGHUP do the same.")]
pub(super) struct Reload {}

impl Reload {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::ReloadRequest {};
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.daemon().reload(request).await)?;
        if context.json() {
            return context.print_json(&reply);
        }
        context.print_lines(sentences(&reply))
    }
}

fn sentences(reply: &api::ReloadReply) -> Vec<String> {
    let groups = [
        ("applied: ", &reply.applied),
        ("takes effect at the next start: ", &reply.at_start),
        ("takes effect only when a network is created or joined: ", &reply.at_joining),
    ];
    let groups = groups.into_iter().filter(|(_, keys)| !keys.is_empty());
    let lines: Vec<String> = groups.map(|(words, keys)| format!("{words}{}", keys.join(", "))).collect();
    if lines.is_empty() { vec!["the configuration has not changed".to_owned()] } else { lines }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_applied_keys_and_keys_that_need_a_restart() {
        let mut reply = api::ReloadReply::default();
        assert_eq!(sentences(&reply), ["the configuration has not changed"]);
        reply.applied = vec!["log.level".to_owned(), "service".to_owned()];
        reply.at_start = vec!["listen.port".to_owned()];
        assert_eq!(
            sentences(&reply),
            ["applied: log.level, service", "takes effect at the next start: listen.port"]
        );
    }
}
