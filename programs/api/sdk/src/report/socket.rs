//! Carries reports from a service to the command line and the daemon, in the format of [`control`].

use std::collections::BTreeMap;
use std::io::ErrorKind::{ConnectionRefused, NotFound};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use platform::outcome::Trouble;
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Health, Problem, Report};
use crate::catalog::ADD_ONS;
use crate::control::{self, Caller};
use crate::limits::{REPORT_MAX, REPORT_PROBLEM_LENGTH_MAX, REPORT_PROBLEMS_MAX, REPORT_TIMEOUT};
use crate::{Options, Paths, Socket, abbreviate};

/// The folder in which `systemctl enable` links a unit.
const ENABLED_UNITS: &str = "/etc/systemd/system/multi-user.target.wants";
const EXTENSION: &str = "report.sock";

/// Answers requests for the report of `hopmesh-PROGRAM`.
pub async fn serve(options: &Options, program: &str, report: impl Fn() -> Report + 'static) -> ! {
    let answer = async move |(): (), mut caller: Caller| {
        let mut report = report();
        if caller.require_operator().is_err() && !report.problems.is_empty() {
            let text = "only operators may see its problems: run `sudo hopmesh status`";
            report.problems = vec![Problem::new("problems-hidden", text)];
        }

        report.problems.truncate(REPORT_PROBLEMS_MAX);
        for problem in &mut report.problems {
            problem.text = abbreviate(&problem.text, REPORT_PROBLEM_LENGTH_MAX);
        }
        caller.reply(Ok(report)).await;
    };

    match Socket::bind(&options.socket(program).with_extension(EXTENSION)) {
        Ok(socket) => control::serve(&socket, answer).await,
        Err(error) => {
            tracing::warn!(
                "`hopmesh status` and the metrics will lack the details of this service: {error}"
            );
            std::future::pending().await
        }
    }
}

pub(super) async fn gather(
    network: &str,
    state_dir: Option<&Path>,
) -> BTreeMap<&'static str, Health> {
    let mut checks = JoinSet::new();
    for program in ADD_ONS.iter().filter_map(|add_on| add_on.reporter) {
        let unit = format!("hopmesh-{program}@{network}");
        let service = Service {
            program,
            socket: Paths::socket_of(program, network, state_dir),
            starter: match state_dir {
                Some(_) => Starter::User,
                None => Starter::Systemd {
                    link: format!("{ENABLED_UNITS}/{unit}.service").into(),
                    unit,
                },
            },
        };
        checks.spawn(async move { Some((program, service.check().await?)) });
    }
    checks.join_all().await.into_iter().flatten().collect()
}

struct Service {
    program: &'static str,
    /// Its control socket.
    socket: PathBuf,
    starter: Starter,
}

enum Starter {
    Systemd { unit: String, link: PathBuf },
    User,
}

impl Service {
    async fn check(&self) -> Option<Health> {
        let answer = timeout(REPORT_TIMEOUT, self.ask()).await;
        match answer.unwrap_or_else(|_| Err(anyhow!("it does not answer"))) {
            Ok(Some(report)) => Some(Health::Up(report)),
            Ok(None) => self.stopped().map(Health::Down),
            Err(error) => Some(Health::Down(self.silent(&error))),
        }
    }

    /// Returns `None` if the service does not run.
    async fn ask(&self) -> Result<Option<Report>> {
        let Some(mut stream) = connect(&self.socket.with_extension(EXTENSION)).await? else {
            // The service still waits for the node, or its version has no reports.
            let running = |_| Report {
                summary: "running".to_owned(),
                ..Report::default()
            };
            return Ok(connect(&self.socket).await?.map(running));
        };
        control::write(&mut stream, &()).await?;
        let reply: Result<Report, String> = control::read(&mut stream, REPORT_MAX).await?;
        reply.map(Some).map_err(|message| anyhow!(message))
    }

    /// Returns `None` if the service is not expected to run.
    fn stopped(&self) -> Option<Trouble> {
        let Self {
            program,
            socket,
            starter,
        } = self;
        match starter {
            // After the removal of the package, the link leads nowhere.
            Starter::Systemd { unit, link } => link.exists().then(|| Trouble {
                reason: "the service is enabled, but not running".to_owned(),
                to_do: format!(
                    "see `journalctl -u {unit}`, then run `sudo systemctl restart {unit}`"
                ),
            }),
            // An orderly stop removes the socket.
            Starter::User => socket.exists().then(|| Trouble {
                reason: "the service has crashed or was killed".to_owned(),
                to_do: format!(
                    "start it again with `hopmesh {program} run`, or delete {}",
                    socket.display()
                ),
            }),
        }
    }

    fn silent(&self, error: &anyhow::Error) -> Trouble {
        let to_do = match &self.starter {
            Starter::Systemd { unit, .. } => {
                format!("see `journalctl -u {unit}`, then run `sudo systemctl restart {unit}`")
            }
            Starter::User => format!(
                "end it, and start it again with `hopmesh {} run`",
                self.program
            ),
        };
        Trouble {
            reason: format!("the service gives no report ({error})"),
            to_do,
        }
    }
}

/// Returns `None` if no process listens.
async fn connect(path: &Path) -> Result<Option<UnixStream>> {
    match UnixStream::connect(path).await {
        Ok(stream) => Ok(Some(stream)),
        // A path that is too long for a socket fails in another way.
        Err(error) if matches!(error.kind(), NotFound | ConnectionRefused) || !path.exists() => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
