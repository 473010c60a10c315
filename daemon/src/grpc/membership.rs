//! The machines of the network: invites, names, addresses, revocation, and copies of the root key. `renaming` and
//! `rotation` contain the calls that wait for an admin.

use std::net::IpAddr;
use std::time::Duration;

use overlay::{AdmissionView, CommandError, InviteRequest, Selected};
use tonic::{Request, Response, Status};
use wire::invite::InviteRole;
use wire::recovery::SHARES;
use wire::{Invite, Name, RecoveryKey};
use zeroize::Zeroizing;

use super::control_thread::ControlThread;
use super::driver::Driver;
use super::parse::{parse_address, parse_names, parse_node, parse_tags};
use super::refusal::{CallError, CallErrorKind, invalid, refusal};
use platform::clock;

/// Maximum lifetime of an invite. An invite is a secret that people send in emails.
const INVITE_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

#[tonic::async_trait]
impl api::membership_server::Membership for ControlThread {
    async fn invite(&self, call: Request<api::InviteRequest>) -> Result<Response<api::InviteReply>, Status> {
        let request = parse_invite(call.into_inner())?;
        let invite = self.run(move |driver| driver.invite(&request)).await?;
        let (invite, expires_unix) = (invite.to_string(), invite.expires_s);
        Ok(Response::new(api::InviteReply { invite, expires_unix }))
    }

    async fn rename(&self, call: Request<api::RenameRequest>) -> Result<Response<api::RenameReply>, Status> {
        let api::RenameRequest { name, node } = call.into_inner();
        let (node, name) = (node.map(parse_node).transpose()?, name.parse().map_err(invalid)?);
        let renamed = self.ask(move |driver, answer| driver.rename(node.as_deref(), name, answer)).await;
        renamed.map(Response::new)
    }

    async fn assign(&self, call: Request<api::AssignRequest>) -> Result<Response<api::AssignReply>, Status> {
        let api::AssignRequest { node, address } = call.into_inner();
        let (node, address) = (parse_node(node)?, parse_address(&address)?);
        self.run(move |driver| driver.assign(&node, address)).await.map(Response::new)
    }

    async fn delegate(
        &self,
        call: Request<api::DelegateRequest>,
    ) -> Result<Response<api::DelegateReply>, Status> {
        let api::DelegateRequest { node, services } = call.into_inner();
        let (node, services) = (parse_node(node)?, parse_names(&services)?);
        self.run(move |driver| driver.delegate(&node, services)).await.map(Response::new)
    }

    async fn revoke(&self, call: Request<api::RevokeRequest>) -> Result<Response<api::RevokeReply>, Status> {
        let node = parse_node(call.into_inner().node)?;
        self.run(move |driver| driver.revoke(&node)).await.map(Response::new)
    }

    async fn admission(
        &self,
        call: Request<api::AdmissionRequest>,
    ) -> Result<Response<api::AdmissionReply>, Status> {
        let api::AdmissionRequest { is_open, limit } = call.into_inner();
        self.run(move |driver| driver.admission(is_open, limit)).await.map(Response::new)
    }

    async fn create_recovery_key(
        &self,
        call: Request<api::CreateRecoveryKeyRequest>,
    ) -> Result<Response<api::CreateRecoveryKeyReply>, Status> {
        let holders = parse_holders(&call.into_inner().holders)?;
        let copy =
            move |driver: &mut Driver| driver.node.recovery_keys(holders).map_err(|error| refusal(&error));
        let keys = self.run(copy).await?;
        let key = |key: &RecoveryKey| api::RecoveryKey {
            line: key.to_line().to_string(),
            holder: key.holder().map(ToString::to_string),
        };
        Ok(Response::new(api::CreateRecoveryKeyReply { keys: keys.iter().map(key).collect() }))
    }

    async fn use_recovery_key(
        &self,
        call: Request<api::UseRecoveryKeyRequest>,
    ) -> Result<Response<api::UseRecoveryKeyReply>, Status> {
        let lines = Zeroizing::new(call.into_inner().lines);
        let keys = lines.iter().map(|line| line.parse().map_err(invalid));
        let keys = keys.collect::<Result<Vec<RecoveryKey>, _>>()?;
        self.run(move |driver| driver.recover(&keys)).await.map(Response::new)
    }

