//! Kills a pod at a time on `CLOCK_BOOTTIME`, which also advances during a suspend.
//!
//! The time is stored in a file. A separate unit waits for it, outside the pod's limits, and
//! depends on neither the agent, the runner nor the bus. A timer unit would not work: it cannot be
//! rescheduled, and uses that clock only if it may wake the machine.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::time::{ClockId, clock_gettime};

use crate::limits::{CALL_TIMEOUT, FENCE_NICE, KILL_INTERVAL};
use crate::name::Name;
use crate::systemd::Bus;

const FILE: &str = "fence";

pub(crate) async fn start(bus: &Bus, name: &Name, fence_ms: u64) -> Result<()> {
    name.write(FILE, fence_ms.to_string())?;
    let properties = vec![
        (
            "Description",
            format!("Fence of the replica {}", name.pod).into(),
        ),
        ("Restart", "always".into()),
        ("StartLimitIntervalUSec", 0_u64.into()),
        ("Nice", FENCE_NICE.into()),
        // At shutdown, the fence's unit stops after the pod.
        ("Before", vec![name.slice()].into()),
    ];
    bus.start(
        &unit(name),
        &["fence", "--", &name.network, &name.pod],
        properties,
    )
    .await
}

/// A fence never moves back, so requests may arrive out of order.
pub(crate) fn extend(name: &Name, fence_ms: u64) -> Result<()> {
    require_open(name)?;
    let old = name.number(FILE).context("the replica has no fence")?;
    Ok(name.write(FILE, fence_ms.max(old).to_string())?)
}

pub(crate) async fn stop(bus: &Bus, name: &Name) -> Result<()> {
    if name.number(FILE).is_some() {
        bus.stop(&unit(name)).await?;
        std::fs::remove_file(name.path(FILE))?;
    }
    Ok(())
}

/// Fails if the pod must not run.
pub(crate) fn require_open(name: &Name) -> Result<()> {
    let now = Duration::try_from(clock_gettime(ClockId::Boottime))?;
    let is_open = name
        .number(FILE)
        .is_none_or(|fence_ms| now < Duration::from_millis(fence_ms));
    ensure!(
        is_open,
        "it was fenced, because its lock was not renewed in time"
    );
    Ok(())
}

/// The main function of the fence's unit.
pub(crate) fn guard(name: &Name) -> Result<()> {
    let mut first_kill = None;
    loop {
        let fence = Duration::from_millis(name.number(FILE).context("the replica has no fence")?);
        let _interrupted =
            rustix::thread::clock_nanosleep_absolute(ClockId::Boottime, &fence.try_into()?);
        if require_open(name).is_ok() {
            first_kill = None;
            continue;
        }
        Command::new("systemctl")
            .args(["kill", "--signal=KILL", &name.slice()])
            .stderr(Stdio::null())
            .status()?;
        let may_still_start = first_kill.get_or_insert_with(Instant::now).elapsed() < CALL_TIMEOUT;
        std::thread::sleep(if may_still_start {
            KILL_INTERVAL
        } else {
            CALL_TIMEOUT
        });
    }
}

fn unit(name: &Name) -> String {
    format!("hopmesh_fence-{}.{}.service", name.network, name.pod)
}
