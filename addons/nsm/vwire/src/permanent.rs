//! `--permanent`: a unit of systemd repeats the command after each boot, and whenever its agent ends.
//!
//! The unit's file describes its wire or offer in a line that systemd ignores. A wire also stores its last addresses.

use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow, bail, ensure};
use sdk::{Options, durable, print_line};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::agent::{self, Agent, Report};
use crate::limits::{FIRST_START_TIMEOUT, REPORT_MAX, RESTART_PAUSE};
use crate::namespace::Target;

const UNITS: &str = "/etc/systemd/system";
/// The start of each unit's name. The scripts of the package know it too.
const PREFIX: &str = "hopmesh-wire@";
/// The start of the line with the description.
const KEY: &str = "X-Hopmesh=";
/// The variable in which a unit passes the ID to its agent.
const ID: &str = "HOPMESH_WIRE_PERMANENT";

/// A permanent wire or offer.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Permanent {
    /// The ID of its wire, or the name of its endpoint.
    pub(crate) id: String,
    pub(crate) network: String,
    pub(crate) service: String,
    /// Absent for an offer.
    pub(crate) interface: Option<String>,
    /// The arguments of the command that has created it.
    pub(crate) arguments: Vec<String>,
}

/// The ID that this process has received from its unit.
pub(crate) fn own_id() -> Option<String> {
    std::env::var(ID).ok()
}

/// Makes this command permanent, and prints the first report of its agent. After a failure, nothing remains.
pub(crate) async fn create(options: &Options, agent: Agent, target: &Target) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "--permanent needs root: use sudo");
    ensure!(
        options.state_dir.is_none() && Path::new("/run/systemd/system").exists(),
        "--permanent needs systemd, and a node that runs as its service: see `hopmesh install --help`"
    );
    let namespace = target.lasting_name()?;
    let arguments = std::env::args_os().skip(1).map(|argument| argument.into_string().ok());
    let arguments =
        arguments.collect::<Option<_>>().context("with --permanent, all arguments must be UTF-8")?;
    let Agent { id, service, interface, .. } = agent;
    let new = Permanent { id, network: options.network.clone(), service, interface, arguments };
    if let Some(Permanent { id, .. }) = all(options).iter().find(|old| old.command() == new.command()) {
        bail!("this command is already permanent as {id}: see `hopmesh wire list`");
    }
    let unit = new.unit_file(&std::env::current_exe()?.to_string_lossy(), namespace)?;
    let path = report_socket(options, &new.id)?;
    let socket = tokio::net::UnixDatagram::bind(&path)?;
    let started = new.start(&unit, &socket).await;
    fs::remove_file(path)?;
    let output = started.or_else(|error| new.remove(options).and(Err(error)))?;
    print_line(output)?;
    if options.json {
        return Ok(());
    }
    print_line(format!("It returns after a reboot, until you run `hopmesh wire close {}`.", new.id))
}

/// Sends an agent's report to the command that has created its unit. No command waits at later starts.
pub(crate) fn send_report(options: &Options, id: &str, report: &Report) -> Result<()> {
    let _nobody_waits =
        UnixDatagram::unbound()?.send_to(&serde_json::to_vec(report)?, report_socket(options, id)?);
    Ok(())
}

/// The name uses only the random end of the ID, because the path of a socket must be short.
fn report_socket(options: &Options, id: &str) -> Result<PathBuf> {
    Ok(agent::directory(options)?.join(id.rsplit('-').next().unwrap_or(id)).with_extension("report"))
}

/// The addresses that this agent's wire last had. Empty unless the wire is permanent.
pub(crate) fn load_addresses(options: &Options) -> Vec<String> {
    let text = own_id().and_then(|id| fs::read_to_string(addresses_file(options, &id).ok()?).ok());
    text.unwrap_or_default().lines().map(Into::into).collect()
}

