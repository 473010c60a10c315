//! Runs the steps of naming, and carries out its outputs.

use crate::components::naming_context;
use crate::{Node, Output};
use ledger::{Cause, Item};
use naming::{NamingInputs, NamingOutput};
use registry::Ownership;
use std::time::Instant;
use wire::Name;

impl Node {
    /// Does the work of naming that is due, step by step.
    pub(crate) fn run_naming(&mut self, now: Instant) {
        self.naming.review_exit_traffic(self.peering.peers(), now);
        let mut is_due = self.naming.is_due(now);
        while is_due {
            let facts = NamingInputs {
                system_s: self.clock.system_s(now),
                known: self.directory.known_shard(),
                was_asked: &|name| self.directory.was_asked(name, now),
                has_agreement: &|| self.directory.has_agreement(),
            };
            let context = naming_context!(self);
            is_due = self
                .naming
                .handle_timeout(context, facts, &mut self.random, now);
            self.route(now);
        }
    }

    pub(super) fn route_naming(&mut self, output: NamingOutput, now: Instant) {
        match output {
            NamingOutput::Publish {
                content,
                key,
                ttl_s,
                labels,
            } if key.kind.can_be_withdrawn() => {
                self.publish_lease(&content, &key, ttl_s, labels, now);
            }
            NamingOutput::Publish { content, key, .. } => {
                self.publish_record(&content, &key, None, now)
            }
            NamingOutput::Withdraw(key) => {
                self.with_directory(
                    |directory, context| directory.withdraw(&key, context, now),
                    now,
                );
            }
            NamingOutput::LookUp(name) => {
                self.with_directory(
                    |directory, context| directory.query_own_name(&name, context, now),
                    now,
                );
            }
            NamingOutput::NeedSession(node) => self.need_session(node, now),
            NamingOutput::Grant { host, blocks } => {
                let items = blocks
                    .into_iter()
                    .map(|it| Item::Prefix(it.into()))
                    .collect();
                let cause = Cause::Request(host);

                // Naming asks again after a pause.
                let _unwritten = self.with_membership(
                    |membership, context| {
                        membership.replace_items(host, |_| false, items, cause, context)
                    },
                    now,
                );
            }
            NamingOutput::Zone(zone) => {
                self.access.handle_zone(&zone);
                self.outputs_for_programs.push_back(Output::Zone(zone));
                // Members, their names or our shard may have changed.
                self.directory.app_records_changed(now);
            }
            NamingOutput::Guests(guests) => self.outputs.push_back(Output::Guests(guests)),
            NamingOutput::Write(file) => self.write_file(file, now),
            NamingOutput::Event(event) => self.outputs.push_back(Output::Event(event)),
        }
    }

    /// The owner of a name among services and guests.
    pub(crate) fn ownership(&self, name: &Name) -> Option<Ownership<'_>> {
        self.naming.ownership(name, self.members())
    }
}
