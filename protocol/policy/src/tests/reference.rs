//! A slow evaluator that follows the policy's guide and reference. It works on the texts of
//! rules, and shares no code with the parser, the table or the filter.

use super::{compile, network};
use crate::filter::tests::{filter_of, request};
use crate::{Inventory, Machine, Question, ServicePort, Traffic};
use ipnet::IpNet;
use std::net::IpAddr;
use std::sync::Arc;
use wire::SplitMix64;
use wire::packet::Packet;

const SOURCES: &str = "everyone node:a node:b node:c node:d node:none node:* tag:x tag:y tag:z \
    guest:* guest:*@a guest:g@a guest:g@b net:192.168.9.0/24 net:192.168.9.0/25 net:192.168.9.7 \
    net:0.0.0.0/0 net:10.7.0.0/24 net:fd09::/16 user:ana user:bob user:* group:ops";
const ONLY_DESTINATIONS: &str =
    "service:s service:t service:u service:u service:v exit:* exit:a exit:b same-owner same-owner";
const PORTS: [&str; 10] = [
    "",
    "tcp",
    "udp/53",
    "tcp/22",
    "tcp/22,80,443",
    "tcp/23-80 udp/80-81",
    "udp/1-65535",
    "ping",
    "icmp",
    "proto/47",
];
const ADDRESSES: [&str; 2] = [
    "10.7.0.1 10.7.0.2 10.7.0.3 10.7.0.4 10.7.0.5 10.7.0.6 10.7.0.7 10.7.0.99 192.168.9.7 \
     192.168.9.8 192.168.9.200 9.9.9.9",
    "fd07::1 fd07::2 fd07::3 fd07::4 fd07::5 fd07::6 fd07::7 fd07::99 fd09:0:0:9::5 2a00::1",
];

/// Rules for a network in which the node `a` is the exit.
pub(super) struct Reference {
    pub(super) inventory: Inventory,
    pub(super) rules: Vec<(Vec<String>, Vec<String>)>,
}

impl Reference {
    pub(super) fn text(&self) -> String {
        let rule = |(from, to): &(_, _)| format!("[[allow]]\nfrom = {from:?}\nto = {to:?}\n");
        let rules: String = self.rules.iter().map(rule).collect();
        format!("default = 'deny'\n{rules}")
    }

    /// Protocol 1 stands for a ping.
    fn allows(&self, from: IpAddr, to: IpAddr, protocol: u8, port: u16) -> bool {
        let is_dns = has_port("tcp/53 udp/53", protocol, port);
        let target = self.machine(to).filter(|machine| machine.host.is_none());
        let is_own_host = self
            .machine(from)
            .zip(target)
            .is_some_and(|(it, host)| it.host == Some(host.name.clone()));
        let reaches = |entry: &String| {
            let (selector, ports) = entry.split_once(' ').unwrap();
            if let Some(name) = selector.strip_prefix("service:") {
                let is_published = |node, port| {
                    let service = ServicePort {
                        node,
                        guest: None,
                        name: name.parse().unwrap(),
                        traffic: Traffic::new(6, port),
                        is_https: port == 443,
                    };
                    self.inventory.services.contains(&service) && has_port(ports, 6, port)
                };
                let mut tried = [22, 80, 443]
                    .into_iter()
                    .filter(|it| protocol == 1 || (protocol, port) == (6, *it));
                return target.is_some_and(|node| tried.any(|port| is_published(node.node, port)));
            }
            let is_exit = |node: &Machine| {
                node.is_exit && (selector == "exit:*" || selector == format!("exit:{}", node.name))
            };
            if selector == "same-owner" {
                let user = |address| Some(&self.machine(address)?.owner.as_ref()?.user);
                let is_same = user(from).is_some() && user(from) == user(to);
                return is_same && has_port(ports, protocol, port);
            }
            (self.matches(selector, to) && has_port(ports, protocol, port))
                || (is_dns && target.is_some_and(is_exit))
        };
        let mut rules = self
            .rules
            .iter()
            .filter(|(sources, _)| sources.iter().any(|it| self.matches(it, from)));
        (is_dns && is_own_host) || rules.any(|(_, destinations)| destinations.iter().any(reaches))
    }

    fn matches(&self, selector: &str, address: IpAddr) -> bool {
        let (kind, value) = selector.split_once(':').unwrap_or((selector, ""));
        let is_in = |prefixes: &[IpNet]| prefixes.iter().any(|prefix| prefix.contains(&address));
        let is = |pattern: &str, name: &wire::Name| pattern == "*" || pattern == name.as_str();
        match (kind, self.machine(address)) {
            ("everyone", Some(_)) => true,
            (
                "user",
                Some(Machine {
                    owner: Some(owner), ..
                }),
            ) => is(value, &owner.user),
            (
                "group",
                Some(Machine {
                    owner: Some(owner), ..
                }),
            ) => owner.groups.iter().any(|group| group.as_str() == value),
            ("tag", Some(machine)) => machine.tags.iter().any(|tag| tag.as_str() == value),
            (
                "node",
                Some(Machine {
                    name, host: None, ..
                }),
            ) => is(value, name),
            (
                "guest",
                Some(Machine {
                    name,
                    host: Some(host),
                    owner,
                    ..
                }),
            ) => value.split_once('@').is_none_or(|(guest, node)| {
                is(guest, name) && is(node, host) && (guest != "*" || owner.is_none())
            }),
            ("net", None) if is_in(&self.inventory.subnets) => {
                value.parse() == Ok(address) || value.parse().is_ok_and(|prefix| is_in(&[prefix]))
            }
            ("exit", None) => {
                !is_in(&self.inventory.subnets) && !is_in(&self.inventory.mesh) && value != "b"
            }
            _ => false,
        }
    }

