//! `--permanent`: a unit of systemd repeats the command after each boot, and whenever its agent
//! ends.
//!
//! The unit's file also contains a [`Permanent`]. A wire stores its last addresses in the state
//! directory.

use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow, bail, ensure};
use nsm_protocol::permanent::{KEY, Permanent, UNITS};
use rustix::process::Signal;
use sdk::{Options, durable, print_line};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::agent::{self, Agent, Report};
use crate::limits::{FIRST_START_TIMEOUT, REPORT_MAX, RESTART_PAUSE};
use crate::namespace::Target;
use crate::original;

/// The variable in which a unit passes the ID to its agent.
const ID: &str = "HOPMESH_WIRE_PERMANENT";
/// The variable by which systemd identifies one run of any unit.
const INVOCATION: &str = "INVOCATION_ID";

/// The ID that this process has received from its unit.
pub(crate) fn id_from_unit() -> Option<String> {
    std::env::var(ID).ok()
}

/// Makes this command permanent, and prints the first report of its agent. After a failure, nothing
/// remains.
pub(crate) async fn create(options: &Options, agent: Agent, target: &Target) -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "--permanent needs root: use sudo"
    );
    ensure!(
        options.state_dir.is_none() && Path::new("/run/systemd/system").exists(),
        "--permanent needs systemd, and a node that runs as its service: see \
         `hopmesh install --help`"
    );
    let namespace = target.check_permanent()?;
    let arguments = own_arguments()?;
    let Agent {
        id,
        service,
        interface,
        ..
    } = agent;
    let new = Permanent {
        id,
        network: options.network.clone(),
        service,
        interface,
        arguments,
    };
    let is_same = |old: &&Permanent| old.command() == new.command();
    if let Some(Permanent { id, .. }) = Permanent::all(options).iter().find(is_same) {
        bail!("this command is already permanent as {id}: see `hopmesh wire list`");
    }
    if let Some(Permanent { id, .. }) =
        Permanent::of_machine().find(|old| are_in_conflict(old, &new))
    {
        bail!(
            "{id} is permanent in this namespace, and after a reboot a wire would create it \
             without an offer's filter: use another namespace, or write your own unit"
        );
    }
    let find_predecessor = || {
        Agent::all(options)
            .into_iter()
            .find(|agent| agent.id == new.id)
    };
    let predecessor = find_predecessor();
    let unit = unit_file(&new, &std::env::current_exe()?.to_string_lossy(), namespace)?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let path = report_socket(options, &new.id)?;
    let _not_left_over = fs::remove_file(&path);
    let socket = tokio::net::UnixDatagram::bind(&path)?;
    let started = tokio::select! {
        started = start(options, &new, &unit, predecessor.as_ref(), &socket) => started,
        _ = hangup.recv() => Err(anyhow!("interrupted")),
        _ = interrupt.recv() => Err(anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow!("interrupted")),
    };
    let _already_removed = fs::remove_file(path);
    let output = started.map_err(|error| match remove(options, &new) {
        Ok(()) if predecessor.is_some() && find_predecessor().is_none() => {
            anyhow!("{error:#}; the running wire has ended too: connect again")
        }
        Ok(()) => error,
        Err(second) => {
            anyhow!(
                "{error:#}; its unit remains ({second:#}): run `hopmesh wire remove {}`",
                new.id
            )
        }
    })?;
    print_line(output)?;
    if options.json {
        return Ok(());
    }
    print_line(format!(
        "It returns after a reboot, until you run `hopmesh wire remove {}`.",
        new.id
    ))
}

fn own_arguments() -> Result<Vec<String>> {
    let arguments = std::env::args_os()
        .skip(1)
        .map(|argument| argument.into_string().ok());
    arguments
        .collect::<Option<_>>()
        .context("with --permanent, all arguments must be UTF-8")
}

/// Whether one is a wire whose unit would create the namespace for which the other, an offer,
/// waits.
fn are_in_conflict(one: &Permanent, other: &Permanent) -> bool {
    let namespace = |permanent: &Permanent| {
        let mut words = permanent
            .arguments
            .iter()
            .flat_map(|argument| argument.splitn(2, '='));
        words
            .find(|word| *word == "--netns")
            .and_then(|_| words.next())
            .map(String::from)
    };
    one.interface.is_some() != other.interface.is_some()
        && namespace(one).is_some_and(|name| namespace(other) == Some(name))
}

