//! `bug-report`: collects all information that helps to find a bug, without secrets.
//!
//! The report is plain text, not an archive, so that users can read it before they send it.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use cmdline::configuration::ConfigError;
use cmdline::configuration::{ConfigFile, Configuration};
use cmdline::{Context, Failure};
use platform::advice::SUDO;
use platform::file::{create_private, give_to_sudo_user};
use serde_json::json;

use super::text::clean;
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
        let redactor = redactor(&inputs, &sections);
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

fn redactor(inputs: &Inputs, sections: &[Section]) -> Redactor {
    let settings = inputs.settings.clone().unwrap_or_default();

    // Host names match no pattern, so the redactor needs a list of those to mask.
    let bootstrap = settings.dht.bootstrap.iter().flatten();
    let hosts = settings
        .addresses
        .seeds
        .iter()
        .chain(&settings.addresses.advertise)
        .chain(bootstrap)
        .map(|host| host.host.clone());
    let stun = settings
        .stun
        .servers
        .iter()
        .filter_map(|server| Some(server.rsplit_once(':')?.0.to_owned()));

    // Addresses within the mesh stay readable.
    let network = inputs
        .answers()
        .ok()
        .and_then(|answers| answers.status.network.as_ref());
    let mesh = network
        .into_iter()
        .flat_map(|network| [&network.ipv4_range, &network.ipv6_prefix]);

    let own_url = settings
        .stream
        .url
        .iter()
        .map(|url| url.server().host.clone());
    let proxy = settings
        .stream
        .proxy
        .iter()
        .map(|proxy| proxy.server.host.clone());
    let urls = sections.iter().flat_map(|(_, body)| hosts_of_urls(body));

    let hosts = hosts.chain(stun).chain(own_url).chain(proxy).chain(urls);
    Redactor::new(hosts, mesh.filter_map(|prefix| prefix.parse().ok()))
}

/// The hosts in the URLs of streams and identity providers, which paths and problems mention.
fn hosts_of_urls(text: &str) -> impl Iterator<Item = String> {
    let is_in_name = |letter: &char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
    let after = |scheme| text.split(scheme).skip(1);
    after("wss://")
        .chain(after("https://"))
        .map(move |rest| rest.chars().take_while(is_in_name).collect())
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
    fn passwords_are_left_out_and_the_hosts_of_urls_are_found() {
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
        assert!(
            hosts_of_urls("wss://a.example/x, wss://b-1.example:8443 and https://id.example").eq([
                "a.example",
                "b-1.example",
                "id.example"
            ])
        );
    }

    #[test]
    fn the_report_has_sections_and_is_masked_as_a_whole() {
        let redactor = Redactor::new(
            ["seed.example.org".to_owned()],
            ["10.77.0.0/16".parse().unwrap()],
        );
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
