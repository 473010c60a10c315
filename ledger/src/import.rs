//! Reads the records of version 0.2, by the rules of that version. It writes none.
//!
//! Facts that the ledger lacks are [`Inherited`]. The holder of the root key signs them,
//! and every other node [assumes](Ledger::assume) them. So machines can be upgraded in any order,
//! and the decisions of admins that still run version 0.2 apply meanwhile.

mod invites;

use std::collections::{BTreeMap, BTreeSet};

use wire::policy::{PolicyChunk, PolicyVersion};
use wire::record::{Content, OWNER_POLICIES_MAX, RemovedGuest};
use wire::{Chain, ChunkId, Claims, Commitment, NodeId, Revision};

use self::invites::OldInvite;
use crate::{Admission, Inherited, InheritedMachine, InheritedRole, Ledger, Office};

/// An admin, with the serial of the credential that it has signed with.
type Signer = (NodeId, u64);

/// The records of version 0.2 that a node has seen.
#[derive(Default)]
pub struct Importer {
    /// The latest credential of each node from each guarantor.
    credentials: BTreeMap<NodeId, BTreeMap<NodeId, Chain>>,
    revocations: BTreeMap<NodeId, Revocation>,
    /// Demoted admins, each with the highest serial of its void credentials.
    demotions: BTreeMap<NodeId, u64>,
    guests: BTreeMap<(Signer, String), RemovedGuest>,
    /// The chunks of each publisher, the oldest first.
    chunks: BTreeMap<Signer, BTreeMap<(u64, ChunkId), PolicyChunk>>,
    /// The versions whose signatures have been verified.
    versions: BTreeMap<ChunkId, PolicyVersion>,
    epochs: BTreeMap<Signer, (u32, Commitment)>,
    invites: BTreeMap<wire::InviteId, OldInvite>,
    has_news: bool,
}

#[derive(Default)]
struct Revocation {
    by_itself: bool,
    by_root: bool,
    by_admins: BTreeSet<Signer>,
}