/// Whether `agent` runs this same command in the background, and not for another unit.
pub(crate) fn can_take_over(agent: &Agent) -> bool {
    let read = |name: &str| -> Vec<String> {
        let bytes = fs::read(format!("/proc/{}/{name}", agent.pid)).unwrap_or_default();
        String::from_utf8_lossy(&bytes)
            .split_terminator('\0')
            .map(Into::into)
            .collect()
    };
    let environment = read("environ");
    let variable = |name: &str| {
        environment
            .iter()
            .find_map(|one| one.strip_prefix(name)?.strip_prefix('='))
    };
    let running = Permanent {
        arguments: read("cmdline").into_iter().skip(1).collect(),
        ..Default::default()
    };
    let own = Permanent {
        arguments: own_arguments().unwrap_or_default(),
        ..Default::default()
    };
    variable(agent::DETACHED).is_some()
        && variable(INVOCATION)
            .is_none_or(|id| std::env::var(INVOCATION).is_ok_and(|own| own == id))
        && running.command() == own.command()
}

/// Sends an agent's report to the command that has created its unit. No command waits at later
/// starts.
pub(crate) fn send_report(options: &Options, id: &str, report: &Report) -> Result<()> {
    let _nobody_waits =
        UnixDatagram::unbound()?.send_to(&serde_json::to_vec(report)?, report_socket(options, id)?);
    Ok(())
}

/// The name uses only the random end of the ID, because the path of a socket must be short.
fn report_socket(options: &Options, id: &str) -> Result<PathBuf> {
    Ok(agent::directory(options)?
        .join(id.rsplit('-').next().unwrap_or(id))
        .with_extension("report"))
}

/// The addresses that this agent's wire last had. Empty unless the wire is permanent.
pub(crate) fn load_addresses(options: &Options) -> Vec<String> {
    let text =
        id_from_unit().and_then(|id| fs::read_to_string(addresses_file(options, &id).ok()?).ok());
    text.unwrap_or_default().lines().map(Into::into).collect()
}

/// Lets a permanent wire ask for the same addresses after a reboot. A full disk must not end the
/// wire.
pub(crate) fn store_addresses(options: &Options, addresses: &[String]) {
    let Some(id) = id_from_unit().filter(|_| load_addresses(options) != addresses) else {
        return;
    };
    let write = |path: PathBuf| {
        Ok(durable::write(
            &path,
            addresses.join("\n").as_bytes(),
            durable::PRIVATE,
        )?)
    };
    if let Err(error) = addresses_file(options, &id).and_then(write) {
        tracing::warn!(
            "cannot store the wire's addresses, so a reboot may change them; check the disk: \
             {error:#}"
        );
    }
}

fn addresses_file(options: &Options, id: &str) -> Result<PathBuf> {
    Ok(options
        .create_directory("wire")?
        .join(format!("{id}.addresses")))
}

/// The file that keeps the original of a permanent wire's `--resolv-conf`.
pub(crate) fn backup_file(options: &Options, id: &str) -> Result<PathBuf> {
    Ok(addresses_file(options, id)?.with_extension("original"))
}

/// Ends the agent, and removes its unit. This needs root.
pub(crate) fn remove(options: &Options, permanent: &Permanent) -> Result<()> {
    let unit = permanent.unit();
    if !permanent.path().exists() {
        return Ok(());
    }
    systemctl(&["disable", "--now", &unit])?;
    let _not_failed = systemctl(&["reset-failed", &unit]);
    let _never_stored = addresses_file(options, &permanent.id).map(fs::remove_file);
    fs::remove_file(permanent.path())?;
    File::open(UNITS)?.sync_all()?;
    systemctl(&["daemon-reload"])?;
    original::restore(&backup_file(options, &permanent.id)?)
}

/// Returns the output of the agent. Only a unit whose first start has succeeded is enabled.
async fn start(
    options: &Options,
    new: &Permanent,
    unit_file: &str,
    predecessor: Option<&Agent>,
    reports: &tokio::net::UnixDatagram,
) -> Result<String> {
    let unit = new.unit();
    durable::write(&new.path(), unit_file.as_bytes(), durable::PUBLIC)
        .with_context(|| format!("cannot write {}", new.path().display()))?;
    if let Some(predecessor) = predecessor {
        // A killed agent leaves its wire to the next one.
        predecessor.stop(options, Signal::KILL).await?;
    }
    systemctl(&["start", &unit])?;
    let mut bytes = Vec::with_capacity(REPORT_MAX);
    timeout(FIRST_START_TIMEOUT, reports.recv_buf(&mut bytes))
        .await
        .with_context(|| format!("the agent does not start: see `journalctl --unit {unit}`"))??;
    let output =
        serde_json::from_slice::<Report>(&bytes)?.map_err(|error_text| anyhow!(error_text))?;
    systemctl(&["enable", &unit])?;
    // systemctl does not sync the link that starts the unit at boot.
    File::open(Path::new(UNITS).join("multi-user.target.wants"))?.sync_all()?;
    Ok(output)
}

