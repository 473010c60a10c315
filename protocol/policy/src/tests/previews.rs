//! Explanations, expectations and previews against the real filter and the HTTPS proxy's check, for
//! random policies.

use super::compile;
use super::reference::{edited, random_policy};
use crate::filter::tests::{filter_of, request};
use crate::ssh::{Account, Login};
use crate::{AccessChange, Document, Filter, Inventory, Machine, Ports, Relation, Table, Traffic};
use std::sync::Arc;
use wire::SplitMix64;
use wire::packet::Packet;

/// A TCP connection, and the HTTPS service that it names.
#[derive(Debug)]
struct Attempt<'a> {
    from: &'a Machine,
    to: &'a Machine,
    port: u16,
    service: Option<&'a str>,
}

fn attempts(inventory: &Inventory) -> Vec<Attempt<'_>> {
    let mut all = vec![];
    for from in &inventory.machines {
        for to in inventory.machines.iter().filter(|to| *to != from) {
            let services = inventory.services.iter();
            let https =
                services.filter(|it| it.is_https && it.node == to.node && to.host.is_none());
            let https = https.map(|it| (443, Some(it.name.as_str())));
            let plain = [22, 53, 80].map(|port| (port, None));
            all.extend(https.chain(plain).map(|(port, service)| Attempt {
                from,
                to,
                port,
                service,
            }));
        }
    }
    all
}

impl Attempt<'_> {
    fn succeeds(&self, filter: &Filter) -> bool {
        let (from, to) = (self.from.addresses[0], self.to.addresses[0]);
        let bytes = request(from, to, 6, self.port);
        let serves = |name: &str| {
            filter.allows_service(from, (to, self.port).into(), &name.parse().unwrap())
        };
        filter.accepts(&Packet::parse(&bytes).unwrap(), &bytes, |_| false)
            && self.service.is_none_or(serves)
    }

    fn is_in(&self, change: &AccessChange) -> bool {
        let names = |list: &[String], machine: &Machine| {
            list.iter()
                .any(|it| it.split(' ').next() == Some(&machine.label()))
        };
        let user = |machine: &Machine| machine.owner.as_ref().map(|it| it.user.clone());
        let is_same_owner = user(self.from).is_some() && user(self.from) == user(self.to);
        let service = self.service.map(|name| format!("service:{name}"));

        names(&change.sources, self.from)
            && names(&change.destinations, self.to)
            && change
                .relation
                .is_none_or(|it| (it == Relation::SameOwner) == is_same_owner)
            && (change.ports.contains(Traffic::new(6, self.port))
                || service.is_some_and(|it| change.services.contains(&it)))
    }
}

fn filter(text: &str, inventory: &Inventory) -> Filter {
    filter_of(Arc::new(compile(text, inventory)), None)
}

#[test]
fn a_preview_names_exactly_the_connections_that_change() {
    let mut services_changed = 0;
    for seed in 0..400 {
        let random = &mut SplitMix64::new(seed);
        let base = random_policy(random);
        let texts = [base.text(), edited(&base, random).text()];
        let filters = texts.each_ref().map(|it| filter(it, &base.inventory));

        let documents = texts
            .each_ref()
            .map(|it| Arc::new(Document::parse(it).unwrap()));
        let [before, after] =
            Table::for_preview(documents, base.inventory.clone(), &<_>::default());
        let (changes, kept) = (
            crate::compare(&before, &after),
            crate::kept(&before, &after),
        );

        for attempt in attempts(&base.inventory) {
            let [old, new] = filters.each_ref().map(|it| attempt.succeeds(it));
            let is_listed = |all: &[AccessChange], is_gained| {
                all.iter()
                    .any(|it| it.is_gained == is_gained && attempt.is_in(it))
            };
            assert_eq!(
                [
                    is_listed(&changes, true),
                    is_listed(&changes, false),
                    is_listed(&kept, true)
                ],
                [new && !old, old && !new, old && new],
                "seed {seed}: {attempt:?}\n{texts:#?}"
            );
        }
        services_changed += changes.iter().filter(|it| !it.services.is_empty()).count();
    }
    assert!(services_changed > 10, "{services_changed}");
}

