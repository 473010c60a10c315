//! Runs an image with podman, in a user namespace.
//!
//! This module creates each container itself: `play kube` cannot put a pod into a slice, which the offer and
//! the fence need.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::io::Cursor;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, UPGRADE};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustix::process::{Pid, Resource, Signal, getpgid, getrlimit, kill_process_group};
use serde_json::Value::{self, Null};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::time::{sleep, timeout};
use work_model::Frame;

use crate::limits::{CALL_TIMEOUT, EXIT_CODE_S, OOM_SCORE, PROGRESS_INTERVAL, REPLY_MAX, STOP_S, TASKS_MAX};
use crate::name::{PODS, PRIVATE};
use crate::stream::Client;
use crate::supervisor::{Runtime, State, Task, wait};
use crate::{images, network, offer};

/// The host UID of root in a container. It lies above the range of systemd-nspawn (systemd.io/UIDS-GIDS).
const ROOT: u32 = 0x7000_0000;
const GONE: &str = "podman no longer has the container or its image";
const SOCKET: &str = "/run/hopmesh-work-podman.socket";
const SILENT: &str = "podman does not answer; see `journalctl --unit hopmesh-work-podman`";

pub(crate) struct Podman;

impl Runtime for Podman {
    /// Pins the image, so that a restart runs the same one even if its tag has moved.
    async fn prepare(&self, task: &Task) -> Result<()> {
        let image = task.container.image.as_deref().unwrap_or_default();
        let pin = task.file(".image");
        if Path::new(&pin).exists() {
            return Ok(());
        }
        let id = images::provide(&task.name.network, image).await;
        Ok(fs::write(pin, id.with_context(|| format!("cannot pull {image}"))?)?)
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

/// The reply, or `None` if the object does not exist. Each request has its own connection, so that dropping it
/// cancels it.
pub(crate) async fn call(method: &str, path: &str, body: Value) -> Result<Option<Value>> {
    timeout(CALL_TIMEOUT, call_slow(method, path, body)).await.context(SILENT)?
}

/// Like [`call`], but without a deadline. If the reply has several values, returns the last.
pub(crate) async fn call_slow(method: &str, path: &str, body: Value) -> Result<Option<Value>> {
    read_reply(send(connect().await?, request(method, path), body).await?).await
}

async fn connect() -> Result<UnixStream> {
    UnixStream::connect(SOCKET).await.context(SILENT)
}

fn request(method: &str, path: &str) -> Builder {
    Request::builder().method(method).uri(format!("/v4.0.0/libpod/{path}")).header(HOST, "podman")
}

async fn send(stream: UnixStream, request: Builder, body: Value) -> Result<Response<Incoming>> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when the response is dropped or upgraded.
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request.body(body)?).await.context(SILENT)
}

/// Posts a request that turns its connection into the output and the input of a process. Dropping the input closes it.
/// Returns `None` if podman refuses.
async fn attach(
    stream: UnixStream,
    path: &str,
    body: Value,
) -> Result<Option<(impl AsyncRead + use<>, OwnedWriteHalf)>> {
    let request = request("POST", path).header(CONNECTION, "Upgrade").header(UPGRADE, "tcp");
    let response = send(stream, request, body).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(None);
    }
    let upgraded = hyper::upgrade::on(response).await?;
    let parts = upgraded.downcast::<TokioIo<UnixStream>>().expect("`send` has passed this type to hyper");
    let (output, input) = parts.io.into_inner().into_split();
    Ok(Some((Cursor::new(parts.read_buf).chain(BufReader::new(output)), input)))
}

async fn read_reply(response: Response<Incoming>) -> Result<Option<Value>> {
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), REPLY_MAX).collect().await;
    let json = body.map_err(|error| anyhow!("cannot read podman's reply: {error}"))?.to_bytes();
    let values = serde_json::Deserializer::from_slice(&json).into_iter().map_while(Result::ok);
    let reply: Value = values.last().unwrap_or_default();
    match (status, reply["error"].as_str().or(reply["message"].as_str())) {
        (404, _) => Ok(None),
        (..400, None) => Ok(Some(reply)),
        (_, reason) => {
            bail!("podman has failed: {}", reason.unwrap_or("see `journalctl --unit hopmesh-work-podman`"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    /// A connection to a server that answers with `reply`, and then repeats its input until that ends.
    fn podman(reply: &'static str) -> UnixStream {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        tokio::spawn(async move {
            let mut head = vec![];
            while !head.ends_with(b"\r\n\r\n") {
                head.push(theirs.read_u8().await.unwrap());
            }
            theirs.write_all(reply.as_bytes()).await.unwrap();
            let (mut input, mut output) = theirs.split();
            tokio::io::copy(&mut input, &mut output).await
        });
        ours
    }

    #[tokio::test]
    async fn returns_the_last_value_of_a_chunked_reply() {
        let stream =
            podman("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n1\n\r\n2\r\n2\n\r\n0\r\n\r\n");
        let response = send(stream, request("GET", "info"), Null).await.unwrap();
        assert_eq!(read_reply(response).await.unwrap(), Some(2.into()));
    }

    #[tokio::test]
    async fn attaching_keeps_early_output_and_closes_only_the_input() {
        let stream = podman("HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nearly ");
        let (mut output, mut input) = attach(stream, "exec/1/start", Null).await.unwrap().unwrap();
        input.write_all(b"late").await.unwrap();
        drop(input);
        let mut text = String::new();
        output.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "early late");
    }
}