/// A reboot deletes the named `namespace`. The unit of a wire creates it. An offer waits for it,
/// because an empty namespace would lack the rules that filter its clients.
fn unit_file(permanent: &Permanent, program: &str, namespace: Option<&str>) -> Result<String> {
    let Permanent {
        id,
        network,
        service,
        interface,
        arguments,
    } = permanent;
    let mut words = vec![program];
    if !arguments
        .iter()
        .any(|argument| argument.starts_with("--network"))
    {
        // The default changes when the machine joins another network.
        words.extend(["--network", network]);
    }
    words.extend(arguments.iter().map(String::as_str));
    let command = command_line(&words)?;
    let preparation = match namespace.filter(|_| interface.is_some()) {
        Some(name) => {
            let script = r#"[ -e "/run/netns/$0" ] || ip netns add "$0""#;
            format!(
                "ExecStartPre={}\n",
                command_line(&["/bin/sh", "-c", script, name])?
            )
        }
        None => String::new(),
    };
    // SERVICE@NETWORK also needs the manager of that network.
    let other = service
        .split_once('@')
        .map(|(_, other)| other)
        .filter(|other| crate::is_plain(other));
    let managers = other
        .into_iter()
        .chain([network.as_str()])
        .map(|name| format!("hopmesh-nsm@{name}.service"));
    let managers = Vec::from_iter(managers).join(" ");
    let description = serde_json::to_string(permanent)?;
    let pause_s = RESTART_PAUSE.as_secs();
    Ok(format!(
        "# `hopmesh wire remove {id}` removes this unit.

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

/// Quotes each word, so that systemd passes it unchanged (systemd.service(5), "Command lines").
fn command_line(words: &[&str]) -> Result<String> {
    ensure!(
        !words.concat().contains(char::is_control),
        "with --permanent, no argument may have control characters"
    );
    let quote = |word: &&str| {
        let escaped = word
            .replace('\\', r"\\")
            .replace('"', r#"\""#)
            .replace('%', "%%")
            .replace('$', "$$");
        format!("\"{escaped}\"")
    };
    Ok(words.iter().map(quote).collect::<Vec<_>>().join(" "))
}

fn systemctl(arguments: &[&str]) -> Result<()> {
    // In its own process group, a second Ctrl-C does not interrupt the cleanup.
    let output = Command::new("systemctl")
        .args(arguments)
        .process_group(0)
        .output()
        .context("cannot run systemctl")?;
    ensure!(
        output.status.success(),
        "systemctl: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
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
            interface: Some("db".into()),
            arguments,
        }
    }

    #[test]
    fn a_unit_keeps_its_network_and_the_exact_arguments() {
        let offer = permanent(&["offer", "db", "--label", r#"k=%H $HOME " ; \"#]);
        let unit = unit_file(&offer, "/w", None).unwrap();
        let line =
            r#"ExecStart="/w" "--network" "home" "offer" "db" "--label" "k=%%H $$HOME \" ; \\""#;
        assert!(unit.lines().any(|one| one == line), "{unit}");
        assert_eq!(Permanent::parse(&unit), Some(offer));
        let unit = unit_file(&permanent(&["--network=home"]), "/w", None).unwrap();
        assert!(
            unit.contains("ExecStart=\"/w\" \"--network=home\"\n"),
            "{unit}"
        );
    }

    #[test]
    fn a_wire_to_another_network_starts_both_managers() {
        let unit = unit_file(
            &Permanent {
                service: "db@lab".into(),
                ..permanent(&[])
            },
            "/w",
            None,
        )
        .unwrap();
        assert!(
            unit.contains("Wants=hopmesh-nsm@lab.service hopmesh-nsm@home.service\n"),
            "{unit}"
        );
    }

    #[test]
    fn an_argument_cannot_add_a_line_to_the_unit() {
        assert!(unit_file(&permanent(&["db\nExecStartPre=/bin/evil"]), "/w", None).is_err());
        assert!(unit_file(&permanent(&["db"]), "/w", Some("app\nUser=evil")).is_err());
    }

    #[test]
    fn only_the_unit_of_a_wire_creates_its_namespace() {
        let creates = |one| {
            unit_file(&one, "/w", Some("filter"))
                .unwrap()
                .contains("ip netns add")
        };
        assert!(creates(permanent(&[])));
        assert!(!creates(Permanent {
            interface: None,
            ..permanent(&[])
        }));
    }
}
