//! Which statements count, by the rules of version 0.2, and the facts that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use ledger::{Admission, Inherited, InheritedMachine, InheritedRole, Ledger, Office, RemovedGuest};
use minicbor::bytes::{ByteArray, ByteVec};
use wire::credential::verify_signature;
use wire::policy::{CompressedFiles, PolicyVersion, VersionHeader};
use wire::{Chain, ChunkId, Claims, GuestKey, NetworkId, NodeId, cbor};

use crate::record::{PolicyChunk, Statement};

/// Maximum number of chunks of one version of the policy.
const CHUNKS_MAX: usize = 64;
/// The signature of a version covers this prefix and its body.
pub(crate) const VERSION_PREFIX: &[u8] = b"hopmesh policy 1 ";

/// An admin, with the serial of the credential that it has signed with.
type Signer = (NodeId, u64);
/// The signed part of a version of the policy: its header, its author's chain and its files.
type VersionBody = (VersionHeader, ByteVec, CompressedFiles);

/// The statements that a machine knows. Their order does not matter.
#[derive(Default)]
pub(crate) struct Decisions {
    /// The latest credential of each node from each guarantor.
    credentials: BTreeMap<NodeId, BTreeMap<NodeId, Chain>>,
    revocations: BTreeMap<NodeId, BTreeSet<Revoker>>,
    /// Demoted admins, each with the highest serial of its void credentials.
    demotions: BTreeMap<NodeId, u64>,
    guests: BTreeMap<(Ipv6Addr, GuestKey, Signer), RemovedGuest>,
    chunks: BTreeMap<(Signer, ChunkId), PolicyChunk>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Revoker {
    Root,
    Itself,
    Admin(Signer),
}

impl Decisions {
    /// Whether a statement from another machine counts. A former admin can sign one at any time.
    pub(crate) fn may_add(&self, statement: &Statement, ledger: &Ledger) -> bool {
        let counts = |by: &Chain| {
            let guarantor = guarantor(by);
            // An admin that has left before its conversion has no cut, and its statements stay.
            let has_resigned = ledger.verdict().offices.get(&guarantor.0)
                == Some(&Office::Resigned)
                && ledger.has_signed(&guarantor.0);
            self.is_valid(guarantor) && !ledger.is_ended_by_entry(&guarantor.0) && !has_resigned
        };
        match statement {
            Statement::Demotion { .. } | Statement::Revocation { by_root: true, .. } => true,
            Statement::Credential(chain) => chain.is_of_root() || counts(chain),
            // A machine that has left may have no other credential than one of a former admin.
            Statement::Revocation { node, by, .. } if *node == by.claims().node => {
                counts(by) || self.credential(node).is_some()
            }
            Statement::Revocation { by, .. }
            | Statement::GuestRemoval { by, .. }
            | Statement::Policy { by, .. } => counts(by),
        }
    }

    /// Adds a statement. Returns whether it is new, and was signed before the ledger.
    pub(crate) fn note(&mut self, statement: &Statement) -> bool {
        match statement {
            Statement::Credential(chain) => self.note_credential(chain),
            Statement::Demotion { serial, chain } => {
                let known = self.demotions.get(&chain.claims().node).copied();
                let highest = known.unwrap_or(0).max(*serial);
                self.demotions.insert(chain.claims().node, highest);
                self.note_credential(chain) || known != Some(highest)
            }
            Statement::Revocation { by, .. }
            | Statement::GuestRemoval { by, .. }
            | Statement::Policy { by, .. }
                if !is_old(by) =>
            {
                false
            }
            Statement::Revocation { node, by, by_root } => {
                let revoker = match by.claims().node {
                    _ if *by_root => Revoker::Root,
                    signer if signer == *node => Revoker::Itself,
                    _ => Revoker::Admin(guarantor(by)),
                };
                self.revocations.entry(*node).or_default().insert(revoker)
            }
            Statement::GuestRemoval { guest, by } => {
                let key = (guest.host, guest.key, guarantor(by));
                self.guests.insert(key, guest.clone()).is_none()
            }
            Statement::Policy { chunk, by } => {
                let key = (guarantor(by), chunk.id());
                self.chunks.insert(key, chunk.clone()).is_none()
            }
        }
    }

    fn note_credential(&mut self, chain: &Chain) -> bool {
        if !is_old(chain) {
            return false;
        }
        let claims = chain.claims();
        let credentials = self.credentials.entry(claims.node).or_default();
        let known = credentials.get(&chain.guarantor());
        let is_new = known.is_none_or(|known| known.claims().serial < claims.serial);
        if is_new {
            credentials.insert(chain.guarantor(), chain.clone());
        }
        is_new
    }

    /// All facts, with the machines in the order of their credentials.
    pub(crate) fn facts(&self, ledger: &Ledger) -> Vec<Inherited> {
        let mut machines: Vec<_> = self.nodes().filter_map(|it| self.machine(&it)).collect();
        machines.sort_by_key(|machine| machine.serial);

        let revoked = self.revocations.keys().copied();
        let revoked = revoked.filter(|node| self.is_revoked(node, ledger));
        let guests = self
            .guests
            .iter()
            .filter(|((.., by), _)| self.is_valid(*by));
        let versions = self.versions(&ledger.scope().network());

        let mut facts: Vec<Inherited> = machines.into_iter().map(Inherited::Machine).collect();
        facts.extend(revoked.map(Inherited::RevokedKeys));
        facts.extend(guests.map(|(_, guest)| Inherited::RemovedGuest(guest.clone())));
        facts.extend(versions.into_iter().map(Inherited::Policy));
        facts.dedup();
        facts
    }

