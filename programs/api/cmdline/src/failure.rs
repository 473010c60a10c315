//! The ways in which a command can end without success, with their exit status.

use std::error::Error as _;
use std::io::{self, Write};

use clap::error::ErrorKind;
use platform::service::journal;
use sdk::clean;
use tonic::Code;

/// Exit status of a command that failed.
const FAILED: u8 = 1;
/// Exit status for an invalid command line. The command was not run.
const USAGE: u8 = 2;

/// The code of a failure that has no other.
const FAILED_CODE: &str = "failed";
/// The code of an invalid command line or request.
const USAGE_CODE: &str = "invalid-argument";
/// The code of a change that rests on something which has changed meanwhile.
pub const OUTDATED: &str = "outdated";
/// The code of a command that finds no daemon.
pub const NOT_RUNNING: &str = "not-running";
/// The code of a command that this user may not run.
pub const PERMISSION_DENIED: &str = "permission-denied";

/// The error for a method that the daemon lacks, as after an upgrade. The daemon's own message may
/// be empty.
const OUTDATED_DAEMON: &str = "the daemon is older than this command: restart it";

/// Why a command ended.
#[derive(Debug)]
pub enum Failure {
    /// The command line is invalid, for this reason.
    Usage(String),
    /// The command failed, for this reason.
    Failed(String),
    /// The command failed, for a reason that scripts tell from others by this code.
    Coded(&'static str, String),
    /// The command failed, and its output already shows that.
    AlreadyReported,
    /// Another program has printed its error, and ended with this exit status.
    Exited(u8),
    /// The output cannot be written.
    Output(io::Error),
    /// The parser printed help, the version, or a usage error.
    Parser(clap::Error),
}

impl Failure {
    /// Prints the message and returns the exit status.
    pub fn report(self, json: bool, out: &mut dyn Write, err: &mut dyn Write) -> u8 {
        let (message, code, status) = match self {
            Self::AlreadyReported => return FAILED,
            Self::Exited(status) => return status,
            Self::Failed(message) => (message, FAILED_CODE, FAILED),
            Self::Coded(code, message) => (message, code, FAILED),
            Self::Usage(message) => (message, USAGE_CODE, USAGE),
            // In `status | head -1`, the reader closes the pipe because it has all it needs.
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => return 0,
            Self::Output(error) => (
                format!("cannot write the output: {error}"),
                FAILED_CODE,
                FAILED,
            ),
            Self::Parser(error) => return report_parser(&error, json, out, err),
        };
        print_error(&message, "", json.then_some(code), out, err);
        status
    }
}

/// Prints `hopmesh: MESSAGE` to standard error, and with a code also a JSON object to standard
/// output. Write errors are ignored, because there is no other place to report them.
fn print_error(
    message: &str,
    more: &str,
    code: Option<&str>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) {
    let message = clean(message);
    let _lost = write!(err, "{}hopmesh: {message}\n{more}", journal::error_prefix());
    if let Some(code) = code {
        let _lost = writeln!(
            out,
            "{}",
            serde_json::json!({ "error": message, "code": code })
        );
    }
}

fn report_parser(error: &clap::Error, json: bool, out: &mut dyn Write, err: &mut dyn Write) -> u8 {
    let rendered = error.render();
    if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    ) {
        let _lost = write!(out, "{rendered}");
        return 0;
    }
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        let _lost = write!(err, "{rendered}");
        return USAGE;
    }
    // clap writes `error: MESSAGE`, then an empty line and the usage.
    let rendered = rendered.to_string();
    let (message, more) = rendered.split_once("\n\n").unwrap_or((&rendered, ""));
    let message = message.strip_prefix("error: ").unwrap_or(message);
    let message = message.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    print_error(&message, more, json.then_some(USAGE_CODE), out, err);
    USAGE
}

impl From<clap::Error> for Failure {
    fn from(error: clap::Error) -> Self {
        Self::Parser(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(format!("{error:#}"))
    }
}

/// An error from the daemon. Only requests that are invalid in any state count as invalid usage.
impl From<tonic::Status> for Failure {
    fn from(status: tonic::Status) -> Self {
        let message = describe(&status);
        if status.code() == Code::InvalidArgument {
            return Self::Usage(message);
        }
        Self::Coded(code_name(status.code()), message)
    }
}

/// The message for an error of a call.
#[must_use]
pub fn describe(status: &tonic::Status) -> String {
    if status.code() == Code::Unimplemented {
        OUTDATED_DAEMON
    } else if status.source().is_some() {
        "the connection to the daemon has broken, so the result is unknown: run the command again"
    } else {
        status.message()
    }
    .to_owned()
}

/// The code that `--json` and the console get for an error of a call.
#[must_use]
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::InvalidArgument | Code::OutOfRange => USAGE_CODE,
        Code::NotFound => "not-found",
        Code::AlreadyExists => "already-exists",
        Code::PermissionDenied | Code::Unauthenticated => PERMISSION_DENIED,
        Code::FailedPrecondition => "failed-precondition",
        Code::Aborted => OUTDATED,
        Code::ResourceExhausted => "resource-exhausted",
        Code::DeadlineExceeded => "deadline-exceeded",
        Code::Unavailable | Code::Unknown | Code::Cancelled => "unavailable",
        Code::Unimplemented => "unimplemented",
        Code::Ok | Code::Internal | Code::DataLoss => FAILED_CODE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(failure: Failure, json: bool) -> (u8, String, String) {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let code = failure.report(json, &mut out, &mut err);
        (
            code,
            String::from_utf8(out).unwrap(),
            String::from_utf8(err).unwrap(),
        )
    }

    #[test]
    fn each_failure_has_its_exit_status_and_message() {
        let failed = || Failure::Failed("the\x1b[2J disk is full".to_owned());
        let message = "hopmesh: the[2J disk is full\n".to_owned();
        assert_eq!(report(failed(), false), (1, String::new(), message.clone()));
        assert_eq!(
            report(failed(), true),
            (
                1,
                "{\"code\":\"failed\",\"error\":\"the[2J disk is full\"}\n".to_owned(),
                message
            )
        );
        assert_eq!(report(Failure::Usage("no".to_owned()), false).0, 2);
        assert_eq!(
            report(Failure::AlreadyReported, true),
            (1, String::new(), String::new())
        );
        let pipe = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(report(pipe, true), (0, String::new(), String::new()));
        let full = Failure::from(io::Error::from(io::ErrorKind::StorageFull));
        assert_eq!(report(full, false).0, 1);
        let chain = anyhow::anyhow!("no such device").context("cannot open /dev/net/tun");
        let (code, _, printed) = report(chain.into(), false);
        assert_eq!(
            (code, printed.as_str()),
            (1, "hopmesh: cannot open /dev/net/tun: no such device\n")
        );
    }

    #[test]
    fn a_method_that_the_daemon_lacks_asks_for_a_restart() {
        let (_, _, printed) = report(tonic::Status::unimplemented("").into(), false);
        assert_eq!(printed, format!("hopmesh: {OUTDATED_DAEMON}\n"));
    }

    #[test]
    fn only_invalid_arguments_are_usage_errors() {
        for (code, exit) in [
            (Code::InvalidArgument, 2),
            (Code::NotFound, 1),
            (Code::FailedPrecondition, 1),
            (Code::PermissionDenied, 1),
        ] {
            let (exited, _, printed) = report(
                tonic::Status::new(code, "no node is called b").into(),
                false,
            );
            assert_eq!(
                (exited, printed.as_str()),
                (exit, "hopmesh: no node is called b\n")
            );
        }
    }
}
