//! What the tests share. Machines and signers have names, from which their keys are derived.

mod damage;
mod exchange;
mod histories;
mod invariants;
mod legacy;
mod long;
mod places;
mod rules;
mod storing;
mod users;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::LazyLock;

use ed25519_dalek::SigningKey;
use wire::invite::{InviteRole, Terms};
use wire::policy::CompressedFiles;
use wire::secret::sha256;
use wire::{ChunkId, EntryId, InviteId, InviteKey, KeyBinding, Name, NodeId, NoisePublicKey};

use crate::{
    Admission, Cause, Decision, Device, Entry, Item, Keys, Ledger, Machine, MachineState, Reason,
    Refusal, Scope, Setback, Standing, Statement, UserChange,
};

const NOW_S: u64 = 1_800_000_000;
const ROOT: &str = "root";
const ADMINS: [&str; 3] = ["a", "b", "c"];
const NOISE_KEY: NoisePublicKey = NoisePublicKey([9; 32]);

/// Only these names can sign. The others need no real keys.
static SIGNERS: LazyLock<BTreeMap<&str, SigningKey>> = LazyLock::new(|| {
    let key = |name: &str| SigningKey::from_bytes(&sha256(&[name.as_bytes()]));
    let names = [ROOT, "a", "b", "c", "d", "laptop", "stranger"];
    names.map(|name| (name, key(name))).into()
});

fn key(name: &str) -> &'static SigningKey {
    &SIGNERS[name]
}

