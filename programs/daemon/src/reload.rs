//! Applies a changed configuration to a running node without closing a session. Some keys take
//! effect only at the next start.

use cmdline::configuration::ConfigFile;
use config::{Effect, Key, Settings, changes};
use hopmesh::engine::Driver;
use problem::Problem;
use tonic::Status;

use crate::command::log;
use crate::control_thread::ReplySender;
use crate::local_proxy::LocalProxy;
use crate::telemetry::Telemetry;

/// Everything that is needed to read the configuration again.
pub(crate) struct Reload {
    /// The configuration at the start of the node.
    started: Settings,
    file: ConfigFile,
    /// `Some` if a reload was requested, with the callers that wait for it.
    callers: Option<Vec<ReplySender<api::ReloadReply>>>,
}

impl Reload {
    pub(crate) fn new(started: Settings, file: ConfigFile) -> Self {
        Self {
            started,
            file,
            callers: None,
        }
    }

    /// The absolute path of the configuration.
    pub(crate) fn path(&self) -> String {
        let absolute = std::path::absolute(&self.file.path);
        absolute.unwrap_or_default().display().to_string()
    }

    /// Requests a reload, which the control loop carries out.
    pub(crate) fn request(&mut self, reply: Option<ReplySender<api::ReloadReply>>) {
        self.callers.get_or_insert_default().extend(reply);
    }

    /// Reloads the configuration if that was requested.
    pub(crate) async fn run(
        &mut self,
        driver: &mut Driver,
        telemetry: &mut Telemetry,
        proxy: &mut LocalProxy,
    ) {
        let Some(callers) = self.callers.take() else {
            return;
        };

        let outcome = match self.file.read() {
            Ok(read) => Ok(self.apply(read.settings, driver, telemetry).await),
            Err(error) => {
                let message = format!("the node keeps its current configuration: {error}");
                tracing::warn!("{message}");
                Err(Status::failed_precondition(message))
            }
        };

        proxy.configure(driver);
        let outcome = outcome.and_then(|reply| {
            let has_changed = |section| reply.applied.iter().any(|key| key.starts_with(section));
            if has_changed("proxy.")
                && let Some(problem) = proxy.problem()
            {
                return Err(Status::failed_precondition(problem.to_string()));
            }
            if has_changed("shaping.")
                && let Some(problem) = driver.uplink_problem()
            {
                return Err(Status::failed_precondition(problem.to_string()));
            }
            Ok(reply)
        });

        for reply in callers {
            // The caller may have disconnected, so a failed send is ignored.
            let _gone = reply.send(outcome.clone());
        }
    }

    async fn apply(
        &self,
        settings: Settings,
        driver: &mut Driver,
        telemetry: &mut Telemetry,
    ) -> api::ReloadReply {
        let changed = changes(driver.settings(), &settings);
        let reply = api::ReloadReply {
            applied: names_of(&changed, Effect::AtOnce),
            at_start: names_of(&changes(&self.started, &settings), Effect::AtStart),
            at_joining: names_of(&changed, Effect::AtJoining),
            overridden: overridden_keys(),
        };
        log::set_level(settings.log.level);
        if changed.iter().any(|key| key.table == "metrics") {
            telemetry.listen(settings.metrics.listen).await;
        }
        driver.reconfigure(settings).await;
        tracing::info!(applied = ?reply.applied, at_start = ?reply.at_start, "reloaded the configuration");
        reply
    }

    /// The changed keys that take effect only at the next start.
    pub(crate) fn problem(&self, current: &Settings) -> Option<Problem> {
        let keys = names_of(&changes(&self.started, current), Effect::AtStart);
        (!keys.is_empty()).then_some(Problem::RestartNeeded { keys })
    }
}

/// The names of the keys that a variable of this process replaces. An empty one has no effect.
fn overridden_keys() -> Vec<String> {
    Key::settable()
        .filter(|key| std::env::var_os(key.variable()).is_some_and(|value| !value.is_empty()))
        .map(ToString::to_string)
        .collect()
}

/// The names of the keys that take effect at this point, as written in the configuration.
fn names_of(keys: &[Key], effect: Effect) -> Vec<String> {
    keys.iter()
        .filter(|key| key.effect() == effect)
        .map(ToString::to_string)
        .collect()
}
