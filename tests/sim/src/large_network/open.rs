//! A large open network whose public members come and go.
//!
//! Real: each admin's [`Places`] and share, each member's [`Supernodes`], and HyParView and
//! Plumtree between listed members. Modelled: enrolments and the sessions of unlisted members,
//! which take no time and cost the bytes in [`COSTS`]. Members act once a minute, and leave without
//! notice.

use super::{LargeNetwork, LinkConditions, id, number};
use crate::Random;
use fastpath::Prefix;
use membership::open::{AdminAllocation, Applicant, Grant, Places, Settings, Supernodes};
use node::limits::{
    ADDRESS_REST_S, CLOCK_SKEW_S, SUPERNODE_OFFER_S, SUPERNODES_TARGET, UNLISTED_PEERS_MAX,
};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;
use wire::NodeId;
use wire::open::Listing;

/// Time between two steps, in seconds.
const STEP_S: u64 = 60;
/// Members whose supernodes work look for better ones at this interval, in seconds. Real ones do so
/// sooner.
const REVIEW_S: u64 = 600;
/// Pairs of supernodes that a member tries in one step: it gives one up after about 10 s.
const TRIES_PER_STEP: usize = 6;
/// Members per thousand that can be dialled.
const DIALLED_PER_MILLE: u32 = 100;

/// Bytes of UDP payload. `tests/sim/tests/open` checks that real Nodes stay within it.
#[derive(Debug, Clone, Copy)]
pub struct Costs {
    /// Both ends of an idle session with a supernode, per second.
    pub idle: u64,
    /// An enrolment or a change of supernodes, with the new sessions and the policy.
    pub join: u64,
    /// The records of one listed member, on their way to one unlisted member.
    pub listing: u64,
}

/// The costs in this model.
pub const COSTS: Costs = Costs {
    idle: 12,
    join: 50_000,
    listing: 4_000,
};

/// Counters since the last [`OpenNetwork::take_tally`].
#[derive(Debug, Default, Clone, Copy)]
pub struct Tally {
    /// Members that have joined.
    pub joins: u64,
    /// Members that have left.
    pub leaves: u64,
    /// Joins and renewals that all admins refused.
    pub refusals: u64,
    /// Leases for listed members. Only these cause records.
    pub listings: u64,
    /// Bytes to and from unlisted members.
    pub bytes: u64,
    /// The sum of the time that all members were present, in seconds.
    pub member_s: u64,
    /// The part of that time without a supernode.
    pub cut_off_s: u64,
    /// The most unlisted peers of one node.
    pub load_max: usize,
    /// The most listed members, including those that have left.
    pub listed_max: usize,
}

struct Public {
    applicant: Applicant,
    admin: usize,
    renew_s: u64,
    /// Its number among the listed members.
    listed: Option<u32>,
    ranking: Supernodes,
    supernodes: Vec<NodeId>,
}

/// The simulated network.
pub struct OpenNetwork {
    /// The listed members. The first ones are the admins.
    pub listed: LargeNetwork,
    admins: Vec<(Places, AdminAllocation)>,
    members: Vec<Public>,
    /// For each listed member, when its record is dropped.
    records: BTreeMap<NodeId, u64>,
    /// The unlisted peers of each listed member.
    loads: Vec<usize>,
    /// Members that were listed since the last review.
    new: Vec<NodeId>,
    /// The last holder of each address, and until when a node may accept its credential.
    addresses: BTreeMap<Ipv4Addr, (NodeId, u64)>,
    random: Random,
    unix_s: u64,
    tally: Tally,
}

