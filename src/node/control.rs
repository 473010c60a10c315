//! The thread that runs an embedded node.
//!
//! It has its own runtime. So the program's runtime never waits for the disk, a busy program does not delay handshakes,
//! and a drop can stop the node completely.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::thread;

use platform::clock;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use wire::Name;
use wire::service::Version;

use super::limits::ENROLMENT_GRACE;
use super::{Error, Result};
use crate::dial::Dialer;
use crate::driver::{Driver, Event, Interface, Launch, Member, Opened, Progress, Shutdown, StartParams};
use crate::stack::{self, Stack, StackDevice};
use crate::store::{IN_MEMORY, StoreError};

/// Sends commands to the thread. It does not keep the node running.
#[derive(Debug, Clone)]
pub(super) struct Control {
    /// Unbounded, because `drop` cannot wait for room. Each command stems from a call or a value of the program.
    commands: mpsc::UnboundedSender<Command>,
    failure: Arc<OnceLock<Failure>>,
}

/// Why a node has not stopped in order.
#[derive(Debug)]
enum Failure {
    Revoked,
    System(String),
}

enum Command {
    Call(Box<dyn FnOnce(&mut Driver) + Send>),
    Withdraw(Withdrawal),
    Leave(oneshot::Sender<Result<()>>),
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
        result.await.map_err(|_| self.stop_error())?
    }

    /// Later commands find the service's name and port free.
    pub(super) fn withdraw(&self, withdrawal: Withdrawal) {
        self.send(Command::Withdraw(withdrawal));
    }

    pub(super) fn stop(&self) {
        self.send(Command::Stop);
    }

    /// Gives up the membership, and stops the node if that succeeds.
    pub(super) async fn leave(&self) -> Result<()> {
        let (reply, result) = oneshot::channel();
        self.send(Command::Leave(reply));
        result.await.map_err(|_| self.stop_error())?
    }

    /// Waits until the node has released everything.
    pub(super) async fn stopped(&self) -> Result<()> {
        self.commands.closed().await;
        match self.failure.get() {
            None => Ok(()),
            Some(Failure::Revoked) => Err(Error::Revoked),
            Some(Failure::System(message)) => Err(io::Error::other(message.clone()).into()),
        }
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.commands.is_closed() || self.failure.get().is_some()
    }

    /// The error of a call that finds the node stopped.
    pub(super) fn stop_error(&self) -> Error {
        if matches!(self.failure.get(), Some(Failure::Revoked)) { Error::Revoked } else { Error::Stopped }
    }

    fn send(&self, command: Command) {
        let _has_stopped = self.commands.send(command);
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
        let control = Control { commands: sender, failure: Arc::default() };
        let failure = control.failure.clone();
        let thread = thread::Builder::new().name("hopmesh".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    runtime.block_on(run(params, &mut commands, ready, &failure));
                    // Do not wait for unanswered name lookups: they would block for half a minute.
                    runtime.shutdown_background();
                }
                Err(error) => drop(ready.send(Err(Error::of_start(error.into())))),
            }
        })?;
        let thread = Self { control, thread: Some(thread), process: std::process::id() };
        let (stack, dialer) = is_ready.await.map_err(|_| thread.control.stop_error())??;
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

