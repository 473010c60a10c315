//! `hopmesh hub device`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use sdk::Options;
use sdk::control::call;
use serde_json::{Value, json};

use crate::PROGRAM;
use crate::commands::{DeviceSettings, Request};
use crate::devices::{Password, Rules};

const NO_DEVICES: &str = "There are no devices. Add one with `hopmesh hub device add NAME`.";

#[derive(Debug, Subcommand)]
pub(super) enum DeviceAction {
    /// Let a device connect from this LAN, and print its settings; repeat it to change the device
    #[command(after_help = "\
Without --publish and --subscribe, a new device gets the topics that ESPHome, Tasmota and Shelly use for its name.

Examples:
  hopmesh hub device add plug
  hopmesh hub device add door --tls --publish door/state --subscribe 'door/set/#'")]
    Add(Add),
    /// List the devices and their topics
    List,
    /// Let devices connect from this LAN instead of their former one, such as after a new router
    Move {
        /// Names of the devices [default: all]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// Disconnect a device, and delete its password and its sessions
    Remove {
        /// Name of the device
        name: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct Add {
    /// Name of the device, which is its MQTT user name
    name: String,
    /// Topics that it may publish to; '' for none
    #[arg(long, value_name = "FILTER")]
    publish: Vec<String>,
    /// Topics that it may receive; '' for none
    #[arg(long, value_name = "FILTER")]
    subscribe: Vec<String>,
    /// Accept it only with TLS
    #[arg(long)]
    tls: bool,
    /// Replace its password with a random one
    #[arg(long)]
    new_password: bool,
    /// Read its password from standard input
    #[arg(long, conflicts_with = "new_password")]
    password_stdin: bool,
}

impl DeviceAction {
    /// Returns the output for programs and for people.
    pub(super) async fn run(self, options: &Options) -> Result<(Value, String)> {
        match self {
            Self::Add(add) => add.run(options).await,
            Self::List => {
                let (devices, _) = call(options, PROGRAM, &Request::Devices).await?;
                Ok((json!({ "devices": devices }), list(&devices, options)))
            }
            Self::Move { names } => {
                let request = Request::MoveDevices { names };
                let (moved, _) = call::<Vec<String>>(options, PROGRAM, &request).await?;
                let text = if moved.is_empty() {
                    NO_DEVICES.into()
                } else {
                    format!("Moved {} to this LAN.", moved.join(", "))
                };
                Ok((json!({ "moved": moved }), text))
            }
            Self::Remove { name } => {
                call::<()>(
                    options,
                    PROGRAM,
                    &Request::RemoveDevice { name: name.clone() },
                )
                .await?;
                Ok((json!({ "removed": name }), format!("Removed {name}.")))
            }
        }
    }
}

impl Add {
    async fn run(self, options: &Options) -> Result<(Value, String)> {
        let password = if self.password_stdin {
            let line = std::io::stdin()
                .lines()
                .next()
                .transpose()
                .context("cannot read the password")?;
            Password::Given(line.unwrap_or_default())
        } else if self.new_password {
            Password::Random
        } else {
            Password::Unchanged
        };
        let rules = Rules {
            publish: self.publish,
            subscribe: self.subscribe,
            needs_tls: self.tls,
        };
        let (settings, _) = call(
            options,
            PROGRAM,
            &Request::AddDevice {
                name: self.name,
                rules,
                password,
            },
        )
        .await?;
        Ok((json!(settings), describe(&settings, self.password_stdin)))
    }
}

/// The lines are not wrapped, because people copy from them.
fn describe(settings: &DeviceSettings, is_password_given: bool) -> String {
    let DeviceSettings {
        hosts,
        port,
        user,
        password,
        rules,
        certificate,
    } = settings;
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    let no_host = "none yet: `hopmesh hub status` says why";
    let hidden = if is_password_given {
        "as given"
    } else {
        "unchanged; --new-password replaces it"
    };
    let mut lines = vec![
        "Enter these MQTT settings in the device:".to_owned(),
        format!(
            "  host       {}",
            if hosts.is_empty() {
                no_host.into()
            } else {
                hosts.join(" or ")
            }
        ),
        format!(
            "  port       {port}{}",
            if rules.needs_tls { ", with TLS" } else { "" }
        ),
        format!("  user       {user}"),
        format!("  password   {}", password.as_deref().unwrap_or(hidden)),
        "Let it use only these topics, or choose others with --publish and --subscribe:".to_owned(),
        format!("  publish    {}", filters(&rules.publish)),
        format!("  subscribe  {}", filters(&rules.subscribe)),
    ];
    lines.extend(
        certificate
            .iter()
            .map(|pem| format!("It must trust this CA certificate:\n{}", pem.trim_end())),
    );
    lines.join("\n")
}

fn list(devices: &BTreeMap<String, Rules>, options: &Options) -> String {
    if devices.is_empty() {
        return NO_DEVICES.into();
    }
    let mut table = sdk::Table::new();
    table.row(["NAME", "TLS", "MAY", "TOPICS"].map(str::to_owned));
    for (name, rules) in devices {
        let tls = if rules.needs_tls { "yes" } else { "no" };
        table.row([
            name.clone(),
            tls.into(),
            "publish".into(),
            filters(&rules.publish),
        ]);
        table.row([
            name.clone(),
            tls.into(),
            "subscribe".into(),
            filters(&rules.subscribe),
        ]);
    }
    table
        .render(options.screen())
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("\n")
}

fn filters(filters: &[String]) -> String {
    if filters.is_empty() {
        "none".into()
    } else {
        filters.join(" ")
    }
}
