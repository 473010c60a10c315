//! The commands that concern more than the Node.

use super::{Driver, Rotated, params};
use crate::dns::DnsView;
use crate::error::{CallError, CallErrorKind, Pending};
use crate::host::{Choice, DnsEntryView, HostManager, RequestError, consent};
use crate::proxy::InternetGateway;
use crate::store::StateDirectory;
use anyhow::Result;
use ipnet::IpNet;
use node::state::StateFile;
use node::{CommandError, InviteRequest, Node};
use platform::clock;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::oneshot;
use wire::Invite;
use wire::record::AdvertisedRoute;
use worker::vwire_devices::InternetAccess;

impl Driver {
    /// Creates an invite. The caller receives it only after it has been saved.
    ///
    /// # Errors
    /// If this node may not invite on these terms, or cannot save the invite.
    pub fn invite(&mut self, request: &InviteRequest) -> Result<Invite, CallError> {
        self.invite_after(request, |_| Ok(())).map(|((), it)| it)
    }

    /// Runs a command and creates an invite, in one transaction.
    ///
    /// # Errors
    /// Like [`Driver::transact`].
    pub fn invite_after<T>(
        &mut self,
        request: &InviteRequest,
        command: impl FnOnce(&mut Self) -> Result<T, CommandError>,
    ) -> Result<(T, Invite), CallError> {
        self.begin_command();
        let mut id = None;
        let invited = self.transact(|driver| {
            driver.must_have_room(StateFile::Invites)?;
            let done = command(driver)?;
            let invite = driver.node.membership_mut().invite(request, clock::now())?;
            id = Some(invite.id);
            Ok((done, invite))
        });

        if let (Err(_), Some(id)) = (&invited, id) {
            self.node.membership_mut().forget_invite(&id);
        }
        invited
    }

    /// Replaces this machine's keys. When that has succeeded, the node ends with
    /// [`Shutdown::NewKeys`](super::Shutdown::NewKeys).
    ///
    /// # Errors
    /// If an earlier request is unanswered, the invite is for another network, or the new keys
    /// cannot be saved.
    pub fn rotate_key(&mut self, invite: Option<Invite>) -> Result<Pending<Rotated>, CallError> {
        self.rotation
            .start(&mut self.node, self.files.directory(), invite)
    }

    /// Revokes this node. Then close it with [`Shutdown::Leave`](super::Shutdown::Leave).
    ///
    /// # Errors
    /// If the disk is read-only, or if only this machine holds the root key and `force` is not set.
    pub fn leave(&mut self, force: bool) -> Result<(), CallError> {
        // Leaving revokes this machine and opens the kill switch, so it must not begin if the keys
        // cannot be erased.
        if platform::file::is_on_read_only_disk(self.files.directory().path()) {
            let message =
                "cannot erase this machine's keys, because the disk is read-only: repair it first";
            return Err(CallError::new(CallErrorKind::Precondition, message));
        }
        Ok(self.node.membership_mut().leave(force, clock::now())?)
    }

    /// The admins' DNS entries, and their effect on this machine.
    pub fn dns_entries(&mut self) -> Vec<DnsEntryView> {
        self.host.dns_entries(&self.node)
    }

    /// Requests a change to other exits, or to none. `done` receives the outcome after the change.
    ///
    /// # Errors
    /// If this machine cannot use the choice. Unless `is_forced`, also if a usable choice would cut
    /// an incoming connection.
    pub fn use_exit(
        &mut self,
        choice: Option<Choice>,
        is_forced: bool,
        done: oneshot::Sender<Result<(), RequestError>>,
    ) -> Result<(), RequestError> {
        self.host.use_exit(choice, is_forced, done, &self.node)
    }

    /// Starts or stops advertising this machine as an exit.
    ///
    /// # Errors
    /// If it cannot forward, or the choice cannot be saved.
    pub fn offer_exit(&mut self, is_offered: bool) -> Result<(), CallError> {
        self.change_offers(|host, node, directory| host.offer_exit(is_offered, node, directory))
    }

    /// Advertises a subnet.
    ///
    /// # Errors
    /// If this machine cannot forward to it, or the choice cannot be saved.
    pub fn advertise_route(&mut self, offer: AdvertisedRoute) -> Result<(), CallError> {
        self.change_offers(|host, node, directory| host.advertise(offer, node, directory))
    }

    /// Stops advertising a subnet.
    ///
    /// # Errors
    /// If this machine does not advertise it, or the choice cannot be saved.
    pub fn withdraw_route(&mut self, prefix: IpNet) -> Result<(), CallError> {
        self.change_offers(|host, node, directory| host.offers.withdraw(prefix, node, directory))
    }