impl Importer {
    /// Notes a verified record. `is_lease` tells whether it expires.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the ledger replaces no other records"
    )]
    pub fn note(&mut self, content: &Content, is_lease: bool) {
        match content {
            Content::Member { chain, .. } | Content::Reissue { chain } if !is_lease => {
                return self.note_credential(chain);
            }
            Content::Demotion { serial, chain } => {
                let known = self.demotions.entry(chain.claims().node).or_default();
                *known = (*serial).max(*known);
                self.note_credential(chain);
            }
            Content::Revocation { node, by, by_root } => {
                let revocation = self.revocations.entry(*node).or_default();
                revocation.by_root |= by_root;
                revocation.by_itself |= by.claims().node == *node;
                revocation
                    .by_admins
                    .extend(signer(by).filter(|(it, _)| it != node));
            }
            Content::GuestRemoval { guest, by } => {
                let key = signer(by).map(|it| (it, guest.record_name(&by.claims().network)));
                self.guests.extend(key.map(|key| (key, guest.clone())));
            }
            Content::Policy { chunk, by } => self.note_chunk(chunk, by),
            Content::Epoch { epoch, by } => {
                let key = (epoch.number, epoch.commitment);
                self.epochs.extend(signer(by).map(|signer| (signer, key)));
            }
            Content::Invite { by, invite, fact } => self.note_fact(*by, *invite, fact),
            _ => return,
        }
        self.has_news = true;
    }

    /// Notes a permanent credential, and ignores those of later versions.
    pub fn note_credential(&mut self, chain: &Chain) {
        let claims = chain.claims();
        if chain.revision() >= Revision::NINTH || chain.is_provisional() || claims.roles.is_public()
        {
            return;
        }

        let credentials = self.credentials.entry(claims.node).or_default();
        let rank = |chain: &Chain| (chain.claims().serial, chain.encode());
        let known = credentials.get(&chain.guarantor());
        if known.is_none_or(|known| rank(known) < rank(chain)) {
            credentials.insert(chain.guarantor(), chain.clone());
            self.has_news = true;
        }
    }

    fn note_chunk(&mut self, chunk: &PolicyChunk, by: &Chain) {
        let Some(publisher) = signer(by) else { return };
        let chunks = self.chunks.entry(publisher).or_default();
        chunks.insert((chunk.number, chunk.id()), chunk.clone());
        if chunks.len() > OWNER_POLICIES_MAX {
            chunks.pop_first();
        }
    }

    /// Whether a new record is a decision of version 0.2 by a former admin. The caller must drop it
    /// unnoted. Records that it holds already stay in force.
    #[must_use]
    pub fn is_beyond_cut(owner: &NodeId, content: &Content, ledger: &Ledger) -> bool {
        if let Content::Member { chain, .. } | Content::Reissue { chain } = content {
            return Self::is_credential_beyond_cut(chain, ledger);
        }

        let is_removal = matches!(
            content,
            Content::Revocation { .. } | Content::GuestRemoval { .. }
        );
        let is_decision = is_removal || matches!(content, Content::Policy { .. });
        (is_removal && is_ended(owner, ledger)) || (is_decision && has_resigned(owner, ledger))
    }

    /// Like [`Importer::is_beyond_cut`], for a credential in a record or a handshake.
    #[must_use]
    pub fn is_credential_beyond_cut(chain: &Chain, ledger: &Ledger) -> bool {
        let claims = chain.claims();
        let machine = ledger.machine_of(&claims.node);
        let is_news = machine.is_none_or(|machine| claims.serial > machine.serial);
        is_news && chain.revision() < Revision::NINTH && has_resigned(&chain.guarantor(), ledger)
    }

    /// Whether a record was noted since the last call.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// The facts that the root key has not signed yet.
    pub fn missing(&mut self, ledger: &Ledger) -> Vec<Inherited> {
        if ledger.verdict().is_upgraded {
            return vec![];
        }
        let signed = &ledger.judge.index.inherited.signed;

        let nodes = self.credentials.keys();
        let mut machines: Vec<_> = nodes.filter_map(|it| self.machine(it, ledger)).collect();
        machines.retain(|it| is_newer(it, signed.machines.get(&it.admission.keys.node)));
        machines.sort_by_key(|machine| machine.serial);
        let mut facts: Vec<Inherited> = machines.into_iter().map(Inherited::Machine).collect();

        let revoked = self.revocations.keys().copied();
        let revoked = revoked.filter(|it| !signed.revoked_keys.contains(it));
        let revoked = revoked.filter(|node| self.is_revoked(node, ledger));
        facts.extend(revoked.map(Inherited::RevokedKeys));

        let guests = self.guests.iter().filter(|((by, _), _)| self.is_valid(*by));
        let guests = guests.map(|(_, guest)| guest);
        let guests = guests.filter(|it| !signed.guests.contains_key(&(it.host, it.key)));
        facts.extend(guests.cloned().map(Inherited::RemovedGuest));

        let mut versions = self.versions(ledger);
        versions.retain(|version| !signed.versions.contains_key(&version.id));
        facts.extend(versions.into_iter().map(Inherited::Policy));
        facts
    }

    /// The credential of a node that counts in version 0.2: one from the root key, or else the one
    /// with the highest serial.
    #[must_use]
    pub fn credential(&self, node: &NodeId, ledger: &Ledger) -> Option<&Chain> {
        let is_valid = |chain: &&Chain| {
            let guarantor = chain.admin().unwrap_or(chain.claims());
            let by = (guarantor.node, guarantor.serial);
            self.is_valid(by) && (chain.is_of_root() || !is_ended(&by.0, ledger))
        };
        let valid = self.credentials.get(node)?.values().filter(is_valid);
        valid.max_by_key(|chain| {
            let Claims { roles, serial, .. } = chain.claims();
            (chain.is_of_root(), !roles.is_ephemeral, *serial)
        })
    }

    fn machine(&self, node: &NodeId, ledger: &Ledger) -> Option<InheritedMachine> {
        // A revoked admin keeps its last credential, so that people see its name.
        let as_admin = self.credentials.get(node)?.get(node);
        let revoked = as_admin.filter(|_| self.is_revoked_by_root(node));
        let chain = self.credential(node, ledger).or(revoked)?;
        let claims = chain.claims();

        let role = if claims.roles.admin && revoked.is_none() {
            InheritedRole::Admin
        } else if as_admin.is_some() || self.demotions.contains_key(node) {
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
        let Some(revocation) = self.revocations.get(node) else {
            return false;
        };
        let credential = self.credential(node, ledger);
        let is_admin = credential.is_some_and(Chain::is_of_root) || ledger.is_admin(node);

        // An upgraded admin leaves with an entry, which has a cut.
        let has_office = ledger.verdict().offices.contains_key(node);
        let has_left = revocation.by_itself && !(has_office && ledger.has_signed(node));
        let by_admin = || revocation.by_admins.iter().any(|by| self.is_valid(*by));
        revocation.by_root || has_left || (!is_admin && by_admin())
    }

    /// The complete versions of the policy, the oldest first.
    fn versions(&mut self, ledger: &Ledger) -> Vec<PolicyVersion> {
        let publishers = self.chunks.iter();
        let valid = publishers.filter(|(by, _)| self.counts(**by, ledger));
        let chunks = valid.flat_map(|(_, chunks)| chunks.iter().map(|((_, id), it)| (*id, it)));
        let chunks: BTreeMap<ChunkId, &PolicyChunk> = chunks.collect();

        let network = ledger.scope().network();
        let mut verified = std::mem::take(&mut self.versions);
        for (id, _) in chunks.iter().filter(|(_, chunk)| chunk.is_first) {
            let assemble = || {
                PolicyVersion::assemble(*id, &chunks, &network)
                    .filter(|it| it.files.open().is_some())
            };
            let version = verified.remove(id).or_else(assemble);
            self.versions.extend(version.map(|version| (*id, version)));
        }

        let mut versions: Vec<PolicyVersion> = self.versions.values().cloned().collect();
        versions.sort_by_key(|version| version.header.number);
        versions
    }

    /// The highest number of a version of the policy whose publisher is no longer an admin.
    #[must_use]
    pub fn highest_void_version(&self, ledger: &Ledger) -> Option<u64> {
        let publishers = self.chunks.iter();
        let void = publishers.filter(|(by, _)| !self.counts(**by, ledger));
        let latest = void.filter_map(|(_, chunks)| chunks.last_key_value());
        latest.map(|((number, _), _)| *number).max()
    }

    /// The latest network key that an admin with version 0.2 has made.
    #[must_use]
    pub fn network_key(&self, ledger: &Ledger) -> Option<(u32, Commitment)> {
        let counts = |by: &Signer| self.counts(*by, ledger) && !self.has_left(&by.0);
        let valid = self.epochs.iter().filter(|(by, _)| counts(by));
        let keys = valid.map(|(_, key)| *key);
        keys.max_by_key(|(epoch, commitment)| (*epoch, std::cmp::Reverse(*commitment)))
    }

    /// Whether nodes with version 0.2 hold a record with this content at this time, in seconds
    /// since 1970. They would otherwise be offered it again and again.
    #[must_use]
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the ledger replaces no other records"
    )]
    pub fn is_kept(&self, owner: &NodeId, content: &Content, unix_s: u64) -> bool {
        match content {
            Content::Policy { by, .. } => signer(by).is_some() && !self.is_revoked_by_root(owner),
            Content::GuestRemoval { by, .. } => signer(by).is_some_and(|it| self.is_valid(it)),
            Content::Epoch { epoch, by } => {
                let mut others = self.epochs.iter().filter(|(by, _)| self.is_valid(**by));
                signer(by).is_some_and(|it| self.is_valid(it))
                    && !self.has_left(owner)
                    && others.all(|(_, (number, _))| *number <= epoch.number)
            }
            Content::Invite { by, invite, fact } => self.keeps_fact(by, invite, fact, unix_s),
            Content::Revocation { by, .. } => {
                by.revision() < Revision::NINTH && !by.claims().roles.has_lease()
            }
            Content::Reissue { chain } | Content::Demotion { chain, .. } => {
                chain.revision() < Revision::NINTH
            }
            Content::LogEntry { .. } => self.was_admin(owner),
            _ => true,
        }
    }

    /// Whether the root key has ended an admin neither by a record nor by an entry.
    fn counts(&self, by: Signer, ledger: &Ledger) -> bool {
        self.is_valid(by) && !is_ended(&by.0, ledger)
    }

    /// Whether the root key has neither revoked nor demoted an admin by a record.
    fn is_valid(&self, (admin, serial): Signer) -> bool {
        let is_void = self.demotions.get(&admin).is_some_and(|it| serial <= *it);
        !is_void && !self.is_revoked_by_root(&admin)
    }

    fn is_revoked_by_root(&self, node: &NodeId) -> bool {
        self.revocations.get(node).is_some_and(|it| it.by_root)
    }

    fn has_left(&self, node: &NodeId) -> bool {
        self.revocations.get(node).is_some_and(|it| it.by_itself)
    }

    fn was_admin(&self, node: &NodeId) -> bool {
        let credentials = self.credentials.get(node);
        credentials.is_some_and(|it| it.contains_key(node)) || self.demotions.contains_key(node)
    }
}

