//! `broadcast`: whether the mesh carries broadcast and multicast.

use clap::Args;
use cmdline::{Context, Failure};

use super::client;
use super::invite::Setting;
use super::text::{self, Line};

/// Show or set whether LAN games and mDNS work across the mesh
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh broadcast on\n\n\
    Broadcast and multicast then reach all invited members that the access policy allows.\n\
    A machine can refuse them with `broadcast.enabled` in its configuration.")]
pub(super) struct Broadcast {
    /// The new setting, for the whole network (admins only)
    #[arg(value_enum)]
    setting: Option<Setting>,
}

impl Broadcast {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::BroadcastRequest {
            is_on: self.setting.map(|setting| setting == Setting::On),
        };
        let reply = client::call(context, async |client| {
            client.membership().broadcast(request).await
        })?;

        let state = if reply.is_on {
            describe(reply.takes_part)
        } else {
            "off"
        };
        let mut lines: Vec<Line> = vec![format!("Broadcast and multicast are {state}.").into()];

        if reply.is_on && !reply.takes_part {
            let reason = "To take part, a machine needs a TUN device and the setting \
                `broadcast.enabled`, and must not have joined with a public link.";
            lines.push(reason.to_owned().into());
        }
        if reply.is_partial {
            let problem = "This network is so large that they reach only the machines that \
                `hopmesh peers` shows as connected.";
            lines.extend(text::problem(problem, context.screen));
        }
        lines.extend(text::warnings(&reply.warnings).map(Line::from));

        context.print(&reply, lines)
    }
}

/// The state of this machine in a network whose setting is on.
pub(super) fn describe(takes_part: bool) -> &'static str {
    if takes_part {
        "on"
    } else {
        "on, but this machine does not take part"
    }
}
