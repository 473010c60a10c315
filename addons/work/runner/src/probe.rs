//! The probes and hooks of a running container.
//!
//! Root reads only the start of an HTTP status line from a pod. The output of commands is
//! discarded, and a child without privileges speaks TLS and gRPC (`dialogue.rs`). Reasons never
//! quote a pod, because every member can read them.

use std::fs::{self, File};
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use work_model::{Handler, Probe, Role};
use work_runtime::Link;

use crate::health::{Health, Streak};
use crate::limits::{
    DIALOGUES_MAX, EAGER_INTERVAL, EAGER_PERIOD, PORT_INTERVAL, PORT_TIMEOUT, REASON_MAX,
};
use crate::name::Name;
use crate::pods::Pods;
use crate::runtime::Runtime;
use crate::task::{Task, tasks};
use crate::{dialogue, network, podman};

/// The pod's file with the address that probes connect to.
const ADDRESS: &str = "probed";
/// The packet mark that exempts a connection from the pod's redirects.
const MARK: u32 = 1;
/// The user and the group `nobody`.
const NOBODY: u32 = 65534;

/// The result of a handler: success, or the reason for its failure.
type Verdict = Result<(), String>;

/// Reports the health of a running container. Returns the reason when the container must be killed.
pub(crate) async fn monitor(pods: &Rc<Pods>, task: &Rc<Task>) -> String {
    let container = &task.container;
    let name = &container.name;
    if container.role == Role::Init {
        pods.report(
            task,
            Health::Launched(format!("the init container {name} has not finished")),
        );
        return pending().await;
    }
    let image_probe = podman::image_probe(task);
    let began = Instant::now();
    let checks = |probe| Checks {
        pods,
        task,
        probe,
        streak: Streak::default(),
        due: began + seconds(probe.delay_s),
    };
    if !matches!(pods.health(task), Health::Unready(_) | Health::Ready)
        && let Err(why) = start(pods, task, container.startup.as_ref().map(checks)).await
    {
        return why;
    }
    let readiness = async {
        match container.readiness.as_ref().or(image_probe.as_ref()) {
            Some(probe) => follow_readiness(checks(probe)).await,
            None => await_port(pods, task).await,
        }
        pending().await
    };
    let liveness = async {
        let Some(mut checks) = container.liveness.as_ref().map(checks) else {
            return pending().await;
        };
        loop {
            if let (Err(why), true) = checks.next().await {
                return format!("the liveness probe of {name} has failed: {why}");
            }
        }
    };
    tokio::select! {
        never = readiness => never,
        why = liveness => why,
    }
}

/// Runs a hook, without a time limit.
pub(crate) async fn hook(pods: &Rc<Pods>, task: &Rc<Task>, handler: &Handler) -> Verdict {
    handle(pods, task, handler, Duration::MAX)
        .await
        .map_err(|error| format!("{error:#}"))?
}

/// Remembers the pod's address, preferring IPv4 as Kubernetes does.
pub(crate) fn record_address(name: &Name, link: &Link) -> Result<()> {
    let address = link
        .addresses
        .iter()
        .filter_map(|text| text.parse::<IpAddr>().ok())
        .min();
    fs::create_dir_all(name.path(""))?;
    Ok(name.write(ADDRESS, serde_json::to_vec(&address)?)?)
}

/// Connects to a port of the pod. Uses the loopback interface if the pod lacks the address, as
/// while the daemon restarts.
pub(crate) async fn connect(
    name: &Name,
    address: IpAddr,
    port: u16,
) -> Result<std::io::Result<TcpStream>> {
    let namespace =
        File::open(name.path(network::NAMESPACE)).context("the replica has no network")?;
    let (socket, address) = nsm_helper::inside(&namespace, || {
        let bound = |address: IpAddr| {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            }?;
            socket.bind((address, 0).into()).map(|()| (socket, address))
        };
        Ok(bound(address).or_else(|_| bound(Ipv4Addr::LOCALHOST.into()))?)
    })?;
    socket2::SockRef::from(&socket).set_mark(MARK)?;
    Ok(socket.connect((address, port).into()).await)
}

/// Runs the `post_start` hook and the startup probe.
async fn start(pods: &Rc<Pods>, task: &Rc<Task>, startup: Option<Checks<'_>>) -> Verdict {
    let name = &task.container.name;
    if let Some(handler) = &task.container.post_start {
        pods.report(
            task,
            Health::Launched(format!("the postStart hook of {name} has not finished")),
        );
        hook(pods, task, handler)
            .await
            .map_err(|why| format!("the postStart hook of {name} has failed: {why}"))?;
    }
    let Some(mut checks) = startup else {
        return Ok(());
    };
    let waiting = format!("the startup probe of {name} has not passed yet");
    pods.report(task, Health::Launched(waiting.clone()));
    loop {
        match checks.next().await {
            (Ok(()), true) => return Ok(()),
            (Ok(()), false) => {}
            (Err(why), true) => {
                return Err(format!("the startup probe of {name} has failed: {why}"));
            }
            (Err(why), false) => pods.report(task, Health::Launched(format!("{waiting}: {why}"))),
        }
    }
}

async fn follow_readiness(mut checks: Checks<'_>) {
    let Checks { pods, task, .. } = checks;
    let subject = format!("the readiness probe of {}", task.container.name);
    if !matches!(pods.health(task), Health::Unready(_) | Health::Ready) {
        pods.report(
            task,
            Health::Unready(format!("{subject} has not passed yet")),
        );
    }
    let eager_until = checks.due + EAGER_PERIOD;
    loop {
        let result = checks.next().await;
        let is_ready = pods.health(task) == Health::Ready;
        match result {
            (Ok(()), true) => pods.report(task, Health::Ready),
            (Ok(()), false) => {}
            (Err(_), false) if is_ready => {}
            (Err(why), _) => {
                pods.report(task, Health::Unready(format!("{subject} fails: {why}")));
                if Instant::now() < eager_until {
                    checks.due = checks.due.min(Instant::now() + EAGER_INTERVAL);
                }
            }
        }
    }
}

