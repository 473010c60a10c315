//! Actions on services, and the services that machines see.

use super::World;
use node::state::{self, Leases, StateFile, decode_leases, encode_leases};
use node::{HeldView, NameStatus, PublishError, PublishedService, Zone};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use wire::Name;
use wire::record::{Content, Lease, TTL_S_MAX};
use wire::service::Version;

impl World {
    /// Publishes a service on a machine; `None` if it does not run.
    pub fn publish(
        &mut self,
        machine: usize,
        published: PublishedService,
    ) -> Option<Result<(), PublishError>> {
        let now = self.now();
        let result = self.machines[machine]
            .up()?
            .node
            .naming_mut()
            .publish(published, now);
        self.trace
            .note(self.at, machine, &format!("publishes: {result:?}"), &[]);
        self.drive(machine);
        Some(result)
    }

    /// Withdraws a service from a machine; `None` if it does not run.
    pub fn unpublish(
        &mut self,
        machine: usize,
        name: &Name,
        version: Option<&Version>,
    ) -> Option<Result<(), PublishError>> {
        let now = self.now();
        let result = self.machines[machine]
            .up()?
            .node
            .naming_mut()
            .unpublish(name, version, now);
        self.trace
            .note(self.at, machine, &format!("withdraws: {result:?}"), &[]);
        self.drive(machine);
        Some(result)
    }

    /// Lets a malicious machine publish a service regardless of who owns the name. The machine
    /// restarts with a forged claim on its disk, as if it had held the name for a long time.
    pub fn squat(&mut self, machine: usize, published: PublishedService) {
        self.kill(machine);
        self.trace.note(
            self.at,
            machine,
            &format!("squats on {}", published.name),
            &[],
        );
        let written_s = self.unix_s(machine);
        let evil = &mut self.machines[machine];
        let node = evil.identity.node();
        let files = &mut evil.disk.files;
        let sharing = published.sharing.clone();
        let claim = Content::Claim {
            node,
            name: published.name.clone(),
            sharing,
        };
        // Higher than all sequence numbers that it has signed since its start.
        let sequence = (evil.identity.starts << 32) + (1 << 31);
        let lease = Lease {
            sequence,
            not_before_s: written_s,
            ttl_s: TTL_S_MAX,
            labels: BTreeMap::new(),
        };
        let claim = claim
            .sign_lease(lease, &evil.identity.signing)
            .expect("a claim is short");
        let leases = files
            .get(&StateFile::Leases)
            .map(|bytes| decode_leases(bytes).expect("a Node wrote the file"));
        let mut leases = leases.unwrap_or_default();
        leases.claims.push((claim, Duration::ZERO));
        files.insert(
            StateFile::Leases,
            encode_leases(&Leases {
                written_s,
                ..leases
            })
            .to_vec(),
        );
        let written = files
            .get(&StateFile::Services)
            .map(|bytes| state::decode::<PublishedService>(bytes).expect("a Node wrote the file"));
        let mut published_services = written.unwrap_or_default();
        published_services
            .retain(|other| (&other.name, &other.version) != (&published.name, &published.version));
        published_services.push(published);
        files.insert(
            StateFile::Services,
            state::encode(&published_services).to_vec(),
        );
        self.start(machine);
    }

    /// Reports the health of a machine's own instance to its Node.
    pub fn report_health(&mut self, machine: usize, name: &Name, is_healthy: bool) {
        let now = self.now();
        if let Some(up) = self.machines[machine].up() {
            up.node
                .naming_mut()
                .handle_health(name, None, is_healthy, now);
            self.drive(machine);
        }
    }

    /// The zone of a machine; `None` if it does not run.
    #[must_use]
    pub fn zone(&self, machine: usize) -> Option<Arc<Zone>> {
        self.machines[machine]
            .node()
            .map(|node| node.naming().zone())
    }

    /// Looks up a name on a machine. Returns whether it queries other nodes. The result appears in
    /// [`crate::machine::Machine::found`].
    pub fn find(&mut self, machine: usize, name: &Name) -> bool {
        let now = self.now();
        self.machines[machine].found.remove(name);
        let Some(up) = self.machines[machine].up() else {
            return false;
        };
        let is_asked = up.node.directory_mut().find(name, now);
        self.drive(machine);
        is_asked
    }

    /// The records that a machine holds; `None` if it does not run.
    #[must_use]
    pub fn held(&self, machine: usize) -> Option<HeldView> {
        self.machines[machine]
            .node()
            .map(|node| node.directory().held())
    }

    /// The status of a name that a machine publishes; `None` if the machine does not run.
    #[must_use]
    pub fn name_status(&self, machine: usize, name: &Name) -> Option<NameStatus> {
        self.machines[machine]
            .node()
            .map(|node| node.naming().name_status(name))
    }
}