    async fn rotate_key(
        &self,
        call: Request<api::RotateKeyRequest>,
    ) -> Result<Response<api::RotateKeyReply>, Status> {
        let invite =
            call.into_inner().invite.map(|line| line.parse::<Invite>().map_err(invalid)).transpose()?;
        if invite.as_ref().is_some_and(|invite| invite.role == InviteRole::Public) {
            return Err(invalid("a public link cannot replace keys: use `hopmesh invite --replace`").into());
        }
        self.ask(move |driver, answer| driver.rotate_key(invite, answer)).await.map(Response::new)
    }
}

fn parse_invite(request: api::InviteRequest) -> Result<InviteRequest, CallError> {
    let role = match request.role() {
        api::Role::Unspecified | api::Role::Member => InviteRole::Member,
        api::Role::Admin => InviteRole::Admin,
    };
    let name = request.node_name.map(|name| name.parse().map_err(invalid)).transpose()?;
    let address = request.address.map(|address| parse_address(&address)).transpose()?;
    let life = Duration::from_secs(request.expires_s);
    if life.is_zero() || life > INVITE_AGE_MAX {
        return Err(invalid("an invite can be valid for one second to 30 days"));
    }
    let services = parse_names(&request.services)?;
    let tags = parse_tags(&request.tags)?;
    let replaces = request.replaces.map(parse_node).transpose()?;
    if replaces.is_some() && (name.is_some() || address.is_some() || !services.is_empty() || !tags.is_empty())
    {
        return Err(invalid(
            "a replacement gets the old machine's name, address, services and tags: leave these options out",
        ));
    }
    Ok(InviteRequest { name, address, role, life, services, tags, replaces })
}

fn parse_holders(texts: &[String]) -> Result<Option<[Name; SHARES]>, CallError> {
    let holders = parse_names(texts)?;
    if holders.is_empty() {
        return Ok(None);
    }
    let holders: Result<[Name; SHARES], _> = holders.try_into();
    match holders {
        Ok(holders) if holders[0] != holders[1] && holders[1] != holders[2] && holders[0] != holders[2] => {
            Ok(Some(holders))
        }
        Ok(_) | Err(_) => Err(invalid("shares need three different holders, such as anna,ben,cleo")),
    }
}

impl Driver {
    /// Creates an invite. The caller receives it only after it has been saved.
    pub(super) fn invite(&mut self, request: &InviteRequest) -> Result<Invite, CallError> {
        let invite = self.node.invite(request, clock::now()).map_err(|error| refusal(&error))?;
        self.files.clear_failure();
        self.drain_outputs();
        match self.files.take_failure() {
            None => Ok(invite),
            Some(failure) => {
                self.node.forget_invite(&invite.id);
                self.drain_outputs();
                Err(CallError::new(CallErrorKind::Internal, format!("cannot save the invite: {failure}")))
            }
        }
    }

    fn assign(&mut self, node: &str, address: IpAddr) -> Result<api::AssignReply, CallError> {
        let assigned = self.node.assign(node, address, clock::now());
        self.answer_written(assigned, |Selected { node, name }| {
            let (node, id, address) = (name.to_string(), node.to_string(), address.to_string());
            api::AssignReply { node, id, address }
        })
    }

    fn delegate(&mut self, node: &str, services: Vec<Name>) -> Result<api::DelegateReply, CallError> {
        let names = services.iter().map(ToString::to_string).collect();
        let delegated = self.node.delegate(node, services, clock::now());
        self.answer_written(delegated, |Selected { node, name }| api::DelegateReply {
            node: name.to_string(),
            id: node.to_string(),
            services: names,
        })
    }

    fn revoke(&mut self, node: &str) -> Result<api::RevokeReply, CallError> {
        let keeps_key = self.node.claims().roles.admission != wire::Admission::Private;
        let revoked = self.node.revoke(node, clock::now());
        self.answer_written(revoked, |Selected { node, name }| api::RevokeReply {
            keeps_key,
            node: name.to_string(),
            id: node.to_string(),
        })
    }

    fn admission(
        &mut self,
        is_open: Option<bool>,
        limit: Option<u32>,
    ) -> Result<api::AdmissionReply, CallError> {
        if is_open.is_some() || limit.is_some() {
            let changed = self.node.set_admission(is_open, limit, clock::now());
            self.answer_written(changed, drop)?;
        }
        let link = self.node.link(clock::now()).map_err(|error| refusal(&error))?;
        Ok(api::AdmissionReply { link: link.to_string(), admission: self.admission_state() })
    }

