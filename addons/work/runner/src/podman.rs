//! Runs an image with podman, in a user namespace.
//!
//! This module creates each container itself: `play kube` cannot put a pod into a slice, which the
//! offer and the fence need.

use std::fs;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, getpgid, kill_process_group};
use sdk::durable;
use serde_json::Value::{self, Null};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use work_model::{Frame, Handler, Input, Probe, Pull};

use crate::launch::NOT_FOUND;
use crate::layer::Layer;
use crate::libpod::{SILENT, attach, call, call_slow, connect};
use crate::limits::{
    CALL_TIMEOUT, COMMAND_TURN, EXIT_CODE_S, IMAGE_PROBE_FAILURES, IMAGE_PROBE_S, KILLED,
    PROGRESS_INTERVAL, SETTINGS_TIMEOUT,
};
use crate::name::{PODS, SLICE};
use crate::rootfs::Rootfs;
use crate::runtime::{Runtime, State, wait, wait_at_most};
use crate::specification::{replacements, specification};
use crate::stream::{Client, Outbound};
use crate::task::Task;
use crate::{images, offer, shares, vetting, volumes};

/// The host UID of root in a container. It lies above the range of systemd-nspawn
/// (systemd.io/UIDS-GIDS).
pub(crate) const ROOT: u32 = 0x7000_0000;
const GONE: &str = "podman no longer has the container or its image";
/// The file in [`PODS`] with the last result of [`settings`].
const SETTINGS: &str = "podman.json";
/// The file of a container with the [`Probe`] of its image.
const IMAGE_PROBE: &str = ".probe";
/// The init process of containers.
pub(crate) const INIT: &str = "/usr/bin/catatonit";

pub(crate) struct Podman;

impl Runtime for Podman {
    async fn start(&self, task: &Task) -> Result<()> {
        // An earlier runner may have ended between creating and starting the container.
        self.stop(task).await?;
        if !Path::new(PODS).join(SETTINGS).exists() {
            settings().await?;
        }
        let image = images::inspect(&fs::read_to_string(task.file(".image"))?).await?;
        ensure!(!image.is_null(), GONE);
        vetting::image(&image, offer::require_room(&task.name.network)?)?;
        crate::seed::seed(task, &image).await?;
        volumes::prepare(task).await?;
        shares::prepare(task)?;
        store_image_probe(task, &image)?;
        replacements(task).try_for_each(|(path, text)| task.add_file(path, text.as_bytes()))?;
        call("POST", "containers/create", specification(task, &image)?).await?;
        let started = start_created(task).await;
        if started.is_err() {
            self.stop(task).await?;
        }
        started
    }

    async fn terminate(&self, task: &Task, grace: Duration) -> Result<()> {
        let path = format!(
            "containers/{}/stop?timeout={}",
            task.id(),
            grace.as_secs_f64().round()
        );
        timeout(grace + CALL_TIMEOUT, call_slow("POST", &path, Null))
            .await
            .context(SILENT)?
            .map(drop)
    }

    async fn stop(&self, task: &Task) -> Result<()> {
        remove(&task.id()).await?;
        volumes::remove_scratch(task).await
    }

    async fn state(&self, task: &Task) -> Result<State> {
        let reply = call("GET", &format!("containers/{}/json", task.id()), Null).await?;
        // A container that has never run also has the exit code 0.
        let has_run = |reply: &Value| {
            !["configured", "created", "initialized"]
                .iter()
                .any(|status| reply["State"]["Status"] == *status)
        };
        Ok(reply
            .filter(has_run)
            .map_or(State::Absent, |reply| state(&reply["State"])))
    }

    fn logs(&self, task: &Task) -> Vec<String> {
        let name = format!("CONTAINER_NAME={}", task.id());
        vec![
            name,
            format!("CONTAINER_TAG={}", task.tag()),
            "_UID=0".into(),
        ]
    }

