//! The domains of a split tunnel: finds their addresses in DNS responses, and holds each response
//! until the host has routes for them.
//!
//! A listed domain includes the names below it, and every name to which one of those is an alias.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;

use arc_swap::ArcSwap;
use hickory_proto::op::Message;
use hickory_proto::rr::{Name, RData};
use platform::sync::lock;
use tokio::sync::{mpsc, oneshot};
use wire::address::is_internet;

use super::limits::{ALIAS_TARGETS_MAX, ROUTE_TIMEOUT};
use super::rules::parse;

/// Addresses that a response has given for a listed domain.
#[derive(Debug)]
pub(crate) struct RouteRequest {
    pub(crate) addresses: Vec<IpAddr>,
    /// Send when their routes exist. Dropping it fails the query.
    pub(crate) done: oneshot::Sender<()>,
}

/// The listed domains.
#[derive(Debug)]
pub(crate) struct SplitDomains {
    domains: Vec<Name>,
    /// The latest targets of their aliases. Some resolvers ask for a target in a query of its own.
    targets: Mutex<VecDeque<Name>>,
    /// The exit's DNS servers, if only the listed domains use the exit.
    exit_servers: Option<ArcSwap<Vec<SocketAddr>>>,
    requests: mpsc::Sender<RouteRequest>,
}

impl SplitDomains {
    /// With `is_only`, these domains use the exit. Otherwise all others do.
    pub(crate) fn new(
        domains: &[String],
        is_only: bool,
        requests: mpsc::Sender<RouteRequest>,
    ) -> Self {
        Self {
            domains: domains.iter().filter_map(|domain| parse(domain)).collect(),
            targets: Mutex::default(),
            exit_servers: is_only.then(ArcSwap::default),
            requests,
        }
    }

    pub(super) fn set_exit_servers(&self, servers: Vec<SocketAddr>) {
        if let Some(exit_servers) = &self.exit_servers {
            exit_servers.store(servers.into());
        }
    }

    /// Whether only the listed domains use the exit.
    pub(super) fn is_only(&self) -> bool {
        self.exit_servers.is_some()
    }

    /// The exit's servers, if only the listed domains use them and this name is in one.
    pub(super) fn servers_of(&self, name: &Name) -> Option<Vec<SocketAddr>> {
        let servers = self.exit_servers.as_ref()?;
        self.includes(name).then(|| servers.load().to_vec())
    }

    /// The exit's servers, if only the listed domains use them, and the response to another name
    /// leads into one. They must then answer again: the local network could forge addresses, until
    /// the true ones give way.
    pub(super) fn servers_to_confirm(
        &self,
        name: &Name,
        response: &[u8],
    ) -> Option<Vec<SocketAddr>> {
        if !self.is_only() || self.includes(name) {
            return None;
        }
        let message = Message::from_vec(response).ok()?;
        message
            .answers
            .iter()
            .find_map(|record| self.servers_of(&record.name))
    }

    fn includes(&self, name: &Name) -> bool {
        self.domains.iter().any(|domain| domain.zone_of(name)) || lock(&self.targets).contains(name)
    }

    /// Waits for the routes to the listed addresses in a response. Returns whether the response may
    /// be delivered.
    pub(super) async fn route(&self, response: &[u8]) -> bool {
        // A response that we cannot read may contain any address.
        let Ok(message) = Message::from_vec(response) else {
            return false;
        };
        let addresses = self.addresses_in(&message);
        if addresses.is_empty() {
            return true;
        }

        let (done, routed) = oneshot::channel();
        let request = async {
            self.requests
                .send(RouteRequest { addresses, done })
                .await
                .ok()?;
            routed.await.ok()
        };
        matches!(
            tokio::time::timeout(ROUTE_TIMEOUT, request).await,
            Ok(Some(()))
        )
    }

    /// The public addresses of listed names. Any other address is local, and its owner could name
    /// it to open the kill switch. Servers list a chain of aliases in order (RFC 1034 section 4.3.2).
    fn addresses_in(&self, message: &Message) -> Vec<IpAddr> {
        let mut addresses = vec![];
        for record in message.answers.iter().filter(|it| self.includes(&it.name)) {
            if let RData::CNAME(target) = &record.data {
                let mut targets = lock(&self.targets);
                targets.retain(|known| *known != target.0);
                targets.truncate(ALIAS_TARGETS_MAX - 1);
                targets.push_front(target.0.clone());
            }
            addresses.extend(record.data.ip_addr().filter(|ip| is_internet(*ip)));
        }
        addresses
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::OpCode;
    use hickory_proto::rr::Record;
    use hickory_proto::rr::rdata::CNAME;

    use super::*;

    /// A response with these names, each with an address or the target of an alias.
    fn response(records: &[(&str, &str)]) -> Message {
        let mut message = Message::response(1, OpCode::Query);
        for (name, value) in records {
            let alias = |_| RData::CNAME(CNAME(parse(value).unwrap()));
            let data = value.parse::<IpAddr>().map_or_else(alias, RData::from);
            message.add_answer(Record::from_rdata(parse(name).unwrap(), 60, data));
        }
        message
    }

    #[test]
    fn a_domain_includes_its_subdomains_and_the_targets_of_their_aliases() {
        let split = SplitDomains::new(&["bank.example".to_owned()], true, mpsc::channel(1).0);
        let found = |records| {
            let addresses = split.addresses_in(&response(records));
            addresses
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
        };

        assert!(found(&[("mybank.example", "8.0.0.1"), ("cdn.test", "8.0.0.2")]).is_empty());
        assert!(found(&[("bank.example", "192.168.1.1")]).is_empty());
        let through_cdn = [("WWW.Bank.example", "cdn.test"), ("cdn.test", "8.0.0.2")];
        assert_eq!(found(&through_cdn), ["8.0.0.2"]);
        assert_eq!(found(&[("cdn.test", "2a00::3")]), ["2a00::3"]);
        let into_domain = [
            ("shop.test", "pay.bank.example"),
            ("pay.bank.example", "8.0.0.4"),
        ];
        assert_eq!(found(&into_domain), ["8.0.0.4"]);
        assert!(found(&[("shop.test", "8.0.0.5")]).is_empty());
    }

    #[tokio::test]
    async fn a_response_is_withheld_if_its_route_cannot_be_set() {
        let (requests, mut received) = mpsc::channel(1);
        let split = SplitDomains::new(&["bank.example".to_owned()], true, requests);
        let bytes = response(&[("bank.example", "8.0.0.1")]).to_vec().unwrap();

        let grant = async { received.recv().await.unwrap().done.send(()) };
        assert!(tokio::join!(split.route(&bytes), grant).0);
        let refuse = async { drop(received.recv().await) };
        assert!(!tokio::join!(split.route(&bytes), refuse).0);
    }
}