    fn machine(&self, address: IpAddr) -> Option<&Machine> {
        self.inventory
            .machines
            .iter()
            .find(|machine| machine.addresses.contains(&address))
    }
}

fn has_port(ports: &str, protocol: u8, port: u16) -> bool {
    let in_range = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        (first.parse().unwrap()..=last.parse().unwrap()).contains(&port)
    };
    let in_word = |word: &str| match (word.split_once('/').unwrap_or((word, "0-65535")), protocol) {
        (("tcp", list), 6) | (("udp", list), 17) => list.split(',').any(in_range),
        (("proto", number), _) => number.parse() == Ok(protocol),
        _ => false,
    };
    ports.is_empty() || protocol == 1 || ports.split(' ').any(in_word)
}

pub(super) fn pick<T: Copy>(random: &mut SplitMix64, all: &[T]) -> T {
    all[random.draw() as usize % all.len()]
}

pub(super) fn random_policy(random: &mut SplitMix64) -> Reference {
    let mut machine = |name: &str| {
        let words = if name.contains('@') {
            &["x", "y", "~ana,ops", "~bob"][..]
        } else {
            &[
                "x", "y", "z", "s=22", "s=80", "t=80", "u=443", "v=443", "exit", "~ana,ops", "~bob",
            ]
        };
        let words = words.iter().filter(|_| random.draw().is_multiple_of(3));
        words.fold(name.to_owned(), |line, word| format!("{line} {word}"))
    };
    let machines = ["a exit", "b", "c", "d", "g@a", "h@a", "g@b"].map(&mut machine);
    let sources: Vec<&str> = SOURCES.split_whitespace().collect();
    let destinations: Vec<&str> = sources
        .iter()
        .copied()
        .chain(ONLY_DESTINATIONS.split(' '))
        .collect();
    let count = pick(random, &[0, 1, 3, 5, 10, 20, 70]);
    let rule = |_| {
        let from = (0..pick(random, &[1, 2]))
            .map(|_| pick(random, &sources).to_owned())
            .collect();
        let to = 0..pick(random, &[1, 3]);
        (
            from,
            to.map(|_| format!("{} {}", pick(random, &destinations), pick(random, &PORTS)))
                .collect(),
        )
    };
    Reference {
        inventory: network(&machines.each_ref().map(String::as_str)),
        rules: (0..count).map(rule).collect(),
    }
}

/// The same network, in which an admin has removed and added a few rules.
pub(super) fn edited(base: &Reference, random: &mut SplitMix64) -> Reference {
    let mut rules = base.rules.clone();
    rules.retain(|_| !random.draw().is_multiple_of(5));
    for rule in random_policy(random).rules.into_iter().take(3) {
        rules.insert(random.draw() as usize % (rules.len() + 1), rule);
    }
    Reference {
        inventory: base.inventory.clone(),
        rules,
    }
}

#[test]
fn filter_and_table_agree_with_the_reference_on_a_million_combinations() {
    let families: [Vec<IpAddr>; 2] =
        ADDRESSES.map(|all| all.split(' ').map(|ip| ip.parse().unwrap()).collect());
    let mut allowed = 0;
    for seed in 0..1000 {
        let random = &mut SplitMix64::new(seed);
        let reference = random_policy(random);
        let text = reference.text();
        let table = Arc::new(compile(&text, &reference.inventory));
        let internet = table.internet_behind(reference.inventory.machines[0].node);
        let filter = filter_of(table.clone(), internet);
        for round in 0..1000 {
            let [from, to] = [(); 2].map(|()| pick(random, &families[round % 2]));
            let protocol = pick(random, &[6, 6, 17, 17, 1, 47]);
            let port = pick(random, &[1, 21, 22, 23, 53, 80, 81, 82, 443, 65535]);
            let expected = reference.allows(from, to, protocol, port);
            let bytes = request(from, to, protocol, port);
            let is_accepted = filter.accepts(&Packet::parse(&bytes).unwrap(), &bytes, |_| false);
            assert_eq!(
                is_accepted, expected,
                "seed {seed}: {from} → {to} {protocol}/{port}\n{text}"
            );
            let parties = table
                .party_at(from, internet)
                .zip(table.party_at(to, internet));
            if let Some((from, to)) = parties.filter(|(from, to)| from != to && protocol != 1) {
                let question = Question {
                    from,
                    to,
                    target: Some(Traffic::new(protocol, port).into()).into(),
                };
                assert_eq!(
                    table.is_allowed(&question),
                    expected,
                    "seed {seed}: {question:?}"
                );
            }
            allowed += u32::from(expected);
        }
    }
    assert!(
        (100_000..900_000).contains(&allowed),
        "{allowed} were allowed: both answers must be common"
    );
}