async fn run(
    params: StartParams,
    commands: &mut mpsc::UnboundedReceiver<Command>,
    mut ready: Ready,
    failure: &OnceLock<Failure>,
) {
    let is_in_memory = params.state_dir == Path::new(IN_MEMORY);
    let may_be_admitted = Cell::new(false);
    let cancelled = async {
        ready.closed().await;
        // Otherwise, the network could keep a member whose keys are gone.
        if may_be_admitted.get() {
            sleep(ENROLMENT_GRACE).await;
        }
    };
    let joined = tokio::select! {
        joined = become_member(params, &may_be_admitted) => joined,
        () = cancelled => return,
    };
    let started = async {
        let (member, stack) = joined?;
        Ok((Driver::start(member).await.map_err(Error::of_start)?, stack))
    };
    let (mut driver, stack) = match started.await {
        Ok(started) => started,
        Err(error) => return drop(ready.send(Err(error))),
    };
    let mut ready = Some(ready);
    let mut ending = driver.node.status().view(clock::now()).is_revoked.then_some(Ending::Revoked);
    while ending.is_none() {
        ending = serve_next(&mut driver, commands, &stack, &mut ready).await;
    }
    if ending == Some(Ending::Revoked) {
        failure.get_or_init(|| Failure::Revoked);
    }
    if is_in_memory && ending == Some(Ending::Stopped) {
        // The keys end here, so free the name and the address. A founder cannot leave.
        let _is_founder = driver.node.leave(false, clock::now());
    }
    let erases_keys = ending == Some(Ending::Left) && !is_in_memory;
    let shutdown = if erases_keys { Shutdown::Leave } else { Shutdown::Down };
    if let Err(error) = driver.close(shutdown).await.finish() {
        tracing::error!("{error:#}");
        failure.get_or_init(|| Failure::System(crate::CallError::from(error).message));
    }
}

async fn become_member(
    params: StartParams,
    may_be_admitted: &Cell<bool>,
) -> Result<(Member<StackDevice>, Stack)> {
    let is_joining = matches!(params.launch, Launch::Join(_));
    let (device, stack) = stack::open().map_err(|error| Error::of_start(error.into()))?;
    let interface = Interface::userspace(device, stack.clone());
    let opened = Opened::open(params, stack.host(), |_, _| Ok(interface)).await.map_err(Error::of_start)?;
    let on_progress = |step: &Progress| {
        // An answer over a stream is not reported.
        if matches!(step, Progress::Answered(_) | Progress::Dialling(_)) {
            may_be_admitted.set(true);
        }
    };
    let member = opened.become_member(on_progress).await.map_err(|error| {
        if is_joining && !error.is::<StoreError>() { Error::of_join(error) } else { Error::of_start(error) }
    })?;
    Ok((member, stack))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Stopped,
    Left,
    Revoked,
}

/// Handles one input or command. Returns `None` if the node continues.
async fn serve_next(
    driver: &mut Driver,
    commands: &mut mpsc::UnboundedReceiver<Command>,
    stack: &Stack,
    ready: &mut Option<Ready>,
) -> Option<Ending> {
    driver.apply_changes().await;
    while let Some(event) = driver.poll_event() {
        match event {
            Event::Ready => drop(ready.take().map(|ready| ready.send(Ok((stack.clone(), driver.dialer()))))),
            Event::Ended(_) => return Some(Ending::Stopped),
            Event::Node(overlay::Event::SelfRevoked) => return Some(Ending::Revoked),
            Event::Node(_) | Event::Tables | Event::DeviceGone(_) => {}
        }
    }
    tokio::select! {
        input = driver.wait() => driver.handle(input).await,
        // Even a cancelled start becomes ready first, because leaving needs a session.
        command = commands.recv(), if ready.is_none() => match command {
            Some(Command::Call(call)) => {
                driver.read_wall_clock();
                call(driver);
            }
            Some(Command::Withdraw(withdrawal)) => withdraw(driver, withdrawal).await,
            Some(Command::Leave(reply)) => {
                driver.read_wall_clock();
                let left = driver.leave(false).map_err(Error::of_call);
                let ending = left.is_ok().then_some(Ending::Left);
                drop(reply.send(left));
                return ending;
            }
            Some(Command::Stop) | None => return Some(Ending::Stopped),
        },
    }
    None
}

async fn withdraw(driver: &mut Driver, Withdrawal { name, version, acceptor }: Withdrawal) {
    if let Some(acceptor) = acceptor {
        acceptor.abort();
        let _cancelled = acceptor.await;
    }
    driver.services.withdraw_unsaved(&mut driver.node, &name, version.as_ref());
}
