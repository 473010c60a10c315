//! The certificates that this node holds. Each has been verified up to the root key.

use crate::limits::{CERTIFICATE_LIFE_DAYS, CERTIFICATE_RENEWAL_DAYS, CERTIFICATES_KEPT_MAX};
use crate::x509::{self, DAY_S, Key, Level};
use ed25519_dalek::SigningKey;
use membership::limits::INTERMEDIATE_LIFE_DAYS;
use minicbor::{Decode, Encode};
use std::collections::BTreeMap;
use std::ops::Range;
use wire::Name;
use wire::certificate::{Authority, Signed};
use zeroize::Zeroizing;

/// A name's certificate, with everything that a TLS server needs.
pub struct Certificate {
    /// The full name, such as `app.home.internal`.
    pub domain: String,
    /// The certificate and its intermediate, in DER.
    pub chain: [Vec<u8>; 2],
    /// The private key in PKCS #8 format, DER-encoded.
    pub key: Zeroizing<Vec<u8>>,
    /// When it expires, in seconds since 1970.
    pub expires_s: u64,
}

/// The content of `StateFile::Certificates`. It has no secrets, because all keys
/// are derived.
#[derive(Debug, Clone, Default, Encode, Decode)]
pub struct SavedCertificates {
    #[n(0)]
    pub(super) authority: Option<Authority>,
    /// This admin's own intermediate.
    #[n(1)]
    pub(super) intermediate: Option<Signed>,
    /// The names whose certificates are renewed. `None` until the first one arrives.
    #[n(2)]
    pub(super) names: BTreeMap<Name, Option<Leaf>>,
}

/// A name's certificate.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(super) struct Leaf {
    #[n(0)]
    pub(super) certificate: Signed,
    #[n(1)]
    pub(super) intermediate: Signed,
    /// The day for which its key was derived.
    #[n(2)]
    pub(super) key_day: u32,
}

impl Leaf {
    /// The days on which it is valid.
    pub(super) fn days(&self, name: &Name) -> Range<u32> {
        let first_day = self.certificate.first_day;
        let level = Level::Leaf {
            name,
            intermediate: &self.intermediate,
        };
        first_day.max(self.intermediate.first_day).into()..level.end_day(first_day)
    }

    /// Whether it ends early, with its intermediate.
    pub(super) fn is_cut_short(&self, name: &Name) -> bool {
        self.days(name).end < u32::from(self.certificate.first_day) + CERTIFICATE_LIFE_DAYS
    }
}

/// The days on which an intermediate is valid.
pub(super) fn intermediate_days(intermediate: &Signed) -> Range<u32> {
    let first_day = u32::from(intermediate.first_day);
    first_day..first_day + INTERMEDIATE_LIFE_DAYS
}

/// The certificates of one zone.
pub(crate) struct Store {
    /// Such as `home.internal`.
    pub zone: String,
    pub saved: SavedCertificates,
    /// The network's root public key.
    root: [u8; 32],
    /// This node's key, from which the keys of its certificates are derived.
    pub(super) own: SigningKey,
}

impl Store {
    /// Drops the saved certificates that are for another zone, or for earlier keys of this machine.
    pub(super) fn new(
        zone: String,
        saved: SavedCertificates,
        root: [u8; 32],
        own: SigningKey,
    ) -> Self {
        let mut store = Self {
            zone,
            saved: SavedCertificates::default(),
            root,
            own,
        };
        if let Some(authority) = saved.authority {
            store.accept_authority(authority, 0);
        }
        store.saved.intermediate = saved
            .intermediate
            .filter(|it| store.is_own_intermediate(it));
        for (name, leaf) in saved.names {
            let leaf = leaf.filter(|leaf| store.assemble(&name, leaf).is_some());
            store.saved.names.insert(name, leaf);
        }
        store
    }

    /// Discards all certificates if their CA is older than this generation. Returns whether it did.
    pub(crate) fn discard_before(&mut self, generation: u16) -> bool {
        let is_replaced = |it: &mut Authority| x509::generation_of(it) < generation;
        if self.saved.authority.take_if(is_replaced).is_none() {
            return false;
        }
        self.saved.intermediate = None;
        self.saved.names.values_mut().for_each(|leaf| *leaf = None);
        true
    }

    /// Keeps the CA if it is the first since this generation, and the root key has signed it.
    /// Returns whether it did.
    pub(super) fn accept_authority(&mut self, authority: Authority, generation: u16) -> bool {
        let is_new = self.saved.authority.is_none()
            && x509::generation_of(&authority) >= generation
            && x509::verify_authority(&self.root, &self.zone, &authority).is_some();
        if is_new {
            self.saved.authority = Some(authority);
        }
        is_new
    }

