//! `hopmesh topic`.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use anyhow::{Result, ensure};
use clap::{Args, Parser, Subcommand};
use data_encoding::BASE64;
use hub_broker::TopicSummary;
use hub_engine::PACKET_MAX;
use mqtt_protocol_core::mqtt::packet::Qos;
use sdk::control::call;
use sdk::{Options, Table, print_line, printable};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use super::mqtt::Client;
use crate::PROGRAM;
use crate::commands::Request;

/// Publish and receive MQTT messages in shell scripts
#[derive(Debug, Parser)]
#[command(bin_name = "hopmesh topic", version)]
#[command(after_help = "Example:\n  \
        hopmesh topic subscribe 'garden/#'\n  \
        hopmesh topic publish garden/temperature 21.5")]
pub struct TopicCommand {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Subcommand)]
enum Action {
    Publish(Publish),
    Subscribe(Subscribe),
    /// List the network's retained topics and subscribed filters
    List {
        /// Topic filter
        #[arg(default_value = "#")]
        filter: String,
    },
}

/// Send a message to the subscribers on all machines
#[derive(Debug, Args)]
struct Publish {
    /// Topic, such as garden/temperature
    topic: String,
    /// Payload (default: standard input)
    #[arg(allow_negative_numbers = true)]
    message: Option<String>,
    /// Send each line of standard input as a message
    #[arg(long, conflicts_with = "message")]
    lines: bool,
    /// Keep the message for later subscribers; an empty message deletes it
    #[arg(long)]
    retain: bool,
    /// Quality of service: 0, 1 or 2
    #[arg(long, default_value = "1", value_parser = qos)]
    qos: Qos,
}

/// Print the payload of each message, one per line
#[derive(Debug, Args)]
struct Subscribe {
    /// Topic filter: + matches one level, # all remaining ones
    filter: String,
    /// Exit after this many messages
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Print the topic before each payload
    #[arg(long, short)]
    verbose: bool,
    /// Quality of service: 0, 1 or 2
    #[arg(long, default_value = "1", value_parser = qos)]
    qos: Qos,
}

impl TopicCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn run(self) -> Result<()> {
        let client = Client::connect(&self.options).await?;
        match self.action {
            Action::Publish(publish) => publish.run(client).await,
            Action::Subscribe(subscribe) => subscribe.run(client, self.options.json).await,
            Action::List { filter } => list(client, &self.options, &filter).await,
        }
    }
}

impl Publish {
    async fn run(self, mut client: Client) -> Result<()> {
        ensure!(
            hub_broker::is_topic(&self.topic),
            "name one topic, without + or # or control characters, of at most 1,024 bytes"
        );
        let mut send = async |payload| {
            client
                .publish(&self.topic, payload, self.qos, self.retain)
                .await
        };
        if let Some(message) = self.message {
            return send(message.into()).await;
        }
        // A payload that reaches this limit is too large for the hub, so none is sent in part.
        let mut input = BufReader::new(tokio::io::stdin()).take(PACKET_MAX as u64);
        let mut payload = vec![];
        if !self.lines {
            input.read_to_end(&mut payload).await?;
            return send(payload).await;
        }
        while input.read_until(b'\n', &mut payload).await? > 0 {
            payload.pop_if(|last| *last == b'\n');
            send(std::mem::take(&mut payload)).await?;
            input.set_limit(PACKET_MAX as u64);
        }
        Ok(())
    }
}

impl Subscribe {
    async fn run(self, mut client: Client, is_json: bool) -> Result<()> {
        client.subscribe(&self.filter, self.qos).await?;
        let is_terminal = std::io::stdout().is_terminal();
        for _ in 0..self.count.unwrap_or(u64::MAX) {
            let message = client.next_message().await?;
            let topic = message.topic_name();
            let payload = message.payload().as_slice();
            if is_json {
                let text = str::from_utf8(payload).ok();
                let base64 = BASE64.encode(payload);
                print_line(json!({ "topic": topic, "payload": text, "payload_base64": base64, "is_retained": message.retain() }).to_string())?;
                continue;
            }
            let line = if self.verbose {
                [topic.as_bytes(), b" ", payload].concat()
            } else {
                payload.to_vec()
            };
            let line = if is_terminal {
                printable_lines(&line).into()
            } else {
                line
            };
            print_line(line)?;
        }
        Ok(())
    }
}

/// The hub fetches retained messages only for a subscription. Subscribers are counted before ours
/// exists.
async fn list(mut client: Client, options: &Options, filter: &str) -> Result<()> {
    let request = Request::Topics {
        filter: filter.to_owned(),
    };
    let (before, _) = call::<Vec<TopicSummary>>(options, PROGRAM, &request).await?;
    let subscribers: BTreeMap<_, _> = before
        .into_iter()
        .map(|topic| (topic.name, topic.subscribers))
        .collect();
    client.subscribe(filter, Qos::AtMostOnce).await?;
    let (mut topics, _) = call::<Vec<TopicSummary>>(options, PROGRAM, &request).await?;
    topics.retain_mut(|topic| {
        topic.subscribers = subscribers.get(&topic.name).copied().unwrap_or(0);
        topic.subscribers > 0 || topic.retained_bytes.is_some()
    });
    if options.json {
        return print_line(json!({ "topics": topics }).to_string());
    }
    let mut table = Table::with_headings(["TOPIC", "SUBSCRIBERS", "RETAINED"]);
    for topic in topics {
        let retained = topic
            .retained_bytes
            .map_or("-".to_owned(), |bytes| format!("{bytes} B"));
        table.row([
            printable(&topic.name),
            topic.subscribers.to_string(),
            retained,
        ]);
    }
    table
        .render(options.screen())
        .iter()
        .try_for_each(|line| print_line(line.to_string()))
}

/// A payload keeps its line breaks.
fn printable_lines(payload: &[u8]) -> String {
    String::from_utf8_lossy(payload)
        .split('\n')
        .map(printable)
        .collect::<Vec<_>>()
        .join("\n")
}

fn qos(text: &str) -> Result<Qos, &'static str> {
    text.parse::<u8>()
        .ok()
        .and_then(|level| level.try_into().ok())
        .ok_or("use 0, 1 or 2")
}