fn id(name: &str) -> NodeId {
    match SIGNERS.get(name) {
        Some(key) => NodeId(key.verifying_key().to_bytes()),
        None => NodeId(sha256(&[name.as_bytes()])),
    }
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn scope() -> Scope {
    Scope {
        root: id(ROOT).0,
        range: "10.0.0.0/8".parse().unwrap(),
        pools: vec![],
    }
}

fn address(machine: &str) -> Ipv4Addr {
    let [a, b, c, ..] = id(machine).0;
    Ipv4Addr::new(10, a, b, c)
}

fn tag(text: &str) -> Vec<Item> {
    vec![Item::Tag(name(text))]
}

/// An approved admission. The ledger does not verify the binding.
fn admission(machine: &str) -> Admission {
    static BINDING: LazyLock<KeyBinding> =
        LazyLock::new(|| KeyBinding::sign(&scope().network(), &NOISE_KEY, key("a")));
    Admission {
        keys: Keys {
            node: id(machine),
            noise_key: NOISE_KEY,
            binding: *BINDING,
        },
        name: name(machine),
        ipv4: address(machine),
        items: vec![],
        is_ephemeral: false,
        is_approved: true,
        invite: None,
        successor_of: None,
        owner: None,
    }
}

/// The admission that approves a machine as it is.
fn approval(machine: &Machine) -> Admission {
    Admission {
        keys: machine.keys,
        name: machine.name.clone(),
        ipv4: machine.ipv4,
        successor_of: (machine.keys.node != machine.id).then_some(machine.id),
        ..admission("a")
    }
}

fn account(subject: &str) -> crate::Account {
    crate::Account {
        id: crate::AccountId::new("https://id.example", subject),
        address: "ana@corp.example".to_owned(),
    }
}

fn terms(number: u64, uses: Option<u32>) -> Terms {
    Terms {
        id: InviteId(sha256(&[&number.to_be_bytes()])),
        key: InviteKey([7; 32]),
        expires_s: NOW_S + 3600,
        role: InviteRole::Member,
        uses,
        is_ephemeral: false,
        name: None,
        ipv4: None,
        tags: vec![],
        services: vec![],
        replaces: None,
        epoch: None,
        commitment: None,
        policy_number: None,
        owner: None,
        workload: None,
    }
}

fn files(text: &str) -> CompressedFiles {
    CompressedFiles::new(&[("policy.toml".to_owned(), text.to_owned())].into()).unwrap()
}

fn statement(decision: Decision) -> Statement {
    Statement {
        decision,
        cause: Cause::Command { user: None },
        through: None,
    }
}

/// What one machine knows, and its clock. A clone is a backup, or the other side of a partition.
#[derive(Clone)]
struct View {
    ledger: Ledger,
    clock_s: u64,
}

impl std::ops::Deref for View {
    type Target = Ledger;

    fn deref(&self) -> &Ledger {
        &self.ledger
    }
}

/// Decisions, written as a node writes them.
impl View {
    fn empty() -> Self {
        Self {
            ledger: Ledger::new(scope()),
            clock_s: NOW_S,
        }
    }

    /// A network with the three [`ADMINS`].
    fn founded() -> Self {
        let mut view = Self::empty();
        for admin in ADMINS {
            view.promote(admin);
        }
        view
    }

    /// A copy whose clock is wrong by this many seconds.
    fn skewed(&self, skew_s: i64) -> Self {
        Self {
            ledger: self.ledger.clone(),
            clock_s: self.clock_s.saturating_add_signed(skew_s),
        }
    }

    fn decide(&mut self, signer: &str, decision: Decision) -> EntryId {
        self.clock_s += 1;
        let statement = statement(decision);
        let entry = self.ledger.write(&statement, key(signer), self.clock_s);
        self.ledger.handle_saved(u32::MAX);
        entry.unwrap()
    }

    fn witness(&mut self) {
        self.ledger.witness(key(ROOT), self.clock_s);
        self.ledger.handle_saved(u32::MAX);
    }

    fn promote(&mut self, node: &str) -> EntryId {
        let known = self.machine_of(&id(node)).as_ref().map(approval);
        self.submit(ROOT, known.unwrap_or_else(|| admission(node)));
        let grant = Decision::Grant {
            machine: id(node),
            node: id(node),
            credential: vec![].into(),
        };
        self.decide(ROOT, grant)
    }

    fn demote(&mut self, admin: &str) {
        if let Some(end) = self.end_of(id(admin)) {
            self.decide(ROOT, end);
        }
    }

    fn repair(&mut self, entry: &EntryId) {
        if let Some(end) = self.end_including(entry) {
            self.decide(ROOT, end);
        }
    }

    fn leave(&mut self, node: &str) -> EntryId {
        self.decide(node, Decision::Leave { machine: id(node) })
    }

    fn submit(&mut self, signer: &str, admission: Admission) -> EntryId {
        self.decide(signer, Decision::Admit(Box::new(admission)))
    }

    fn admit(&mut self, signer: &str, machine: &str) -> EntryId {
        self.submit(signer, admission(machine))
    }

    /// Admits a machine with the name and the address that belong to `place`.
    fn admit_as(&mut self, signer: &str, machine: &str, place: &str) -> EntryId {
        let admission = Admission {
            keys: admission(machine).keys,
            ..admission(place)
        };
        self.submit(signer, admission)
    }

    fn invite(&mut self, signer: &str, uses: Option<u32>) -> EntryId {
        let terms = terms(self.clock_s, uses).sign(&scope().network(), key(signer));
        self.decide(signer, Decision::Invite(terms.bytes().to_vec().into()))
    }

    fn redeem(&mut self, signer: &str, machine: &str, invite: EntryId) -> EntryId {
        let admission = Admission {
            is_approved: false,
            invite: Some(invite),
            ..admission(machine)
        };
        self.submit(signer, admission)
    }

    fn revoke(&mut self, signer: &str, node: &str) -> EntryId {
        let node = id(node);
        let machine = self.machine_of(&node).map_or(node, |machine| machine.id);
        self.decide(signer, Decision::Revoke { machine, node })
    }

    fn replace_keys(&mut self, signer: &str, old: &Machine, new: &str) -> EntryId {
        let (machine, node) = (old.id, old.keys.node);
        self.decide(signer, Decision::Revoke { machine, node });
        let successor = Admission {
            keys: admission(new).keys,
            successor_of: Some(machine),
            ..approval(old)
        };
        self.submit(signer, successor)
    }

    fn rename(&mut self, signer: &str, machine: &str, to: &str) -> EntryId {
        let (machine, name) = (id(machine), name(to));
        self.decide(signer, Decision::Rename { machine, name })
    }

    fn tag(&mut self, signer: &str, machine: &str, text: &str) -> EntryId {
        let (machine, items) = (id(machine), tag(text));
        self.decide(signer, Decision::Add { machine, items })
    }

    fn untag(&mut self, signer: &str, machine: &str, text: &str) -> EntryId {
        let (machine, items) = (id(machine), tag(text));
        self.decide(signer, Decision::Remove { machine, items })
    }

    fn change_user(&mut self, signer: &str, user: &str, change: UserChange) -> EntryId {
        let user = name(user);
        self.decide(signer, Decision::User { user, change })
    }

    fn give(&mut self, signer: &str, machine: &str, user: &str) -> EntryId {
        let (device, owner) = (Device::Machine(id(machine)), Some(name(user)));
        self.decide(signer, Decision::Own { device, owner })
    }

    fn invite_user(&mut self, signer: &str, user: &str) -> EntryId {
        let terms = Terms {
            owner: Some(name(user)),
            ..terms(self.clock_s, Some(1))
        };
        let terms = terms.sign(&scope().network(), key(signer));
        self.decide(signer, Decision::Invite(terms.bytes().to_vec().into()))
    }

    fn set_policy(&mut self, signer: &str, parent: Option<EntryId>) -> EntryId {
        static FILES: LazyLock<CompressedFiles> = LazyLock::new(|| files(""));
        let version = Decision::Policy {
            number: self.len().into(),
            parents: Vec::from_iter(parent.map(|it| ChunkId(it.0))),
            files: FILES.clone(),
            is_difference: false,
        };
        self.decide(signer, version)
    }

    fn dismiss_all(&mut self, signer: &str) {
        self.decide(signer, Decision::Dismiss(self.all_setbacks()));
    }
}

/// Exchange and queries.
impl View {
    /// Receives all entries of another view, one by one and whatever the limits.
    fn learn(&mut self, other: &Self) {
        for entry in other.entries() {
            self.receive(&entry);
        }
    }

    fn receive(&mut self, entry: &Entry) {
        if self.ledger.insert(entry) == Err(Refusal::Unwanted) {
            self.ledger.load([entry.clone()].into_iter());
        }
    }

    /// Offers the entries of another view. Returns how many the limits refuse.
    fn offer(&mut self, other: &Self) -> usize {
        let results = other.entries().map(|it| self.ledger.insert(&it));
        let refused = results.filter(|it| !matches!(it, Ok(()) | Err(Refusal::Known)));
        refused.count()
    }

    fn restarted(&self) -> Self {
        Self {
            ledger: Ledger::restore(scope(), &self.stored()),
            clock_s: self.clock_s,
        }
    }

    fn machine(&self, node: &str) -> Machine {
        self.machine_of(&id(node)).unwrap()
    }

    /// By the verdict, without holds.
    fn has_member(&self, node: &NodeId) -> bool {
        self.machine_of(node)
            .is_some_and(|it| it.state == MachineState::Member && it.keys.node == *node)
    }

    /// With holds.
    fn accepts(&self, node: &str) -> bool {
        matches!(self.standing(&id(node), None), Standing::Member)
    }

    fn has_version(&self, entry: &EntryId) -> bool {
        self.verdict().versions.contains_key(&ChunkId(entry.0))
    }

    /// In an order that is the same on all nodes.
    fn all_setbacks(&self) -> Vec<Setback> {
        let mut setbacks: Vec<Setback> = self.setbacks().copied().collect();
        setbacks.sort_unstable();
        setbacks
    }

    fn reasons(&self, entry: EntryId) -> Vec<Reason> {
        let setbacks = self.all_setbacks().into_iter();
        let of_entry = setbacks.filter(|setback| setback.entry == entry);
        of_entry.map(|setback| setback.reason).collect()
    }
}
