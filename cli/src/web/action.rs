//! The forms of the page. Each action is one call to the daemon, the same as on the command line.
//!
//! The daemon validates the values and decides whether this node may make the change. A result has `lines` to read, and
//! possibly a `secret` to copy with its `qr` code.

use std::time::Duration;

use api::Client;
use sdk::qr;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::client::{self, Reconnecting};
use crate::policy::effect_lines;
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
    pub(super) async fn run(self, mut daemon: Reconnecting) -> Result<Value, String> {
        let client = daemon.client().await?;
        let result = tokio::time::timeout(ACTION_TIMEOUT, self.call(&client)).await;
        let result = result.map_err(|_| "the daemon does not answer, but may still act: check its log")?;
        result.map_err(|error| client::describe(&error))
    }

    async fn call(self, client: &Client) -> Result<Value, Status> {
        Ok(match self {
            Self::Invite { name, tags } => invite(client, name, tags).await?,
            Self::AddGuest { name, full_tunnel } => add_guest(client, name, full_tunnel).await?,
            Self::Approve { node, prefix } => {
                let request = api::ApproveRouteRequest { node, prefix: prefix.clone() };
                let reply = client.routes().approve(request).await?.into_inner();
                sentence(&format!("{} is approved as a router for {prefix}", reply.node))
            }
            Self::Publish { name, port, is_udp, to } => {
                let protocol = if is_udp { api::Protocol::Udp } else { api::Protocol::Tcp }.into();
                let request =
                    api::PublishRequest { name, port, protocol, to, proxy_loopback: true, ..<_>::default() };
                let reply = client.services().publish(request).await?.into_inner();
                let mut lines = vec![format!("{}.", publish::published(&reply))];
                lines.extend(reply.warning);
                json!({ "lines": lines })
            }
            Self::Revoke { node } => {
                let reply = client.membership().revoke(api::RevokeRequest { node }).await?.into_inner();
                let done = format!("Revoked {}; rotating the network key.", reply.node);
                json!({ "lines": crate::text::with_warnings(done, &reply.warnings) })
            }
            Self::ReadTags { address } => {
                let reply = client
                    .identity()
                    .who_is(api::WhoIsRequest { address, ..Default::default() })
                    .await?
                    .into_inner();
                json!({ "tags": reply.tags })
            }
            Self::Tag { machine, tags } => {
                let reply = client.policy().tag(api::TagRequest { machine, tags }).await?.into_inner();
                match &reply.tags[..] {
                    [] => sentence(&format!("{} now has no tags", reply.machine)),
                    tags => sentence(&format!("{} now has these tags: {}", reply.machine, tags.join(", "))),
                }
            }
            Self::Can { source, destination, port } => {
                let request = api::AllowedRequest { source, destination, port };
                decision(client.policy().allowed(request).await?.into_inner())
            }
            Self::ReadPolicy {} => {
                json!(client.policy().get(api::GetPolicyRequest::default()).await?.into_inner())
            }
            Self::TestPolicy(edit) => effect(client.policy().test(edit.change()).await?.get_ref()),
            Self::SetPolicy(edit) => effect(client.policy().set(edit.change()).await?.get_ref()),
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
    let reply = client.membership().invite(request).await?.into_inner();
    Ok(json!({
        "lines": [
            "Run `hopmesh join` on the new machine and paste this invite.",
            "It is secret, works only once, and is not shown again.",
        ],
        "secret": reply.invite,
    }))
}

async fn add_guest(client: &Client, name: String, full_tunnel: bool) -> Result<Value, Status> {
    let (secret, public_key) = guest::create_keys();
    let request = api::AddGuestRequest { name, public_key: public_key.to_vec(), address: None, full_tunnel };
    let reply = client.guests().add(request).await?.into_inner();
    let configuration = guest::Configuration { reply: &reply, secret: Some(&secret) };
    let text = configuration.text();
    let remarks = configuration.remarks();
    let (advice, code) = if configuration.is_complete() {
        ("Scan this code with the WireGuard app.", qr::modules(&text))
    } else {
        ("Add the Endpoint to this configuration, then import it into the WireGuard app.", vec![])
    };
    let mut lines = vec![advice];
    lines.extend(remarks.iter().map(|remark| remark.trim_start_matches(['#', '!', ' '])));
    Ok(json!({ "lines": lines, "secret": *text, "qr": code }))
}

/// A result of one sentence. Adds the full stop.
fn sentence(text: &str) -> Value {
    json!({ "lines": [format!("{text}.")] })
}

fn decision(reply: api::AllowedReply) -> Value {
    let mut lines = vec![if reply.is_allowed { "Yes" } else { "No" }.to_owned(), reply.reason];
    match (reply.document.as_str(), reply.line) {
        ("", _) => {}
        (document, 0) => lines.push(format!("Decided by {document}.")),
        (document, line) => lines.push(format!("Decided by {document}, line {line}.")),
    }
    lines.extend(reply.details);
    json!({ "lines": lines })
}

/// The effect of a policy change, before or after signing.
fn effect(effect: &api::PolicyEffect) -> Value {
    let lines = effect_lines(effect);
    json!({ "lines": lines, "can_sign": effect.failures.is_empty() && !effect.is_unchanged })
}