    pub(super) fn admission_state(&self) -> Option<api::AdmissionState> {
        let AdmissionView { is_open, limit, places, places_taken } = self.node.admission().ok()?;
        Some(api::AdmissionState { is_open, limit, places, places_taken })
    }

    fn recover(&mut self, keys: &[RecoveryKey]) -> Result<api::UseRecoveryKeyReply, CallError> {
        let recovered = self.node.recover(keys, clock::now());
        let reply = self.answer_written(recovered, |Selected { node, name }| api::UseRecoveryKeyReply {
            node: name.to_string(),
            id: node.to_string(),
        })?;
        tracing::info!("this machine now holds the network's root key");
        Ok(reply)
    }

    pub(super) fn answer_written<D, T>(
        &mut self,
        outcome: Result<D, CommandError>,
        reply: impl FnOnce(D) -> T,
    ) -> Result<T, CallError> {
        self.files.clear_failure();
        self.drain_outputs();
        let done = outcome.map_err(|error| refusal(&error))?;
        match self.files.take_failure() {
            None => Ok(reply(done)),
            Some(failure) => Err(CallError::new(
                CallErrorKind::Internal,
                format!(
                    "done, but not saved yet, so a crash would undo it: {failure}; the node retries every few seconds"
                ),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_for_an_invite_is_parsed() {
        let request = api::InviteRequest {
            node_name: Some("Web-1".to_owned()),
            address: Some("10.7.0.9".to_owned()),
            role: api::Role::Admin.into(),
            expires_s: 60,
            services: vec!["Web".to_owned()],
            tags: ["b", "a", "B"].map(str::to_owned).to_vec(),
            replaces: None,
        };
        let InviteRequest { name, address, role, life, services, tags, replaces } =
            parse_invite(request).unwrap();
        assert_eq!((name, address), ("web-1".parse().ok(), Some(IpAddr::from([10, 7, 0, 9]))));
        assert_eq!(tags, ["a", "b"].map(|tag| tag.parse().unwrap()));
        assert!(matches!(role, InviteRole::Admin));
        assert_eq!((life, services, replaces), (Duration::from_mins(1), vec!["web".parse().unwrap()], None));
        let replacing = api::InviteRequest {
            expires_s: 60,
            replaces: Some("b".to_owned()),
            ..api::InviteRequest::default()
        };
        let replacing = parse_invite(replacing).unwrap();
        assert!(matches!(replacing.role, InviteRole::Member));
        assert_eq!(replacing.replaces.as_deref(), Some("b"));
    }

    #[test]
    fn malformed_requests_for_an_invite_are_refused() {
        let good = api::InviteRequest { expires_s: 60, ..api::InviteRequest::default() };
        assert!(parse_invite(good.clone()).is_ok());
        for request in [
            api::InviteRequest { expires_s: 0, ..good.clone() },
            api::InviteRequest { expires_s: u64::MAX, ..good.clone() },
            api::InviteRequest { node_name: Some("no.label".to_owned()), ..good.clone() },
            api::InviteRequest { services: vec!["a.b".to_owned()], ..good.clone() },
            api::InviteRequest { address: Some("10.0.0".to_owned()), ..good.clone() },
            api::InviteRequest {
                node_name: Some("a".to_owned()),
                replaces: Some("b".to_owned()),
                ..good.clone()
            },
        ] {
            assert_eq!(
                parse_invite(request.clone()).unwrap_err().kind,
                CallErrorKind::InvalidArgument,
                "{request:?}"
            );
        }
    }

    #[test]
    fn a_recovery_key_has_no_holder_or_three() {
        let holders =
            |names: &[&str]| parse_holders(&names.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(holders(&[]).unwrap(), None);
        let three = ["anna", "ben", "cleo"].map(|name| name.parse().unwrap());
        assert_eq!(holders(&["Anna", "ben", "cleo"]).unwrap(), Some(three));
        for wrong in
            [&["anna"][..], &["anna", "ben", "anna"], &["anna", "ben", "cleo", "dora"], &["a.b", "c", "d"]]
        {
            assert!(holders(wrong).is_err(), "{wrong:?}");
        }
    }
}
