//! The requests that need the key: all changes, and reading the policy, DNS entries, the log, the
//! invites and the add-ons.
//!
//! Most are one call to the daemon, with the API's request and reply as JSON. The daemon validates
//! the values and decides whether this node may make the change. A method that is not listed here,
//! such as copying or lending the root key, is out of the browser's reach.

use std::time::Duration;

use api::Client;
use sdk::qr;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tonic::{Code, Response, Status};

use super::add_ons::{self, List};
use super::{Selection, settings};
use crate::client::{self, Reconnecting};
use crate::guest;

/// Timeout for the daemon's response. It ends before the browser's connection does, so that the
/// page can report it.
const ACTION_TIMEOUT: Duration = Duration::from_secs(25);

/// A request from the page, such as `{"revoke": {"node": "laptop"}}`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    Invite(api::InviteRequest),
    Invites(api::ListInvitesRequest),
    CancelInvite(api::CancelInviteRequest),
    Guests(api::ListGuestsRequest),
    AddGuest { name: String, full_tunnel: bool },
    Rename(api::RenameRequest),
    Assign(api::AssignRequest),
    ChangeTags(api::ChangeTagsRequest),
    Promote(api::PromoteRequest),
    Demote(api::DemoteRequest),
    Revoke(api::RevokeRequest),
    RevokeMachines(api::RevokeMachinesRequest),
    Actions(api::ActionsRequest),
    Approve(api::ApproveRequest),
    Dismiss(api::DismissRequest),
    Users(api::ListUsersRequest),
    AddUser(api::AddUserRequest),
    ApproveUser(api::UserRequest),
    SuspendUser(api::UserRequest),
    ResumeUser(api::UserRequest),
    RemoveUser(api::RemoveUserRequest),
    EditUser(api::EditUserRequest),
    AssignUser(api::AssignUserRequest),
    ChangeGroup(api::ChangeGroupRequest),
    Ping(api::PingRequest),
    Publish(api::PublishRequest),
    Unpublish(api::UnpublishRequest),
    Dns(api::ListDnsRequest),
    AddRecord(api::AddDnsRecordRequest),
    RemoveRecord(api::RemoveDnsRecordsRequest),
    ForwardDomain(api::ForwardDnsRequest),
    AdvertiseRoute(api::AdvertiseRouteRequest),
    WithdrawRoute(api::WithdrawRouteRequest),
    ApproveRoute(api::ApproveRouteRequest),
    RejectRoute(api::RejectRouteRequest),
    OfferExit(api::OfferExitRequest),
    SelectExit(api::SelectExitRequest),
    ApproveExit(api::ApproveExitRequest),
    Policy(api::GetPolicyRequest),
    PolicyLog(api::PolicyLogRequest),
    PolicyMachines(api::PolicyMachinesRequest),
    Access(api::AccessRequest),
    Can(api::AllowedRequest),
    TestPolicy(Edit),
    SetPolicy(Edit),
    Log(api::LogRequest),
    Settings {},
    Set { key: String, value: Value },
    AddOns {},
    AddOn { list: List },
}

/// An edited policy document. The base is required, so that the page never overwrites another
/// admin's change.
#[derive(Debug, Deserialize)]
pub(super) struct Edit {
    document: String,
    text: String,
    base: String,
    /// That of the preview which the user has confirmed.
    digest: Option<String>,
}

/// Why an action has failed, as the page gets it.
#[derive(Debug, Serialize)]
pub(super) struct ActionError {
    /// A message for the user.
    error: String,
    /// The line of the mistake, if it is in a document.
    line: Option<u32>,
    /// Whether the action has rested on a state that has changed since.
    is_outdated: bool,
}

impl From<String> for ActionError {
    fn from(error: String) -> Self {
        Self {
            error,
            line: None,
            is_outdated: false,
        }
    }
}

impl From<Status> for ActionError {
    fn from(status: Status) -> Self {
        let line = status.metadata().get(api::ERROR_LINE);
        Self {
            error: client::describe(&status),
            line: line.and_then(|line| line.to_str().ok()?.parse().ok()),
            is_outdated: status.code() == Code::Aborted,
        }
    }
}

impl Action {
    /// Runs the action once and returns its reply.
    pub(super) async fn run(
        self,
        mut daemon: Reconnecting,
        selection: &Selection,
    ) -> Result<Value, ActionError> {
        let client = daemon.client().await?;
        let result = tokio::time::timeout(ACTION_TIMEOUT, self.call(&client, selection)).await;
        let result = result.map_err(|_| {
            "the daemon does not answer, but may still act: check its log".to_owned()
        })?;
        Ok(result?)
    }