    async fn exec(
        &self,
        task: &Task,
        command: &[String],
        terminal: bool,
        client: &mut Client,
    ) -> Result<u8> {
        let body = json!({"Cmd": command, "Tty": terminal, "AttachStdin": true, "AttachStdout": true, "AttachStderr": true});
        let path = create_command(task, body).await?;
        let attached = start_command(&path, terminal).await?;
        let (output, input) = attached
            .with_context(|| format!("podman cannot run {command:?}; is it in the image?"))?;
        let resize = async |columns, rows| {
            drop(call("POST", &format!("{path}/resize?w={columns}&h={rows}"), Null).await)
        };
        let Client { inbound, outbound } = client;
        let run = async {
            copy_output(output, terminal, outbound).await?;
            Ok(wait(async || command_state(&path).await)
                .await?
                .unwrap_or(KILLED))
        };
        let code = tokio::select! {
            code = run => code,
            left = inbound.copy(input, resize) => Err(left),
        };
        if code.is_err() {
            kill(&path).await?;
        }
        code
    }

    async fn run(&self, task: &Task, command: &[String], limit: Duration) -> Result<Option<u8>> {
        // podman works outside the offer, so all probes together may keep only one of its threads
        // busy.
        static STARTING: Mutex<()> = Mutex::const_new(());
        let starting = STARTING.lock().await;
        // podman reports the end of a command promptly only if it is attached.
        let mut start = pin!(async {
            let path = create_command(task, json!({"Cmd": command, "AttachStdin": true})).await?;
            anyhow::Ok((start_command(&path, false).await?, path))
        });
        // A replica can stall the start of its own commands, so its turn ends anyway.
        let early = timeout(COMMAND_TURN, &mut start).await;
        drop(starting);
        let started = if let Ok(started) = early {
            started
        } else {
            start.await
        };
        let (Some((_connection, _)), path) = started? else {
            return Ok(Some(NOT_FOUND));
        };
        let code = wait_at_most(limit, async || command_state(&path).await).await?;
        if code.is_none() {
            let _has_just_ended = kill(&path).await;
        }
        Ok(code)
    }
}

/// Fetches and pins the container's image, if it has one, so that a restart runs the same one even
/// if its tag has moved. This may be cancelled.
pub(crate) async fn prepare(task: &Task) -> Result<()> {
    let Some(image) = &task.container.image else {
        return Ok(());
    };
    let pin = task.file(".image");
    if let Ok(id) = fs::read_to_string(&pin)
        && !id.is_empty()
        && !images::inspect(&id).await?.is_null()
    {
        return Ok(());
    }
    // The agent has already asked the registry, if the policy requires that.
    let policy = task.container.pull.min(Pull::Missing);
    Ok(fs::write(
        pin,
        images::provide(&task.name.network, image, policy, &task.pod.logins)
            .await?
            .id,
    )?)
}

/// podman's description of its store and registries. podman locks each container for it, and a
/// replica can stall a call that holds its lock. Then the last description is used.
pub(crate) async fn settings() -> Result<Value> {
    let path = Path::new(PODS).join(SETTINGS);
    let last = fs::read(&path)
        .ok()
        .and_then(|json| serde_json::from_slice(&json).ok());
    let limit = if last.is_some() {
        SETTINGS_TIMEOUT
    } else {
        CALL_TIMEOUT
    };
    let Ok(reply) = timeout(limit, call_slow("GET", "info", Null)).await else {
        return last.context(SILENT);
    };
    let settings = reply?.unwrap_or_default();
    durable::write(&path, settings.to_string().as_bytes(), durable::PRIVATE)?;
    Ok(settings)
}

