//! Runs an image with podman, in a user namespace.
//!
//! This module creates each container itself: `play kube` cannot put a pod into a slice, which the offer and
//! the fence need.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Resource, Signal, getpgid, getrlimit, kill_process_group};
use serde_json::Value::{self, Null};
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};
use work_model::Frame;

use crate::libpod::{attach, call, connect};
use crate::limits::{CALL_TIMEOUT, EXIT_CODE_S, OOM_SCORE, PROGRESS_INTERVAL, STOP_S, TASKS_MAX};
use crate::name::{PODS, PRIVATE};
use crate::stream::Client;
use crate::supervisor::{Runtime, State, Task, wait};
use crate::{images, network, offer};

/// The host UID of root in a container. It lies above the range of systemd-nspawn (systemd.io/UIDS-GIDS).
const ROOT: u32 = 0x7000_0000;
const GONE: &str = "podman no longer has the container or its image";

pub(crate) struct Podman;

impl Runtime for Podman {
    /// Pins the image, so that a restart runs the same one even if its tag has moved.
    async fn prepare(&self, task: &Task) -> Result<()> {
        let image = task.container.image.as_deref().unwrap_or_default();
        let pin = task.file(".image");
        if Path::new(&pin).exists() {
            return Ok(());
        }
        // The agent has already asked the registry, if the policy requires that.
        let policy = task.container.pull.min(work_model::Pull::Missing);
        Ok(fs::write(pin, images::provide(&task.name.network, image, policy, &[]).await?.id)?)
    }

    async fn start(&self, task: &Task) -> Result<()> {
        for (_, source) in task.volumes() {
            let path = Path::new(PRIVATE).join(source);
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            // The volume is new, or a version without an image has used it. chown follows no link, and
            // changes the top directory last.
            if path.metadata()?.uid() < ROOT {
                let mut chown = tokio::process::Command::new("chown");
                chown.args(["-RPh", &format!("+{ROOT}:+{ROOT}")]).arg(&path).kill_on_drop(true);
                ensure!(chown.status().await?.success(), "cannot change the owner of {}", path.display());
                // The image may name any user.
                fs::set_permissions(path, Permissions::from_mode(0o777))?;
            }
        }
        if call("POST", "containers/create", specification(task)?).await?.is_none() {
            fs::remove_file(task.file(".image"))?;
        }
        record_directories(task).await?;
        let started = call("POST", &format!("containers/{}/start", task.id()), Null).await;
        if started.is_err() {
            self.stop(task).await?;
        }
        started?.context(GONE).map(drop)
    }

    async fn stop(&self, task: &Task) -> Result<()> {
        let path = format!("containers/{}?force=true&v=true&volumes=true", task.id());
        call("DELETE", &path, Null).await.map(drop)
    }

    async fn state(&self, task: &Task) -> Result<State> {
        let reply = call("GET", &format!("containers/{}/json", task.id()), Null).await?;
        Ok(reply.map_or(State::Absent, |reply| state(&reply["State"])))
    }

    fn logs(&self, task: &Task) -> Vec<String> {
        let name = format!("CONTAINER_NAME={}", task.id());
        vec![name, format!("CONTAINER_TAG={}", task.tag()), "_UID=0".into()]
    }

    async fn exec(&self, task: &Task, command: &[String], terminal: bool, client: &mut Client) -> Result<u8> {
        let body = json!({"Cmd": command, "Tty": terminal, "AttachStdin": true, "AttachStdout": true, "AttachStderr": true});
        let created = call("POST", &format!("containers/{}/exec", task.id()), body).await?.context(GONE)?;
        let path = format!("exec/{}", created["Id"].as_str().context(GONE)?);
        let start =
            async { attach(connect().await?, &format!("{path}/start"), json!({"Tty": terminal})).await };
        let attached = timeout(CALL_TIMEOUT, start).await??;
        let (mut output, input) =
            attached.with_context(|| format!("podman cannot run {command:?}; is it in the image?"))?;
        let current = async || Ok(state(&call("GET", &format!("{path}/json"), Null).await?.context(GONE)?));
        let resize = async |columns, rows| {
            drop(call("POST", &format!("{path}/resize?w={columns}&h={rows}"), Null).await)
        };
        let Client { inbound, outbound } = client;
        let run = async {
            if terminal {
                outbound.copy(&mut output, Frame::Output).await?;
            }
            // Without a terminal, each chunk starts with its descriptor number and its length.
            while let (Ok(descriptor), Ok(length)) = (output.read_u32_le().await, output.read_u32().await) {
                let frame = if descriptor == 1 { Frame::Output } else { Frame::Error };
                outbound.copy((&mut output).take(length.into()), frame).await?;
            }
            wait(&current).await
        };
        let code = tokio::select! {
            code = run => code,
            left = inbound.copy(input, resize) => Err(left),
        };
        if code.is_err() {
            timeout(CALL_TIMEOUT, kill(&path)).await??;
        }
        code
    }
}

