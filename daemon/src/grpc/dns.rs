//! The `Dns` service of the API.

use hopmesh::engine::DnsEntryView;
use hopmesh::engine::Driver;
use platform::clock;
use policy::dns::{Change, DnsError, DomainName, Value};
use tonic::{Request, Response};

use super::Reply;
use super::convert::{invalid, notices, status, texts};
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::dns_server::Dns for ControlThread {
    async fn list(&self, _: Request<api::ListDnsRequest>) -> Reply<api::DnsEntries> {
        self.run(|driver| Ok(entries(driver, |_| true)))
            .await
            .map(Response::new)
    }

    async fn add(&self, call: Request<api::AddDnsRecordRequest>) -> Reply<api::DnsEntries> {
        let api::AddDnsRecordRequest { name, kind, value } = call.into_inner();
        self.change_dns(move |zone| {
            Ok(Change::Add(
                DomainName::of_record(&name, zone)?,
                Value::new(kind.parse()?, &value, zone)?,
            ))
        })
        .await
    }

    async fn remove(&self, call: Request<api::RemoveDnsRecordsRequest>) -> Reply<api::DnsEntries> {
        let api::RemoveDnsRecordsRequest { name, kind, value } = call.into_inner();
        if kind.is_none() && value.is_some() {
            return Err(invalid("a value needs its type: A, AAAA, CNAME or TXT"));
        }
        self.change_dns(move |zone| {
            let kind = kind.map(|kind| kind.parse()).transpose()?;
            let value = kind
                .zip(value)
                .map(|(kind, value)| Value::new(kind, &value, zone))
                .transpose()?;
            Ok(Change::Remove(
                DomainName::of_record(&name, zone)?,
                kind,
                value,
            ))
        })
        .await
    }

    async fn forward(&self, call: Request<api::ForwardDnsRequest>) -> Reply<api::DnsEntries> {
        let api::ForwardDnsRequest { domain, servers } = call.into_inner();
        self.change_dns(move |zone| {
            let servers = servers
                .iter()
                .map(|server| server.parse())
                .collect::<Result<_, _>>()?;
            Ok(Change::Forward(
                DomainName::of_domain(&domain, zone)?,
                servers,
            ))
        })
        .await
    }
}

impl ControlThread {
    /// Makes the change that `parse` returns for this machine's zone, and replies with the entries
    /// that it concerns.
    async fn change_dns(
        &self,
        parse: impl FnOnce(&str) -> Result<Change, DnsError> + Send + 'static,
    ) -> Reply<api::DnsEntries> {
        let changed = self.run(|driver| {
            let zone = driver
                .settings()
                .dns
                .zone(driver.node.naming().zone().network.as_str());
            let change = parse(&zone).map_err(invalid)?;

            // The name and the kind of entry select the entries for the reply.
            let (name, is_record) = match &change {
                Change::Add(name, _)
                    if !name.in_zone().is_none_or(hopmesh::engine::is_answerable) =>
                {
                    let name = name.full(&zone);
                    return Err(invalid(format!(
                        "{name} could capture a name of another network: choose another"
                    )));
                }
                Change::Add(name, _) | Change::Remove(name, ..) => (name.full(&zone), true),
                Change::Forward(domain, _) if domain.is_root() => {
                    (DomainName::EVERYTHING.to_owned(), false)
                }
                Change::Forward(domain, _) => (domain.full(&zone), false),
            };

            driver
                .node
                .access_mut()
                .change_dns(change, clock::now())
                .map_err(status)?;
            driver.save().map_err(status)?;

            let warnings = driver.node.upgrade_warnings();
            let is_changed =
                |view: &DnsEntryView| view.name == name && view.kind.is_some() == is_record;
            Ok(api::DnsEntries {
                warnings: texts(&warnings),
                warning_details: notices(&warnings),
                ..entries(driver, is_changed)
            })
        });
        changed.await.map(Response::new)
    }
}

fn entries(driver: &mut Driver, is_wanted: impl Fn(&DnsEntryView) -> bool) -> api::DnsEntries {
    let views = driver.with_host(|host, node, _| host.dns_entries(node));
    api::DnsEntries {
        entries: views.into_iter().filter(is_wanted).map(entry).collect(),
        ignored_by: texts(driver.node.peering().machines_without_ledger()),
        ..<_>::default()
    }
}

fn entry(
    DnsEntryView {
        name,
        kind,
        value,
        obstacle,
    }: DnsEntryView,
) -> api::DnsEntry {
    let kind = kind.map_or_else(|| "forward".to_owned(), |kind| kind.to_string());
    api::DnsEntry {
        name,
        kind,
        value,
        obstacle: obstacle.unwrap_or_default(),
    }
}