impl OpenNetwork {
    /// Creates a network with the default size of range.
    ///
    /// # Panics
    /// If there are more admins than pools.
    #[must_use]
    pub fn new(admins: u32, limit: u32, seed: u64) -> Self {
        let mut listed = LargeNetwork::new(LinkConditions::default(), seed);
        listed.join(admins, Duration::from_secs(STEP_S));
        let settings = Settings {
            is_open: true,
            limit,
            pools: (0..admins).map(id).collect(),
        };
        let range = "10.160.0.0/12".parse().expect("the literal is valid");
        let admin = |node| {
            (
                Places::new(0),
                settings
                    .share(node, range, |_| false)
                    .expect("this NAT has a port pool"),
            )
        };
        Self {
            listed,
            admins: settings.pools.iter().map(admin).collect(),
            members: vec![],
            new: vec![],
            records: settings
                .pools
                .iter()
                .map(|admin| (*admin, u64::MAX))
                .collect(),
            loads: vec![0; admins as usize],
            addresses: BTreeMap::new(),
            random: Random::new(seed),
            unix_s: 0,
            tally: Tally::default(),
        }
    }

    /// Runs one minute. Each member stays for `stay` on average, and new ones join until there are
    /// `size`.
    ///
    /// # Panics
    /// If two members get the same address.
    pub fn step(&mut self, size: usize, stay: Duration) {
        self.unix_s += STEP_S;
        self.records.retain(|_, until_s| self.unix_s <= *until_s);
        let mut members = std::mem::take(&mut self.members);
        let listings = self.tally.listings;
        members.retain_mut(|member| {
            let stays = self.random.u64() % stay.as_secs() >= STEP_S
                && (self.unix_s < member.renew_s || self.enrol(member));
            if !stays {
                self.leave(member);
            }
            stays
        });
        members.extend((members.len()..size).filter_map(|_| self.join()));
        let all: Vec<NodeId> = self.records.keys().copied().collect();
        let new = if self.unix_s.is_multiple_of(REVIEW_S) {
            std::mem::take(&mut self.new)
        } else {
            vec![]
        };
        for member in members.iter_mut().filter(|member| member.listed.is_none()) {
            self.connect(member, &all, &new);
            self.tally.cut_off_s += if member.supernodes.is_empty() {
                STEP_S
            } else {
                0
            };
            self.tally.bytes += member.supernodes.len() as u64 * COSTS.idle * STEP_S;
            self.tally.bytes += (self.tally.listings - listings) * COSTS.listing;
        }
        self.tally.member_s += members.len() as u64 * STEP_S;
        self.tally.load_max = self
            .loads
            .iter()
            .copied()
            .fold(self.tally.load_max, usize::max);
        self.tally.listed_max = self.tally.listed_max.max(all.len());
        self.members = members;
        self.listed.run(Duration::from_secs(STEP_S));
    }

    /// Applies to every admin with new keys from this address. Returns the number of places that
    /// this took.
    pub fn flood(&mut self, from: Ipv4Addr) -> usize {
        let applicant = self.applicant(from);
        let unix_s = self.unix_s;
        self.admins
            .iter_mut()
            .filter_map(|(places, share)| places.admit(applicant, *share, unix_s).ok())
            .count()
    }

    /// Number of public members that have received a record, or whose supernode has.
    #[must_use]
    pub fn reached(&self, record: u64) -> usize {
        let holds = |at: u32| {
            self.listed.members[at as usize]
                .as_ref()
                .is_some_and(|it| it.held.contains(&record))
        };
        self.members
            .iter()
            .filter(|it| it.supernodes.iter().map(number).chain(it.listed).any(holds))
            .count()
    }

    /// Number of places that are taken, including those of members that have left recently.
    #[must_use]
    pub fn places_taken(&self) -> u32 {
        self.admins.iter().map(|(places, _)| places.taken()).sum()
    }

    /// Returns the counters and resets them.
    pub fn take_tally(&mut self) -> Tally {
        std::mem::take(&mut self.tally)
    }

    fn applicant(&mut self, from: Ipv4Addr) -> Applicant {
        Applicant {
            node: NodeId(self.random.bytes()),
            prefix: Prefix::of(from.into()),
            former: None,
            listing: None,
        }
    }