/// Records where the container writes outside the pod's volumes: its layer, and the volumes that its image
/// declares.
async fn record_directories(task: &Task) -> Result<()> {
    let reply = call("GET", &format!("containers/{}/json", task.id()), Null).await?.context(GONE)?;
    let volumes = reply["Mounts"].as_array().into_iter().flatten().filter(|mount| mount["Type"] == "volume");
    let paths = volumes.map(|volume| &volume["Source"]).chain([&reply["GraphDriver"]["Data"]["UpperDir"]]);
    Ok(fs::write(task.file(".directories"), paths.filter_map(Value::as_str).collect::<Vec<_>>().join("\n"))?)
}

/// The result of [`record_directories`].
pub(crate) fn directories(task: &Task) -> Vec<PathBuf> {
    fs::read_to_string(task.file(".directories")).unwrap_or_default().lines().map(PathBuf::from).collect()
}

/// Writes the settings of `hopmesh-work-podman.service`. runc 1.1 cannot run commands in a container whose user namespace
/// does not own its network namespace.
pub(crate) fn configure() -> Result<()> {
    let settings = format!("[engine]\nruntime = 'crun'\nexit_command_delay = {EXIT_CODE_S}\n");
    Ok(fs::write(format!("{PODS}/containers.conf"), settings)?)
}

pub(crate) fn require_installed() -> Result<()> {
    let is_installed = ["/usr/bin/podman", "/usr/bin/crun"].iter().all(|path| Path::new(path).exists());
    ensure!(is_installed, "images need podman and crun: install both");
    Ok(())
}

/// Kills a command, which may not have started yet, and its children.
async fn kill(path: &str) -> Result<()> {
    while let Some(reply) =
        call("GET", &format!("{path}/json"), Null).await?.filter(|reply| reply["CanRemove"] != true)
    {
        if let State::Running(pid) = state(&reply) {
            return Ok(kill_process_group(getpgid(Some(pid))?, Signal::KILL)?);
        }
        sleep(PROGRESS_INTERVAL).await;
    }
    Ok(())
}

fn state(reply: &Value) -> State {
    let pid = reply["Pid"].as_i64().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    let code = reply["ExitCode"].as_u64().and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX);
    pid.filter(|_| reply["Running"] == true).map_or(State::Ended(code), State::Running)
}

fn specification(task: &Task) -> Result<Value> {
    let container = &task.container;
    let bind = |from: String, to: &str, access| json!({"type": "bind", "source": from, "destination": to, "options": ["bind", "nosuid", "nodev", access]});
    let files: BTreeSet<_> =
        container.files.keys().map(String::as_str).chain(["/etc/resolv.conf", "/etc/hosts"]).collect();
    let mut mounts: Vec<_> = files.into_iter().map(|path| bind(task.file(path), path, "ro")).collect();
    mounts.extend(task.volumes().map(|(path, source)| bind(format!("{PRIVATE}/{source}"), path, "rw")));
    // Only the owner of a network namespace may mount sysfs.
    mounts.push(json!({"type": "tmpfs", "source": "tmpfs", "destination": "/sys", "options": ["notmpcopyup", "size=64k"]}));
    let ids = json!([{"container_id": 0, "host_id": ROOT, "size": 1 << 16}]);
    let memory = container.memory_bytes;
    let cpu = u64::from(container.millicpus);
    let limits = offer::process_limits(&task.name.network);
    let rlimit = |kind, value: u64| json!({"type": kind, "soft": value, "hard": value});
    // With any list, podman would ask for more processes than the runner may have.
    let processes = getrlimit(Resource::Nproc).maximum.unwrap_or(u64::MAX);
    Ok(json!({
        "name": task.id(),
        "hostname": task.name.pod,
        "image": fs::read_to_string(task.file(".image"))?,
        "entrypoint": (!container.command.is_empty()).then_some(&container.command),
        "command": container.arguments,
        "work_dir": container.directory,
        "env": container.environment,
        "httpproxy": false,
        "mounts": mounts,
        "netns": {"nsmode": "path", "value": task.name.path(network::NAMESPACE)},
        "use_image_resolve_conf": true,
        "use_image_hosts": true,
        "userns": {"nsmode": "private"},
        "idmappings": {"UIDMap": ids, "GIDMap": ids},
        "no_new_privileges": true,
        "cap_drop": ["MKNOD", "NET_RAW", "SETFCAP"],
        "systemd": "false",
        "sdnotifyMode": "ignore",
        "healthconfig": {"Test": ["NONE"]},
        "cgroup_parent": task.name.slice(),
        "oom_score_adj": OOM_SCORE,
        "resource_limits": {
            "memory": (memory > 0).then(|| json!({"limit": memory, "swap": memory})),
            "cpu": (cpu > 0).then(|| json!({"quota": cpu * 100, "period": 100_000})),
            "pids": {"limit": TASKS_MAX},
        },
        "r_limits": [rlimit("fsize", limits.file_bytes), rlimit("nofile", limits.open_files), rlimit("nproc", processes)],
        "stop_timeout": STOP_S,
        "log_configuration": {"driver": "journald", "options": {"tag": task.tag()}},
    }))
}
