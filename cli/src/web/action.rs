//! The forms of the page. Each action is one call to the daemon, the same as on the command line.
//!
//! The daemon validates the values and decides whether this node may make the change.

use std::time::Duration;

use api::Client;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::report;
use crate::client::Line;
use crate::{guest, publish};

/// Timeout for the daemon's response. It ends before the browser's connection does, so that the page can report it.
const ACTION_TIMEOUT: Duration = Duration::from_secs(25);
/// Lifetime of an invite in seconds: the default of `hopmesh invite`.
const INVITE_EXPIRES_S: u64 = 3600;

/// A request from the page, such as `{"revoke": {"node": "laptop"}}`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    Invite { name: Option<String>, tags: Vec<String> },
    AddGuest { name: String, full_tunnel: bool },
    Approve { node: String, prefix: String },
    Publish { name: String, port: u32, is_udp: bool, to: Option<String> },
    Revoke { node: String },
    ReadTags { address: String },
    Tag { machine: String, tags: Vec<String> },
    Can { source: String, destination: String, port: String },
    ReadPolicy {},
    TestPolicy(Edit),
    SetPolicy(Edit),
}

/// An edited policy document. The base is required, so that the page never overwrites another admin's change.
#[derive(Debug, Deserialize)]
pub(super) struct Edit {
    document: String,
    text: String,
    base: String,
}

impl Action {
    /// Calls the daemon once and returns the result for the page. The error is a message for the user.
    pub(super) async fn run(self, mut line: Line) -> Result<Value, String> {
        let client = line.client().await?;
        match tokio::time::timeout(ACTION_TIMEOUT, self.call(&client)).await {
            Ok(Ok(report)) => Ok(report),
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                Err("the daemon is older than this command: restart it".to_owned())
            }
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_late) => Err("the daemon does not answer, but may still act: check its log".to_owned()),
        }
    }

    async fn call(self, client: &Client) -> Result<Value, Status> {
        Ok(match self {
            Self::Invite { name, tags } => invite(client, name, tags).await?,
            Self::AddGuest { name, full_tunnel } => add_guest(client, name, full_tunnel).await?,
            Self::Approve { node, prefix } => {
                let request = api::ApproveRouteRequest { node, prefix: prefix.clone() };
                let reply = client.routes().approve(request).await?.into_inner();
                report::sentence(&format!("{} is approved as a router for {prefix}", reply.node))
            }
            Self::Publish { name, port, is_udp, to } => {
                let protocol = if is_udp { api::Protocol::Udp } else { api::Protocol::Tcp }.into();
                let request = api::PublishRequest { name, port, protocol, to, ..<_>::default() };
                let reply = client.services().publish(request).await?.into_inner();
                report::sentence(&publish::published(reply))
            }
            Self::Revoke { node } => {
                let reply = client.membership().revoke(api::RevokeRequest { node }).await?.into_inner();
                report::sentence(&format!("Revoked {}; rotating the network key", reply.node))
            }
            Self::ReadTags { address } => {
                let reply = client.identity().who_is(api::WhoIsRequest { address }).await?.into_inner();
                json!({ "tags": reply.tags })
            }
            Self::Tag { machine, tags } => {
                report::tags(client.policy().tag(api::TagRequest { machine, tags }).await?.get_ref())
            }
            Self::Can { source, destination, port } => {
                let request = api::AllowedRequest { source, destination, port };
                report::decision(client.policy().allowed(request).await?.into_inner())
            }
            Self::ReadPolicy {} => {
                json!(client.policy().get(api::GetPolicyRequest::default()).await?.into_inner())
            }
            Self::TestPolicy(edit) => report::effect(client.policy().test(edit.change()).await?.get_ref()),
            Self::SetPolicy(edit) => report::effect(client.policy().set(edit.change()).await?.get_ref()),
        })
    }
}

impl Edit {
    fn change(self) -> api::PolicyChange {
        api::PolicyChange { document: self.document, text: self.text, base: Some(self.base) }
    }
}

async fn invite(client: &Client, node_name: Option<String>, tags: Vec<String>) -> Result<Value, Status> {
    let role = api::Role::Member.into();
    let request = api::InviteRequest { node_name, tags, role, expires_s: INVITE_EXPIRES_S, ..<_>::default() };
    Ok(report::invite(client.membership().invite(request).await?.get_ref()))
}

async fn add_guest(client: &Client, name: String, full_tunnel: bool) -> Result<Value, Status> {
    let (secret, public_key) = guest::create_keys();
    let request = api::AddGuestRequest { name, public_key: public_key.to_vec(), address: None, full_tunnel };
    let reply = client.guests().add(request).await?.into_inner();
    Ok(report::guest(&guest::Configuration::new(&reply, Some(&secret))))
}
