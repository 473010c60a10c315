//! `speedtest`: measures the rate to and from a machine, and the round trip meanwhile.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use api::{Client, PingReply, PingRequest, SpeedtestReply, SpeedtestRequest};
use clap::Args;
use cmdline::{Context, Failure};
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use tonic::{Code, Status};

use super::client::Daemon;
use super::text::{self, Table};
use super::{observe, value};

/// Pings before the load begins, and the timeout of the first one, which may need a handshake.
const IDLE_PINGS: usize = 5;
const PING_TIMEOUT_MS: u32 = 3000;
const PING_INTERVAL: Duration = Duration::from_millis(50);
const PINGS_PENDING_MAX: usize = 8;
/// Width of the progress bar in characters.
const BAR_WIDTH: usize = 16;

/// Measure the rate to and from a machine, and the delay under load
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
        hopmesh speedtest nas\n  \
        hopmesh speedtest nas --seconds 20 --json\n\n\
        The test fills the link with one TCP stream in each direction, one after the other, and \
        uses as much data as the link carries. The access policy and the other machine must allow \
        TCP port 41818.")]
pub(super) struct Speedtest {
    /// Name, mesh address or ID prefix of a machine
    #[arg(value_name = "MACHINE", value_parser = value::node)]
    node: String,
    /// Duration of each direction
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=60))]
    seconds: u32,
}

#[derive(Serialize)]
struct Results {
    node: String,
    path: Option<api::Path>,
    idle: RoundTrips,
    download: Loaded,
    upload: Loaded,
}

/// The result of one direction.
#[derive(Serialize)]
struct Loaded {
    bytes: u64,
    mbit_per_s: f64,
    #[serde(flatten)]
    round_trips: RoundTrips,
}

/// The median and the longest round trip; `None` if no ping was answered.
#[derive(Serialize)]
struct RoundTrips {
    rtt_ms: Option<f64>,
    rtt_max_ms: Option<f64>,
    pings_lost: usize,
}

impl RoundTrips {
    fn of(replies: &[Option<PingReply>]) -> Self {
        let mut times: Vec<f64> = replies.iter().flatten().map(|reply| reply.rtt_ms).collect();
        times.sort_by(f64::total_cmp);
        Self {
            rtt_ms: times.get(times.len() / 2).copied(),
            rtt_max_ms: times.last().copied(),
            pings_lost: replies.len() - times.len(),
        }
    }
}