    fn join(&mut self) -> Option<Public> {
        let from = Ipv4Addr::from(self.random.bytes::<4>());
        let mut member = Public {
            applicant: self.applicant(from),
            admin: self.random.below(self.admins.len()),
            renew_s: 0,
            listed: None,
            ranking: Supernodes::new(self.random.u64()),
            supernodes: vec![],
        };
        self.enrol(&mut member).then_some(())?;
        if self.random.per_mille(DIALLED_PER_MILLE) {
            (member.applicant.listing, member.renew_s) =
                (Some(Listing::Supernode), self.unix_s + SUPERNODE_OFFER_S);
        }
        self.tally.joins += 1;
        self.tally.bytes += self.records.len() as u64 * COSTS.listing;
        Some(member)
    }

    /// Asks the member's admin for a lease, and then the others.
    fn enrol(&mut self, member: &mut Public) -> bool {
        self.tally.bytes += COSTS.join;
        for _ in 0..self.admins.len() {
            let (places, share) = &mut self.admins[member.admin];
            if let Ok(grant) = places.admit(member.applicant, *share, self.unix_s) {
                self.take_lease(member, grant);
                return true;
            }
            member.admin = (member.admin + 1) % self.admins.len();
        }
        self.tally.refusals += 1;
        false
    }

    fn take_lease(&mut self, member: &mut Public, grant: Grant) {
        let node = member.applicant.node;
        let last = self
            .addresses
            .insert(grant.address, (node, grant.expires_s + ADDRESS_REST_S));
        assert!(
            last.is_none_or(|(holder, until_s)| holder == node || until_s < self.unix_s),
            "{grant:?} is in use"
        );
        (member.applicant.former, member.renew_s) =
            (Some(grant.address), self.unix_s.midpoint(grant.expires_s));
        if grant.is_listed {
            self.disconnect(member);
            let at = *member.listed.get_or_insert_with(|| {
                self.listed.join(1, Duration::ZERO);
                self.new.push(id(self.loads.len() as u32));
                self.loads.push(0);
                self.loads.len() as u32 - 1
            });
            self.records.insert(id(at), grant.expires_s + CLOCK_SKEW_S);
            self.tally.listings += 1;
            self.listed.publish();
        }
    }

    /// Updates a member's supernodes. While they work, only a `new` listed member can outrank them.
    fn connect(&mut self, member: &mut Public, all: &[NodeId], new: &[NodeId]) {
        let working = member
            .supernodes
            .iter()
            .filter(|node| self.listed.is_alive(number(node)))
            .count();
        if working == SUPERNODES_TARGET && new.is_empty() {
            return;
        }
        let before = self.disconnect(member);
        let few = [&before, new].concat();
        let mut candidates = if before.len() < SUPERNODES_TARGET {
            all
        } else {
            &few
        };
        let accepts = |node: &NodeId| {
            self.listed.is_alive(number(node))
                && self.loads[number(node) as usize] < UNLISTED_PEERS_MAX
        };
        for _ in 0..TRIES_PER_STEP {
            let chosen = member
                .ranking
                .choose(candidates.iter().map(|node| (*node, true)));
            let (working, failed): (Vec<_>, Vec<_>) = chosen.into_iter().partition(accepts);
            member.supernodes = working;
            if failed.is_empty() {
                break;
            }
            failed
                .into_iter()
                .for_each(|node| member.ranking.handle_failure(node));
            candidates = all;
        }
        member
            .supernodes
            .iter()
            .for_each(|node| self.loads[number(node) as usize] += 1);
        self.tally.bytes += if member.supernodes == before {
            0
        } else {
            COSTS.join
        };
    }

    fn disconnect(&mut self, member: &mut Public) -> Vec<NodeId> {
        member
            .supernodes
            .iter()
            .for_each(|node| self.loads[number(node) as usize] -= 1);
        std::mem::take(&mut member.supernodes)
    }

    fn leave(&mut self, member: &mut Public) {
        self.tally.leaves += 1;
        self.disconnect(member);
        if let Some(at) = member.listed {
            self.listed.members[at as usize] = None;
        }
    }
}
