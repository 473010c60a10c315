//! The thread that runs an embedded node.
//!
//! It has its own runtime. So the program's runtime never waits for the disk, a busy program does not delay handshakes,
//! and a drop can stop the node completely.

use std::path::Path;
use std::thread;

use platform::clock;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use wire::Name;
use wire::service::Version;

use super::{Error, Result};
use crate::dial::Dialer;
use crate::driver::{Driver, Event, ExpiredInvite, Interface, Launch, Member, Opened, Shutdown, StartParams};
use crate::stack::{self, Stack, StackDevice};
use crate::store::{IN_MEMORY, StoreError};

/// Sends commands to the thread. It does not keep the node running.
#[derive(Debug, Clone)]
pub(super) struct Control(
    /// Unbounded, because `drop` cannot wait for room. Each command stems from a call or a value of the program.
    mpsc::UnboundedSender<Command>,
);

enum Command {
    Call(Box<dyn FnOnce(&mut Driver) + Send>),
    Withdraw(Withdrawal),
    Stop,
}

/// A service to withdraw.
#[derive(Debug)]
pub(super) struct Withdrawal {
    pub(super) name: Name,
    pub(super) version: Option<Version>,
    /// The task that holds its TCP port.
    pub(super) acceptor: Option<JoinHandle<()>>,
}

impl Control {
    /// Runs `command` on the thread, in its runtime.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Driver) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (reply, result) = oneshot::channel();
        self.send(Command::Call(Box::new(|driver| drop(reply.send(command(driver))))));
        result.await.map_err(|_| Error::Stopped)?
    }

    /// Later commands find the service's name and port free.
    pub(super) fn withdraw(&self, withdrawal: Withdrawal) {
        self.send(Command::Withdraw(withdrawal));
    }

    pub(super) fn stop(&self) {
        self.send(Command::Stop);
    }

    /// Waits until the node has released everything.
    pub(super) async fn stopped(&self) {
        self.0.closed().await;
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.0.is_closed()
    }

    fn send(&self, command: Command) {
        let _has_stopped = self.0.send(command);
    }
}

/// Owns the thread. Dropping it stops the node, and waits for that.
pub(super) struct ControlThread {
    pub(super) control: Control,
    thread: Option<thread::JoinHandle<()>>,
    /// The process that has the thread.
    process: u32,
}

/// Receives the parts that the program uses directly, as soon as the node is ready.
type Ready = oneshot::Sender<Result<(Stack, Dialer)>>;

impl ControlThread {
    /// Starts a node, and waits until it is ready.
    pub(super) async fn start(params: StartParams) -> Result<(Self, Stack, Dialer)> {
        let (sender, mut commands) = mpsc::unbounded_channel();
        let (ready, is_ready) = oneshot::channel();
        let thread = thread::Builder::new().name("hopmesh".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    runtime.block_on(run(params, &mut commands, ready));
                    // Do not wait for unanswered name lookups: they would block for half a minute.
                    runtime.shutdown_background();
                }
                Err(error) => drop(ready.send(Err(cannot_start(error.into())))),
            }
        })?;
        let thread = Self { control: Control(sender), thread: Some(thread), process: std::process::id() };
        let (stack, dialer) = is_ready.await.map_err(|_| Error::Stopped)??;
        Ok((thread, stack, dialer))
    }
}

impl Drop for ControlThread {
    fn drop(&mut self) {
        // A forked child has this value, but not the thread.
        if std::process::id() != self.process {
            return std::mem::forget(self.thread.take());
        }
        self.control.stop();
        let _panic_was_reported = self.thread.take().map(thread::JoinHandle::join);
    }
}

async fn run(params: StartParams, commands: &mut mpsc::UnboundedReceiver<Command>, ready: Ready) {
    let is_in_memory = params.state_dir == Path::new(IN_MEMORY);
    let joined = tokio::select! {
        joined = become_member(params) => joined,
        // Only `Stop` can arrive before the node is ready.
        _ = commands.recv() => return,
    };
    let started = async {
        let (member, stack) = joined?;
        Ok((Driver::start(member).await.map_err(cannot_start)?, stack))
    };
    let (mut driver, stack) = match started.await {
        Ok(started) => started,
        Err(error) => return drop(ready.send(Err(error))),
    };
    let mut ready = Some(ready);
    while serve_next(&mut driver, commands, &stack, &mut ready).await {}
    if is_in_memory {
        // The keys end here, so free the name and the address. A founder cannot leave.
        let _is_founder = driver.node.leave(false, clock::now());
    }
    if let Err(error) = driver.close(Shutdown::Down).await.finish() {
        tracing::error!("{error:#}");
    }
}

async fn become_member(params: StartParams) -> Result<(Member<StackDevice>, Stack)> {
    let is_joining = matches!(params.launch, Launch::Join(_));
    let (device, stack) = stack::open().map_err(|error| cannot_start(error.into()))?;
    let interface = Interface::userspace(device, stack.clone());
    let opened = Opened::open(params, stack.host(), |_, _| Ok(interface)).await.map_err(cannot_start)?;
    let member = opened.become_member(|_| {}).await.map_err(|error| {
        match is_joining && !error.is::<StoreError>() {
            true => Error::Join(format!("{error:#}")),
            false => cannot_start(error),
        }
    })?;
    Ok((member, stack))
}

fn cannot_start(error: anyhow::Error) -> Error {
    if matches!(error.downcast_ref(), Some(StoreError::AlreadyRunning(_))) {
        Error::InUse("another node is using the state directory: give each node its own".to_owned())
    } else if error.is::<ExpiredInvite>() {
        Error::Join(error.to_string())
    } else {
        Error::Start(format!("{error:#}"))
    }
}

/// Handles one input or command. Returns whether the node continues.
async fn serve_next(
    driver: &mut Driver,
    commands: &mut mpsc::UnboundedReceiver<Command>,
    stack: &Stack,
    ready: &mut Option<Ready>,
) -> bool {
    driver.apply_changes().await;
    while let Some(event) = driver.poll_event() {
        match event {
            Event::Ready => drop(ready.take().map(|ready| ready.send(Ok((stack.clone(), driver.dialer()))))),
            Event::Ended(_) => return false,
            Event::Node(_) | Event::Tables | Event::DeviceGone(_) => {}
        }
    }
    tokio::select! {
        input = driver.wait() => driver.handle(input).await,
        command = commands.recv() => match command {
            Some(Command::Call(call)) => {
                driver.read_wall_clock();
                call(driver);
            }
            Some(Command::Withdraw(withdrawal)) => withdraw(driver, withdrawal).await,
            Some(Command::Stop) | None => return false,
        },
    }
    true
}

async fn withdraw(driver: &mut Driver, Withdrawal { name, version, acceptor }: Withdrawal) {
    if let Some(acceptor) = acceptor {
        acceptor.abort();
        let _cancelled = acceptor.await;
    }
    driver.services.withdraw_unsaved(&mut driver.node, &name, version.as_ref());
}
