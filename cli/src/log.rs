//! The daemon's log on standard error, which a service manager stores. The systemd journal adds the time itself, and
//! reads the level from a prefix of each line (sd-daemon(3)).

use std::io::{self, IsTerminal};
use std::sync::OnceLock;
use std::{env, fmt};

use config::LogLevel;
use rustix::fs::fstat;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{Format, Full, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};

use super::failure::Failure;

/// Overrides the configured level. The value is a level, or a list such as `target=level`.
const VARIABLE: &str = "HOPMESH_LOG";
/// The filter of the running log.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();
/// systemd sets this variable to the device and inode of the journal, as `DEVICE:INODE`.
const JOURNAL: &str = "JOURNAL_STREAM";

/// Starts logging. Further calls in the same process have no effect.
pub(super) fn start(level: LogLevel) -> Result<(), Failure> {
    let (filter, handle) = reload::Layer::new(filter(env::var(VARIABLE).ok().as_deref(), level)?);
    let registry = tracing_subscriber::registry().with(filter);
    // If standard error is closed, the layer would report the write error there and panic.
    let lines = tracing_subscriber::fmt::layer().log_internal_errors(false).with_writer(io::stderr);
    let started = if is_journal() {
        registry.with(lines.event_format(Journal::new())).try_init()
    } else {
        registry.with(lines.with_ansi(io::stderr().is_terminal())).try_init()
    };
    if started.is_ok() {
        let _already_set = FILTER.set(handle);
    }
    Ok(())
}

/// Applies the level of a reloaded configuration, unless the environment variable overrides it.
pub(super) fn set_level(level: LogLevel) {
    let wanted = env::var(VARIABLE).ok();
    if let (Some(running), Ok(filter)) = (FILTER.get(), filter(wanted.as_deref(), level)) {
        let _is_set = running.reload(filter);
    }
}

fn filter(wanted: Option<&str>, level: LogLevel) -> Result<Targets, Failure> {
    // Without internet access, the DHT crate logs an error every second; the daemon reports this itself. boringtun logs
    // an error when a phone is switched off.
    let configured = format!("{level},mainline=off,boringtun=off");
    let wanted = wanted.filter(|wanted| !wanted.is_empty()).unwrap_or(&configured);
    wanted.parse().map_err(|_| {
        Failure::Failed(format!("{VARIABLE} is {wanted:?}: set it to error, warn, info, debug or trace"))
    })
}

/// The prefix of the final error message.
pub(super) fn failure_prefix() -> &'static str {
    if is_journal() { prefix(Level::ERROR) } else { "" }
}

/// Whether standard error is the journal. The variable alone does not prove it, because child processes with other
/// outputs inherit it.
fn is_journal() -> bool {
    let Ok(file) = fstat(io::stderr()) else { return false };
    names(env::var(JOURNAL).ok().as_deref(), file.st_dev, file.st_ino)
}

fn names(journal: Option<&str>, device: u64, inode: u64) -> bool {
    let Some((named_device, named_inode)) = journal.and_then(|journal| journal.split_once(':')) else {
        return false;
    };
    (named_device.parse(), named_inode.parse()) == (Ok(device), Ok(inode))
}

/// Formats log lines for the journal.
struct Journal(Format<Full, ()>);

impl Journal {
    fn new() -> Self {
        Self(tracing_subscriber::fmt::format().without_time().with_level(false).with_ansi(false))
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
        writer.write_str(prefix(*event.metadata().level()))?;
        self.0.format_event(context, writer, event)
    }
}

/// The level as a journal prefix. The journal has no trace level.
fn prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        Level::DEBUG | Level::TRACE => "<7>",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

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
    fn the_variable_wins_and_must_make_sense() {
        let shown = |wanted| filter(wanted, LogLevel::Warn).map(|filter| filter.to_string()).ok();
        assert_eq!(shown(None).as_deref(), Some("boringtun=off,mainline=off,warn"));
        assert_eq!(shown(Some("")).as_deref(), Some("boringtun=off,mainline=off,warn"));
        assert_eq!(shown(Some("debug")).as_deref(), Some("debug"));
        assert_eq!(shown(Some("overlay=trace,info")).as_deref(), Some("overlay=trace,info"));
        assert_eq!(shown(Some("a=b=c")), None);
    }

    #[test]
    fn the_journal_is_told_levels_and_no_time() {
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
        let said = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        assert_eq!(said, "<3>t: no disk\n<4>t: no IPv6\n<6>t: connected peer=\"b\"\n<7>t: packet\n");
    }

    #[test]
    fn the_journal_is_known_by_its_numbers() {
        assert!(names(Some("9:1234"), 9, 1234));
        for other in [None, Some(""), Some("9"), Some("9:1235"), Some("8:1234"), Some("9:1234:5")] {
            assert!(!names(other, 9, 1234), "{other:?}");
        }
    }
}
