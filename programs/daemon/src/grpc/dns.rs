//! The `Dns` service of the API.

use hopmesh::engine::{CallError, CallErrorKind, DnsEntryView, Driver};
use platform::clock;
use policy::dns::{Change, DnsError, DomainName, Value};
use tonic::{Request, Response, Status};

use super::Reply;
use super::convert::invalid;
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::dns_server::Dns for ControlThread {
    async fn list(&self, _: Request<api::ListDnsRequest>) -> Reply<api::DnsEntries> {
        self.run(|driver| Ok(entries(driver, |_| true)))
            .await
            .map(Response::new)
    }

    async fn add(&self, call: Request<api::AddDnsRecordRequest>) -> Reply<api::DnsEntries> {
        let request = call.into_inner();
        let changed = self.change_dns(None, move |zone| {
            let name = DomainName::of_record(&request.name, zone)?;
            let value = Value::new(request.kind.parse()?, &request.value, zone)?;
            Ok(if request.replace {
                Change::Replace(name, value)
            } else {
                Change::Add(name, value)
            })
        });
        changed.await.map(Response::new)
    }

    async fn remove(&self, call: Request<api::RemoveDnsRecordsRequest>) -> Reply<api::DnsEntries> {
        let api::RemoveDnsRecordsRequest { name, kind, value } = call.into_inner();
        if kind.is_none() && value.is_some() {
            return Err(invalid("a value needs its type: A, AAAA, CNAME or TXT"));
        }
        let changed = self.change_dns(None, move |zone| {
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
        });
        changed.await.map(Response::new)
    }

    async fn forward(&self, call: Request<api::ForwardDnsRequest>) -> Reply<api::DnsEntries> {
        let api::ForwardDnsRequest {
            domain,
            servers,
            seen,
        } = call.into_inner();
        let changed = self.change_dns(seen, move |zone| {
            let servers = servers
                .iter()
                .map(|server| server.parse())
                .collect::<Result<_, _>>()?;
            Ok(Change::Forward(
                DomainName::of_domain(&domain, zone)?,
                servers,
            ))
        });
        changed.await.map(Response::new)
    }
}

impl ControlThread {
    /// Makes the change that `parse` returns for this machine's zone, if its entry still has the value
    /// that the caller has `seen`. Replies with the entries that it concerns.
    async fn change_dns(
        &self,
        seen: Option<String>,
        parse: impl FnOnce(&str) -> Result<Change, DnsError>,
    ) -> Result<api::DnsEntries, Status> {
        let zone = self.run(|driver| {
            let network = &driver.naming().zone().network;
            Ok(driver.settings().dns.zone(network.as_str()))
        });
        let zone = zone.await?;
        let change = parse(&zone).map_err(invalid)?;
        let subject = Subject::of(&change, &zone)?;

        let is_removal = change.is_removal();
        let description = format!("dns {change:?}");
        let to_check = subject.clone();
        let changed = self.transact(move |driver| {
            if let Some(seen) = seen {
                to_check.must_have(&seen, driver)?;
            }
            Ok(driver.access_mut().change_dns(change, clock::now())?)
        });
        if is_removal {
            self.remove_once(description, changed).await?;
        } else {
            changed.await?;
        }

        self.run(move |driver| Ok(entries(driver, |view| subject.includes(view))))
            .await
    }
}

/// The entries that a change concerns: the records of a name, or the name servers of a domain.
#[derive(Clone)]
struct Subject {
    name: String,
    is_record: bool,
}

impl Subject {
    fn of(change: &Change, zone: &str) -> Result<Self, Status> {
        let (name, is_record) = match change {
            Change::Add(name, _) | Change::Replace(name, _)
                if !name.in_zone().is_none_or(hopmesh::engine::is_answerable) =>
            {
                let name = name.full(zone);
                return Err(invalid(format!(
                    "{name} could capture a name of another network: choose another"
                )));
            }
            Change::Add(name, _) | Change::Replace(name, _) | Change::Remove(name, ..) => {
                (name.full(zone), true)
            }
            Change::Forward(domain, _) if domain.is_root() => {
                (DomainName::EVERYTHING.to_owned(), false)
            }
            Change::Forward(domain, _) => (domain.full(zone), false),
        };
        Ok(Self { name, is_record })
    }

    fn includes(&self, view: &DnsEntryView) -> bool {
        view.name == self.name && view.kind.is_some() == self.is_record
    }

    fn must_have(&self, seen: &str, driver: &mut Driver) -> Result<(), CallError> {
        let present = entries(driver, |view| self.includes(view)).entries.pop();
        let name = &self.name;
        let message = match present {
            Some(entry) if entry.value != seen => {
                format!(
                    "{name} is forwarded to {}, so nothing was changed: edit that entry",
                    entry.value
                )
            }
            None if !seen.is_empty() => {
                format!("{name} is no longer forwarded, so nothing was changed")
            }
            Some(_) | None => return Ok(()),
        };
        Err(CallError::new(CallErrorKind::Outdated, message))
    }
}

fn entries(driver: &mut Driver, is_wanted: impl Fn(&DnsEntryView) -> bool) -> api::DnsEntries {
    let views = driver.dns_entries();
    api::DnsEntries {
        entries: views.into_iter().filter(is_wanted).map(entry).collect(),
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
