//! The thread that runs an embedded node.
//!
//! It has its own runtime. So the program's runtime never waits for the disk, a busy program does
//! not delay handshakes, and a drop can stop the node completely.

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
use crate::driver::{Driver, Event, Launch, Member, Progress, Shutdown, StartParams};
use crate::engine::{self, Extension};
use crate::stack::Stack;
use crate::store::{IN_MEMORY, StoreError};

/// Sends commands to the thread. It does not keep the node running.
#[derive(Debug, Clone)]
pub(super) struct Control {
    /// Unbounded, because `drop` cannot wait for room. Each command stems from a call or a value of
    /// the program.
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
        self.send(Command::Call(Box::new(|driver| {
            drop(reply.send(command(driver)))
        })));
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
        if matches!(self.failure.get(), Some(Failure::Revoked)) {
            Error::Revoked
        } else {
            Error::Stopped
        }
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
        let control = Control {
            commands: sender,
            failure: Arc::default(),
        };

        let failure = control.failure.clone();
        let thread = thread::Builder::new()
            .name("hopmesh".to_owned())
            .spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build();
                match runtime {
                    Ok(runtime) => {
                        runtime.block_on(run(params, &mut commands, ready, &failure));
                        // Do not wait for unanswered name lookups: they would block for half a
                        // minute.
                        runtime.shutdown_background();
                    }
                    Err(error) => drop(ready.send(Err(Error::of_start(error.into())))),
                }
            })?;

        let thread = Self {
            control,
            thread: Some(thread),
            process: std::process::id(),
        };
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

    let mut program = Program {
        commands,
        stack,
        ready: Some(ready),
        ending: Ending::Stopped,
    };
    if driver.node.status(clock::now()).is_revoked {
        program.end(Ending::Revoked, &mut driver);
    }
    engine::run(&mut driver, &mut program).await;

    let shutdown = match program.ending {
        Ending::Revoked => {
            failure.get_or_init(|| Failure::Revoked);
            Shutdown::Down
        }
        Ending::Stopped if is_in_memory => {
            // The keys end here, so free the name and the address. A founder cannot leave.
            let _is_founder = driver.node.membership_mut().leave(false, clock::now());
            Shutdown::Down
        }
        Ending::Left if !is_in_memory => Shutdown::Leave,
        Ending::Stopped | Ending::Left => Shutdown::Down,
    };
    if let Err(error) = driver.close(shutdown).await.finish() {
        tracing::error!("{error}");
        failure.get_or_init(|| Failure::System(error.message));
    }
}

async fn become_member(
    params: StartParams,
    may_be_admitted: &Cell<bool>,
) -> Result<(Member, Stack)> {
    let is_joining = matches!(params.launch, Launch::Join(_));
    let (opened, stack) = engine::open_in_userspace(params)
        .await
        .map_err(Error::of_start)?;

    let on_progress = |step: &Progress| {
        // An answer over a stream is not reported.
        if matches!(step, Progress::Answered(_) | Progress::Dialling(_)) {
            may_be_admitted.set(true);
        }
    };
    let member = opened.become_member(on_progress).await.map_err(|error| {
        if is_joining && !error.is::<StoreError>() {
            Error::of_join(error)
        } else {
            Error::of_start(error)
        }
    })?;
    Ok((member, stack))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Stopped,
    Left,
    Revoked,
}

/// The program's part of the control loop.
struct Program<'a> {
    commands: &'a mut mpsc::UnboundedReceiver<Command>,
    stack: Stack,
    /// `None` once the node is ready.
    ready: Option<Ready>,
    ending: Ending,
}

impl Program<'_> {
    fn end(&mut self, ending: Ending, driver: &mut Driver) {
        self.ending = ending;
        driver.stop(Shutdown::Down);
    }
}

impl Extension for Program<'_> {
    type Input = Command;

    async fn wait(&mut self) -> Command {
        // Even a cancelled start becomes ready first, because leaving needs a session.
        if self.ready.is_some() {
            return std::future::pending().await;
        }
        self.commands.recv().await.unwrap_or(Command::Stop)
    }

    async fn handle(&mut self, command: Command, driver: &mut Driver) {
        match command {
            Command::Call(call) => call(driver),
            Command::Withdraw(withdrawal) => withdraw(driver, withdrawal).await,
            Command::Leave(reply) => {
                let left = driver.leave(false).map_err(Error::of_call);
                if left.is_ok() {
                    self.end(Ending::Left, driver);
                }
                drop(reply.send(left));
            }
            Command::Stop => self.end(Ending::Stopped, driver),
        }
    }

    fn handle_event(&mut self, event: Event, driver: &mut Driver) {
        match event {
            Event::Ready => {
                if let Some(ready) = self.ready.take() {
                    drop(ready.send(Ok((self.stack.clone(), driver.dialer()))));
                }
            }
            Event::Node(node::Event::SelfRevoked) => self.end(Ending::Revoked, driver),
            Event::Node(_) | Event::Tables | Event::DeviceGone(_) => {}
        }
    }
}

async fn withdraw(
    driver: &mut Driver,
    Withdrawal {
        name,
        version,
        acceptor,
    }: Withdrawal,
) {
    if let Some(acceptor) = acceptor {
        acceptor.abort();
        let _cancelled = acceptor.await;
    }
    driver
        .services
        .withdraw_unsaved(&mut driver.node, &name, version.as_ref());
}
