//! The driver's state, for `status` and the metrics.

use super::Driver;
use super::{FirewallView, GuestState, Report, vwire_devices};
use crate::dial::Dialer;
use crate::net::Network;
use node::View;
use platform::{clock, trust};
use problem::Problem;
use std::sync::Arc;

impl Driver {
    /// The way to web servers, with this node's HTTP proxy.
    #[must_use]
    pub fn web_connector(&self) -> crate::stream::WebConnector {
        let proxy = super::http_proxy::select(&self.settings.stream, self.files.directory());
        crate::stream::WebConnector(proxy)
    }

    /// The configuration that was applied last.
    #[must_use]
    pub fn settings(&self) -> &config::Settings {
        &self.settings
    }

    /// How programs on this machine reach the mesh.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Whether the node has its own TCP/IP stack instead of an interface on the machine.
    #[must_use]
    pub fn is_userspace(&self) -> bool {
        self.network.is_userspace()
    }

    /// Resolves the network's names, and connects to them.
    #[must_use]
    pub fn dialer(&self) -> Dialer {
        self.host.dialer()
    }

    /// Status information that the Node does not track.
    #[must_use]
    pub fn report(&self) -> Report {
        Report::new(
            &self.host,
            &self.connectivity,
            self.discovery.dht_view(&self.node),
            &self.shared,
        )
    }

    /// The state of the machine's firewall; `None` if the node has no interface on the machine.
    #[must_use]
    pub fn firewall(&self) -> Option<FirewallView> {
        let has_url = self.settings.stream.served_url().is_some();
        self.firewall.view(
            &self.node,
            has_url || !self.settings.addresses.advertise.is_empty(),
        )
    }

    /// All problems, the worst first. `view` is the Node's.
    #[must_use]
    pub fn problems(&self, view: &View) -> Vec<Problem> {
        let mut problems = self
            .firewall()
            .map(|firewall| firewall.problems)
            .unwrap_or_default();
        problems.extend(view.problems.iter().cloned());

        problems.extend(self.files.problem());
        problems.extend(self.files.damage());
        problems.extend(self.discovery.dht_problem(view));
        problems.extend(self.connectivity.stream_problems(&self.node));
        problems.extend(self.connectivity.uplink_problems());
        problems.extend(self.stale_guest_codes());
        problems.extend(self.host.problems());
        problems.extend(self.node.certificates().certificate_problems(clock::now()));
        problems.extend(self.trust_problem(view));

        // Only the first few are shown, and many services may fail at once.
        problems.extend(self.services.problems(&self.node));
        problems
    }

    /// Checks the CA that `hopmesh trust` has installed on this machine.
    fn trust_problem(&self, view: &View) -> Option<Problem> {
        let network = view.network_name.as_str();
        if trust::is_in_system_store(network) && !trust::has_consent(network) {
            return Some(Problem::CaInSystemStore);
        }

        let installed = trust::installed_authority(network)?;
        let current = self.node.certificates().authority(clock::now()).ok()?;
        (installed != current).then_some(Problem::CaReplaced)
    }

    /// The first problem with the settings for uplinks, if there is one.
    #[must_use]
    pub fn uplink_problem(&self) -> Option<Problem> {
        self.connectivity.uplink_problems().next()
    }

    /// The tunnel of the guest at this position.
    #[must_use]
    pub fn guest_state(&self, position: u32) -> GuestState {
        self.shared.guests.state(position)
    }

    /// The devices of virtual wires, which the workers read and write beside the mesh interface.
    #[must_use]
    pub fn vwire_devices(&self) -> Arc<vwire_devices::Devices> {
        self.shared.devices.clone()
    }
}