    async fn call(self, client: &Client, selection: &Selection) -> Result<Value, Status> {
        match self {
            Self::Invite(request) => reply(client.membership().invite(request).await),
            Self::Invites(request) => reply(client.membership().list_invites(request).await),
            Self::CancelInvite(request) => reply(client.membership().cancel_invite(request).await),
            Self::Guests(request) => reply(client.guests().list(request).await),
            Self::AddGuest { name, full_tunnel } => add_guest(client, name, full_tunnel).await,
            Self::Rename(request) => reply(client.membership().rename(request).await),
            Self::Assign(request) => reply(client.membership().assign(request).await),
            Self::ChangeTags(request) => reply(client.policy().change_tags(request).await),
            Self::Promote(request) => reply(client.machines().promote(request).await),
            Self::Demote(request) => reply(client.machines().demote(request).await),
            Self::Revoke(request) => reply(client.membership().revoke(request).await),
            Self::RevokeMachines(request) => {
                reply(client.membership().revoke_machines(request).await)
            }
            Self::Actions(request) => reply(client.machines().actions(request).await),
            Self::Approve(request) => reply(client.membership().approve(request).await),
            Self::Dismiss(request) => reply(client.membership().dismiss(request).await),
            Self::Users(request) => reply(client.users().list(request).await),
            Self::AddUser(request) => reply(client.users().add(request).await),
            Self::ApproveUser(request) => reply(client.users().approve(request).await),
            Self::SuspendUser(request) => reply(client.users().suspend(request).await),
            Self::ResumeUser(request) => reply(client.users().resume(request).await),
            Self::RemoveUser(request) => reply(client.users().remove(request).await),
            Self::EditUser(request) => reply(client.users().edit(request).await),
            Self::AssignUser(request) => reply(client.users().assign(request).await),
            Self::ChangeGroup(request) => reply(client.users().change_group(request).await),
            Self::Ping(request) => reply(client.diagnosis().ping(request).await),
            Self::Publish(request) => reply(client.services().publish(request).await),
            Self::Unpublish(request) => reply(client.services().unpublish(request).await),
            Self::Dns(request) => reply(client.dns().list(request).await),
            Self::AddRecord(request) => reply(client.dns().add(request).await),
            Self::RemoveRecord(request) => reply(client.dns().remove(request).await),
            Self::ForwardDomain(request) => reply(client.dns().forward(request).await),
            Self::AdvertiseRoute(request) => reply(client.routes().advertise(request).await),
            Self::WithdrawRoute(request) => reply(client.routes().withdraw(request).await),
            Self::ApproveRoute(request) => reply(client.routes().approve(request).await),
            Self::RejectRoute(request) => reply(client.routes().reject(request).await),
            Self::OfferExit(request) => reply(client.exits().offer(request).await),
            Self::SelectExit(request) => reply(client.exits().select(request).await),
            Self::ApproveExit(request) => reply(client.exits().approve(request).await),
            Self::Policy(request) => reply(client.policy().get(request).await),
            Self::PolicyLog(request) => reply(client.policy().log(request).await),
            Self::PolicyMachines(request) => reply(client.policy().machines(request).await),
            Self::Access(request) => reply(client.policy().access(request).await),
            Self::Can(request) => reply(client.policy().allowed(request).await),
            Self::TestPolicy(edit) => reply(client.policy().test(edit.change()).await),
            Self::SetPolicy(edit) => reply(client.policy().set(edit.change()).await),
            Self::Log(request) => reply(client.log().list(request).await),
            Self::Settings {} => settings::list(selection).await.map_err(Status::unknown),
            Self::Set { key, value } => {
                let changed = settings::set(&key, &value, selection).await;
                changed.map_err(Status::unknown)
            }
            Self::AddOns {} => Ok(add_ons::overview(selection).await),
            Self::AddOn { list } => list
                .read(selection.clone())
                .await
                .map_err(Status::unavailable),
        }
    }
}

impl Edit {
    fn change(self) -> api::PolicyChange {
        api::PolicyChange {
            document: self.document,
            text: self.text,
            base: Some(self.base),
            digest: self.digest,
        }
    }
}

fn reply(result: Result<Response<impl Serialize>, Status>) -> Result<Value, Status> {
    let response = result?;
    let mut reply = json!(response.get_ref());
    if response
        .metadata()
        .get(api::CHANGED)
        .is_some_and(|it| it == api::UNSAVED)
    {
        reply["warning"] = cmdline::UNSAVED_WARNING.into();
    }
    Ok(reply)
}

/// Returns the guest and its configuration. The QR code is empty if the user must complete the
/// configuration first.
async fn add_guest(client: &Client, name: String, full_tunnel: bool) -> Result<Value, Status> {
    let (secret, public_key) = guest::create_keys();
    let request = api::AddGuestRequest {
        name,
        public_key: public_key.to_vec(),
        address: None,
        full_tunnel,
        ..<_>::default()
    };
    let reply = client.guests().add(request).await?.into_inner();
    let configuration = guest::Configuration {
        reply: &reply,
        secret: Some(&secret),
    };
    let (text, home) = (configuration.text(), configuration.home_text());
    let code = |text: Option<&String>| match text {
        Some(text) if configuration.is_complete() => qr::modules(text),
        Some(_) | None => vec![],
    };
    Ok(json!({
        "guest": reply.guest,
        "warning": reply.warning,
        "warning_details": reply.warning_details,
        "endpoints": reply.endpoints,
        "configuration": *text,
        "qr": code(Some(&text)),
        "home_qr": code(home.as_deref()),
        "home_remark": configuration.home_remark(),
        "dns_remark": configuration.dns_remark(),
    }))
}
