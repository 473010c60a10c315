//! Decides who answers for a name outside our zone.
//!
//! | name | answered by |
//! |---|---|
//! | `wpad`, `isatap`, a seed of this node, a name of another mesh on this machine | the usual upstreams |
//! | one with an admin's record | that record |
//! | below a domain with name servers | these servers, and no others |
//! | of one label, in a Docker container that uses an exit | Docker |
//! | in the only domains that use the exit | the exit |
//! | of the local network, or any name while an exit is in use | the usual upstreams |
//! | any other | the name servers for everything; the usual upstreams if there are none or they are silent |
//!
//! The usual upstreams are the exit or the host's resolvers, and only serve the sources that
//! `forward` lists.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::Name;
use platform::host::zone_of_search_domain;

use super::Server;
use super::resolve::Step;
use crate::dns::forward::{Upstreams, may_leave};
use crate::dns::limits::SHORT_NAME_TIMEOUT;
use crate::dns::message::Request;
use crate::dns::rules::{Rules, Servers, parse};

/// Another DNS server on this machine. At the mesh address, this machine's queries would reach us
/// instead.
const LOCAL_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 53);

/// The server that Docker embeds in each container of a user-defined network.
const DOCKER_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11)), 53);

/// How a query is forwarded.
pub(super) struct Forward {
    pub(super) upstreams: Upstreams,
    /// The servers to ask if none of `upstreams` responds.
    pub(super) fallback: Option<Upstreams>,
    /// Whether a failure becomes NXDOMAIN, so that the program continues with its next search
    /// domain.
    pub(super) is_part_of_search: bool,
}

impl Forward {
    pub(super) fn to(upstreams: Upstreams) -> Self {
        Self {
            upstreams,
            fallback: None,
            is_part_of_search: false,
        }
    }
}

impl Server {
    /// Decides the step for a name outside our domain.
    pub(super) fn step_outside(&self, source: IpAddr, request: &Request) -> Step {
        let question = &request.question;
        let forwarding = &self.forwarder.forwarding;
        let rules = forwarding.rules();
        let split = forwarding.split().filter(|split| split.is_only());
        // Any name may be an alias for a domain of the split tunnel.
        let is_attracted = rules.attracts(&question.name) || split.is_some();

        // The host's own queries always go to the servers that it used before: its site may have
        // names of one label, or below `internal`.
        let is_host =
            forwarding.is_served_host(source) || (is_attracted && forwarding.is_host(source));
        let is_client = is_host || forwarding.is_permitted(source);
        if !is_client || (is_host && self.forwarder.is_forwarding_loop(request)) {
            return Step::Fail(ResponseCode::Refused);
        }

        // The stub resolver and the servers below ours know where another mesh's names go.
        let is_attracted = is_attracted && !self.is_of_other_mesh(&question.name);
        let applies = is_attracted && rules.may_apply(&question.name);
        if applies && let Some(found) = rules.find(question) {
            return found.into();
        }

        if is_host && forwarding.uses_exit() && self.may_be_container(&question.name) {
            // Docker passes unknown names to the host's server. The kill switch blocks that, unless
            // Docker asks from the host's own namespace.
            let upstreams = Upstreams {
                servers: vec![DOCKER_SERVER],
                timeout: SHORT_NAME_TIMEOUT,
            };
            return Step::Forward(Forward {
                is_part_of_search: true,
                ..Forward::to(upstreams)
            });
        }

        let exit_servers = split.and_then(|split| split.servers_of(&question.name));
        let uses_exit = exit_servers.is_some() || forwarding.uses_exit();
        let usual = match exit_servers {
            Some(servers) => self.forwarder.with_timeout(servers),
            None if is_attracted => self.forwarder.upstreams_past_stub(source),
            None => self.forwarder.upstreams(source),
        };
        let name_servers = if applies {
            self.name_servers(source, question, &rules, uses_exit)
        } else {
            None
        };
        let forward = match name_servers {
            Some((servers, has_fallback)) => Forward {
                fallback: has_fallback.then_some(usual),
                ..Forward::to(self.forwarder.with_timeout(servers))
            },
            None if forwarding.is_offline(source) => return Step::Fail(ResponseCode::NXDomain),
            None if is_host || forwarding.is_container(source) || may_leave(question) => {
                Forward::to(usual)
            }
            None => return Step::Fail(ResponseCode::NXDomain),
        };

        Step::Forward(forward)
    }

    /// Whether this node runs in a Docker network, and a name can be that of another container.
    fn may_be_container(&self, name: &Name) -> bool {
        name.iter().len() == 1 && self.forwarder.settings().servers.contains(&DOCKER_SERVER)
    }

    /// The admins' name servers for a question, and whether the usual upstreams replace them if
    /// they are silent.
    fn name_servers(
        &self,
        source: IpAddr,
        question: &Query,
        rules: &Rules,
        uses_exit: bool,
    ) -> Option<(Vec<SocketAddr>, bool)> {
        let forwarding = &self.forwarder.forwarding;
        let (domain, servers) = rules.servers_of(&question.name)?;
        let is_everything = domain.iter().len() == 0;
        let is_confined = uses_exit || forwarding.is_offline(source);
        if is_everything && (is_confined || self.is_of_local_network(question)) {
            return None;
        }
        match servers {
            // A name server that uses this machine as its exit sends us the queries that it cannot
            // answer.
            Servers::Mesh(servers) if servers.iter().any(|server| server.ip() == source) => None,
            Servers::Mesh(servers) => Some((servers.clone(), is_everything)),
            Servers::ThisMachine if forwarding.is_host(source) => None,
            Servers::ThisMachine => Some((vec![LOCAL_SERVER], is_everything)),
        }
    }

    /// Whether only the local network can know a name: it is local by nature, a reverse name, or in
    /// a search domain.
    fn is_of_local_network(&self, question: &Query) -> bool {
        let settings = self.forwarder.settings();
        let mut domains = settings
            .search
            .iter()
            .map(String::as_str)
            .chain(["arpa"])
            .filter_map(parse);
        !may_leave(question) || domains.any(|domain| domain.zone_of(&question.name))
    }

    fn is_of_other_mesh(&self, name: &Name) -> bool {
        let settings = self.forwarder.settings();
        let mut zones = settings
            .search
            .iter()
            .filter_map(|domain| parse(zone_of_search_domain(domain)?));
        zones.any(|zone| zone.zone_of(name))
    }
}
