//! `ping`: pings a node through the overlay and shows the path of the response.

use std::time::Duration;

use api::{PingReply, PingRequest};
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use tonic::Code;

use super::client::Daemon;
use super::context::Context;
use super::failure::Failure;
use super::observe::path;
use super::text::{self, milliseconds};
use super::value;

/// Timeout for a response. It allows for a handshake and one lost packet.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Additional time for the daemon to report a timeout.
const PING_GRACE: Duration = Duration::from_secs(5);
/// Time between a response and the next ping, in milliseconds.
const PING_INTERVAL_MS: u64 = 1000;

/// Measure the round-trip time to a node and show the path
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh ping laptop\n  hopmesh ping 10.7.0.2 -c 1")]
pub(super) struct Ping {
    /// Name, mesh address or ID prefix of a node
    #[arg(value_name = "NODE", value_parser = value::node)]
    node: String,
    /// Number of pings
    #[arg(short, long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// Milliseconds between an answer and the next ping
    #[arg(long, value_name = "MS", default_value_t = PING_INTERVAL_MS, value_parser = clap::value_parser!(u64).range(..=3_600_000))]
    interval_ms: u64,
}

/// The responses so far. Their number is limited by the count that the user specified.
#[derive(Debug, Default)]
struct PingStats {
    sent: u32,
    replies: Vec<(u32, PingReply)>,
}

impl Ping {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let mut daemon = Daemon::reach(context)?;
        let mut stats = PingStats::default();
        for sequence in 1..=self.count {
            if sequence > 1 {
                daemon.pause(Duration::from_millis(self.interval_ms));
            }
            stats.sent = sequence;
            match self.once(&mut daemon)? {
                Some(reply) => {
                    if !context.json() {
                        context.print_line(reply_line(sequence, &reply))?;
                    }
                    stats.replies.push((sequence, reply));
                }
                None if context.json() => {}
                None => {
                    let waited = PING_TIMEOUT.as_secs();
                    context.print_line(format!(
                        "no answer from {} within {waited} s: sequence {sequence}",
                        self.node
                    ))?;
                }
            }
        }
        if context.json() {
            context.print_json(&stats.to_json(&self.node))?;
        } else {
            context.print_line(stats.summary())?;
        }
        if stats.replies.is_empty() { Err(Failure::AlreadyReported) } else { Ok(()) }
    }

    /// Sends one ping. Returns `None` if there is no response in time.
    fn once(&self, daemon: &mut Daemon) -> Result<Option<PingReply>, Failure> {
        let timeout_ms =
            u32::try_from(PING_TIMEOUT.as_millis()).expect("PING_TIMEOUT in milliseconds fits 32 bits");
        let request = PingRequest { node: self.node.clone(), timeout_ms };
        match daemon.ask(PING_TIMEOUT + PING_GRACE, async |client| client.diagnosis().ping(request).await) {
            Ok(reply) => Ok(Some(reply)),
            Err(status) if status.code() == Code::DeadlineExceeded => Ok(None),
            Err(status) => Err(status.into()),
        }
    }
}

fn reply_line(sequence: u32, reply: &PingReply) -> String {
    let PingReply { node, address, .. } = reply;
    let path = path(reply.path.as_ref());
    let time = milliseconds(reply.rtt_ms);
    format!("from {node} {address}: sequence {sequence}, {path}, {time}")
}

impl PingStats {
    fn summary(&self) -> String {
        let sent = self.sent;
        let received = self.replies.len();
        let counts = format!("{sent} sent, {received} received");
        let times = || self.replies.iter().map(|(_, reply)| reply.rtt_ms);
        let (Some(least), Some(most)) = (times().reduce(f64::min), times().reduce(f64::max)) else {
            return format!("{counts}: no answer, see `hopmesh status`");
        };
        #[expect(clippy::cast_precision_loss, reason = "nobody waits for 2^52 pings")]
        let mean = times().sum::<f64>() / received as f64;
        let [least, mean, most] = [least, mean, most].map(milliseconds);
        format!("{counts}, {} lost, time min {least}, avg {mean}, max {most}", self.lost())
    }

    fn lost(&self) -> String {
        let lost = u64::from(self.sent).saturating_sub(self.replies.len() as u64);
        let share = (lost * 1000).checked_div(self.sent.into()).unwrap_or(0);
        text::per_mille(u32::try_from(share).unwrap_or(u32::MAX))
    }

    fn to_json(&self, asked: &str) -> Value {
        #[derive(Serialize)]
        struct Numbered<'a> {
            sequence: u32,
            #[serde(flatten)]
            reply: &'a PingReply,
        }
        let replies: Vec<_> =
            self.replies.iter().map(|(sequence, reply)| Numbered { sequence: *sequence, reply }).collect();
        json!({
            "node": self.replies.first().map_or(asked, |(_, reply)| &reply.node),
            "sent": self.sent,
            "received": self.replies.len(),
            "replies": replies,
        })
    }
}
