//! Logs the Node's state changes.

use node::Event;

/// Logs one state change.
pub(super) fn log(event: &Event) {
    match event {
        Event::Connected(_, peer, path) => tracing::info!(%peer, %path, "connected"),
        Event::Moved(_, peer, path) => tracing::info!(%peer, %path, "path changed"),
        Event::Lost(_, peer) => tracing::info!(%peer, "no longer answers"),
        Event::Closed(_, peer) => tracing::info!(%peer, "went down"),
        Event::Enrolled(id, node) => tracing::info!(%node, id = %id.short(), "enrolled"),
        Event::Revoked(id, node) => tracing::info!(%node, id = %id.short(), "revoked"),
        Event::Blocked(prefixes) => tracing::debug!(?prefixes, "ending the connections"),
        // `revoke` needs the whole id once the machine is forgotten.
        Event::Vanished(id, node) => tracing::info!(%node, %id, "ephemeral machine removed"),
        Event::Reissued(_, node, address) => {
            tracing::info!(%node, %address, "new credentials issued")
        }
        Event::NameLost(name, _, holder) => tracing::warn!(
            %name, %holder, "the service name belongs to another machine, so others ignore the \
                instances here: use another name, or have the name shared or delegated"
        ),
        Event::Routed(prefix, _, router) => {
            tracing::info!(%prefix, %router, "packets for the subnet now use this router")
        }
        Event::ExitChanged(_, exit) => tracing::info!(%exit, "internet traffic now uses this exit"),
        Event::NameWon(name) => tracing::info!(%name, "this machine now owns the service name"),
        Event::Certified(name) => tracing::info!(%name, "received a certificate"),
        Event::RefusedBy(peer, why) => {
            tracing::warn!(%peer, ?why, "rejects this machine: see `hopmesh status`")
        }
        Event::Epoch(number) => tracing::info!(number, "the network key was rotated"),
        Event::SelfReinstated => tracing::info!("this machine is a member of the network again"),
        Event::SelfRevoked => tracing::warn!(
            "this machine was revoked: ask an admin to run `hopmesh approve`, or run \
             `hopmesh leave` and join with a new invite"
        ),
    }
}
