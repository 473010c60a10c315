//! Completes a guest's configuration: where it dials its host, and what it does while it cannot.

use std::time::Duration;

use hopmesh::engine::{GuestEndpoints, has_loopback};
use platform::clock;
use problem::{OutsideAccess, Warning};
use tonic::Status;
use wire::address::is_private;
use wire::{GuestKey, HostPort};

use crate::control_thread::ControlThread;
use crate::grpc::convert::{notices, texts};

/// A router that maps ports answers at once. It takes some seconds to find that none does.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(10);
const ROUTER_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl ControlThread {
    /// Completes the reply for a guest of this machine, and remembers its endpoints.
    pub(super) async fn set_endpoints(
        &self,
        mut reply: api::AddGuestReply,
        key: GuestKey,
        chosen: Option<HostPort>,
        is_full_tunnel: bool,
    ) -> Result<api::AddGuestReply, Status> {
        let own = self.own_endpoints(chosen.is_none()).await?;
        if let Some(chosen) = chosen {
            reply.endpoints = vec![chosen.to_string()];
        } else {
            reply.endpoints = [own.outside.clone(), texts(own.lan), texts(&own.others)].concat();
            let name = reply.guest.as_ref().map_or("", |guest| &guest.name);
            let warning = warning(&own, name);
            set_warning(&mut reply, warning);
        }
        reply.fallback_dns = own.router.map(|router| router.to_string());

        if let (Some(first), Some(lan)) = (reply.endpoints.first(), own.lan)
            && !first.parse().is_ok_and(|it| is_local(&it))
            && !has_loopback(first).await
        {
            reply.home_endpoint = Some(lan.to_string());
        }

        self.run(move |driver| {
            let printed = reply.endpoints.first().into_iter();
            let printed = printed.chain(&reply.home_endpoint).map(String::as_str);
            driver.remember_guest_code(key, &Vec::from_iter(printed), is_full_tunnel);
            Ok(reply)
        })
        .await
    }

    /// Right after a start, the router may be about to open a port.
    async fn own_endpoints(&self, awaits_router: bool) -> Result<GuestEndpoints, Status> {
        let until = clock::now() + ROUTER_TIMEOUT;
        loop {
            let own = self.run(|driver| Ok(driver.guest_endpoints())).await?;
            if !awaits_router || own.access != OutsideAccess::AskingRouter || clock::now() >= until
            {
                return Ok(own);
            }
            tokio::time::sleep(ROUTER_POLL_INTERVAL).await;
        }
    }
}

fn warning(own: &GuestEndpoints, guest: &str) -> Option<Warning> {
    if let Some(commands) = own.firewall_commands.clone() {
        let guest = guest.to_owned();
        return Some(Warning::GuestBlocked { guest, commands });
    }

    let lan = own.lan.filter(|_| own.outside.is_empty())?;
    let step = own.access.next_step().unwrap_or_default();
    Some(Warning::GuestEndpointUnconfirmed {
        port: lan.port(),
        next_step: format!("{step} Later, `hopmesh guest renew {guest}` prints a new code."),
    })
}

/// Completes the reply for a guest of another host, from the `offered` endpoints of that host.
/// This machine cannot test that host's router for NAT loopback.
pub(super) fn set_offered(
    reply: &mut api::AddGuestReply,
    offered: Vec<HostPort>,
    chosen: Option<HostPort>,
) {
    if let Some(chosen) = chosen {
        reply.endpoints = vec![chosen.to_string()];
        return;
    }

    reply.endpoints = texts(&offered);
    match offered.iter().position(is_local) {
        Some(0) => {
            let warning = Warning::GuestEndpointUnconfirmed {
                port: offered[0].port,
                next_step: "`hopmesh netcheck` there shows how to change that.".to_owned(),
            };
            set_warning(reply, Some(warning));
        }
        Some(position) => reply.home_endpoint = Some(offered[position].to_string()),
        None => {}
    }
}

fn set_warning(reply: &mut api::AddGuestReply, warning: Option<Warning>) {
    reply.warning_details = notices(&warning);
    reply.warning = warning.as_ref().map(ToString::to_string);
}

fn is_local(endpoint: &HostPort) -> bool {
    endpoint.address().is_some_and(is_private)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_address_of_another_host_is_marked_or_becomes_the_second_code() {
        let (public, lan) = ("home.example:7", "192.168.1.5:7");
        let with = |offered: &[&str]| {
            let mut reply = api::AddGuestReply::default();
            let offered = offered.iter().map(|it| it.parse().unwrap()).collect();
            set_offered(&mut reply, offered, None);
            (reply.warning.is_some(), reply.home_endpoint)
        };
        assert_eq!(with(&[public]), (false, None));
        assert_eq!(with(&[public, lan]), (false, Some(lan.to_owned())));
        assert_eq!(with(&[lan]), (true, None));
    }
}
