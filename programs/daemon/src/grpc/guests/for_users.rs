//! The guests of users: a user's machine has another one host a guest, and that one answers.

use std::time::Duration;

use fastpath::GUEST_MTU;
use hopmesh::engine::Driver;
use node::{Granted, ZoneGuest};
use platform::clock;
use tonic::Status;
use wire::user::{Consent, GuestId, Hosting, UserRefusal, UserRequest};
use wire::{HostPort, Name};

use super::endpoints::set_offered;
use super::{ADDRESS_TIMEOUT, guest_network};
use crate::control_thread::ControlThread;
use crate::grpc::convert::{status, texts};
use crate::grpc::users::unexpected_answer;

/// Time between two checks for the record of a guest on another host.
const RECORD_INTERVAL: Duration = Duration::from_millis(100);

/// A user, and a guest of that user that does not exist yet.
pub(super) type Claim = (Name, GuestId);

impl ControlThread {
    /// Asks an admin to give a user a guest. Returns the claim if this machine signs it itself.
    pub(super) async fn claim_by_request(
        &self,
        claim: Option<Claim>,
    ) -> Result<Option<Claim>, Status> {
        let needs_admin = self.run(|driver| Ok(driver.membership().needs_admin()));
        let needs_admin = needs_admin.await?;
        let Some((user, guest)) = claim.clone().filter(|_| needs_admin) else {
            return Ok(claim);
        };

        let consent = self.consent(user, guest).await?;
        self.request(UserRequest::ClaimGuest(guest, consent))
            .await?;
        Ok(None)
    }

    /// Gets the consent of a guest's host, which may be this machine.
    async fn consent(&self, user: Name, guest: GuestId) -> Result<Consent, Status> {
        let own = self.run(move |driver| {
            let is_host = guest.host == driver.membership().claims().node;
            let consent = is_host.then(|| driver.users().consent(&user, guest.key));
            consent.transpose().map_err(status)
        });
        if let Some(consent) = own.await? {
            return Ok(consent);
        }

        let Granted::Consent(consent) = self.request(UserRequest::Consent(guest)).await? else {
            return Err(unexpected_answer());
        };
        Ok(consent)
    }

    /// Asks another machine to host a guest, and waits until that has an address.
    pub(super) async fn add_elsewhere(
        &self,
        id: GuestId,
        name: Name,
        endpoint: Option<HostPort>,
        is_full_tunnel: bool,
    ) -> Result<api::AddGuestReply, Status> {
        let request = UserRequest::HostGuest {
            guest: id,
            name: name.clone(),
            is_full_tunnel,
        };
        let Granted::Hosting(hosting) = self.request(request).await? else {
            return Err(unexpected_answer());
        };

        let until = clock::now() + ADDRESS_TIMEOUT;
        while clock::now() < until {
            let guest = self.run(move |driver| Ok(driver.users().guest(id)));
            if let Some(guest) = guest.await?.filter(|guest| guest.v4.is_some()) {
                let reply = self.run(move |driver| {
                    Ok(added(driver, guest, &hosting, endpoint, is_full_tunnel))
                });
                return reply.await;
            }
            tokio::time::sleep(RECORD_INTERVAL).await;
        }
        Err(Status::deadline_exceeded(format!(
            "no admin has assigned an IPv4 address to the guest: run `hopmesh guest remove {name}`, \
             and try again; if that does not help, the address range may be full"
        )))
    }
}

/// Everything that the configuration of a guest on another host needs. None of the host's texts
/// gets into it unparsed.
fn added(
    driver: &Driver,
    guest: ZoneGuest,
    hosting: &Hosting,
    endpoint: Option<HostPort>,
    is_full_tunnel: bool,
) -> api::AddGuestReply {
    let endpoints = hosting.endpoints.iter();
    let endpoints = endpoints.filter_map(|it| it.parse::<HostPort>().ok());

    let zone = driver.naming().zone();
    let server = hosting
        .answers_dns
        .then(|| zone.node(&guest.host_name))
        .flatten();
    let domain = driver.settings().dns.zone(zone.network.as_str());

    let mut reply = api::AddGuestReply {
        guest: Some(api::Guest {
            name: guest.name.to_string(),
            host: guest.host_name.to_string(),
            addresses: texts(guest.addresses()),
            public_key: guest.key.0.to_vec(),
            ..api::Guest::default()
        }),
        host_public_key: hosting.key.0.to_vec(),
        allowed_ips: guest_network(driver).allowed_ips(is_full_tunnel),
        dns: texts(server.map(|host| host.v4)),
        domain: server.map_or_else(String::new, |_| domain),
        mtu: GUEST_MTU.into(),
        ..<_>::default()
    };
    set_offered(&mut reply, endpoints.collect(), endpoint);
    reply
}

/// Answers the users that have asked this machine to host their guests. Returns whether there were
/// any.
pub(crate) fn host_for_users(driver: &mut Driver) -> bool {
    let mut has_requests = false;
    while let Some(request) = driver.users_mut().poll_hosting() {
        let (key, is_full_tunnel) = (request.guest.key, request.is_full_tunnel);
        let offer = offer(driver, is_full_tunnel);
        let first = offer.as_ref().ok().and_then(|it| it.endpoints.first());
        let first = first.cloned();
        driver.host_guest(request, offer, clock::now());
        if let Some(first) = first {
            driver.remember_guest_code(key, &[&first], is_full_tunnel);
        }
        has_requests = true;
    }
    has_requests
}

fn offer(driver: &Driver, is_full_tunnel: bool) -> Result<Hosting, UserRefusal> {
    if !driver.settings().guests.for_users {
        return Err(UserRefusal::NotHosting);
    }
    let report = driver.report();
    if is_full_tunnel && !report.routes_to_internet {
        return Err(UserRefusal::NoInternet);
    }

    let ipv4 = driver.membership().claims().ipv4.addr().to_string();
    let own = driver.guest_endpoints();
    Ok(Hosting {
        key: wire::GuestKey(report.guest_key.0),
        endpoints: [own.outside, texts(own.lan)].concat(),
        answers_dns: guest_network(driver).dns.contains(&ipv4),
    })
}