#[test]
fn questions_and_expectations_agree_with_the_filter_and_the_proxy() {
    let mut refused_by_proxy = 0;
    for seed in 0..150 {
        let policy = random_policy(&mut SplitMix64::new(seed));
        let (text, inventory) = (policy.text(), &policy.inventory);
        let (table, filter) = (compile(&text, inventory), filter(&text, inventory));

        for (attempt, turn) in attempts(inventory).into_iter().zip(0..) {
            let succeeds = attempt.succeeds(&filter);
            let (from, to) = (attempt.from.label(), attempt.to.label());
            let ports: Ports = Traffic::new(6, attempt.port).into();
            let questions = match attempt.service {
                Some(service) => table.questions(&from, service, None),
                None => table.questions(&from, &to, Some(&ports)),
            };
            let position = inventory.find(&to).unwrap();
            let question = questions
                .unwrap()
                .iter()
                .find(|it| it.to == position)
                .unwrap();
            assert_eq!(
                table.explain(&question).is_allowed,
                succeeds,
                "seed {seed}: {attempt:?}"
            );
            refused_by_proxy += u32::from(
                !succeeds && table.allows(question.from, position, Traffic::new(6, attempt.port)),
            );

            // An expectation that a real connection contradicts must fail.
            if turn % 8 == seed % 8 && attempt.from.host.is_none() && attempt.to.host.is_none() {
                let to = attempt
                    .service
                    .map_or(format!("node:{to} {ports}"), |it| format!("service:{it}"));
                let is = if succeeds { "denied" } else { "allowed" };
                let text =
                    format!("{text}[[expect]]\nfrom = 'node:{from}'\nto = '{to}'\nis = '{is}'");
                let proof = compile(&text, inventory).for_proof(&<_>::default());
                assert_eq!(proof.check().failures.len(), 1, "seed {seed}: {attempt:?}");
            }
        }
    }
    assert!(refused_by_proxy > 10, "{refused_by_proxy}");
}

#[test]
fn questions_about_accounts_and_exits_agree_with_their_checks() {
    let mut allowed = [0; 2];
    for seed in 0..150 {
        let mut policy = random_policy(&mut SplitMix64::new(seed));
        let names_nodes = |it: &String| !it.starts_with("guest:") && !it.starts_with("net:");
        let accounts = ["tag:x ssh:root", "ssh:{user}", "same-owner ssh:*"]
            .into_iter()
            .cycle();
        for ((from, to), account) in policy.rules.iter_mut().take(4).zip(accounts) {
            to.extend(from.iter().all(names_nodes).then(|| account.to_owned()));
        }
        let table = compile(&policy.text(), &policy.inventory);
        let can = |from: &Machine, to: &str| {
            let questions = table.questions(from.name.as_str(), to, None).unwrap();
            table.is_allowed(&table.decisive(&questions))
        };

        let nodes = &policy.inventory.machines[..4];
        for (from, to) in nodes
            .iter()
            .flat_map(|it| nodes.iter().map(move |to| (it, to)))
        {
            if to.is_exit {
                let may_use = table.allows_exit(from.node, to.node);
                assert_eq!(
                    can(from, &format!("exit:{}", to.name)),
                    may_use,
                    "seed {seed}"
                );
                allowed[0] += u32::from(may_use);
            }
            for account in ["root", "ana"].into_iter().filter(|_| from != to) {
                let login = Login {
                    account: account.to_owned(),
                    is_system_account: account == "root",
                    uid: 1000,
                    is_owner: true,
                };
                let may_log_in = table.check_login(from.node, to.node, &login).is_ok();
                let account = Account::Named(login.account);
                let answer = table.explain_login(from.name.as_str(), to.name.as_str(), &account);
                assert_eq!(answer.unwrap().is_allowed, may_log_in, "seed {seed}");
                allowed[1] += u32::from(may_log_in);
            }
        }
    }
    assert!(allowed.iter().all(|it| *it > 50), "{allowed:?}");
}
