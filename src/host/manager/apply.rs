//! Brings the machine to the desired state, in the right order.

use super::HostManager;
use super::{ExitChange, HostOutput, ROUTE_REQUESTS_MAX};
use crate::dns::{RouteRequest, SplitDomains};
use crate::host::RequestError;
use crate::host::desired::{Desired, Stage};
use crate::host::exit::Choice;
use crate::store::StateDirectory;
use node::{HostAddresses, Node};
use platform::clock;
use platform::host::{HostState, Zone};
use problem::Problem;
use tokio::sync::mpsc;

impl HostManager {
    /// Carries out the changes that the inputs have caused. Call it after every event, until it
    /// returns `None`.
    pub(crate) async fn apply(
        &mut self,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Option<HostOutput> {
        self.desired.stage = Stage::Running;

        // A change of exit takes two calls: the first informs the Node, and the second changes the
        // routes. The caller carries out the Node's outputs in between.
        if let Some(change) = self.exit_change.take() {
            let outcome = match change.is_announced {
                false => {
                    self.begin_exit_change(change.choice.as_ref(), node, directory)
                        .await
                }
                true => {
                    self.finish_exit_change(change.choice.as_ref(), node, directory)
                        .await
                }
            };

            if outcome.is_ok() && !change.is_announced {
                self.exit_change = Some(ExitChange {
                    is_announced: true,
                    ..change
                });
                return Some(HostOutput::ExitChanged);
            }

            let is_half_done = change.is_announced && outcome.is_err();
            let _caller_may_be_gone = change.done.send(outcome);
            self.is_outdated = true;
            if is_half_done {
                // The Node already has the new choice, so return it to the saved one.
                self.resume_exit(node);
                return Some(HostOutput::ExitChanged);
            }
        }

        if self.dns_exit != node.naming().exit_id() {
            self.refresh_exit_servers(node);
        }
        let responses = self.take_responses(directory);
        if std::mem::take(&mut self.has_new_dns_entries) {
            self.is_outdated |= self.desired.names.refresh_entries(node);
        }
        if self.is_outdated {
            self.reconcile(node, directory).await;
            if !self.desired.names.is_userspace() {
                self.save_footprint(node, directory);
            }
        }
        self.release_responses(responses);

        let addresses =
            std::mem::take(&mut self.has_new_addresses).then(|| node.naming().host_addresses());
        let addresses =
            addresses.filter(|addresses| *addresses != self.desired.interface.addresses)?;
        self.readdress(addresses, node, directory).await;
        Some(HostOutput::Readdressed)
    }

    /// Learns the addresses in the DNS responses that wait for routes, and returns the responses.
    fn take_responses(&mut self, directory: &StateDirectory) -> Vec<RouteRequest> {
        let mut responses = std::mem::take(&mut self.waiting_responses);
        responses.extend(std::iter::from_fn(|| self.route_requests.1.try_recv().ok()));
        let addresses: Vec<_> = responses
            .iter()
            .flat_map(|it| &it.addresses)
            .copied()
            .collect();
        if !addresses.is_empty() {
            self.learn_addresses(&addresses, directory);
        }
        responses
    }

    /// Lets the programs have their responses, unless the host has refused a route or a rule.
    fn release_responses(&self, responses: Vec<RouteRequest>) {
        let is_refusal = |problem: &Problem| matches!(problem, Problem::HostNotConfigured { .. });
        if responses.is_empty() || self.host.status().problems.iter().any(is_refusal) {
            return;
        }
        for response in responses {
            let _query_may_have_timed_out = response.done.send(());
        }
    }

    /// Waits until [`Self::repair`] or [`Self::apply`] may have work. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        tokio::select! {
            () = self.host.changed() => {}
            Some(request) = self.route_requests.1.recv() => self.waiting_responses.push(request),
        }
    }

    /// See [`platform::host::Host::poll`].
    pub(crate) fn poll(&mut self) -> bool {
        self.host.poll()
    }

    /// Restores the settings that other programs have changed.
    pub(crate) async fn repair(&mut self, node: &mut Node, directory: &StateDirectory) {
        self.host.repair(directory).await;
        let status = self.host.status();
        // Without the redirects, the DNS server must move to port 53.
        self.is_outdated |= self.redirects_ports && !status.redirects_ports;
        self.redirects_ports = status.redirects_ports;
        self.closes_ports = status.closes_ports;
        self.desired
            .names
            .forwarding
            .serve_host(status.sends_all_queries);
        self.desired
            .names
            .forwarding
            .set_confines_names(status.confines_names);
        self.report_ipv6(node);
    }

    /// Gives the host the desired state.
    pub(super) async fn reconcile(&mut self, node: &Node, directory: &StateDirectory) {
        self.is_outdated = false;
        self.desired.names.refresh_entries(node);
        loop {
            let _shown_in_status = self.host.apply(&self.desired.state(), directory).await;
            let status = self.host.status();
            self.redirects_ports = status.redirects_ports;
            self.closes_ports = status.closes_ports;
            let Desired {
                names,
                interface,
                routes,
                ..
            } = &mut self.desired;
            names.forwarding.serve_host(status.sends_all_queries);
            names.forwarding.set_confines_names(status.confines_names);
            // The server gives up its redirects only once, so there are at most two rounds.
            if status.redirects_ports
                || !names.bind_directly(node.membership().claims(), &interface.addresses)
            {
                return;
            }
            routes.port_redirects.clear();
        }
    }

    /// Closes the kill switch first, so that nothing leaks if a later step fails. Without a choice,
    /// restores DNS first.
    async fn begin_exit_change(
        &mut self,
        choice: Option<&Choice>,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        if let Some(choice) = choice {
            let state = self.desired.state();
            self.desired
                .exit
                .close(choice.clone(), state, &mut *self.host, directory)
                .await?;
        } else {
            self.desired.names.forwarding.set_exit_servers(None);
            self.direct_names(None);
            self.reconcile(node, directory).await;
        }
        node.naming_mut()
            .handle_exit(choice.map(Choice::exits), clock::now());
        Ok(())
    }

    /// Changes the routes. Then sends DNS queries to the exit or, without a choice, opens the kill
    /// switch.
    async fn finish_exit_change(
        &mut self,
        choice: Option<&Choice>,
        node: &Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        self.desired.routes.exit_bypass = choice.and(self.desired.exit.bypass());
        // Even with the same domains, the resolver must see them come again and empty its cache.
        self.desired.names.split_domains.clear();
        self.reconcile(node, directory).await;
        if choice.is_none() {
            // If this fails, the desired state still has the kill switch, so it closes again.
            return self.desired.exit.open(&mut *self.host, directory).await;
        }
        self.direct_names(choice);
        self.refresh_exit_servers(node);
        self.reconcile(node, directory).await;
        Ok(())
    }

    /// Makes the Node, the routes and DNS follow the saved choice of an exit.
    pub(super) fn resume_exit(&mut self, node: &mut Node) {
        let choice = self.desired.exit.choice().cloned();
        let choice = choice.as_ref();
        node.naming_mut()
            .handle_exit(choice.map(Choice::exits), clock::now());
        self.desired.routes.exit_bypass = self.desired.exit.bypass();
        self.direct_names(choice);
        self.refresh_exit_servers(node);
    }

    /// Makes the host send us the DNS queries that a choice needs, and watches for its domains.
    fn direct_names(&mut self, choice: Option<&Choice>) {
        let domains = choice.map(|it| it.split.domains()).unwrap_or_default();
        let is_only = choice.is_some_and(|it| it.split.is_only());
        // A response that waits under the previous list could mean the opposite under this one.
        self.route_requests = mpsc::channel(ROUTE_REQUESTS_MAX);
        self.waiting_responses.clear();
        let requests = self.route_requests.0.clone();
        let split = (!domains.is_empty()).then(|| SplitDomains::new(&domains, is_only, requests));

        let names = &mut self.desired.names;
        names.resolves_all_names = choice.is_some() && (!is_only || split.is_some());
        names.split_domains = domains.iter().filter_map(|it| Zone::new(it)).collect();
        names.forwarding.set_split(split);
    }

    /// Follows a change of the mesh addresses, by an admin or because this machine's other networks
    /// have changed.
    async fn readdress(
        &mut self,
        addresses: HostAddresses,
        node: &Node,
        directory: &StateDirectory,
    ) {
        let has_other_zones = addresses.ceded != self.desired.interface.addresses.ceded;
        self.desired.interface.addresses = addresses;
        // The DNS server can bind only addresses that the interface has.
        self.reconcile(node, directory).await;
        if has_other_zones {
            self.stop_names(directory).await;
            self.start_names(node);
        } else {
            self.desired.names.rebind(
                node.membership().claims(),
                &self.desired.interface.addresses,
            );
            self.refresh_dns_clients(node);
        }
        self.reconcile(node, directory).await;
    }

    pub(super) fn start_names(&mut self, node: &Node) {
        self.desired.names.start(
            node.membership().claims(),
            &self.desired.interface.addresses,
        );
        self.refresh_dns_clients(node);
    }

    /// Restores the host's resolver while the server still answers, then stops the server.
    pub(super) async fn stop_names(&mut self, directory: &StateDirectory) {
        let state = HostState {
            dns: None,
            ..self.desired.state()
        };
        let _shown_in_status = self.host.apply(&state, directory).await;
        self.desired.names.stop();
    }

    /// Without IPv6, the Node tells its peers to use only its IPv4 mesh address.
    pub(super) fn report_ipv6(&mut self, node: &mut Node) {
        let is_ipv4_only = self.host.status().is_ipv4_only;
        if std::mem::replace(&mut self.is_ipv4_only, is_ipv4_only) != is_ipv4_only {
            node.peering_mut()
                .handle_ipv4_only(is_ipv4_only, clock::now());
            let state = if is_ipv4_only { "off" } else { "on" };
            tracing::info!("IPv6 is switched {state} on this machine");
        }
    }
}
