//! Collects all data for the page from the daemon.

use std::time::{Duration, Instant};

use api::{PathKind, Peer, PeerState, StatusReply, WhyReply};
use hyper::body::Bytes;
use platform::clock;

use super::picture::Picture;
use crate::client::Reconnecting;

/// How long a response is cached, so that further open pages do not cause more requests to the daemon.
const STATE_CACHE_TTL: Duration = Duration::from_millis(500);
/// Maximum number of peers for which the daemon explains the path. Nobody reads more, and each explanation examines all
/// peers.
pub(super) const WHY_MAX: usize = 16;

/// Queries the daemon and caches the result for [`STATE_CACHE_TTL`].
pub(super) struct Gatherer {
    daemon: Reconnecting,
    latest: Option<(Instant, Bytes)>,
}

impl Gatherer {
    pub(super) fn new(daemon: Reconnecting) -> Self {
        Self { daemon, latest: None }
    }

    /// The state as JSON. The error is a message for the user.
    pub(super) async fn state(&mut self) -> Result<Bytes, String> {
        if let Some((at, state)) = &self.latest
            && clock::now() < *at + STATE_CACHE_TTL
        {
            return Ok(state.clone());
        }
        self.latest = None;
        let state = Bytes::from(self.gather().await?);
        self.latest = Some((clock::now(), state.clone()));
        Ok(state)
    }

    async fn gather(&mut self) -> Result<Vec<u8>, String> {
        let daemon = &mut self.daemon;
        let status = daemon.status().await?;
        let mesh = daemon.call(async |client| client.diagnosis().mesh(api::MeshRequest {}).await).await?;
        let services =
            daemon.call(async |client| client.services().list(api::ListServicesRequest {}).await).await?;
        let routes =
            daemon.call(async |client| client.routes().list(api::ListRoutesRequest {}).await).await?;
        let mut whys: Vec<WhyReply> = vec![];
        for node in indirect_peers(&status) {
            let request = api::WhyRequest { node };
            // The peer may have been removed in the meantime, so ignore errors.
            whys.extend(daemon.call(async move |client| client.diagnosis().why(request).await).await);
        }
        let picture = Picture::new(&status, &mesh, &services, &routes.routes, &whys);
        serde_json::to_vec(&picture).map_err(|error| format!("cannot encode the state as JSON: {error}"))
    }
}

/// The IDs of peers that are needed but have no direct path.
fn indirect_peers(status: &StatusReply) -> Vec<String> {
    let is_direct = |peer: &Peer| peer.path.as_ref().is_some_and(|path| path.kind() == PathKind::Direct);
    let is_wanted = |peer: &&Peer| !matches!(peer.state(), PeerState::Revoked | PeerState::Idle);
    let peers = status.peers.iter().filter(is_wanted).filter(|peer| !is_direct(peer));
    peers.take(WHY_MAX).map(|peer| peer.id.clone()).collect()
}
