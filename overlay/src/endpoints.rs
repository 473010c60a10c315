//! Endpoints: publishes the DNS names and URLs of this node, and reads those of other members.

use directory::Directory;
use membership::Members;
use wire::record::{Content, Key};
use wire::{Endpoint, Kind, NodeId, StreamUrl};

/// The URLs of all members, including ours. They are unverified claims.
pub fn urls(directory: &Directory, members: &Members) -> Vec<(NodeId, StreamUrl)> {
    let mut urls = vec![];
    for node in owners(directory, members) {
        for endpoint in published_by(node, directory, members) {
            if let Endpoint::Url(url) = endpoint {
                urls.push((node, url));
            }
        }
    }
    urls
}

/// The members that claim this URL.
pub fn owners_of(url: &StreamUrl, directory: &Directory, members: &Members) -> Vec<NodeId> {
    urls(directory, members)
        .into_iter()
        .filter(|(_, other)| other == url)
        .map(|(node, _)| node)
        .collect()
}

/// The members that have a record of endpoints.
pub fn owners<'a>(
    directory: &'a Directory,
    members: &'a Members,
) -> impl Iterator<Item = NodeId> + 'a {
    let owners = directory
        .registry()
        .of_kind(Kind::Endpoints)
        .map(|record| record.body().owner);
    owners.filter(|node| members.credentials(node).is_some())
}

pub fn published_by(node: NodeId, directory: &Directory, members: &Members) -> Vec<Endpoint> {
    let record = directory.registry().get(&Key::only(Kind::Endpoints, node));
    match record.and_then(|record| record.content(&members.id()).ok()) {
        Some(Content::Endpoints { endpoints, .. }) => endpoints,
        _ => vec![],
    }
}
