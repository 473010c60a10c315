//! Gives a guest a new configuration. The host does not store its private key, so it gets a new key
//! pair. To the ledger and the policy, that is a new device, which must get the user or the tags of
//! the old one.

use hopmesh::engine::Driver;
use node::state::StateFile;
use node::{CommandError, WhoIs};
use platform::clock;
use tonic::Status;
use wire::user::GuestId;
use wire::{GuestKey, Name};

use super::{added, check_tunnel, parse_endpoint, parse_key};
use crate::control_thread::ControlThread;
use crate::grpc::convert::{parse_node, status};

/// The properties that a guest keeps with its new key.
struct Former {
    name: Name,
    former_key: GuestKey,
    user: Option<Name>,
    tags: Vec<Name>,
    is_full_tunnel: bool,
    /// The guest with its new key.
    successor: GuestId,
}

impl ControlThread {
    pub(super) async fn renew_guest(
        &self,
        request: api::RenewGuestRequest,
    ) -> Result<api::AddGuestReply, Status> {
        let selector = parse_node(request.name)?;
        let key = parse_key(&request.public_key)?;
        let endpoint = parse_endpoint(request.endpoint)?;

        let former = self.run(move |driver| plan(driver, &selector, key, request.full_tunnel));
        let Former {
            name,
            former_key,
            user,
            tags,
            is_full_tunnel,
            successor,
        } = former.await?;
        let claim = user.map(|user| (user, successor));
        let claim = self.claim_by_request(claim).await?;

        let reply = self.run(move |driver| {
            let now = clock::now();
            let mut is_rekeyed = false;
            let renewed = driver.transact(|driver| {
                driver.must_have_room(StateFile::Guests)?;
                if let Some((user, id)) = claim {
                    driver.users_mut().claim_guest(&user, id, now)?;
                }
                driver.naming_mut().rekey_guest(&name, key, now)?;
                is_rekeyed = true;

                let mut hosted = driver.naming().hosted_guests().into_values();
                let guest = hosted.find(|guest| guest.key == key);
                let guest = guest.ok_or_else(|| CommandError::NoSuchGuest(name.clone(), None))?;
                if !tags.is_empty() {
                    driver.access_mut().tag(&guest.v6.to_string(), tags, now)?;
                }
                Ok(guest)
            });

            // The ledger has refused the user or the tags.
            if renewed.is_err() && is_rekeyed {
                let _has_had_it = driver.naming_mut().rekey_guest(&name, former_key, now);
            }
            let guest = &renewed.map_err(status)?;
            Ok(added(driver, guest, is_full_tunnel))
        });
        self.set_endpoints(reply.await?, key, endpoint, is_full_tunnel)
            .await
    }
}

/// Checks that this machine may renew the guest, before anything changes.
fn plan(
    driver: &Driver,
    selector: &str,
    key: GuestKey,
    full_tunnel: Option<bool>,
) -> Result<Former, Status> {
    let guest = driver.membership().select_guest(selector).map_err(status)?;
    let name = guest.name;
    if guest.host != driver.membership().claims().node {
        return Err(status(CommandError::GuestElsewhere(name, guest.host_name)));
    }
    let Some(WhoIs::Guest(_, tags, owner)) = driver.naming().who_is(guest.v6.into()) else {
        return Err(Status::failed_precondition(format!(
            "{name} is blocked: `hopmesh user list` shows whether its user is suspended"
        )));
    };
    if !tags.is_empty() && !driver.membership().claims().roles.admin {
        return Err(Status::failed_precondition(format!(
            "only an admin can give the tags of {name} to a new key: run `hopmesh guest remove \
             {name}` and `hopmesh guest add {name}`, and ask an admin to tag it"
        )));
    }

    let is_full_tunnel = full_tunnel.unwrap_or_else(|| driver.is_full_tunnel(guest.key));
    check_tunnel(driver, is_full_tunnel)?;
    let user = owner.map(|owner| owner.user);
    let plan = driver.users().plan_guest(key, None, user.clone());
    Ok(Former {
        successor: plan.map_err(status)?.guest,
        name,
        former_key: guest.key,
        user,
        tags,
        is_full_tunnel,
    })
}
