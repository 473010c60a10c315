//! Builds the records of a response from the entry of a name and the requested type.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{HINFO, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use node::Instance;
use wire::NodeId;

use super::entry::Entry;
use super::{Authority, Offer, below, is_supported};
use crate::dns::limits::{
    BROWSED_MAX, DESCRIBED_MAX, INSTANCES_MAX, NEGATIVE_TTL_S, NODE_TTL_S, REPLICA_TTL_S,
    SOA_EXPIRE_S, SOA_REFRESH_S, SOA_RETRY_S, TTL_MAX_S, TXT_LENGTH_MAX, TXT_STRING_LENGTH_MAX,
};

/// The content of a response.
#[derive(Debug)]
pub(in crate::dns) struct Answer {
    pub(in crate::dns) code: ResponseCode,
    /// The requested records.
    pub(in crate::dns) answers: Vec<Record>,
    /// For a negative answer, the SOA record, which limits how long it may be cached.
    pub(in crate::dns) authorities: Vec<Record>,
    /// Records that the client will need next. They may be left out.
    pub(in crate::dns) additionals: Vec<Record>,
}

impl Authority {
    /// Answers a question. The records repeat the name in the case of the query.
    pub(in crate::dns) fn answer(&self, question: &Query) -> Answer {
        let owner = &question.name;
        if !is_supported(question) {
            return Answer::empty(ResponseCode::Refused);
        }
        let Some((apex, entry)) = self.find(owner) else {
            return Answer::empty(ResponseCode::Refused);
        };

        let mut answer = match (entry, question.query_type) {
            (Entry::Nothing, _) => Answer::empty(ResponseCode::NXDomain),
            (_, RecordType::ANY) => minimal(owner),
            (entry, wanted) => self.records(&apex, &entry, owner, wanted),
        };

        // The SOA record lets resolvers cache a negative answer (RFC 2308).
        if answer.answers.is_empty() {
            answer
                .authorities
                .push(Record::from_rdata(apex, NEGATIVE_TTL_S, self.soa()));
        }
        answer
    }

    fn records(&self, apex: &Name, entry: &Entry<'_>, owner: &Name, wanted: RecordType) -> Answer {
        let is_wanted = |record: &Record| record.record_type() == wanted;
        match (entry, wanted) {
            (Entry::Apex, RecordType::SOA) => Answer::of([Record::from_rdata(
                owner.clone(),
                NEGATIVE_TTL_S,
                self.soa(),
            )]),
            (Entry::Apex, RecordType::NS) => self.servers(owner),
            (Entry::Node(node), _) => Answer::of(
                addresses(owner, NODE_TTL_S, self.usable(&node.node, node.v4, node.v6))
                    .filter(is_wanted),
            ),
            (Entry::Guest(guest), _) => {
                let usable = self.without_ceded(guest.v4, Some(guest.v6));
                let ttl_s = if policy::is_replica(&guest.name) {
                    REPLICA_TTL_S
                } else {
                    NODE_TTL_S
                };
                Answer::of(addresses(owner, ttl_s, usable).filter(is_wanted))
            }
            (Entry::Instances(instances), _) => self.instances(instances, owner, wanted),
            (Entry::ServiceType(offers), RecordType::PTR) => self.browse(offers, owner),
            (Entry::ServiceType(offers), RecordType::SRV) => {
                self.instances(&self.instances_of(*offers), owner, wanted)
            }
            (Entry::Offers(offers), RecordType::SRV | RecordType::TXT) => {
                self.instances(&self.instances_of(offers.iter().copied()), owner, wanted)
            }
            (Entry::Kinds, RecordType::PTR) => pointers(owner, self.kind_names()),
            (Entry::BrowsingDomain, RecordType::PTR) => pointers(owner, [apex.clone()]),
            (Entry::Address(node), RecordType::PTR) => {
                pointers(owner, below(node.as_str(), self.domain.apex()))
            }
            _ => Answer::empty(ResponseCode::NoError),
        }
    }

    /// The NS records: every node is the server of its own copy of the zone.
    fn servers(&self, owner: &Name) -> Answer {
        let mut answer = Answer::of([Record::from_rdata(
            owner.clone(),
            NODE_TTL_S,
            RData::NS(NS(self.server.clone())),
        )]);
        if let Some(node) = self.own.as_ref().and_then(|name| self.zone.nodes.get(name)) {
            let usable = self.usable(&node.node, node.v4, node.v6);
            add(
                &mut answer.additionals,
                addresses(&self.server, NODE_TTL_S, usable),
            );
        }
        answer
    }

