//! The daemon's log on standard error, which a service manager stores. The systemd journal adds the
//! time itself, and reads the level from a prefix of each line (sd-daemon(3)).

use std::io::{self, IsTerminal};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{env, fmt};

use cmdline::Failure;
use config::LogLevel;
use platform::service::{self, journal};
use problem::Problem;
use tonic::Status;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{Format, Full, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};

/// Overrides the configured level. The value is a level, or a list such as `target=level`.
const VARIABLE: &str = "HOPMESH_LOG";
/// The filter of the running log.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();
/// Whether the filter passes more than the configured level.
static IS_RAISED: AtomicBool = AtomicBool::new(false);

/// Starts logging. Further calls in the same process have no effect.
pub(super) fn start(level: LogLevel) -> Result<(), Failure> {
    let (filter, handle) = reload::Layer::new(filter(env::var(VARIABLE).ok().as_deref(), level)?);
    let registry = tracing_subscriber::registry().with(filter);
    // If standard error is closed, the layer would report the write error there and panic.
    let lines = tracing_subscriber::fmt::layer()
        .log_internal_errors(false)
        .with_writer(service::log);
    let started = if journal::is_stderr() {
        registry.with(lines.event_format(Journal::new())).try_init()
    } else {
        registry
            .with(lines.with_ansi(io::stderr().is_terminal()))
            .try_init()
    };
    if started.is_ok() {
        let _already_set = FILTER.set(handle);
    }
    Ok(())
}

/// The level while a user waits for a start: only problems, unless the configuration asks for
/// details.
pub(super) fn only_problems(level: LogLevel) -> LogLevel {
    if level == LogLevel::Info {
        LogLevel::Warn
    } else {
        level
    }
}

/// Logs details, or returns to the `configured` level. Returns whether the level has changed.
pub(crate) fn set_debug(is_on: bool, configured: LogLevel) -> Result<bool, Status> {
    if env::var(VARIABLE).is_ok_and(|wanted| !wanted.is_empty()) {
        return Err(Status::failed_precondition(format!(
            "{VARIABLE} sets the level of the log: start the node without that variable"
        )));
    }

    let is_raised = is_on && !matches!(configured, LogLevel::Debug | LogLevel::Trace);
    let was_raised = IS_RAISED.load(Relaxed);
    set_level(if is_raised {
        LogLevel::Debug
    } else {
        configured
    });
    IS_RAISED.store(is_raised, Relaxed);
    Ok(is_raised != was_raised)
}

/// A reminder while [`set_debug`] has raised the level.
pub(crate) fn problem() -> Option<Problem> {
    IS_RAISED.load(Relaxed).then_some(Problem::DebugLogOn)
}

/// Applies the level of a reloaded configuration, unless the environment variable overrides it.
pub(crate) fn set_level(level: LogLevel) {
    IS_RAISED.store(false, Relaxed);
    let wanted = env::var(VARIABLE).ok();
    if let (Some(running), Ok(filter)) = (FILTER.get(), filter(wanted.as_deref(), level)) {
        let _is_set = running.reload(filter);
    }
}

fn filter(wanted: Option<&str>, level: LogLevel) -> Result<Targets, Failure> {
    // Without internet access, the DHT crate logs an error every second; the daemon reports this
    // itself. boringtun logs an error when a phone is switched off.
    let configured = format!("{level},mainline=off,boringtun=off");
    let wanted = wanted
        .filter(|wanted| !wanted.is_empty())
        .unwrap_or(&configured);
    wanted.parse().map_err(|_| {
        Failure::Failed(format!(
            "{VARIABLE} is {wanted:?}: set it to error, warn, info, debug or trace"
        ))
    })
}

/// Formats log lines for the journal.
struct Journal(Format<Full, ()>);

impl Journal {
    fn new() -> Self {
        Self(
            tracing_subscriber::fmt::format()
                .without_time()
                .with_level(false)
                .with_ansi(false),
        )
    }
}

impl<S, N> FormatEvent<S, N> for Journal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        writer.write_str(journal::prefix(*event.metadata().level()))?;
        self.0.format_event(context, writer, event)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tracing::Level;

    use super::*;

    /// A log in memory.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_valid_variable_overrides_the_configured_level() {
        let shown = |wanted| {
            filter(wanted, LogLevel::Warn)
                .map(|filter| filter.to_string())
                .ok()
        };
        assert_eq!(
            shown(None).as_deref(),
            Some("boringtun=off,mainline=off,warn")
        );
        assert_eq!(
            shown(Some("")).as_deref(),
            Some("boringtun=off,mainline=off,warn")
        );
        assert_eq!(shown(Some("debug")).as_deref(), Some("debug"));
        assert_eq!(
            shown(Some("overlay=trace,info")).as_deref(),
            Some("overlay=trace,info")
        );
        assert_eq!(shown(Some("a=b=c")), None);
    }

    #[test]
    fn journal_lines_have_a_level_prefix_and_no_time() {
        let log = Log::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .with_max_level(Level::TRACE)
            .event_format(Journal::new())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!(target: "t", "no disk");
            tracing::warn!(target: "t", "no IPv6");
            tracing::info!(target: "t", peer = "b", "connected");
            tracing::trace!(target: "t", "packet");
        });
        let output = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        assert_eq!(
            output,
            "<3>t: no disk\n<4>t: no IPv6\n<6>t: connected peer=\"b\"\n<7>t: packet\n"
        );
    }
}
