//! Answers the questions of this process, as if a program on this machine had sent them.

use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use platform::host::SHORT_NAMES_LABEL;

use super::Server;
use super::resolve::Step;
use crate::dns::message::{Request, Transport};
use crate::dns::resolver::{NoAnswer, Question, Resolved, ShortNames};

const SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Answers a question, unless its sender gives up first.
pub(super) async fn answer(
    server: Rc<Server>,
    Question {
        name,
        short_names,
        mut reply,
    }: Question,
) {
    tokio::select! {
        resolved = server.resolve_own(name, short_names) => drop(reply.send(resolved)),
        () = reply.closed() => {}
    }
}

impl Server {
    async fn resolve_own(&self, name: Name, short_names: Option<ShortNames>) -> Resolved {
        // In the search domain, a user's device yields to the local network.
        let domain = match short_names {
            Some(ShortNames::Always) => Some(self.domain.apex().clone()),
            Some(ShortNames::AsConfigured) => {
                self.domain.apex().prepend_label(SHORT_NAMES_LABEL).ok()
            }
            None => None,
        };
        if let Some(full) = domain.and_then(|it| name.clone().append_domain(&it).ok()) {
            let addresses = self.addresses(&full).await?;
            if !addresses.is_empty() {
                return Ok(Some(addresses));
            }
        }
        let forwarding = &self.forwarder.forwarding;
        if self.authority().is_ours(&name)
            || forwarding.uses_exit()
            || forwarding.rules().applies_to(&name)
        {
            return self.addresses(&name).await.map(Some);
        }
        Ok(None)
    }

    /// The addresses of both families, IPv4 first.
    async fn addresses(&self, name: &Name) -> Result<Vec<IpAddr>, NoAnswer> {
        match tokio::join!(
            self.records(name, RecordType::A),
            self.records(name, RecordType::AAAA)
        ) {
            (Some(v4), Some(v6)) => Ok([v4, v6].concat()),
            (Some(some), None) | (None, Some(some)) if !some.is_empty() => Ok(some),
            _ => Err(NoAnswer),
        }
    }

    /// Returns `None` after a failure.
    async fn records(&self, name: &Name, kind: RecordType) -> Option<Vec<IpAddr>> {
        for transport in [Transport::Udp, Transport::Tcp] {
            let request = Request::new(&Query::query(name.clone(), kind), transport)?;
            let step = self.step(SOURCE, &request, &self.authority());
            let _turn = match step {
                Step::Answer(_) | Step::Fail(_) => None,
                Step::Members(_) | Step::ShortName(_) | Step::Alias(_) | Step::Forward(_) => {
                    self.own_turns.acquire().await.ok()
                }
            };

            let mut response = Vec::new();
            self.respond_later(SOURCE, (request, step), &mut response)
                .await;
            let Message {
                metadata, answers, ..
            } = Message::from_vec(&response).ok()?;

            if !metadata.truncation {
                let addresses = answers.iter().filter_map(|record| record.data.ip_addr());
                let is_final = matches!(
                    metadata.response_code,
                    ResponseCode::NoError | ResponseCode::NXDomain
                );
                return is_final.then(|| addresses.map(|address| address.to_canonical()).collect());
            }
        }
        None
    }
}