    /// The addresses at which programs can reach a member. Its machine may have no IPv6.
    ///
    /// Some clients try only the first address, so IPv6 is also left out while the member publishes
    /// a server that listens only on IPv4, unless we cannot use its IPv4 address.
    fn usable(&self, node: &NodeId, v4: Ipv4Addr, v6: Ipv6Addr) -> impl Iterator<Item = IpAddr> {
        let is_useful = !self.refusing.contains(&v6) || self.domain.is_ceded(v4.into());
        let v6 = if is_useful {
            self.zone.usable_ipv6(node, v6)
        } else {
            None
        };
        self.without_ceded(Some(v4), v6)
    }

    /// The addresses at which programs can reach an instance.
    fn usable_for(&self, instance: &Instance) -> impl Iterator<Item = IpAddr> {
        let v6 = if instance.is_ipv4_only() {
            None
        } else {
            self.zone.usable_ipv6(&instance.node, instance.v6)
        };
        self.without_ceded(Some(instance.v4), v6)
    }

    fn without_ceded(
        &self,
        v4: Option<Ipv4Addr>,
        v6: Option<Ipv6Addr>,
    ) -> impl Iterator<Item = IpAddr> {
        v4.map(IpAddr::V4)
            .into_iter()
            .chain(v6.map(IpAddr::V6))
            .filter(|ip| !self.domain.is_ceded(*ip))
    }

    /// Address, SRV or TXT records of instances.
    fn instances(&self, instances: &[&Instance], owner: &Name, wanted: RecordType) -> Answer {
        let instances = &instances[..instances.len().min(INSTANCES_MAX)];
        let ttl_s = ttl_s(instances);
        let mut answer = Answer::empty(ResponseCode::NoError);
        for instance in instances {
            if wanted == RecordType::SRV {
                self.add_service(&mut answer, owner, ttl_s, instance);
            } else if wanted == RecordType::TXT {
                add(
                    &mut answer.answers,
                    [Record::from_rdata(owner.clone(), ttl_s, text(instance))],
                );
            } else {
                let usable = self.usable_for(instance);
                let records =
                    addresses(owner, ttl_s, usable).filter(|record| record.record_type() == wanted);
                add(&mut answer.answers, records);
            }
        }
        answer
    }

    /// Adds the SRV record of an instance, with a lower priority than the nearer ones before it,
    /// and its address records.
    fn add_service(&self, answer: &mut Answer, owner: &Name, ttl_s: u32, instance: &Instance) {
        let Some(node) = below(instance.node_name.as_str(), self.domain.apex()) else {
            return;
        };
        let target = instance
            .guest()
            .and_then(|guest| below(guest, &node))
            .unwrap_or(node);

        let is_known = answer.answers.iter().any(|record| {
            matches!(&record.data, RData::SRV(known) if known.port == instance.port && known.target == target)
        });
        if is_known {
            return;
        }

        let priority = u16::try_from(answer.answers.len()).expect("at most INSTANCES_MAX");
        let usable = self.usable(&instance.node, instance.v4, instance.v6);
        add(
            &mut answer.additionals,
            addresses(&target, NODE_TTL_S, usable),
        );
        let service = RData::SRV(SRV::new(priority, 0, instance.port, target));
        answer
            .answers
            .push(Record::from_rdata(owner.clone(), ttl_s, service));
    }

    /// Lists the names of instances. If there are few, adds their SRV, TXT and address records (RFC
    /// 6763 section 12.1).
    fn browse(&self, offers: &[Offer], owner: &Name) -> Answer {
        let mut answer = Answer::empty(ResponseCode::NoError);
        let listed = &offers[..offers.len().min(BROWSED_MAX)];
        let instances = self.instances_of(listed);
        let ttl_s = ttl_s(&instances);

        for (offer, instance) in listed.iter().zip(instances) {
            let Some(name) = below(&offer.label, owner) else {
                continue;
            };

            if listed.len() <= DESCRIBED_MAX {
                let mut described = Answer::empty(ResponseCode::NoError);
                self.add_service(&mut described, &name, ttl_s, instance);
                answer.additionals.append(&mut described.answers);
                answer
                    .additionals
                    .push(Record::from_rdata(name.clone(), ttl_s, text(instance)));
                add(&mut answer.additionals, described.additionals);
            }

            answer.answers.push(Record::from_rdata(
                owner.clone(),
                ttl_s,
                RData::PTR(PTR(name)),
            ));
        }
        answer
    }

