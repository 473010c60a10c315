//! Short names: if the local network and the mesh both have a `nas`, the mesh's wins, unless a user
//! has chosen that name.
//!
//! ```text
//! search short-names.home.internal lan
//!
//! nas.short-names.home.internal      ─▶ an alias of nas.home.internal
//! printer.short-names.home.internal  ─▶ for a user's device: NXDOMAIN if the local network has the name
//! nas.lan                            ─▶ the local server
//! ```
//!
//! The C library tries the bare name after all domains.

use std::net::IpAddr;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use platform::host::zone_of_search_domain;

use super::Server;
use super::outside::Forward;
use crate::dns::limits::SHORT_NAME_TIMEOUT;
use crate::dns::rules::parse;

impl Server {
    /// Whether the first label of `name` has an address in one of the host's own search domains, or
    /// by itself.
    pub(super) async fn is_local_name(&self, source: IpAddr, name: &Name) -> bool {
        // Containers inherit the host's search domains.
        let forwarding = &self.forwarder.forwarding;
        if !forwarding.is_host(source) && !forwarding.is_container(source) {
            return false;
        }
        for domain in self.untried_domains(source) {
            let local = with_parent(name, &domain).filter(|local| !self.authority().is_ours(local));
            if let Some(local) = local
                && self.has_address(source, local).await
            {
                return true;
            }
        }
        false
    }

    /// The host's own domains that a program may search after ours. The root stands for the bare
    /// name.
    fn untried_domains(&self, source: IpAddr) -> Vec<Name> {
        let forwarding = &self.forwarder.forwarding;
        let search = &self.forwarder.settings().search;
        let is_own = |domain: &&String| zone_of_search_domain(domain).is_none();
        let own = |domains: &[String]| -> Vec<Name> {
            domains
                .iter()
                .filter(is_own)
                .filter_map(|domain| parse(domain))
                .collect()
        };

        // systemd-resolved searches all domains at once, and never sends a bare name to a DNS
        // server.
        if !forwarding.is_served_host(source) {
            return own(search);
        }

        let mut untried = own(&search[self.position_in(search).unwrap_or(0)..]);
        // musl also sends the query to the local server, whose NXDOMAIN arrives first unless the
        // firewall drops that copy. Without a firewall, we therefore wait only if the local network
        // has nothing but bare names.
        if forwarding.confines_names() || own(search).is_empty() {
            untried.push(Name::root());
        }
        untried
    }

    async fn has_address(&self, source: IpAddr, name: Name) -> bool {
        let mut upstreams = self.forwarder.upstreams(source);
        upstreams.timeout = SHORT_NAME_TIMEOUT;
        let forward = Forward::to(upstreams);
        for kind in [RecordType::A, RecordType::AAAA] {
            let response = self
                .ask(source, &Query::query(name.clone(), kind), &forward)
                .await;
            match response
                .filter(|response| response.metadata.response_code == ResponseCode::NoError)
            {
                Some(response) if response.answers.is_empty() => {}
                response => return response.is_some(),
            }
        }
        false
    }

    /// The position of our search domain in a search list.
    fn position_in(&self, search: &[String]) -> Option<usize> {
        search
            .iter()
            .position(|domain| zone_of_search_domain(domain) == Some(self.zone_name.as_str()))
    }
}

/// The first label of `name`, below `parent`.
fn with_parent(name: &Name, parent: &Name) -> Option<Name> {
    parent.prepend_label(name.iter().next()?).ok()
}
