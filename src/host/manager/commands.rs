//! The user's requests about routes and exits.

use super::ExitChange;
use super::HostManager;
use crate::host::RequestError;
use crate::host::exit::Choice;
use crate::host::name_service::{self};
use crate::store::StateDirectory;
use node::{ExitChoice, Node};
use platform::host::{Feature, everything};
use platform::listeners::{self, IncomingConnection};
use std::net::SocketAddr;
use tokio::sync::oneshot;
use wire::record::AdvertisedRoute;

impl HostManager {
    /// Advertises a subnet, if this machine can forward to it.
    pub fn advertise(
        &mut self,
        offer: AdvertisedRoute,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        self.require(Feature::Forwarding)?;
        self.offers.advertise(offer, node, directory)
    }

    /// Starts or stops advertising this machine as an exit.
    pub fn offer_exit(
        &mut self,
        is_offered: bool,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        if is_offered {
            self.require(Feature::Forwarding)?;
        }
        if is_offered && self.desired.exit.is_closed() {
            return Err(RequestError::UsesExit);
        }
        let expected = SocketAddr::new(
            node.membership().claims().ipv4.addr().into(),
            name_service::PORT,
        );
        if is_offered
            && !self
                .name_service()
                .is_some_and(|names| names.listen.contains(&expected))
        {
            return Err(RequestError::NoDnsServer);
        }
        let has_ipv6 = self.host.status().can_forward_ipv6;
        let families = everything()
            .into_iter()
            .filter(|any| is_offered && (any.addr().is_ipv4() || has_ipv6));
        self.offers.set_exit(families, node, directory)?;
        self.refresh_dns_clients(node);
        Ok(())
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
        node: &Node,
    ) -> Result<(), RequestError> {
        if let Some(choice) = &choice {
            self.check_choice(choice, node)?;
            if !is_forced {
                self.check_incoming(choice)?;
            }
        }
        self.exit_change = Some(ExitChange {
            choice,
            is_announced: false,
            done,
        });
        Ok(())
    }

    fn check_choice(&self, choice: &Choice, node: &Node) -> Result<(), RequestError> {
        self.require(Feature::KillSwitch)?;
        if self.is_exit() {
            return Err(RequestError::IsExit);
        }
        if !choice.split.domains().is_empty() && !self.sees_queries() {
            return Err(RequestError::DomainsNeedDns);
        }

        if choice.exits() == ExitChoice::Fastest && !node.naming().has_automatic_exit() {
            return Err(RequestError::NoExits);
        }
        Ok(())
    }

    fn require(&self, feature: Feature) -> Result<(), RequestError> {
        self.host
            .refusal(feature)
            .map_or(Ok(()), |reason| Err(RequestError::Unsupported(reason)))
    }

    /// Checks that an exit would cut no connection that has come in from outside the mesh, such as
    /// the owner's login.
    ///
    /// # Errors
    /// [`RequestError::CutsConnection`], which names one of them.
    fn check_incoming(&self, choice: &Choice) -> Result<(), RequestError> {
        if self.desired.names.is_userspace() {
            return Ok(());
        }

        let own = &self.desired.interface.addresses.own;
        let exit = &self.desired.exit;
        let is_cut = |IncomingConnection { local, remote }: &IncomingConnection| {
            let uses_mesh = own
                .iter()
                .any(|own| own.addr() == local.ip() || own.contains(&remote.ip()));
            let is_internal = local.ip().is_loopback() || remote.ip() == local.ip();
            !uses_mesh && !is_internal && exit.would_cut(remote.ip(), choice)
        };

        // A system that cannot list its sockets can still use an exit.
        let incoming = listeners::incoming().unwrap_or_default();
        let Some(cut) = incoming
            .into_iter()
            .filter(is_cut)
            .min_by_key(|it| it.local.port())
        else {
            return Ok(());
        };

        let is_on_lan = exit.is_on_lan(cut.remote.ip());
        Err(RequestError::CutsConnection {
            from: cut.remote.ip(),
            port: cut.local.port(),
            is_on_lan,
        })
    }
}
