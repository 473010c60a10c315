//! `bug-report`: collects all information that helps to find a bug, without secrets.
//!
//! The report is plain text, not an archive, so that users can read it before they send it.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use cmdline::configuration::ConfigError;
use cmdline::configuration::{ConfigFile, Configuration};
use cmdline::{Context, Failure};
use ipnet::IpNet;
use platform::advice::SUDO;
use platform::file::{create_private, give_to_sudo_user};
use serde_json::json;

use super::text::clean;
use crate::client;
use crate::doctor::{self, Inputs, Reached};
use crate::redact::Redactor;

/// Maximum size of an included configuration, in bytes. Ours are far smaller.
const CONFIG_SIZE_MAX: usize = 1 << 20;
/// Maximum length of a section, in characters. The end is kept, because it is the most relevant
/// part.
const SECTION_LENGTH_MAX: usize = 1 << 20;

/// Write a bug report without secrets and public addresses
#[derive(Debug, Args)]
#[command(
    after_help = format!("Example:\n  \
        hopmesh bug-report\n  \
        {SUDO}hopmesh bug-report --output /tmp/report.txt\n\n\
        Read the report before you send it. It contains no keys or invites; public addresses and \
        host names are masked.")
)]
pub(super) struct BugReport {
    /// New file for the report (default: hopmesh-NETWORK-report.txt)
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// A heading with its text.
type Section = (&'static str, String);

impl BugReport {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let usual = || format!("hopmesh-{}-report.txt", context.network()).into();
        let path = self.output.clone().unwrap_or_else(usual);

        // Read the configuration only once, so that the masks are based on the printed text.
        let configuration = ConfigFile::of(context).read();
        let settings = configuration
            .as_ref()
            .map(|read| read.settings.clone())
            .map_err(Clone::clone);

        let mut inputs = doctor::inputs(context, settings)?;
        let findings = doctor::examine(context, &mut inputs);
        let sections = sections(&inputs, findings, &configuration);
        let redactor = Redactor::new(known_hosts(&inputs, context), mesh_prefixes(&inputs));
        let text = report(sections, &redactor);

        // Create the file last, so that an interrupted command leaves nothing behind.
        let written = create_private(&path).and_then(|mut file| {
            give_to_sudo_user(&file, &path);
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
        if let Err(error) = written {
            let exists = error.kind() == io::ErrorKind::AlreadyExists;
            let why = if exists {
                "it already exists: choose another file with --output"
            } else {
                &error.to_string()
            };
            return Err(Failure::Failed(format!(
                "cannot write {}: {why}",
                path.display()
            )));
        }

        let path = path.display().to_string();
        context.print(
            &json!({ "path": path, "bytes": text.len() }),
            [format!("Wrote {path}: read it before you send it.")],
        )
    }
}

/// The complete report, with sensitive data masked.
fn report(sections: Vec<Section>, redactor: &Redactor) -> String {
    let mut text = String::new();
    for (heading, body) in sections {
        text += &format!("== {heading} ==\n");
        let skipped = body.chars().count().saturating_sub(SECTION_LENGTH_MAX);
        let kept: String = body.chars().skip(skipped).collect();
        for line in kept.lines() {
            text += &clean(line);
            text.push('\n');
        }
        text.push('\n');
    }
    redactor.mask(&text)
}

/// The names of machines, guests and services. The redactor recognises only those with a dot or a
/// port by itself.
fn known_hosts(inputs: &Inputs, context: &Context<'_>) -> Vec<String> {
    let settings = inputs.settings.clone().unwrap_or_default();
    let mut names = Vec::from_iter(platform::process::hostname());
    names.extend(settings.node.name);
    names.extend(settings.service.into_iter().map(|it| it.name));
    if settings.dns.suffix != config::Settings::default().dns.suffix {
        names.push(settings.dns.suffix);
    }

    if let Reached::Up(answers) = &inputs.reached {
        let status = answers.status.clone();
        names.extend(status.node.map(|it| it.name));
        names.extend(status.peers.into_iter().map(|it| it.name));
        names.extend(status.guests.into_iter().map(|it| it.name));
        names.extend(status.proxied_services.into_iter().map(|it| it.name));
        let exit = status.exit.unwrap_or_default();
        names.extend(exit.only.into_iter().chain(exit.except));

        // The log also names those that the status does not list.
        let machines = client::call(context, async |client| {
            let request = api::ListMachinesRequest::default();
            client.machines().list(request).await
        });
        let services = client::call(context, async |client| {
            client.services().list(api::ListServicesRequest {}).await
        });
        let machines = machines.unwrap_or_default().machines;
        let services = services.unwrap_or_default().services;
        names.extend(machines.into_iter().map(|it| it.name));
        names.extend(services.into_iter().map(|it| it.name));
    }
    names
}

/// Addresses within the mesh stay readable.
fn mesh_prefixes(inputs: &Inputs) -> Vec<IpNet> {
    let answers = inputs.answers().into_iter();
    let network = answers.flat_map(|answers| &answers.status.network);
    let prefixes = network.flat_map(|network| [&network.ipv4_range, &network.ipv6_prefix]);
    prefixes.filter_map(|prefix| prefix.parse().ok()).collect()
}

/// Leaves out the lines that may have the password of a proxy, including comments.
fn without_passwords(configuration: &str) -> String {
    let kept = |line| {
        if str::contains(line, '@') {
            "# left out, because it may contain a password"
        } else {
            line
        }
    };
    configuration
        .lines()
        .map(kept)
        .collect::<Vec<_>>()
        .join("\n")
}

fn sections(
    inputs: &Inputs,
    findings: Vec<doctor::Finding>,
    configuration: &Result<Configuration, ConfigError>,
) -> Vec<Section> {
    let mut sections = vec![
        ("version", format!("hopmesh {}", env!("CARGO_PKG_VERSION"))),
        ("doctor", doctor::plain_text(findings)),
    ];
    let status = match &inputs.reached {
        Reached::Up(answers) => pretty(&answers.status),
        Reached::Down => "the daemon is not running".to_owned(),
        Reached::NotPermitted => "this user may not control the daemon".to_owned(),
        Reached::Silent(why) => format!("the daemon does not answer: {why}"),
    };
    sections.push(("status and peers", status));
    sections.extend(
        inputs
            .answers()
            .map(|answers| ("netcheck", pretty(&answers.netcheck))),
    );
    sections.push(("configuration", written(configuration)));
    sections.extend(platform::doctor::describe_system(&inputs.network));
    sections
}

fn pretty(value: &impl serde::Serialize) -> String {
    serde_json::to_string_pretty(value).unwrap_or_else(|error| error.to_string())
}

fn written(configuration: &Result<Configuration, ConfigError>) -> String {
    match configuration {
        Ok(configuration) if configuration.text.is_empty() => "none".to_owned(),
        Ok(configuration) if configuration.text.len() > CONFIG_SIZE_MAX => "too long".to_owned(),
        Ok(configuration) => without_passwords(&configuration.text),
        // The host names to mask come from the parsed configuration, so this text could not be
        // masked.
        Err(_) => "left out, because it is invalid or not readable".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_left_out() {
        let text =
            "[stream]\nproxy = 'http://ann:sesame@proxy'\n#proxy = 'ann:sesame@old'\n".to_owned();
        let written = written(&Ok(Configuration {
            text,
            ..Configuration::default()
        }));
        assert!(
            written.starts_with("[stream]\n# left out") && !written.contains("sesame"),
            "{written}"
        );
    }

    #[test]
    fn the_report_has_sections_and_is_masked_as_a_whole() {
        let redactor = Redactor::new([], ["10.77.0.0/16".parse().unwrap()]);
        let sections = vec![
            (
                "status",
                "remote 203.0.113.5:41641 of 10.77.0.2\nlink 52:54:00:12:34:56\x1b[2J".to_owned(),
            ),
            (
                "configuration",
                "seeds = [\"seed.example.org:41820\", \"203.0.113.5:1\"]".to_owned(),
            ),
        ];
        assert_eq!(
            report(sections, &redactor),
            "== status ==\nremote public-v4-1:41641 of 10.77.0.2\nlink mac-1[2J\n\n\
             == configuration ==\nseeds = [\"host-1:41820\", \"public-v4-1:1\"]\n\n"
        );
    }
}
