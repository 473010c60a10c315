//! `ping`: pings a node through the overlay and shows the path of the response.

use std::time::Duration;

use api::{PingReply, PingRequest};
use clap::Args;
use cmdline::{Context, Failure};
use serde::Serialize;
use serde_json::json;
use tonic::Code;

use super::client::Daemon;
use super::text::{self, milliseconds};
use super::{observe, value};

/// Timeout for a response. It allows for a handshake and one lost packet.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Additional time for the daemon to report a timeout.
const PING_GRACE: Duration = Duration::from_secs(5);
/// Time between a response and the next ping, in milliseconds.
const PING_INTERVAL_MS: u64 = 1000;

/// Measure the round-trip time to a machine and show the path
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh ping laptop\n  hopmesh ping 10.7.0.2 -c 1")]
pub(super) struct Ping {
    /// Name, mesh address or ID prefix of a machine
    #[arg(value_name = "MACHINE", value_parser = value::node)]
    node: String,
    /// Number of pings
    #[arg(short, long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// Milliseconds between an answer and the next ping
    #[arg(long, value_name = "MS", default_value_t = PING_INTERVAL_MS, value_parser = clap::value_parser!(u64).range(..=3_600_000))]
    interval_ms: u64,
}

/// A response, with the number of its ping.
#[derive(Serialize)]
struct Numbered {
    sequence: u32,
    #[serde(flatten)]
    reply: PingReply,
}

impl Ping {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let daemon = Daemon::reach(context)?;
        let mut replies = vec![];
        for sequence in 1..=self.count {
            if sequence > 1 {
                daemon.pause(Duration::from_millis(self.interval_ms));
            }
            let reply = self.once(&daemon, context)?;
            if !context.json() {
                context.print_line(self.line(sequence, reply.as_ref()))?;
            }
            replies.extend(reply.map(|reply| Numbered { sequence, reply }));
        }

        // The user may have given an address or an ID prefix, so prefer the name in a reply.
        let node = replies
            .first()
            .map_or(&self.node, |first| &first.reply.node);
        let json = json!({ "node": node, "sent": self.count, "received": replies.len(), "replies": replies });
        let why = context.command_line(&format!("why {node}"));
        context.print(&json, [summary(self.count, &replies, &why)])?;

        if replies.is_empty() {
            Err(Failure::AlreadyReported)
        } else {
            Ok(())
        }
    }

    /// Sends one ping. Returns `None` if there is no response in time.
    fn once(&self, daemon: &Daemon, context: &Context<'_>) -> Result<Option<PingReply>, Failure> {
        let request = PingRequest {
            node: self.node.clone(),
            timeout_ms: PING_TIMEOUT.as_millis() as u32,
        };
        let timeout = PING_TIMEOUT + PING_GRACE;
        match daemon.call_within(timeout, async |client| {
            client.diagnosis().ping(request).await
        }) {
            Ok(reply) => Ok(Some(reply)),
            Err(status) if status.code() == Code::DeadlineExceeded => Ok(None),
            Err(status) if status.code() == Code::NotFound => {
                Err(self.not_a_node(daemon, context).unwrap_or(status.into()))
            }
            Err(status) => Err(status.into()),
        }
    }

    /// The error for the name of a guest or a service.
    fn not_a_node(&self, daemon: &Daemon, context: &Context<'_>) -> Option<Failure> {
        let (name, addresses) = super::ip::find(Some(&self.node), daemon, context).ok()?;
        let address = addresses.first()?;
        Some(Failure::Failed(format!(
            "{name} is a guest or a service, and only members answer this command: use \
             `ping {address}`"
        )))
    }

    fn line(&self, sequence: u32, reply: Option<&PingReply>) -> String {
        let Some(PingReply {
            node,
            address,
            path,
            rtt_ms,
            ..
        }) = reply
        else {
            let waited = PING_TIMEOUT.as_secs();
            return format!(
                "no answer from {} within {waited} s: sequence {sequence}",
                self.node
            );
        };
        let path = observe::path(path.as_ref());
        format!(
            "from {node} {address}: sequence {sequence}, {path}, {}",
            milliseconds(*rtt_ms)
        )
    }
}

fn summary(sent: u32, replies: &[Numbered], why: &str) -> String {
    let received = replies.len() as u32;
    let counts = format!("{sent} sent, {received} received");
    let times = || replies.iter().map(|numbered| numbered.reply.rtt_ms);
    let (Some(least), Some(most)) = (times().reduce(f64::min), times().reduce(f64::max)) else {
        return format!("{counts}: no answer, see `{why}`");
    };
    let mean = times().sum::<f64>() / f64::from(received);
    let [least, mean, most] = [least, mean, most].map(milliseconds);
    let lost = text::per_mille((u64::from(sent - received) * 1000 / u64::from(sent)) as u32);
    format!("{counts}, {lost} lost, time min {least}, avg {mean}, max {most}")
}