    /// The nodes that have any credential.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.credentials.keys().copied()
    }

    /// The credential of a node that counts: one from the root key, or else the one with the highest
    /// serial.
    pub(crate) fn credential(&self, node: &NodeId) -> Option<&Chain> {
        let all = self.credentials.get(node)?.values();
        let valid = all.filter(|chain| self.is_valid(guarantor(chain)));
        valid.max_by_key(|chain| (chain.is_of_root(), chain.claims().serial))
    }

    /// The same, but a revoked admin keeps its last credential, so that people see its name.
    pub(crate) fn last_credential(&self, node: &NodeId) -> Option<&Chain> {
        let as_admin = self.credentials.get(node)?.get(node);
        let revoked = as_admin.filter(|_| self.is_revoked_by_root(node));
        self.credential(node).or(revoked)
    }

    fn machine(&self, node: &NodeId) -> Option<InheritedMachine> {
        let chain = self.last_credential(node)?;
        let claims = chain.claims();
        let role = if claims.roles.admin && !self.is_revoked_by_root(node) {
            InheritedRole::Admin
        } else if self.was_admin(node) {
            InheritedRole::FormerAdmin
        } else {
            InheritedRole::Member
        };

        Some(InheritedMachine {
            admission: Admission::of(claims, chain.binding()),
            role,
            signer: chain.guarantor(),
            serial: claims.serial,
            joined_s: claims.not_before_s,
            kept_ipv6: claims.kept_ipv6,
            former_name: claims.former_name.clone().map(|it| (it.name, it.until_s)),
        })
    }

    fn is_revoked(&self, node: &NodeId, ledger: &Ledger) -> bool {
        let is_admin =
            self.credential(node).is_some_and(Chain::is_of_root) || ledger.is_admin(node);
        // A converted admin leaves with an entry, which has a cut.
        let has_cut = ledger.verdict().offices.contains_key(node) && ledger.has_signed(node);

        let mut revokers = self.revocations.get(node).into_iter().flatten();
        revokers.any(|revoker| match revoker {
            Revoker::Root => true,
            Revoker::Itself => !has_cut,
            Revoker::Admin(admin) => !is_admin && self.is_valid(*admin),
        })
    }

    /// The complete versions of the policy, the oldest first.
    fn versions(&self, network: &NetworkId) -> Vec<PolicyVersion> {
        let valid = self.chunks.iter().filter(|((by, _), _)| self.is_valid(*by));
        let chunks: BTreeMap<ChunkId, &PolicyChunk> =
            valid.map(|((_, id), it)| (*id, it)).collect();

        let first = chunks.iter().filter(|(_, chunk)| chunk.is_first);
        let assembled = first.filter_map(|(id, _)| assemble(*id, &chunks, network));
        let mut versions: Vec<PolicyVersion> = assembled.collect();
        versions.sort_by_key(|version| version.header.number);
        versions
    }

    /// The highest number of a version of the policy, including void ones.
    pub(crate) fn policy_number(&self) -> Option<u64> {
        self.chunks.values().map(|chunk| chunk.number).max()
    }

    /// Whether the root key has neither revoked nor demoted an admin.
    pub(crate) fn is_valid(&self, (admin, serial): Signer) -> bool {
        let is_void = self.demotions.get(&admin).is_some_and(|it| serial <= *it);
        !is_void && !self.is_revoked_by_root(&admin)
    }

    fn is_revoked_by_root(&self, node: &NodeId) -> bool {
        let revokers = self.revocations.get(node);
        revokers.is_some_and(|it| it.contains(&Revoker::Root))
    }

    pub(crate) fn was_admin(&self, node: &NodeId) -> bool {
        let credentials = self.credentials.get(node);
        credentials.is_some_and(|it| it.contains_key(node)) || self.demotions.contains_key(node)
    }
}

/// Whether this is the credential of a permanent member from before the ledger.
pub(crate) fn is_old(chain: &Chain) -> bool {
    !chain.needs_ledger() && !chain.is_provisional() && !chain.claims().roles.has_lease()
}

/// The admin that has signed a credential, or else the admin whose credential it is.
pub(crate) fn guarantor(chain: &Chain) -> Signer {
    let Claims { node, serial, .. } = chain.admin().unwrap_or(chain.claims());
    (*node, *serial)
}

/// Joins and verifies a version. `None` if a chunk is missing, or no admin has signed it.
fn assemble(
    id: ChunkId,
    chunks: &BTreeMap<ChunkId, &PolicyChunk>,
    network: &NetworkId,
) -> Option<PolicyVersion> {
    let first = chunks.get(&id)?;
    let list = std::iter::successors(Some(first), |chunk| chunks.get(&chunk.next?));
    let parts = list.take(CHUNKS_MAX).map(|chunk| &chunk.bytes[..]);
    let bytes = parts.collect::<Vec<_>>().concat();

    let (body, signature): (VersionBody, ByteArray<64>) = cbor::decode(&bytes).ok()?;
    let message = [VERSION_PREFIX, &cbor::encode(&body)].concat();
    let (header, author, files) = body;
    let author = Chain::verify(&author, network).ok()?;
    let author = author.claims();
    verify_signature(&author.node.0, &message, &signature[..]).ok()?;

    let is_valid = author.roles.admin && header.number == first.number && files.open().is_some();
    is_valid.then_some(PolicyVersion {
        id,
        header,
        author: author.node,
        files,
        is_difference: false,
    })
}
