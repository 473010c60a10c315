//! `hopmesh find`: searches a topic, and compares the keys with known ones.
//!
//! Without `--probe`, it sends nothing to an address that an entry names, now or in a later search.
//! The entry's owner could otherwise see who searches.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use dht::{Entries, Entry, Event, Topic};
use futures_util::{StreamExt, stream};
use sdk::{Options, print_line, printable, unix_time};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::known::{Known, Trust, fingerprint};
use super::{network_link, topic};
use crate::limits::{FIND_TIMEOUT, KNOWN_NODES_MAX, PROBES_AT_ONCE};
use crate::link::Link;
use crate::network::{Bootstrap, Network, ipv4};
use crate::visitor::probe;

/// Find services and open networks in the public directory
#[derive(Debug, Parser)]
#[command(bin_name = "hopmesh find", version, arg_required_else_help = true)]
#[command(after_help = "Example:\n  \
        hopmesh find chess\n\n\
        Owners add entries with `hopmesh share NAME --public TITLE --topic TOPIC`.")]
pub struct FindCommand {
    /// One word, like chess
    #[arg(value_parser = topic, required_unless_present = "forget")]
    topic: Option<String>,
    /// Sort the entries by latency, which shows your IP address to their owners
    #[arg(long)]
    probe: bool,
    /// The default; accepted for scripts of version 0.3
    #[arg(long, hide = true, conflicts_with = "probe")]
    no_probe: bool,
    /// Print only the network link of the entry with this key, for `hopmesh join`, and remember the
    /// key
    #[arg(long, value_name = "KEY")]
    join: Option<String>,
    /// Forget a key that you have used, so that another key can take its title
    #[arg(long, value_name = "KEY", conflicts_with_all = ["topic", "join"])]
    forget: Option<String>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    options: Options,
}

/// An entry whose texts are safe to print.
struct Found {
    title: String,
    key: String,
    link: Link,
    join: Option<String>,
    latency: Option<Duration>,
}