/// Connects a client to the main process, until its output ends.
pub(crate) async fn attach_main(task: &Task, client: &mut Client) -> Result<()> {
    let container = format!("containers/{}", task.id());
    let has_input = task.container.input != Input::Closed;
    let path = format!("{container}/attach?detachKeys=&stdin={has_input}&stdout=true&stderr=true");
    let attached = timeout(CALL_TIMEOUT, attach(connect().await?, &path, Null)).await??;
    let Some((output, input)) = attached else {
        return Ok(());
    };
    let resize = async |columns, rows| {
        drop(
            call(
                "POST",
                &format!("{container}/resize?w={columns}&h={rows}"),
                Null,
            )
            .await,
        )
    };
    tokio::select! {
        copied = copy_output(output, task.container.has_terminal, &client.outbound) => copied,
        left = client.inbound.copy(input, resize) => Err(left),
    }
}

/// Deletes the containers of replicas that `is_wanted` rejects by their name. A power failure
/// leaves them behind.
pub(crate) async fn remove_dead(is_wanted: impl Fn(&str) -> bool) -> Result<()> {
    let all = call("GET", "containers/json?all=true&external=true", Null)
        .await?
        .unwrap_or_default();
    for container in all.as_array().into_iter().flatten() {
        let name = container["Names"][0].as_str().unwrap_or_default();
        if name.starts_with(&format!("{SLICE}-")) && !is_wanted(name) {
            // A new container may get the same name meanwhile, but not the same ID.
            remove(container["Id"].as_str().unwrap_or(name)).await?;
        }
    }
    Ok(())
}

pub(crate) async fn remove(container: &str) -> Result<()> {
    call(
        "DELETE",
        &format!("containers/{container}?force=true&v=true&volumes=true"),
        Null,
    )
    .await
    .map(drop)
}

/// Returns the path of a new command in podman's API.
async fn create_command(task: &Task, body: Value) -> Result<String> {
    let created = call("POST", &format!("containers/{}/exec", task.id()), body)
        .await?
        .context(GONE)?;
    Ok(format!("exec/{}", created["Id"].as_str().context(GONE)?))
}

/// Returns the output and the input of a command, or `None` if podman cannot run it.
async fn start_command(
    path: &str,
    terminal: bool,
) -> Result<Option<(impl AsyncRead + use<>, OwnedWriteHalf)>> {
    let start = async {
        attach(
            connect().await?,
            &format!("{path}/start"),
            json!({"Tty": terminal}),
        )
        .await
    };
    timeout(CALL_TIMEOUT, start).await.context(SILENT)?
}

/// The state of a command, once it has started. Until then, podman reports the exit code 0.
async fn command_state(path: &str) -> Result<State> {
    let started = async {
        while let Some(reply) = call("GET", &format!("{path}/json"), Null).await? {
            if reply["Running"] == true || reply["CanRemove"] == true {
                return Ok(state(&reply));
            }
            sleep(PROGRESS_INTERVAL).await;
        }
        Ok(State::Absent)
    };
    timeout(CALL_TIMEOUT, started).await.context(SILENT)?
}

async fn copy_output(
    mut output: impl AsyncRead + Unpin,
    terminal: bool,
    outbound: &Outbound,
) -> Result<()> {
    if terminal {
        outbound.copy(&mut output, Frame::Output).await?;
    }
    // Without a terminal, each chunk starts with its descriptor number and its length.
    while let (Ok(descriptor), Ok(length)) = (output.read_u32_le().await, output.read_u32().await) {
        let frame = if descriptor == 1 {
            Frame::Output
        } else {
            Frame::Error
        };
        outbound
            .copy((&mut output).take(length.into()), frame)
            .await?;
    }
    Ok(())
}

