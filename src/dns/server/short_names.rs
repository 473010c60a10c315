//! Short names: if the local network and the mesh both have a `nas`, the local one wins, unless its server is silent.
//!
//! ```text
//! search lan short-names.home.internal
//!
//! nas.lan                        ─▶ the local server; NXDOMAIN if it does not answer in time
//! nas.short-names.home.internal  ─▶ an alias of nas.home.internal; NXDOMAIN if the local network has the name
//! ```
//!
//! Both checks are needed. The C library ends its search at a timeout, and musl also at SERVFAIL. systemd-resolved does
//! not let us choose the order of the domains.

use std::net::IpAddr;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use platform::host::zone_of_search_domain;

use super::Server;
use super::outside::Forward;
use crate::dns::limits::SHORT_NAME_TIMEOUT;
use crate::dns::rules::parse;

impl Server {
    /// Whether the host may ask `question` for a short name that the mesh is known to have too, before it tries our
    /// search domain. A query for the full local name looks the same, so this must be true as rarely as possible.
    pub(super) fn precedes_our_short_name(&self, question: &Query) -> bool {
        if !matches!(question.query_type, RecordType::A | RecordType::AAAA) {
            return false;
        }
        let name = &question.name;
        let settings = self.forwarder.settings();
        let Some(ours) = self.position_in(&settings.search) else { return false };
        let Some(full) = with_parent(name, self.domain.apex()) else { return false };
        let parent = name.base_name().to_ascii().to_ascii_lowercase();
        let is_parent = |domain: &String| {
            parent.trim_end_matches('.') == domain && zone_of_search_domain(domain).is_none()
        };
        let authority = self.authority();
        settings.search[..ours].iter().any(is_parent)
            && authority.unknown(&full).is_none()
            && self.may_exist(&full, &authority)
    }

    /// Whether the first label of `name` has an address in one of the host's own search domains, or by itself if the
    /// host has none.
    pub(super) async fn is_local_name(&self, source: IpAddr, name: &Name) -> bool {
        let forwarding = &self.forwarder.forwarding;
        if !forwarding.is_host(source) {
            return false;
        }
        let settings = self.forwarder.settings();
        // The C library tries the bare label only after our domain. systemd-resolved never sends it to a server.
        let is_own = |domain: &String| !domain.is_empty() && zone_of_search_domain(domain).is_none();
        if forwarding.is_served_host(source) && !settings.search.iter().any(is_own) {
            let Some(bare) = with_parent(name, &Name::root()) else { return false };
            return self.has_address(source, bare).await;
        }
        // A program that uses resolv.conf has tried the domains before ours. The answer must not wait then: musl also
        // sends this query to the local server, and takes the first response.
        let tried = self.position_in(&settings.search).filter(|_| forwarding.is_served_host(source));
        let untried = &settings.search[tried.unwrap_or(0)..];
        for domain in untried.iter().filter(|domain| zone_of_search_domain(domain).is_none()) {
            let Some(domain) = parse(domain) else { continue };
            let local = with_parent(name, &domain).filter(|local| !self.authority().is_ours(local));
            if let Some(local) = local
                && self.has_address(source, local).await
            {
                return true;
            }
        }
        false
    }

    async fn has_address(&self, source: IpAddr, name: Name) -> bool {
        let mut upstreams = self.forwarder.upstreams(source);
        upstreams.timeout = SHORT_NAME_TIMEOUT;
        let forward = Forward::to(upstreams);
        for kind in [RecordType::A, RecordType::AAAA] {
            let response = self.ask(source, &Query::query(name.clone(), kind), &forward).await;
            match response.filter(|response| response.metadata.response_code == ResponseCode::NoError) {
                Some(response) if response.answers.is_empty() => {}
                response => return response.is_some(),
            }
        }
        false
    }

    /// The position of our search domain in a search list.
    fn position_in(&self, search: &[String]) -> Option<usize> {
        let zone = self.domain.name();
        search.iter().position(|domain| zone_of_search_domain(domain) == Some(zone.as_str()))
    }
}

/// The first label of `name`, below `parent`.
fn with_parent(name: &Name, parent: &Name) -> Option<Name> {
    parent.prepend_label(name.iter().next()?).ok()
}
