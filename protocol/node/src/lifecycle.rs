//! The start of a Node from its state files, and its shutdown.

use crate::router::{Queue, StateFiles, TableState};
use crate::{Node, Params};
use access::Access;
use component::Clock;
use component::state::StateFile;
use directory::Directory;
use directory::state::Leases;
use keys::Random;
use membership::Membership;
use membership::state::Network;
use naming::{HostNetworks, Naming};
use nat::Source;
use overlay::Peering;
use presence::Sightings;
use registry::Zone;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use users::Users;
use wire::Admission;
use wire::Record;
use wire::enrolment::Contact;
use zeroize::Zeroize;

impl Params {
    fn for_peering(&self) -> overlay::Params<'_> {
        overlay::Params {
            identity: &self.identity,
            secrets: &self.network.secrets,
            rekey_after: self.rekey_after,
            suites: &self.suites,
            revisions: self.revisions,
            hop: self.hop,
            streams: self.streams,
            mtu_max: self.mtu_max,
            test_port: self.test_port,
            seed: &self.seed,
        }
    }
}

impl Node {
    /// Creates a Node. At the first poll it starts handshakes with the known peers that it wants to
    /// keep.
    #[must_use]
    pub fn new(mut params: Params, now: Instant) -> Self {
        let root = *params.network.chain.root();
        params.network.secrets.add_permanent(&root);
        let mut random = Random::new(params.seed);
        params.seed.zeroize();
        // The serial starts at the current time in seconds, so that it also grows across restarts.
        let zone = Zone {
            serial: params.unix_s as u32,
            ..Zone::empty(params.network.name.clone(), params.identity.node())
        };
        let directory = Directory::new(
            &params.identity,
            params.full_replication_max,
            params.app_records.clone(),
            &mut random,
            now,
        );
        let peering = Peering::new(&params.for_peering(), &mut random, now);
        let membership = Membership::new(
            params.network.clone(),
            &params.ledger,
            params.legacy.clone(),
            params.invites.clone(),
            &mut random,
            now,
        );
        let files = StateFiles::new(&params, membership.members().ledger());
        // The bytes are freed before anything else is built.
        drop((params.ledger, params.legacy));

        let mut node = Self {
            clock: Clock::new(params.unix_s, now),
            random,
            drops: Arc::default(),
            queue: Queue::default(),
            outputs: VecDeque::new(),
            outputs_for_programs: VecDeque::new(),
            files,
            tables: TableState::default(),
            peering,
            directory,
            access: Access::new(
                required_policy(&params.network),
                params.revisions.highest(),
                now,
            ),
            certificates: None,
            sightings: Sightings::new(&params.last_seen),
            users: Users::default(),
            membership,
            naming: Naming::new(
                zone,
                params.published_services,
                params.guests,
                params.exit,
                now,
            ),
            identity: params.identity,
        };

        node.naming_mut()
            .handle_host_networks(HostNetworks::default(), None);
        node.restore(params.records.records, params.leases, &params.contacts, now);
        node
    }

    fn restore(
        &mut self,
        records: Vec<Record>,
        mut leases: Leases,
        contacts: &[Contact],
        now: Instant,
    ) {
        if self.members().is_open() {
            self.membership
                .restore_places(leases.places.take(), self.random.u32());
            self.report_listing(self.identity.node(), now);
        }
        if self.membership.is_public() {
            self.directory.handle_public(self.identity.node());
        }

        self.review_size(now);
        self.restore_records(records, now);
        self.with_directory(
            |directory, context| directory.restore_leases(leases, context, now),
            now,
        );

        for contact in contacts {
            self.with_peering(|it| it.learn_contact(contact, Source::Remembered, now), now);
        }

        self.remove_ended_ephemerals(now);
        self.announce(now);
        self.with_naming(|naming, context| naming.publish_guest_records(context), now);
        self.with_directory(
            |directory, context| directory.publish_app_records(context, now),
            now,
        );

        let known = self.directory.known_shard();
        let system_s = self.clock.system_s(now);
        // Callers may read the zone before the first poll. The next one is due without a pause.
        self.with_naming(
            |naming, context| naming.make_zone(context, known, system_s),
            now,
        );

        self.run_access(now);
        self.report_policy(now);
        self.start_open_network(now);
        self.review_legacy(now);

        // The caller starts with the current state, but changes must still reach the disk.
        self.postpone_writes(now);
        self.outputs_for_programs.clear();
        self.naming.resend_routes();
    }

    fn restore_records(&mut self, records: Vec<Record>, now: Instant) {
        self.with_membership(
            |membership, context| membership.store_first_entries(context),
            now,
        );
        for record in records {
            self.with_directory(
                |directory, context| directory.restore(&record, context, now),
                now,
            );
        }

        // We have no member record of a machine that has never run.
        self.refresh_peers(now);
    }

    /// Call this before the last changes that precede [`Node::close`]. Their records are then sent
    /// in full, because neighbours can no longer request them.
    pub fn begin_close(&mut self, now: Instant) {
        self.with_directory(|directory, _| directory.broadcast_to_all(), now);
    }

    /// Prepares for a shutdown: withdraws our service instances, writes the state and sends `Close`
    /// to every peer.
    pub fn close(&mut self, now: Instant) {
        self.begin_close(now);
        self.with_naming(|naming, context| naming.withdraw_instances(context), now);
        self.naming.cancel_refresh();
        self.end_own_lease(now);
        self.with_directory(|directory, context| directory.resign(context, now), now);
        // Send the withdrawals before the sessions end.
        self.with_directory(|directory, _| directory.run_gossip(now), now);
        self.write_file(StateFile::Leases, now);
        self.write_file(StateFile::LastSeen, now);
        self.flush_files(now);
        self.peering.close();
        self.route(now);
    }
}

/// The policy version without which a node denies everything. An open network always needs one.
pub(crate) fn required_policy(network: &Network) -> Option<u64> {
    network
        .policy_number
        .or((network.chain.claims().roles.admission != Admission::Private).then_some(0))
}