/// Makes a container without a readiness probe ready. The first one may wait for
/// [`work_model::Pod::awaited_port`].
async fn await_port(pods: &Rc<Pods>, task: &Rc<Task>) {
    let has_no_probe = || {
        tasks(&task.name)
            .iter()
            .all(|task| task.container.readiness.is_none())
    };
    if let Some(port) = task.pod.awaited_port
        && task.index == 0
        && pods.health(task) != Health::Ready
        && has_no_probe()
    {
        pods.report(
            task,
            Health::Unready(format!("port {port} accepts no connections yet")),
        );
        let open = async {
            while hook(pods, task, &Handler::Tcp(port)).await.is_err() {
                sleep(PORT_INTERVAL).await;
            }
        };
        let _ready_anyway = timeout(PORT_TIMEOUT, open).await;
    }
    pods.report(task, Health::Ready);
}

/// The checks of one probe.
struct Checks<'a> {
    pods: &'a Rc<Pods>,
    task: &'a Rc<Task>,
    probe: &'a Probe,
    streak: Streak,
    due: Instant,
}

impl Checks<'_> {
    /// Runs the next check when it is due. Also returns whether its result has reached the
    /// threshold.
    async fn next(&mut self) -> (Verdict, bool) {
        sleep_until(self.due).await;
        self.due = Instant::now() + seconds(self.probe.period_s);
        match handle(
            self.pods,
            self.task,
            &self.probe.handler,
            seconds(self.probe.timeout_s),
        )
        .await
        {
            Ok(verdict) => {
                let is_decided = self.streak.add(self.probe, verdict.is_ok());
                (verdict, is_decided)
            }
            // A fault of the machine says nothing about the container.
            Err(error) => (Err(format!("{error:#}")), false),
        }
    }
}

async fn handle(
    pods: &Rc<Pods>,
    task: &Rc<Task>,
    handler: &Handler,
    limit: Duration,
) -> Result<Verdict> {
    let port = match handler {
        Handler::Exec(command) => {
            return execute(Rc::clone(pods), Rc::clone(task), command.clone(), limit).await;
        }
        Handler::Sleep(pause_s) => {
            return Ok(timeout(limit, sleep(seconds(*pause_s)))
                .await
                .map_err(|late| late.to_string()));
        }
        Handler::Tcp(port) | Handler::Http { port, .. } | Handler::Grpc { port, .. } => *port,
    };
    let address = task
        .name
        .read(ADDRESS)
        .unwrap_or(IpAddr::from(Ipv4Addr::LOCALHOST));
    let check = async {
        let Ok(stream) = connect(&task.name, address, port).await? else {
            return Ok(Err("refuses the connection".into()));
        };
        let host = stream
            .peer_addr()
            .map_or_else(|_| String::new(), |peer| peer.to_string());
        match handler {
            Handler::Http {
                path,
                headers,
                is_tls: false,
                ..
            } => Ok(dialogue::http(stream, &host, path, headers)
                .await
                .map_err(|why| why.to_string())),
            Handler::Http { .. } | Handler::Grpc { .. } => delegate(stream, handler).await,
            Handler::Tcp(_) | Handler::Exec(_) | Handler::Sleep(_) => Ok(Ok(())),
        }
    };
    let verdict = timeout(limit, check)
        .await
        .unwrap_or_else(|_| Ok(Err(format!("does not answer within {limit:?}"))))?;
    Ok(verdict.map_err(|why| format!("port {port} {why}")))
}

async fn execute(
    pods: Rc<Pods>,
    task: Rc<Task>,
    command: Vec<String>,
    limit: Duration,
) -> Result<Verdict> {
    let program: String = command
        .iter()
        .take(1)
        .flat_map(|word| word.chars())
        .take(REASON_MAX)
        .collect();
    // A separate task cleans up after the command, even if the probe is cancelled.
    Ok(
        match tokio::task::spawn_local(async move { pods.run(&task, &command, limit).await })
            .await??
        {
            Some(0) => Ok(()),
            Some(code) => Err(format!("`{program}` has ended with exit code {code}")),
            None => Err(format!("`{program}` has not ended in time")),
        },
    )
}

/// Lets a child without privileges talk to the pod.
async fn delegate(stream: TcpStream, handler: &Handler) -> Result<Verdict> {
    static CHILDREN: Semaphore = Semaphore::const_new(DIALOGUES_MAX);
    let _permit = CHILDREN
        .try_acquire()
        .context("too many probes are in progress on this machine")?;
    // The installed program may be of another version during an upgrade.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg("probe")
        .uid(NOBODY)
        .gid(NOBODY)
        .env_clear()
        .current_dir("/")
        .kill_on_drop(true);
    command
        .stdin(Stdio::piped())
        .stdout(OwnedFd::from(stream.into_std()?))
        .stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot start a probe")?;
    // Headers may contain secrets, and every user can read arguments.
    child
        .stdin
        .take()
        .context("the probe has no input")?
        .write_all(&serde_json::to_vec(handler)?)
        .await?;
    let mut why = String::new();
    child
        .stderr
        .take()
        .context("the probe has no output")?
        .take(REASON_MAX as u64)
        .read_to_string(&mut why)
        .await?;
    Ok(if child.wait().await?.success() {
        Ok(())
    } else {
        Err(why.trim_start_matches("error:").trim().into())
    })
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}