/// Lets a permanent wire ask for the same addresses after a reboot. A full disk must not end the wire.
pub(crate) fn store_addresses(options: &Options, addresses: &[String]) {
    let Some(id) = own_id().filter(|_| load_addresses(options) != addresses) else { return };
    let write = |path: PathBuf| Ok(durable::write(&path, addresses.join("\n").as_bytes(), durable::PRIVATE)?);
    if let Err(error) = addresses_file(options, &id).and_then(write) {
        tracing::warn!(
            "cannot store the wire's addresses, so a reboot may change them; check the disk: {error:#}"
        );
    }
}

fn addresses_file(options: &Options, id: &str) -> Result<PathBuf> {
    Ok(options.create_directory("wire")?.join(format!("{id}.addresses")))
}

/// The permanent wires and offers of the network, by their ID.
pub(crate) fn all(options: &Options) -> Vec<Permanent> {
    if options.state_dir.is_some() {
        return vec![];
    }
    let files = fs::read_dir(UNITS).into_iter().flatten().flatten();
    let ours = files.filter(|file| file.file_name().to_string_lossy().starts_with(PREFIX));
    let mut all: Vec<_> =
        ours.filter_map(|file| Permanent::parse(&fs::read_to_string(file.path()).ok()?)).collect();
    all.retain(|permanent| permanent.network == options.network);
    all.sort_by(|one, other| one.id.cmp(&other.id));
    all
}

impl Permanent {
    /// The name of its unit.
    pub(crate) fn unit(&self) -> String {
        format!("{PREFIX}{}-{}.service", self.network, self.id)
    }

    /// The arguments that describe the wire or offer.
    pub(crate) fn command(&self) -> Vec<&str> {
        let arguments = self.arguments.iter().map(String::as_str);
        arguments.filter(|argument| !["--permanent", "--json", "--wide"].contains(argument)).collect()
    }

    /// Ends the agent, and removes its unit.
    pub(crate) fn remove(&self, options: &Options) -> Result<()> {
        let unit = self.unit();
        ensure!(rustix::process::geteuid().is_root(), "{} is permanent: close it with sudo", self.id);
        if !self.path().exists() {
            return Ok(());
        }
        systemctl(&["disable", "--now", &unit])?;
        let _not_failed = systemctl(&["reset-failed", &unit]);
        let _never_stored = addresses_file(options, &self.id).map(fs::remove_file);
        fs::remove_file(self.path())?;
        File::open(UNITS)?.sync_all()?;
        systemctl(&["daemon-reload"])
    }

    /// Returns the output of the agent.
    async fn start(&self, unit_file: &str, reports: &tokio::net::UnixDatagram) -> Result<String> {
        let unit = self.unit();
        durable::write(&self.path(), unit_file.as_bytes(), durable::PUBLIC)
            .with_context(|| format!("cannot write {}", self.path().display()))?;
        systemctl(&["enable", "--now", &unit])?;
        // systemctl does not sync the link that starts the unit at boot.
        File::open(Path::new(UNITS).join("multi-user.target.wants"))?.sync_all()?;
        let mut bytes = Vec::with_capacity(REPORT_MAX);
        timeout(FIRST_START_TIMEOUT, reports.recv_buf(&mut bytes))
            .await
            .with_context(|| format!("the agent does not start: see `journalctl --unit {unit}`"))??;
        serde_json::from_slice::<Report>(&bytes)?.map_err(|error_text| anyhow!(error_text))
    }

    fn path(&self) -> PathBuf {
        Path::new(UNITS).join(self.unit())
    }