async fn start_created(task: &Task) -> Result<()> {
    let request = async |method, action| {
        let url = format!("containers/{}/{action}", task.id());
        call(method, &url, Null).await?.context(GONE)
    };
    let created = request("GET", "json").await?;
    vetting::container(&created)?;
    let image = Rootfs::mount(task).await?;
    image.check_accounts()?;

    let layer = Layer::cover(task, &image, &image_volumes(&created))?;
    let directory = task.container.directory.as_deref().unwrap_or("/");
    layer.root.create_directory(directory)?;
    // This fills the image's volumes and gives the container its own mounts, but runs nothing yet.
    request("POST", "init").await?;
    let pid = request("GET", "json").await?["State"]["Pid"].as_i64();
    layer.hand_over(pid.context(GONE)?).await?;
    request("POST", "start").await.map(drop)
}

/// The host paths of the volumes that the image of a container declares.
fn image_volumes(container: &Value) -> Vec<&str> {
    let mounts = container["Mounts"].as_array().into_iter().flatten();
    let volumes = mounts.filter(|mount| mount["Type"] == "volume");
    volumes
        .filter_map(|volume| volume["Source"].as_str())
        .collect()
}

/// Writes the settings of `hopmesh-work-podman.service`. runc 1.1 cannot run commands in a
/// container whose user namespace does not own its network namespace.
pub(crate) fn configure() -> Result<()> {
    let settings = format!("[engine]\nruntime = 'crun'\nexit_command_delay = {EXIT_CODE_S}\n");
    Ok(fs::write(format!("{PODS}/containers.conf"), settings)?)
}

pub(crate) fn require_installed() -> Result<()> {
    let is_installed = ["/usr/bin/podman", "/usr/bin/crun"]
        .iter()
        .all(|path| Path::new(path).exists());
    ensure!(is_installed, "images need podman and crun: install both");
    Ok(())
}

pub(crate) fn require_init() -> Result<()> {
    ensure!(
        Path::new(INIT).exists(),
        "`init` needs catatonit: install it"
    );
    Ok(())
}

/// The `HEALTHCHECK` of a started container's image, if the container has asked for it.
pub(crate) fn image_probe(task: &Task) -> Option<Probe> {
    serde_json::from_slice(&fs::read(task.file(IMAGE_PROBE)).ok()?).ok()
}

fn store_image_probe(task: &Task, image: &Value) -> Result<()> {
    if task.container.has_image_probe {
        let json = serde_json::to_vec(&parse_health_check(&image["Healthcheck"]))?;
        fs::write(task.file(IMAGE_PROBE), json)?;
    }
    Ok(())
}

fn parse_health_check(check: &Value) -> Option<Probe> {
    let words: Vec<String> = serde_json::from_value(check["Test"].clone()).ok()?;
    let command = match words.split_first()? {
        (kind, command) if kind == "CMD" && !command.is_empty() => command.to_vec(),
        (kind, line) if kind == "CMD-SHELL" => vec!["/bin/sh".into(), "-c".into(), line.join(" ")],
        _ => return None,
    };
    let number = |key: &str, unit: u64| {
        let value = check[key].as_u64().filter(|value| *value > 0)?;
        u32::try_from(value.div_ceil(unit)).ok()
    };
    let seconds = |key| number(key, 1_000_000_000).unwrap_or(IMAGE_PROBE_S);
    Some(Probe {
        handler: Handler::Exec(command),
        delay_s: 0,
        period_s: seconds("Interval"),
        timeout_s: seconds("Timeout"),
        successes: 1,
        failures: number("Retries", 1).unwrap_or(IMAGE_PROBE_FAILURES),
    })
}

/// Kills a command, which may not have started yet, and its children.
async fn kill(path: &str) -> Result<()> {
    if let State::Running(pid) = command_state(path).await? {
        kill_process_group(getpgid(Some(pid))?, Signal::KILL)?;
    }
    Ok(())
}

fn state(reply: &Value) -> State {
    let pid = reply["Pid"]
        .as_i64()
        .and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    let code = reply["ExitCode"]
        .as_u64()
        .and_then(|code| code.try_into().ok())
        .unwrap_or(u8::MAX);
    pid.filter(|_| reply["Running"] == true)
        .map_or(State::Ended(code), State::Running)
}
