//! `can` asks the access policy, and `tag` gives machines the tags that its rules name.

use std::net::IpAddr;

use clap::Subcommand;
use cmdline::{Context, Failure};

use super::client::{self, Daemon};
use super::{text, value};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Set, add or remove the tags of a machine or guest
    #[command(after_help = "Example:\n  \
            hopmesh tag nas server backup\n  \
            hopmesh tag nas --add media --remove backup\n  \
            hopmesh tag nas --clear")]
    Tag {
        /// Name or mesh address of a machine or guest, or ID prefix of a machine
        #[arg(value_name = "MACHINE|GUEST", value_parser = value::node)]
        machine: String,
        /// All tags that the machine shall have, in place of those it had
        #[arg(value_name = "TAG", value_parser = value::tag)]
        #[arg(required_unless_present_any = ["add", "remove", "clear"])]
        tags: Vec<String>,
        /// Add this tag, and keep the others; can be repeated
        #[arg(long, value_name = "TAG", value_parser = value::tag, conflicts_with_all = ["tags", "clear"])]
        add: Vec<String>,
        /// Remove this tag, and keep the others; can be repeated
        #[arg(long, value_name = "TAG", value_parser = value::tag, conflicts_with_all = ["tags", "clear"])]
        remove: Vec<String>,
        /// Remove all tags
        #[arg(long, conflicts_with = "tags")]
        clear: bool,
    },
    /// Show whether the access policy lets one machine reach another, and why
    #[command(after_help = "Example:\n  \
            hopmesh can ana nas:443\n  \
            hopmesh can phone 192.168.1.9:udp/53\n  \
            hopmesh can ana exit:gateway\n  \
            hopmesh can user:ana nas:ssh:root\n  \
            hopmesh can 'ana uid/1000' publish:garden/temperature\n\n\
            The exit status is 0 for yes and 1 for no.")]
    Can {
        /// A machine, a guest, an address, tag:NAME, user:NAME or group:NAME
        from: String,
        /// The same, a service or exit:MACHINE; optionally with :443, :udp/53, :ping or :ssh:ACCOUNT.
        /// Or a resource, such as topic:FILTER
        #[arg(value_name = "TO[:PORT]")]
        to: String,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Tag {
                machine,
                tags,
                add,
                remove,
                ..
            } => {
                let reply = client::call(context, async |client| {
                    if add.is_empty() && remove.is_empty() {
                        client.policy().tag(api::TagRequest { machine, tags }).await
                    } else {
                        let request = api::ChangeTagsRequest {
                            machine,
                            add,
                            remove,
                            further_machines: vec![],
                        };
                        client.policy().change_tags(request).await
                    }
                })?;

                let line = match &reply.tags[..] {
                    [] => format!("{} now has no tags.", reply.machine),
                    tags => format!("{} is now tagged {}.", reply.machine, tags.join(", ")),
                };
                context.print(&reply, text::with_warnings(line, &reply.warnings))
            }
            Self::Can { from, to } => {
                let (destination, port) = split_port(&to);
                let reply = allowed(&Daemon::reach(context)?, &from, destination, port)?;

                context.print(&reply, decision_lines(&reply))?;
                if reply.is_allowed {
                    Ok(())
                } else {
                    Err(Failure::AlreadyReported)
                }
            }
        }
    }
}

/// The decisions from this node to another and back. Empty if the daemon has no policy.
pub(super) fn both_directions(daemon: &Daemon, node: &str) -> Vec<api::AllowedReply> {
    let replies = [("", node), (node, "")].map(|(from, to)| allowed(daemon, from, to, ""));
    replies
        .into_iter()
        .flatten()
        .filter(|reply| !reply.document.is_empty())
        .collect()
}

fn allowed(
    daemon: &Daemon,
    from: &str,
    to: &str,
    port: &str,
) -> Result<api::AllowedReply, Failure> {
    let request = api::AllowedRequest {
        source: from.to_owned(),
        destination: to.to_owned(),
        port: port.to_owned(),
    };
    Ok(daemon.call(async |client| client.policy().allowed(request).await)?)
}

pub(super) fn decision_lines(reply: &api::AllowedReply) -> Vec<String> {
    let first = format!(
        "{}  {}",
        if reply.is_allowed { "yes" } else { "no " },
        reply.reason
    );
    [first]
        .into_iter()
        .chain(reply.details.iter().map(|detail| format!("     {detail}")))
        .collect()
}

/// Splits `TO[:PORT]`. The colons of an IPv6 address, of `tag:NAME` and of a resource do not start
/// a port.
fn split_port(text: &str) -> (&str, &str) {
    const KINDS: [&str; 8] = [
        "node", "tag", "user", "group", "guest", "net", "service", "exit",
    ];
    if policy::Resource::has_kind(text) {
        return (text, "");
    }
    if let Some(at) = text.rfind(":ssh:") {
        return (text[..at].trim_matches(['[', ']']), &text[at + 1..]);
    }
    let bare = text
        .strip_prefix("net:")
        .unwrap_or(text)
        .trim_matches(['[', ']']);
    let is_address = bare.parse::<IpAddr>().is_ok() || bare.parse::<ipnet::IpNet>().is_ok();
    let split = text
        .rsplit_once(':')
        .filter(|(to, port)| !is_address && (!KINDS.contains(to) || port.parse::<u16>().is_ok()));
    let (to, port) = split.unwrap_or((text, ""));
    (to.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use super::split_port;

    #[test]
    fn a_port_is_distinguished_from_other_colons() {
        for (text, to, port) in [
            ("nas", "nas", ""),
            ("nas:443", "nas", "443"),
            ("nas:udp/53", "nas", "udp/53"),
            ("exit:gateway", "exit:gateway", ""),
            ("publish:garden/t:1", "publish:garden/t:1", ""),
            ("user:ana", "user:ana", ""),
            ("group:ops:22", "group:ops", "22"),
            ("tag:server:ssh:root", "tag:server", "ssh:root"),
            ("exit:22", "exit", "22"),
            ("tag:server:ping", "tag:server", "ping"),
            ("fd00::22", "fd00::22", ""),
            ("[fd00::1]:22", "fd00::1", "22"),
            ("net:fd00::/64", "net:fd00::/64", ""),
        ] {
            assert_eq!(split_port(text), (to, port));
        }
    }
}
