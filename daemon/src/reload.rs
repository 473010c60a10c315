//! Applies a changed configuration to a running node without closing a session. Some keys take effect only at the
//! next start.

use config::{Effect, Key, Settings, changes};
use tokio::sync::mpsc;

use super::Source;
use super::control_thread::{Job, ReplySender};
use super::driver::{Driver, exit_params, hop_params};
use super::refusal::{CallError, CallErrorKind};
use crate::host::consent;
use platform::clock;

/// The configuration, and everything needed to reload it.
pub(super) struct Reload {
    /// The configuration at the start of the node.
    started: Settings,
    /// The configuration that was read last.
    current: Settings,
    source: Source,
    jobs: mpsc::Sender<Job>,
    /// `Some` if a reload was requested, with the callers that wait for it.
    asked: Option<Vec<ReplySender<api::ReloadReply>>>,
}

impl Reload {
    pub(super) fn new(settings: Settings, source: Source, jobs: mpsc::Sender<Job>) -> Self {
        Self { started: settings.clone(), current: settings, source, jobs, asked: None }
    }

    /// Whether this node may dial others over TCP.
    pub(super) fn may_stream(&self) -> bool {
        self.started.stream.enabled
    }

    /// One sentence that names the changed keys that take effect only at the next start.
    pub(super) fn problem(&self) -> Option<String> {
        let waiting = names_of(&changes(&self.started, &self.current), Effect::AtStart);
        (!waiting.is_empty()).then(|| {
            format!("The configuration of {} has changed: restart the node to apply it.", waiting.join(", "))
        })
    }

    /// Requests a reload, which the main loop carries out.
    pub(super) fn request(&mut self, reply: Option<ReplySender<api::ReloadReply>>) {
        self.asked.get_or_insert_default().extend(reply);
    }
}

impl Driver {
    /// Reloads the configuration if a reload was requested.
    pub(super) async fn run_reload(&mut self) {
        let Some(asked) = self.reload.asked.take() else { return };
        let outcome = match (self.reload.source.read)() {
            Ok(settings) => Ok(self.take_settings(settings).await),
            Err(error) => {
                let message = format!("the node keeps its current configuration: {error}");
                tracing::warn!("{message}");
                Err(CallError::new(CallErrorKind::Precondition, message))
            }
        };
        for reply in asked {
            // The caller may have disconnected, so a failed send is ignored.
            let _gone = reply.send(outcome.clone());
        }
    }

    async fn take_settings(&mut self, settings: Settings) -> api::ReloadReply {
        let changed = changes(&self.reload.current, &settings);
        let has = |table| changed.iter().any(|key| key.table == table);
        (self.reload.source.set_log_level)(settings.log.level);
        let rekey_after = std::time::Duration::from_secs(settings.session.rekey_after_s);
        let (hop, exit) = (hop_params(&settings), exit_params(&settings));
        self.node.handle_settings(rekey_after, hop, exit, clock::now());
        if has("addresses") {
            self.reach.apply_settings(&settings);
            self.discovery.set_seeds(settings.addresses.seeds.clone());
            self.node.handle_carriers(self.discovery.carriers(), clock::now());
            self.reach.refresh_addresses(&self.shared.udp, &mut self.node).await;
            self.drain_outputs();
        }
        if has("dns") {
            self.host.handle_dns_settings(&settings.dns, &self.node, self.files.directory()).await;
        }
        if has("metrics") {
            self.telemetry.listen(settings.metrics.listen, &self.reload.jobs).await;
        }
        if has("routes") {
            self.host.handle_route_settings(&settings.routes);
            self.refresh_prefixes().await;
        }
        if has("inbound") {
            self.node.handle_exposure(consent::exposure(&settings.inbound));
        }
        if has("service") {
            self.reconfigure_services(settings.service.clone());
        }
        self.drain_outputs();
        let reply = api::ReloadReply {
            applied: names_of(&changed, Effect::AtOnce),
            at_start: names_of(&changes(&self.reload.started, &settings), Effect::AtStart),
            at_joining: names_of(&changed, Effect::AtJoining),
        };
        tracing::info!(applied = ?reply.applied, at_start = ?reply.at_start, "reloaded the configuration");
        self.reload.current = settings;
        reply
    }
}

/// The names of the keys that take effect at this point, as written in the configuration.
fn names_of(keys: &[Key], effect: Effect) -> Vec<String> {
    keys.iter().filter(|key| key.effect() == effect).map(ToString::to_string).collect()
}
