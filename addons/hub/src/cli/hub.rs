//! `hopmesh hub`.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Parser, Subcommand};
use sdk::control::call;
use sdk::{Options, print_line};
use serde_json::json;

use super::device::DeviceAction;
use super::session::SessionAction;
use crate::PROGRAM;
use crate::clients::parse_origin;
use crate::commands::{Request, Status};
use crate::lan::Listener;
use crate::service;
use crate::settings::Settings;

/// Channels and topics between programs on different machines
#[derive(Debug, Parser)]
#[command(bin_name = "hopmesh hub", version)]
#[command(after_help = "Examples:\n  \
        hopmesh hub device add plug\n  \
        hopmesh hub token dashboard\n\n\
        See also `hopmesh topic`.")]
pub struct HubCommand {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the other hubs, the names of programs, and counters
    Status,
    /// Register a program's name for this machine, and print its secret URL
    Token {
        /// Name of the program's webmesh node
        name: String,
        /// Origin of web pages that may use the URL, besides those from localhost
        #[arg(long = "origin", value_name = "URL", value_parser = parse_origin)]
        origins: Vec<String>,
    },
    /// Invalidate a program's URL, disconnect it, and release its name
    Revoke {
        /// Name of the program
        name: String,
    },
    /// Add, list and remove the sensors and other devices that connect from the LAN
    #[command(subcommand)]
    Device(DeviceAction),
    /// List and remove the sessions of MQTT clients at this hub
    #[command(subcommand)]
    Session(SessionAction),
    /// Run the hub in the foreground
    #[command(after_help = "The service reads these variables from /etc/hopmesh/hub-NETWORK.env.")]
    Run(Settings),
}

impl HubCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn run(self) -> Result<()> {
        let options = &self.options;
        let (json, text) = match self.action {
            Action::Run(settings) => return service::run(options, settings).await,
            Action::Status => {
                let (status, _) = call(options, PROGRAM, &Request::Status).await?;
                (json!(status), describe(&status, options.screen()))
            }
            Action::Token { name, origins } => {
                let (url, _) = call(
                    options,
                    PROGRAM,
                    &Request::Token {
                        name: name.clone(),
                        origins,
                    },
                )
                .await?;
                (json!({ "name": name, "url": url }), url)
            }
            Action::Device(action) => action.run(options).await?,
            Action::Session(action) => action.run(options).await?,
            Action::Revoke { name } => {
                call::<()>(options, PROGRAM, &Request::Revoke { name: name.clone() }).await?;
                (json!({ "revoked": name }), format!("Revoked {name}."))
            }
        };
        print_line(if options.json { json.to_string() } else { text })
    }
}

fn describe(status: &Status, screen: sdk::Screen) -> String {
    let list = |items: Vec<String>| {
        if items.is_empty() {
            "none".to_owned()
        } else {
            items.join(", ")
        }
    };
    let counters = |counters: &BTreeMap<String, u64>| {
        let used = counters.iter().filter(|(_, value)| **value > 0);
        list(
            used.map(|(name, value)| format!("{} {value}", name.replace('_', " ")))
                .collect(),
        )
    };
    let Status {
        mqtt_port,
        websocket_port,
        hubs,
        ..
    } = status;
    let hubs = hubs.iter().map(|hub| {
        format!(
            "{}{}",
            hub.node,
            if hub.is_linked { "" } else { " (no link)" }
        )
    });
    let names = status.names.iter().map(|name| {
        format!(
            "{} on {}{}",
            name.name,
            name.node,
            if name.is_connected {
                " (connected)"
            } else {
                ""
            }
        )
    });
    let mut table = sdk::Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row(
        "listening",
        format!("mqtt://127.0.0.1:{mqtt_port}, ws://127.0.0.1:{websocket_port}/mqtt"),
    );
    if !status.device_listeners.is_empty() {
        let url = |listener: &Listener| {
            format!(
                "mqtt{}://{}",
                if listener.has_tls { "s" } else { "" },
                listener.address
            )
        };
        row(
            "for devices",
            list(status.device_listeners.iter().map(url).collect()),
        );
    }
    row("other hubs", list(hubs.collect()));
    row("names", list(names.collect()));
    row("topics", counters(&status.topics));
    row("channels", counters(&status.channels));
    status
        .refused
        .iter()
        .for_each(|(refusal, count)| row("refused", format!("{count} × {refusal}")));
    status
        .hints
        .iter()
        .for_each(|hint| row("hint", hint.clone()));
    status
        .problems
        .iter()
        .for_each(|problem| row("problem", problem.text.clone()));
    table
        .render(screen)
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("\n")
}