impl FindCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn run(self) -> Result<()> {
        let (json, text) = match &self.topic {
            Some(topic) => self.find(topic).await?,
            None => self.forget(self.forget.as_deref().unwrap_or_default())?,
        };
        print_line(if self.options.json {
            json.to_string()
        } else {
            text
        })
    }

    async fn find(&self, topic: &str) -> Result<(Value, String)> {
        let network = Network::new(0, &self.bootstrap).context("cannot open a UDP socket")?;
        network.dht.bootstrap().await;
        network
            .dht
            .with(|client| client.add_hints(&Known::nodes(&self.options)));
        let mut found = search(&network, topic).await?;
        let known = Known::update(&self.options, |known| {
            found
                .iter()
                .for_each(|entry| known.see(&entry.key, &entry.title));
            let contacted = if self.probe { &found[..] } else { &[] };
            let named = contacted
                .iter()
                .flat_map(|entry| ipv4(entry.link.location.nodes.clone()));
            // Nodes that have answered come last, so that entries cannot displace them.
            let answered = network
                .dht
                .with(|client| client.nodes())
                .into_iter()
                .take(KNOWN_NODES_MAX / 2);
            let named = named.filter(|node| dht::is_public(*node));
            named.chain(answered).for_each(|node| known.learn(node));
        });
        if let Some(key) = &self.join {
            return self.select(&found, key);
        }
        if self.probe {
            let measure =
                async |entry: &mut Found| entry.latency = probe(&network, &entry.link).await;
            stream::iter(&mut found)
                .for_each_concurrent(PROBES_AT_ONCE, measure)
                .await;
            // Owners that do not answer come last.
            found.sort_by_key(|entry| entry.latency.unwrap_or(Duration::MAX));
            network.close().await;
        }
        let entries: Vec<_> = found.iter().map(|entry| entry.json(&known)).collect();
        let mut text: Vec<_> = found
            .iter()
            .map(|entry| self.describe(entry, topic, &known))
            .collect();
        if found.is_empty() {
            text.push(format!(
                "Nothing is listed under {topic}. If you expected entries, check this machine's \
                 clock."
            ));
        }
        Ok((
            json!({ "topic": topic, "entries": entries }),
            text.join("\n\n"),
        ))
    }

    fn select(&self, found: &[Found], key: &str) -> Result<(Value, String)> {
        let entry = found.iter().find(|entry| entry.key == key);
        let entry = entry.context("no entry has this key: search again without --join")?;
        let link = entry
            .join
            .clone()
            .context("this entry has no network: use `hopmesh open`")?;
        Known::use_key(&self.options, &entry.link.key);
        Ok((json!({ "join": link }), link))
    }

    fn forget(&self, key: &str) -> Result<(Value, String)> {
        let mut was_known = false;
        Known::update(&self.options, |known| was_known = known.forget(key));
        ensure!(
            was_known,
            "this key is not known: copy it from the warning of `hopmesh find`"
        );
        Ok((
            json!({ "forgotten": key }),
            format!("Forgot the key {key}."),
        ))
    }

    fn describe(&self, entry: &Found, topic: &str, known: &Known) -> String {
        let Found {
            title, key, link, ..
        } = entry;
        let trust = match known.trust(key, title) {
            Trust::New => "new to you",
            Trust::Known => "used before",
            Trust::Changed => "CHANGED",
        };
        let mut lines = vec![
            format!("\"{title}\""),
            format!("  key      {key} ({trust})"),
        ];
        lines.extend(
            known
                .warning(key, title)
                .map(|warning| format!("  warning  {warning}")),
        );
        if self.probe {
            let latency = entry
                .latency
                .map(|latency| format!("{} ms", latency.as_millis()));
            lines.push(format!(
                "  latency  {}",
                latency.as_deref().unwrap_or("no answer")
            ));
        }
        lines.push(format!("  open     hopmesh open {link}"));
        if entry.join.is_some() {
            lines.push(format!(
                "  join     sudo hopmesh join \"$(hopmesh find {topic} --join {key})\""
            ));
        }
        lines.join("\n")
    }
}

async fn search(network: &Network, topic: &str) -> Result<Vec<Found>> {
    let mut events = network
        .dht
        .start(|client| client.search(Topic::new(topic), unix_time().as_secs()));
    let mut entries = Entries::default();
    let collect = async {
        while let Some(Event::Item(item)) = events.receiver.recv().await {
            entries.update(&item, unix_time().as_secs());
        }
    };
    if timeout(FIND_TIMEOUT, collect).await.is_err() {
        eprintln!(
            "warning: the search took too long, so entries may be missing; search again to see \
             others"
        );
    }
    ensure!(
        !network.dht.with(|client| client.nodes()).is_empty(),
        "no DHT node answers: check that this network allows UDP, or name a node with --bootstrap"
    );
    Ok(entries
        .0
        .iter()
        .filter_map(|(key, entry)| Found::new(key, entry))
        .collect())
}

impl Found {
    /// The link must have the entry's key, or a stranger could list the service of another owner.
    fn new(key: &[u8; 32], entry: &Entry) -> Option<Self> {
        let link = Link::decode(&entry.link)
            .filter(|link| link.key == *key && link.check_expiry().is_ok())?;
        let join = entry
            .join
            .as_deref()
            .and_then(|text| network_link(text).ok());
        Some(Self {
            title: printable(&entry.title),
            key: fingerprint(key),
            link,
            join,
            latency: None,
        })
    }

    fn json(&self, known: &Known) -> Value {
        json!({
            "title": self.title,
            "key": self.key,
            "trust": known.trust(&self.key, &self.title),
            "latency_ms": self.latency.map(|latency| latency.as_micros() as f64 / 1000.0),
            "protocol": self.link.protocol,
            "link": self.link.to_string(),
            "join": self.join,
        })
    }
}