/// Whether the root key has ended an admin by an entry. It has first inherited the admin's records,
/// so all others are beyond the cut.
fn is_ended(admin: &NodeId, ledger: &Ledger) -> bool {
    let inherited = ledger.judge.index.inherited.machine(admin);
    let has_ended_before = inherited.is_some_and(|it| it.role == InheritedRole::FormerAdmin);
    ledger.verdict().offices.get(admin) == Some(&Office::Ended) && !has_ended_before
}

/// Whether an admin has left after its upgrade. The records that a node held then are the cut.
fn has_resigned(admin: &NodeId, ledger: &Ledger) -> bool {
    ledger.verdict().offices.get(admin) == Some(&Office::Resigned) && ledger.has_signed(admin)
}

/// The admin with this chain; `None` for other chains, and those of later versions.
fn signer(chain: &Chain) -> Option<Signer> {
    let claims = chain.claims();
    let is_old_admin = claims.roles.admin && chain.revision() < Revision::NINTH;
    is_old_admin.then_some((claims.node, claims.serial))
}

/// Whether the records know better than what the root key has signed. We may only lack the record
/// that has made the machine an admin.
fn is_newer(found: &InheritedMachine, signed: Option<&InheritedMachine>) -> bool {
    signed.is_none_or(|signed| {
        let lacks_role = found.role == InheritedRole::Member && signed.role != found.role;
        (found.serial, found.role) > (signed.serial, signed.role) && !lacks_role
    })
}