    /// A reboot deletes the named `namespace`, so the unit creates it.
    fn unit_file(&self, program: &str, namespace: Option<&str>) -> Result<String> {
        let Self { id, network, arguments, .. } = self;
        let mut words = vec![program];
        if !arguments.iter().any(|argument| argument.starts_with("--network")) {
            // The default changes when the machine joins another network.
            words.extend(["--network", network]);
        }
        words.extend(arguments.iter().map(String::as_str));
        let command = command_line(&words)?;
        let preparation = match namespace {
            Some(name) => {
                let script = r#"[ -e "/run/netns/$0" ] || ip netns add "$0""#;
                format!("ExecStartPre={}\n", command_line(&["/bin/sh", "-c", script, name])?)
            }
            None => String::new(),
        };
        // SERVICE@NETWORK also needs the manager of that network.
        let other =
            self.service.split_once('@').map(|(_, other)| other).filter(|other| crate::is_plain(other));
        let managers =
            other.into_iter().chain([network.as_str()]).map(|name| format!("hopmesh-nsm@{name}.service"));
        let managers = Vec::from_iter(managers).join(" ");
        let description = serde_json::to_string(self)?;
        let pause_s = RESTART_PAUSE.as_secs();
        Ok(format!(
            "# `hopmesh wire close {id}` removes this unit.

[Unit]
Description=Hopmesh wire or offer {id} in the network {network}
ConditionFileIsExecutable={program}
Wants={managers}
After={managers}
StartLimitIntervalSec=0
{KEY}{description}

[Service]
Type=exec
Environment={ID}={id}
{preparation}ExecStart={command}
Restart=always
RestartSec={pause_s}

[Install]
WantedBy=multi-user.target
"
        ))
    }

    fn parse(unit_file: &str) -> Option<Self> {
        serde_json::from_str(unit_file.lines().find_map(|line| line.strip_prefix(KEY))?).ok()
    }
}

/// Quotes each word, so that systemd passes it unchanged (systemd.service(5), "Command lines").
fn command_line(words: &[&str]) -> Result<String> {
    ensure!(
        !words.concat().contains(char::is_control),
        "with --permanent, no argument may have control characters"
    );
    let quote = |word: &&str| {
        let escaped = word.replace('\\', r"\\").replace('"', r#"\""#).replace('%', "%%").replace('$', "$$");
        format!("\"{escaped}\"")
    };
    Ok(words.iter().map(quote).collect::<Vec<_>>().join(" "))
}

fn systemctl(arguments: &[&str]) -> Result<()> {
    let output = Command::new("systemctl").args(arguments).output().context("cannot run systemctl")?;
    ensure!(output.status.success(), "systemctl: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permanent(arguments: &[&str]) -> Permanent {
        let arguments = arguments.iter().map(ToString::to_string).collect();
        Permanent {
            id: "1f".into(),
            network: "home".into(),
            service: "db".into(),
            interface: None,
            arguments,
        }
    }

    #[test]
    fn a_unit_keeps_its_network_and_the_exact_arguments() {
        let offer = permanent(&["offer", "db", "--label", r#"k=%H $HOME " ; \"#]);
        let unit = offer.unit_file("/w", None).unwrap();
        let line = r#"ExecStart="/w" "--network" "home" "offer" "db" "--label" "k=%%H $$HOME \" ; \\""#;
        assert!(unit.lines().any(|one| one == line), "{unit}");
        assert_eq!(Permanent::parse(&unit), Some(offer));
        let unit = permanent(&["--network=home"]).unit_file("/w", None).unwrap();
        assert!(unit.contains("ExecStart=\"/w\" \"--network=home\"\n"), "{unit}");
    }

    #[test]
    fn a_wire_to_another_network_starts_both_managers() {
        let unit = Permanent { service: "db@lab".into(), ..permanent(&[]) }.unit_file("/w", None).unwrap();
        assert!(unit.contains("Wants=hopmesh-nsm@lab.service hopmesh-nsm@home.service\n"), "{unit}");
    }

    #[test]
    fn an_argument_cannot_add_a_line_to_the_unit() {
        assert!(permanent(&["db\nExecStartPre=/bin/evil"]).unit_file("/w", None).is_err());
        assert!(permanent(&["db"]).unit_file("/w", Some("app\nUser=evil")).is_err());
    }
}
