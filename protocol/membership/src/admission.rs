//! An admin's side of enrolments with the public link: decides with its [`Places`], and signs a
//! lease.
//!
//! The admin publishes nothing about the new member, and does not add it to its peers.

use super::{Context, Membership, MembershipOutput};
use crate::enrolment_relay::{JoinerPath, can_be_dialled, public_first};
use crate::limits::{PLACES_DELAY, PLACES_UNWRITTEN_MAX};
use crate::open::{AdminAllocation, Applicant, Places, Settings, StoredPlaces};
use component::state::StateFile;
use component::{Event, Selected};
use ledger::Keys;
use std::net::Ipv4Addr;
use std::time::Instant;
use wire::datagram::Enrolment;
use wire::enrolment::{Answer, CONTACTS_MAX, EnrolmentRefusal, Request};
use wire::invite::ADDRESSES_MAX;
use wire::open::{Application, NONCE_LENGTH};
use wire::{Admission, Chain, Invite, KeyBinding, Name, NodeId, NoisePublicKey, cbor};

/// The settings of an open network, and the places of this admin.
#[derive(Default)]
pub(super) struct Admissions {
    settings: Settings,
    pub(super) places: Places,
    /// Leases since the start.
    granted: u32,
}

/// A verified application.
struct Verified {
    applicant: Applicant,
    noise_key: NoisePublicKey,
    binding: KeyBinding,
    /// The name without its number.
    name: Name,
    /// The serial of the previous credential, or 0.
    serial: u64,
}

impl Membership {
    /// The public link, with addresses of this node if it is an entry node, and of other entry
    /// nodes.
    pub fn link(&self, context: &Context<'_>) -> Invite {
        let own = context.identity.node();
        let mut entry_nodes: Vec<_> = self
            .members
            .invited()
            .filter(|claims| claims.node != own)
            .collect();
        entry_nodes.retain(|claims| claims.roles.admin || can_be_dialled(&claims.node, context));
        entry_nodes.sort_by_key(|claims| claims.precedence());
        let mut lists: Vec<_> = self
            .is_entry_node()
            .then(|| public_first(context.candidates.to_vec()))
            .into_iter()
            .collect();
        lists.extend(
            entry_nodes
                .iter()
                .take(ADDRESSES_MAX)
                .map(|claims| self.dialled_at(&claims.node, context)),
        );
        let in_turn =
            (0..ADDRESSES_MAX).flat_map(|at| lists.iter().filter_map(move |list| list.get(at)));
        let mut addresses = public_first(in_turn.copied().collect());
        addresses.truncate(ADDRESSES_MAX);
        wire::open::link(
            self.members.id(),
            self.members.common_name.clone(),
            own,
            addresses,
        )
    }

    /// The settings of an open network.
    pub fn settings(&self) -> &Settings {
        &self.admissions.settings
    }

    /// Applies the settings in a new version of the policy.
    pub fn handle_settings(&mut self, settings: Settings) {
        self.admissions.settings = settings;
    }

    /// This admin's share of the network's addresses and places.
    pub fn share(&self) -> Option<AdminAllocation> {
        let is_gone = |admin: &NodeId| self.members.ledger.is_former_admin(admin);
        let own = self.members.own_id();
        self.settings()
            .share(&own, self.members.range(), is_gone)
            .filter(|_| self.is_admin())
    }

    pub(crate) fn places_taken(&self) -> u32 {
        self.admissions.places.taken()
    }

    /// Takes over the places that this admin had handed out before its start.
    pub fn restore_places(&mut self, stored: Option<StoredPlaces>, cursor: u32) {
        self.admissions.places = stored.map_or_else(|| Places::new(cursor), Places::restore);
    }

    /// Those places, for the state file.
    pub fn stored_places(&self) -> Option<StoredPlaces> {
        (self.members.is_open() && self.is_admin()).then(|| self.admissions.places.stored())
    }

    /// Handles a joiner's message with the link.
    pub(super) fn take_application(
        &mut self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let share = self.share();
        if share.is_none() && !self.serves_logins() {
            return None;
        }
        let (body, _nonce) = message.body.split_last_chunk::<NONCE_LENGTH>()?;
        let message = Enrolment { body, ..*message };
        if message.stage == 1 {
            return self.begin_enrolment(&message, way, context, now);
        }
        let (requester, payload) = self.read_third(&message, way, context)?;
        let application = cbor::decode(&payload).ok()?;
        if let Application::Login {
            request,
            call,
            is_renewal,
        } = application
        {
            return self.take_login(requester, request, call, is_renewal);
        }

        let verified = self.verify(application, requester.noise_key, way)?;
        let answer = match self.grant(&verified, share?, context, now) {
            Ok(chain) => {
                // Different contacts for each joiner, so that no member serves all of them.
                let listed = context
                    .topology
                    .states()
                    .filter(|(_, state)| state.may_be_dialled());
                let contacts = context
                    .random
                    .some_of(listed.map(|(node, _)| *node).collect(), CONTACTS_MAX);
                self.accepted(&chain, contacts, way, context)
            }
            Err(refusal) => Answer::Refused { refusal },
        };
        self.send_answer(&requester, &answer, context);
        Some(())
    }

