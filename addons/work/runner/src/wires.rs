//! The wires of a pod. Each has a unit that runs `hopmesh wire connect`, and so outlives the agent
//! and the runner.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use tokio::process::Command;
use work_runtime::limits::WIRES_MAX;
use work_runtime::wire::{self, Wire};

use crate::name::{self, Name};
use crate::network::NAMESPACE;
use crate::systemd::Bus;

const PROGRAM: &str = "/usr/bin/hopmesh-wire";
/// This file marks a pod that may have wires.
const MARK: &str = "wires";

/// Starts the wires of an annotation that do not run, and waits until they are up. An empty
/// annotation closes all.
pub(crate) async fn keep(bus: &Bus, name: &Name, annotation: &str) -> Result<()> {
    let wires = wire::parse(annotation)?;
    if wires.is_empty() {
        return close(bus, name).await;
    }
    ensure!(
        Path::new(PROGRAM).exists(),
        "wires need the package hopmesh-nsm on this machine: install it, and enable hopmesh-nsm@{}",
        name.network
    );
    ensure!(
        name.path(NAMESPACE).exists(),
        "the replica has no network yet"
    );
    name.write(MARK, "")?;
    for (number, wire) in wires.iter().enumerate() {
        let unit = unit(name, number);
        if !is_active(bus, &unit).await? {
            start(bus, name, &unit, wire).await?;
        }
    }
    Ok(())
}

pub(crate) async fn close(bus: &Bus, name: &Name) -> Result<()> {
    if name.path(MARK).exists() {
        for number in 0..WIRES_MAX {
            bus.stop(&unit(name, number)).await?;
        }
    }
    Ok(())
}

async fn start(bus: &Bus, name: &Name, unit: &str, wire: &Wire<'_>) -> Result<()> {
    let namespace = name.path(NAMESPACE).to_string_lossy().into_owned();
    let mut command = vec![PROGRAM, "connect", wire.service, "--network", &name.network];
    command.extend(["--netns", &namespace, "--interface", &wire.interface]);
    command.extend(wire.labels.iter().flat_map(|label| ["--label", label]));
    let properties = vec![
        (
            "Description",
            format!("Wire of the replica {} to {}", name.pod, wire.service).into(),
        ),
        ("Type", "notify".into()),
        // The offer covers the process. The pod's own slice would end at each of its starts.
        (
            "Slice",
            format!("{}.slice", name::prefix(&name.network)).into(),
        ),
        ("SyslogIdentifier", unit.to_owned().into()),
        ("NoNewPrivileges", true.into()),
    ];
    bus.stop(unit).await?;
    bus.start_program(unit, &command, properties).await?;
    if !is_active(bus, unit).await? {
        bus.stop(unit).await?;
        bail!(
            "it has no wire to {}: {}",
            wire.service,
            last_line(unit).await?
        );
    }
    Ok(())
}

async fn is_active(bus: &Bus, unit: &str) -> Result<bool> {
    let Some(path) = bus.settled(unit).await? else {
        return Ok(false);
    };
    Ok(bus.property::<u32>(&path, "MainPID").await? != 0)
}

/// The reason why the program of a unit has failed.
async fn last_line(unit: &str) -> Result<String> {
    Command::new("journalctl").arg("--sync").status().await?;
    let options = [
        "--quiet",
        "--boot",
        "--lines=1",
        "--output=cat",
        "_UID=0",
        "--identifier",
        unit,
    ];
    Ok(String::from_utf8_lossy(
        &Command::new("journalctl")
            .args(options)
            .output()
            .await?
            .stdout,
    )
    .trim()
    .into())
}

fn unit(name: &Name, number: usize) -> String {
    format!(
        "hopmesh_wire-{}.{}.{number}.service",
        name.network, name.pod
    )
}