    /// Runs a command that changes the routes which this machine advertises. It saves them itself.
    fn change_offers(
        &mut self,
        command: impl FnOnce(&mut HostManager, &mut Node, &StateDirectory) -> Result<(), RequestError>,
    ) -> Result<(), CallError> {
        let before = self.host.offers.clone();
        command(&mut self.host, &mut self.node, self.files.directory())?;
        self.note_effect((!self.host.offers.is_same(&before)).into());
        Ok(())
    }

    /// Prepares for the guests of wires, each given by an address. The workers get the access from
    /// their devices.
    pub fn set_internet_access(&mut self, guests: &[(IpAddr, InternetAccess)]) {
        if guests
            .iter()
            .any(|(_, access)| *access == InternetAccess::Direct)
        {
            self.open_internet();
            self.keep_guests_from(self.node.peering().public_addresses(clock::now()));
        }
        let denied = guests
            .iter()
            .filter(|(_, access)| *access == InternetAccess::Denied);
        self.host
            .keep_dns_from_internet(denied.map(|(address, _)| *address).collect());
    }

    /// Starts the gateway for [`InternetAccess::Direct`], unless it runs.
    fn open_internet(&mut self) {
        if self.internet.is_some() {
            return;
        }
        let shared = Arc::downgrade(&self.shared);
        let deliver = move |offload, packet: &[u8]| {
            if let Some(shared) = shared.upgrade() {
                shared.deliver_from_internet(offload, packet);
            }
        };
        match InternetGateway::start(self.host.index(), self.snapshots.zone(), deliver) {
            Ok(gateway) => {
                let gateway = self.internet.insert(Arc::new(gateway));
                self.shared.set_internet(gateway.clone());
            }
            Err(error) => {
                tracing::error!(%error, "guests cannot reach the internet: restart the node");
            }
        }
    }

    /// Keeps the guests from the addresses that this machine has on the internet.
    pub(super) fn keep_guests_from(&self, public_addresses: Vec<IpAddr>) {
        if let Some(gateway) = &self.internet {
            gateway.set_public_addresses(public_addresses);
        }
    }

    /// Replaces the names that only this machine's replicas see.
    pub fn set_dns_view(&self, names: DnsView) {
        self.host.set_dns_view(names);
    }

    /// Tells the Node which of its guests are connected.
    pub fn report_guest_sessions(&mut self) {
        let guests = &self.shared.guests;
        self.node.presence_mut().handle_guest_sessions(
            |position| guests.state(position).last_handshake,
            clock::now(),
        );
    }

    /// Applies a changed configuration without closing a session. Some keys take effect only at the
    /// next start.
    pub async fn reconfigure(&mut self, settings: config::Settings) {
        let changed = config::changes(&self.settings, &settings);
        let has = |table| changed.iter().any(|key| key.table == table);
        params::apply(&mut self.node, &settings);

        if has("addresses") || has("stream") {
            self.host.handle_underlay_settings(&settings);
        }
        if has("addresses") {
            self.discovery.forget_seeds();
            self.discovery
                .resolve_names(&self.node, &self.host, &settings, false);
            self.node
                .peering_mut()
                .handle_carriers(self.discovery.carriers(), clock::now());
        }
        if has("uplinks") {
            self.connectivity.apply_settings(&settings);
            self.connectivity.refresh_uplinks(&mut self.node).await;
            self.discovery
                .refresh_links(self.connectivity.uplinks())
                .await;
            self.connectivity.refresh_gateway().await;
        }
        if has("addresses") || has("shaping") || has("uplinks") {
            self.connectivity.apply_settings(&settings);
            self.connectivity
                .refresh_addresses(&self.shared.udp, &mut self.node)
                .await;
        }

        if has("dns") {
            self.node
                .certificates_mut()
                .handle_suffix(&settings.dns.suffix, clock::now());
            self.host
                .handle_dns_settings(&settings.dns, &self.node, self.files.directory())
                .await;
        }

        if has("routes") {
            self.host.handle_route_settings(&settings.routes);
            self.host
                .refresh_networks(&*self.underlay, &mut self.node, self.files.directory())
                .await;
        }

        if has("inbound") {
            self.node
                .access_mut()
                .handle_exposure(consent::exposure(&settings.inbound));
        }
        if has("broadcast") {
            self.node
                .handle_broadcast_consent(params::allows_broadcast(&settings, &self.network));
            self.host.handle_broadcast_settings(&settings.broadcast);
        }

        // The files may have changed even if their paths have not.
        self.services
            .set_certificate_files(&settings.https.certificates);
        self.services.refresh(&mut self.node);
        if has("service") {
            self.services
                .reconfigure(&mut self.node, settings.service.clone());
        }

        // `configure_streams` reads `self.settings`. It also runs again for a URL that has failed,
        // because its port may be free by now.
        self.settings = settings;
        if has("stream") || self.connectivity.has_url_problem() {
            self.rotation.apply_settings(&self.settings);
            self.configure_streams().await;
        }
        self.apply_host().await;
    }
}