impl Speedtest {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let Daemon {
            runtime, client, ..
        } = Daemon::reach(context)?;
        let has_bar = io::stderr().is_terminal() && !context.json();
        let results = runtime.block_on(self.measure(&client, has_bar));
        if has_bar {
            draw("");
        }
        let Some(results) = results? else {
            let why = context.command_line(&format!("why {}", self.node));
            return Err(Failure::Failed(format!(
                "{} does not answer: see `{why}`",
                self.node
            )));
        };
        let heading = format!("{}: {}", results.node, observe::path(results.path.as_ref()));
        let lines = [heading.into()]
            .into_iter()
            .chain(table(&results).render(context.screen));
        context.print(&results, lines)
    }

    /// Returns `None` if the node does not answer pings.
    async fn measure(&self, client: &Client, has_bar: bool) -> Result<Option<Results>, Status> {
        let mut idle = vec![];
        for number in 0..IDLE_PINGS {
            tokio::time::sleep(PING_INTERVAL).await;
            idle.push(self.ping(client).await?);
            if number > 0 && idle.iter().all(Option::is_none) {
                return Ok(None);
            }
        }
        let loads = async {
            Ok((
                self.load(client, false, has_bar).await?,
                self.load(client, true, has_bar).await?,
            ))
        };
        let (download, upload) = match loads.await {
            Ok(loads) => loads,
            // To TCP, a node that has gone looks like one that refuses.
            Err(_) if self.ping(client).await?.is_none() => return Ok(None),
            Err(status) => return Err(status),
        };
        let results = |last: &PingReply| Results {
            node: last.node.clone(),
            path: last.path.clone(),
            idle: RoundTrips::of(&idle),
            download,
            upload,
        };
        Ok(idle.iter().flatten().last().map(results))
    }

    async fn load(
        &self,
        client: &Client,
        is_upload: bool,
        has_bar: bool,
    ) -> Result<Loaded, Status> {
        let request = SpeedtestRequest {
            node: self.node.clone(),
            is_upload,
            duration_s: self.seconds,
        };
        let mut stream = client.diagnosis().speedtest(request).await?.into_inner();
        let mut replies = vec![];
        let pings = async {
            // Pings overlap, so that a lost one does not hide the following seconds.
            let mut pending = FuturesUnordered::new();
            loop {
                tokio::select! {
                    () = tokio::time::sleep(PING_INTERVAL), if pending.len() < PINGS_PENDING_MAX => pending.push(self.ping(client)),
                    Some(reply) = pending.next() => replies.push(reply?),
                }
            }
        };
        let transfer = async {
            let mut last = SpeedtestReply::default();
            while let Some(progress) = stream.message().await? {
                if has_bar {
                    draw(&bar(is_upload, &progress, self.seconds));
                }
                last = progress;
            }
            Ok::<_, Status>(last)
        };
        let last = tokio::select! {
            last = transfer => last,
            failed = pings => failed,
        }?;
        Ok(Loaded {
            bytes: last.bytes,
            mbit_per_s: mbit_per_s(&last),
            round_trips: RoundTrips::of(&replies),
        })
    }

    /// Sends one ping. Returns `None` if it is lost.
    async fn ping(&self, client: &Client) -> Result<Option<PingReply>, Status> {
        match client
            .diagnosis()
            .ping(PingRequest {
                node: self.node.clone(),
                timeout_ms: PING_TIMEOUT_MS,
            })
            .await
        {
            Ok(reply) => Ok(Some(reply.into_inner())),
            Err(status) if status.code() == Code::DeadlineExceeded => Ok(None),
            Err(status) => Err(status),
        }
    }
}

fn mbit_per_s(progress: &SpeedtestReply) -> f64 {
    progress.bytes as f64 * 8e-6 / progress.elapsed_s.max(1e-3)
}

/// Example: `download [######..........] 42.3 Mbit/s`.
fn bar(is_upload: bool, progress: &SpeedtestReply, seconds: u32) -> String {
    let done =
        ((progress.elapsed_s / f64::from(seconds) * BAR_WIDTH as f64) as usize).min(BAR_WIDTH);
    let direction = if is_upload { "upload" } else { "download" };
    format!(
        "{direction:8} [{:.<BAR_WIDTH$}] {}",
        "#".repeat(done),
        text::mbit(mbit_per_s(progress))
    )
}

/// Replaces the terminal's current line.
fn draw(line: &str) {
    let _closed = write!(io::stderr(), "\r{line}\x1b[K");
}

fn table(results: &Results) -> Table<6> {
    let mut table =
        Table::with_headings(["TEST", "RATE", "RTT", "LONGEST RTT", "LOST PINGS", "DATA"]);
    let mut row = |test: &str, loaded: Option<&Loaded>, round_trips: &RoundTrips| {
        table.row([
            test.to_owned(),
            text::cell(loaded.map(|loaded| text::mbit(loaded.mbit_per_s))),
            text::cell(round_trips.rtt_ms.map(text::milliseconds)),
            text::cell(round_trips.rtt_max_ms.map(text::milliseconds)),
            round_trips.pings_lost.to_string(),
            text::cell(loaded.map(|loaded| text::bytes(loaded.bytes))),
        ]);
    };
    row("idle", None, &results.idle);
    row(
        "download",
        Some(&results.download),
        &results.download.round_trips,
    );
    row("upload", Some(&results.upload), &results.upload.round_trips);
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_elapsed_share_and_the_rate() {
        let at = |elapsed_s| {
            bar(
                false,
                &SpeedtestReply {
                    elapsed_s,
                    bytes: 10_000_000,
                },
                8,
            )
        };
        assert_eq!(at(2.0), "download [####............] 40.0 Mbit/s");
        assert_eq!(at(8.3), "download [################] 9.6 Mbit/s");
    }
}