    fn instances_of<'a>(
        &'a self,
        offers: impl IntoIterator<Item = &'a Offer>,
    ) -> Vec<&'a Instance> {
        offers
            .into_iter()
            .map(|offer| self.instance(offer))
            .collect()
    }

    fn kind_names(&self) -> impl Iterator<Item = Name> {
        let kinds = self
            .kinds
            .iter()
            .filter(|(_, offers)| !offers.is_empty())
            .map(|(kind, _)| kind);
        let names = kinds.filter_map(|kind| {
            let protocol = below(&format!("_{}", kind.protocol.as_str()), self.domain.apex())?;
            below(&format!("_{}", kind.name), &protocol)
        });
        names.take(BROWSED_MAX)
    }

    fn soa(&self) -> RData {
        let apex = self.domain.apex();
        let contact = below("hostmaster", apex).unwrap_or_else(|| apex.clone());
        let server = self.server.clone();
        let serial = self.zone.serial;
        RData::SOA(SOA::new(
            server,
            contact,
            serial,
            SOA_REFRESH_S,
            SOA_RETRY_S,
            SOA_EXPIRE_S,
            NEGATIVE_TTL_S,
        ))
    }
}

impl Answer {
    /// An answer without records.
    pub(in crate::dns) fn empty(code: ResponseCode) -> Self {
        Self {
            code,
            answers: vec![],
            authorities: vec![],
            additionals: vec![],
        }
    }

    fn of(records: impl IntoIterator<Item = Record>) -> Self {
        Self {
            answers: records.into_iter().collect(),
            ..Self::empty(ResponseCode::NoError)
        }
    }
}

/// Adds records that are not there yet: two instances may have the same address (RFC 2181 section
/// 5).
fn add(section: &mut Vec<Record>, records: impl IntoIterator<Item = Record>) {
    for record in records {
        if !section.contains(&record) {
            section.push(record);
        }
    }
}

/// The minimal answer to a query of type ANY: one HINFO record (RFC 8482 section 4.2).
fn minimal(owner: &Name) -> Answer {
    let nothing = RData::HINFO(HINFO::new("RFC8482".to_owned(), String::new()));
    Answer::of([Record::from_rdata(owner.clone(), NODE_TTL_S, nothing)])
}

fn pointers(owner: &Name, names: impl IntoIterator<Item = Name>) -> Answer {
    Answer::of(
        names
            .into_iter()
            .map(|name| Record::from_rdata(owner.clone(), NODE_TTL_S, RData::PTR(PTR(name)))),
    )
}

/// The shortest TTL of the instances: all records of one name and type must have the same TTL (RFC
/// 2181 section 5.2).
fn ttl_s(instances: &[&Instance]) -> u32 {
    instances
        .iter()
        .map(|instance| instance.ttl_s)
        .min()
        .unwrap_or(NODE_TTL_S)
        .min(TTL_MAX_S)
}

fn addresses(
    owner: &Name,
    ttl_s: u32,
    usable: impl Iterator<Item = IpAddr>,
) -> impl Iterator<Item = Record> {
    usable.map(move |address| Record::from_rdata(owner.clone(), ttl_s, RData::from(address)))
}

/// The TXT record of an instance: its version and labels, each in a string `key=value` (RFC 6763
/// section 6). Strings that are too long are skipped; the record ends before it exceeds its maximum
/// length.
fn text(instance: &Instance) -> RData {
    let version = instance
        .version
        .iter()
        .map(|version| format!("version={version}"));
    let labels = instance
        .labels
        .iter()
        .filter(|(key, _)| instance.version.is_none() || *key != "version");
    let labels = labels.map(|(key, value)| format!("{key}={value}"));

    let mut length = 0;
    let strings = version
        .chain(labels)
        .filter(|string| string.len() <= TXT_STRING_LENGTH_MAX);
    let mut strings: Vec<String> = strings
        .take_while(|string| {
            length += 1 + string.len();
            length <= TXT_LENGTH_MAX
        })
        .collect();

    if strings.is_empty() {
        // A TXT record has at least one string, which may be empty.
        strings.push(String::new());
    }
    let data = TXT::try_new(strings.iter().map(String::as_bytes));
    RData::TXT(data.expect("the strings are within both limits"))
}