    /// Keeps an intermediate if it is ours and better than the present one. Returns whether it did.
    pub(super) fn accept_intermediate(&mut self, intermediate: Signed, today: u32) -> bool {
        let present = self.saved.intermediate.as_ref().map(intermediate_days);
        let is_new = is_better(&intermediate_days(&intermediate), present, today)
            && self.is_own_intermediate(&intermediate);
        if is_new {
            self.saved.intermediate = Some(intermediate);
        }
        is_new
    }

    /// Keeps a certificate if it was requested and is better than the present one. Returns whether
    /// it did.
    pub(super) fn accept_leaf(&mut self, name: &Name, leaf: Leaf, today: u32) -> bool {
        let Some(present) = self.saved.names.get(name) else {
            return false;
        };
        let is_new = is_better(
            &leaf.days(name),
            present.map(|present| present.days(name)),
            today,
        ) && self.assemble(name, &leaf).is_some();
        if is_new {
            self.saved.names.insert(name.clone(), Some(leaf));
        }
        is_new
    }

    /// Forgets names that this node no longer has, unless their certificates may still be useful.
    pub(super) fn forget_lost_names(&mut self, is_own: impl Fn(&Name) -> bool, today: u32) {
        let has_room = self.saved.names.len() <= CERTIFICATES_KEPT_MAX;
        self.saved.names.retain(|name, leaf| {
            is_own(name) || (has_room && leaf.is_some_and(|leaf| today < leaf.days(name).end))
        });
    }

    /// Whether this admin's intermediate is due, if a new one would last for `admin_days`.
    pub(super) fn needs_intermediate(&self, admin_days: u32, today: u32) -> bool {
        let days = self.saved.intermediate.as_ref().map(intermediate_days);
        is_due(days, admin_days, today)
    }

    /// The day on which this admin's intermediate ends; 0 without one.
    pub(crate) fn intermediate_end(&self) -> u32 {
        let intermediate = self.saved.intermediate.as_ref();
        intermediate.map_or(0, |it| intermediate_days(it).end)
    }

    pub(super) fn needs_leaf(&self, name: &Name, today: u32) -> bool {
        is_due(
            self.leaf(name).map(|leaf| leaf.days(name)),
            CERTIFICATE_LIFE_DAYS,
            today,
        )
    }

    pub(super) fn leaf(&self, name: &Name) -> Option<&Leaf> {
        self.saved.names.get(name)?.as_ref()
    }

    /// The latest certificate of a name, even if it has expired.
    pub(crate) fn certificate(&self, name: &Name) -> Option<Certificate> {
        self.assemble(name, self.leaf(name)?)
    }

    pub(crate) fn is_valid(&self, name: &Name, today: u32) -> bool {
        self.leaf(name)
            .is_some_and(|leaf| leaf.days(name).contains(&today))
    }

    /// The CA's certificate in DER.
    pub(crate) fn authority(&self) -> Option<Vec<u8>> {
        x509::verify_authority(&self.root, &self.zone, self.saved.authority.as_ref()?)
    }

    /// Builds a certificate; `None` unless its chain verifies and this node has its key.
    fn assemble(&self, name: &Name, leaf: &Leaf) -> Option<Certificate> {
        let level = Level::Leaf {
            name,
            intermediate: &leaf.intermediate,
        };
        let chain = [
            x509::verify(&self.zone, level, &leaf.certificate)?,
            self.verify_intermediate(&leaf.intermediate)?,
        ];
        let key = Key::of_name(&self.own, &self.zone, name, leaf.key_day);
        (key.public() == leaf.certificate.key).then(|| Certificate {
            domain: format!("{name}.{}", self.zone),
            chain,
            key: key.to_pkcs8(),
            expires_s: u64::from(leaf.days(name).end) * DAY_S,
        })
    }

    fn is_own_intermediate(&self, intermediate: &Signed) -> bool {
        self.verify_intermediate(intermediate).is_some()
            && intermediate.key == Key::of_admin(&self.own, &self.zone).public()
    }

    fn verify_intermediate(&self, intermediate: &Signed) -> Option<Vec<u8>> {
        let authority = &self.saved.authority.as_ref()?.certificate;
        x509::verify(&self.zone, Level::Intermediate { authority }, intermediate)
    }
}

/// Whether a certificate is valid, and outlasts the present one. An issuer with a wrong clock
/// therefore does no harm.
fn is_better(days: &Range<u32>, present: Option<Range<u32>>, today: u32) -> bool {
    days.contains(&today)
        && present.is_none_or(|present| !present.contains(&today) || present.end < days.end)
}

/// Whether a certificate is missing, invalid, or should be renewed. One that was cut short is due
/// early.
fn is_due(days: Option<Range<u32>>, life_days: u32, today: u32) -> bool {
    // Each begins a day early, so a new one is already a day old.
    let age = (life_days / 10).clamp(2, CERTIFICATE_RENEWAL_DAYS);
    days.is_none_or(|days| !days.contains(&today) || days.end - today + age <= life_days)
}
