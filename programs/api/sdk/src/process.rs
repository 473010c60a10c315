//! The start, output and end of a program.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use ring::rand::{SecureRandom, SystemRandom};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tracing::Level;

/// Runs a command on this thread, prints its error, and returns its exit code.
pub fn run(command: impl Future<Output = Result<()>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = runtime.map_err(Into::into).and_then(|runtime| {
        let result = tokio::task::LocalSet::new().block_on(&runtime, command);
        // A thread that reads standard input would never end.
        runtime.shutdown_background();
        result
    });
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    match error
        .downcast_ref::<tonic::Status>()
        .filter(|status| status.to_string() == error.to_string())
    {
        Some(status) => eprintln!("error: {}", status.message()),
        None => eprintln!("error: {error:#}"),
    }
    ExitCode::FAILURE
}

/// Runs a service until SIGTERM or SIGINT, with a log on standard error. `HOPMESH_LOG` sets the
/// level.
///
/// # Errors
/// If the service fails.
pub async fn serve(service: impl Future<Output = Result<()>>) -> Result<()> {
    let level = std::env::var("HOPMESH_LOG")
        .ok()
        .and_then(|level| level.parse().ok())
        .unwrap_or(Level::INFO);
    tracing_subscriber::fmt()
        .with_max_level(level)
        .with_ansi(false)
        .with_target(false)
        .with_writer(io::stderr)
        .init();

    // A panic would otherwise end only its task, and leave the service only partly working.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));

    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    ) {
        tracing::warn!(%error, "cannot raise the limit of open files; set LimitNOFILE for many clients");
    }

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        result = service => result,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}

/// Runs the tasks of an HTTP/2 connection on this thread.
#[derive(Debug, Clone)]
pub struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, task: F) {
        tokio::task::spawn_local(task);
    }
}

/// Prints a line. Ends the process quietly if the reader is gone, as after `| head`.
///
/// # Errors
/// If standard output fails in another way.
pub fn print_line(line: impl AsRef<[u8]>) -> Result<()> {
    match io::stdout().write_all(&[line.as_ref(), b"\n"].concat()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        result => Ok(result?),
    }
}

/// Secret random bytes.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("getrandom(2) does not fail on a supported kernel");
    bytes
}

/// The wall clock, since 1970.
#[must_use]
pub fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
