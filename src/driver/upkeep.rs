//! The driver's routine work, and its next wake-up. `pace` decides when they are due.

use std::time::Instant;

use platform::clock;

use super::Driver;
use super::pace::Upkeep;
use crate::discovery::dht::Need;

impl Driver {
    /// When the control loop acts next if nothing happens.
    pub(super) fn deadline(&self) -> Instant {
        let others = [
            self.services.deadline(),
            self.connectivity.deadline(),
            self.discovery.deadline(),
        ];
        let deadline = others
            .into_iter()
            .flatten()
            .fold(self.lifecycle.deadline(), Instant::min);
        // Unsaved files must reach a repaired disk soon.
        if self.is_offline() && !self.files.is_behind() {
            self.pace.defer(deadline)
        } else {
            deadline
        }
    }

    /// Whether the machine has no network: no interface with a link has an address, and no peer is
    /// connected in another way.
    pub(super) fn is_offline(&self) -> bool {
        !self.connectivity.has_link() && self.node.peering().is_isolated()
    }

    /// Does the routine work that is due. Call it after every input.
    pub(super) async fn keep_up(&mut self) {
        let now = clock::now();
        self.services.poll(&mut self.node, now);
        self.discovery
            .set_need(if !self.connectivity.uplinks().allows_ipv4_internet() {
                Need::Forbidden
            } else if self.is_offline() || self.node.peering().saves_dht_traffic() {
                Need::Offline
            } else if self.node.peering().is_searching(now) {
                Need::Urgent
            } else {
                Need::Routine
            });

        let Some(upkeep) = self.pace.take_upkeep(self.node.next_review(), now) else {
            return;
        };
        self.follow_clock();
        self.poll_machine().await;
        if upkeep == Upkeep::Full {
            self.refresh().await;
        }
    }

    /// Notices a step of the wall clock, and a suspension.
    fn follow_clock(&mut self) {
        self.read_wall_clock();
        if self.lifecycle.detect_suspension() {
            tracing::info!("the machine was suspended: replacing all sessions");
            self.node.handle_resume(clock::now());
            self.drain_outputs();
        }
    }

    /// Looks for the changes that the machine does not report.
    async fn poll_machine(&mut self) {
        self.files.catch_up();
        self.services.check_health();
        self.firewall.poll();
        if self.host.poll() {
            self.host
                .repair(&mut self.node, self.files.directory())
                .await;
        }
    }

    /// Repeats lookups and failed work, and passes on the state that changes without an event.
    async fn refresh(&mut self) {
        if !self.is_offline() {
            self.discovery
                .resolve_names(&self.node, &self.host, &self.settings, false);
        }
        self.services.retry(&mut self.node);
        self.connectivity.poll_metered();

        self.files.save_guest_places(
            self.shared.guests.places(),
            &self.node.naming().hosted_guests(),
        );
        self.report_guest_sessions();

        self.host.refresh_exit_servers(&self.node);
        self.host.expire_addresses(self.files.directory());
        self.shared.udp.retry_segmentation();
        let public = self.node.peering().public_addresses(clock::now());
        self.connectivity.check_mapping(&public);
        self.keep_guests_from(public);
        if self.host.polls_networks(&self.node) {
            self.host
                .refresh_networks(&*self.underlay, &mut self.node, self.files.directory())
                .await;
        }
    }
}