    fn verify(
        &self,
        application: Application,
        noise_key: NoisePublicKey,
        way: JoinerPath,
    ) -> Option<Verified> {
        let prefix = way.prefix();
        match application {
            Application::Join(Request {
                node,
                binding,
                name,
                ..
            }) => {
                binding.verify(&self.members.id(), &node, &noise_key).ok()?;
                let applicant = Applicant {
                    node,
                    prefix,
                    former: None,
                    listing: None,
                };
                Some(Verified {
                    applicant,
                    noise_key,
                    binding,
                    name,
                    serial: 0,
                })
            }
            Application::Renew { chain, listing } => {
                let chain = Chain::verify(&chain, &self.members.id()).ok()?;
                let claims = Some(chain.claims())
                    .filter(|it| it.noise_key == noise_key && it.roles.is_public())?;
                // A revoked admin can still sign credentials, so they prove no former membership.
                let former = self.members.is_admin(&chain.guarantor()).then_some(claims);
                let address = former.map(|it| it.ipv4.addr());
                Some(Verified {
                    applicant: Applicant {
                        node: claims.node,
                        prefix,
                        former: address,
                        listing,
                    },
                    noise_key,
                    binding: chain.binding(),
                    name: claims.name.as_str().rsplit_once('-')?.0.parse().ok()?,
                    serial: former.map_or(0, |it| it.serial),
                })
            }
            Application::Login { .. } => None,
        }
    }

    fn grant(
        &mut self,
        verified: &Verified,
        share: AdminAllocation,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<Chain, EnrolmentRefusal> {
        let node = verified.applicant.node;
        // A lease would outrank the credential of an invited member.
        let was_invited =
            self.members.last_claims(&node).is_some() && !self.members.is_public(&node);
        if was_invited || self.members.is_removed(&node) {
            return Err(EnrolmentRefusal::Revoked);
        }
        let would_skip = self.admissions.places.will_skip();
        let grant = self
            .admissions
            .places
            .admit(verified.applicant, share, context.system_s)?;
        // Unless the skip is written, a second crash would lead to the same addresses again.
        let has_skipped = would_skip && !self.admissions.places.will_skip();
        let is_urgent = has_skipped || self.admissions.granted.is_multiple_of(PLACES_UNWRITTEN_MAX);
        self.admissions.granted = self.admissions.granted.wrapping_add(1);
        let write_at = if is_urgent { now } else { now + PLACES_DELAY };
        self.push(MembershipOutput::WriteBy(StateFile::Leases, write_at));
        let name = self.public_name(verified, grant.address, context);
        let keys = Keys {
            node,
            noise_key: verified.noise_key,
            binding: verified.binding,
        };
        let mut claims = self.new_claims(keys, name.clone(), grant.address, context);
        // The ledger never names a public member: its lease alone counts.
        claims.roles.needs_ledger = false;
        claims.roles.admission = if grant.is_listed {
            Admission::Listed
        } else {
            Admission::Unlisted
        };
        claims.not_before_s = context.system_s;
        claims.expires_s = grant.expires_s;
        claims.serial = claims.serial.max(verified.serial.saturating_add(1));
        if verified.applicant.former != Some(grant.address) {
            self.push(MembershipOutput::Event(Event::Enrolled(node, name)));
        }
        self.sign_claims(claims, verified.binding, context)
            .map_err(|_| EnrolmentRefusal::Unable)
    }

    /// The requested name and the number of the address, which no other public member has.
    fn public_name(&self, verified: &Verified, address: Ipv4Addr, context: &Context<'_>) -> Name {
        let node = verified.applicant.node;
        let number = (address & self.members.range().hostmask()).to_bits();
        let name = verified.name.numbered(number);
        let is_free = context
            .naming
            .user_of_name(&name, &self.members)
            .is_none_or(|user| user == node);
        if is_free && !self.members.policy_names.contains(&name) {
            return name;
        }
        node.short()
            .parse::<Name>()
            .expect("base32 digits make a label")
            .numbered(number)
    }

    /// Finds a public member that is not our peer: by its whole id, or by its name or address if we
    /// admitted it.
    pub(super) fn select_unlisted(&self, selector: &str) -> Option<Selected> {
        let number = selector
            .rsplit_once('-')
            .and_then(|(_, number)| number.parse::<u32>().ok());
        let address = number.map(|number| self.members.range().network() | Ipv4Addr::from(number));
        let admitted = address
            .or(selector.parse().ok())
            .and_then(|address| self.admissions.places.holder(address));
        let node = admitted
            .or(NodeId::parse(selector))
            .filter(|_| self.members.is_open())?;
        let name = number
            .and_then(|_| selector.parse().ok())
            .unwrap_or_else(|| self.members.name_of(&node));
        Some(Selected { node, name })
    }
}
