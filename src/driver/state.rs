//! The node's state files. `damage` decides what happens if one cannot be read.

mod damage;
mod legacy;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use anyhow::Result;
use ipnet::IpNet;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use node::state::{self, Contact, IssuedInvite, LastSeen, Leases, Network, StateError};
use node::{Guest, Identity, LoginSession, OwnAppRecord, PublishedService, SavedCertificates};
use wire::record::{AdvertisedRoute, ROUTE_OFFERS_MAX};
use wire::{Candidate, GuestKey, Invite, Name, StreamUrl};
use zeroize::Zeroizing;

pub(crate) use self::damage::RESTORE_KEYS;
pub use self::damage::missing_essential;
use self::damage::{
    load_ledger, load_precious, load_rebuildable, missing, must_be_unused, unreadable,
};
use super::guest_endpoints::GuestCode;
use crate::proxy::SavedOwners;
use crate::store::{StateDirectory, StateFile, StoreError};
use platform::clock;

/// The UDP port of the last start.
const LISTEN: StateFile = StateFile::rebuildable("listen");

/// Routes that this machine advertises.
const OFFERS: StateFile = StateFile::precious("offers");

/// Prefixes that this machine accepted before they needed consent, one on each line.
const INHERITED: StateFile = StateFile::precious("inherited");

/// The [`Footprint`] of this network: its zone in the first line, and then a subnet on each.
const FOOTPRINT: StateFile = StateFile::rebuildable("footprint");

/// The URLs of the invite with which this machine has joined, one on each line.
const INVITE_URLS: StateFile = StateFile::rebuildable("invite-urls");

/// DHT contacts, from which the client bootstraps after a restart.
const DHT: StateFile = StateFile::rebuildable("dht");
/// Length of a contact in bytes: IPv4 address and port, as in BEP 5.
const DHT_CONTACT_LENGTH: usize = 6;

/// The guests' last known addresses.
const PLACES: StateFile = StateFile::rebuildable("places");

/// The endpoints and tunnel modes of the guests' configurations, without private keys.
const GUEST_CODES: StateFile = StateFile::precious("guest-codes");

/// The network's name on the other members, if this machine has joined under another one.
const COMMON_NAME: StateFile = StateFile::precious("common-name");

/// The user to whom each port of a published server belongs.
const PORT_OWNERS: StateFile = StateFile::precious("port-owners");

/// The latest removals of commands, so that repeating one succeeds.
const REMOVALS: StateFile = StateFile::rebuildable("removals");

/// New keys that this machine does not use yet.
const ROTATION: StateFile = StateFile::precious("rotation");

/// The progress of a key rotation.
#[derive(Encode, Decode)]
pub(super) enum Rotation {
    /// The invite's admin has been asked.
    #[n(0)]
    Asked {
        #[n(0)]
        identity: ByteVec,
        #[n(1)]
        invite: String,
    },
    /// The admin has agreed. The next start uses the new keys.
    #[n(1)]
    Agreed {
        #[n(0)]
        identity: ByteVec,
        #[n(1)]
        network: ByteVec,
    },
}

impl Rotation {
    pub(super) fn asked(next: &Identity, invite: &Invite) -> Self {
        Self::Asked {
            identity: next.encode().to_vec().into(),
            invite: invite.to_string(),
        }
    }

    pub(super) fn agreed(next: &Identity, network: &Network) -> Self {
        Self::Agreed {
            identity: next.encode().to_vec().into(),
            network: network.encode().to_vec().into(),
        }
    }
}

/// Saves the progress of a key rotation.
pub(super) fn save_rotation(
    directory: &StateDirectory,
    rotation: &Rotation,
) -> Result<(), StoreError> {
    // The file may still hold the only saved copy of the present keys.
    directory.catch_up()?;
    directory.write(ROTATION, &Zeroizing::new(wire::cbor::encode(rotation)))
}

/// Deletes the progress of a key rotation.
pub(super) fn forget_rotation(directory: &StateDirectory) -> Result<(), StoreError> {
    directory.remove(ROTATION)
}

/// The new keys and the invite of a request that was open before the restart.
pub(super) fn load_asked(directory: &StateDirectory) -> Option<(Identity, Invite)> {
    let bytes = directory.read(ROTATION).ok()??;
    match wire::cbor::decode(&bytes).ok()? {
        Rotation::Asked { identity, invite } => {
            Some((Identity::decode(&identity).ok()?, invite.parse().ok()?))
        }
        Rotation::Agreed { .. } => None,
    }
}

/// Replaces this machine's keys with the new ones. The rotation's file stays until they are on the
/// disk, so that the next start can do it again.
fn take_new_keys(directory: &StateDirectory) -> Result<()> {
    let Some(bytes) = directory.read_or_set_aside(ROTATION)? else {
        return Ok(());
    };
    let rotation = wire::cbor::decode(&bytes)
        .map_err(|error| unreadable(directory, "rotation", error.into()))?;
    let Rotation::Agreed { identity, network } = rotation else {
        return Ok(());
    };

    let next =
        Identity::decode(&identity).map_err(|error| unreadable(directory, "rotation", error))?;
    let has_keys =
        load_identity(directory).is_ok_and(|own| own.is_some_and(|own| own.node() == next.node()));
    let saved = directory
        .read(store_file(state::StateFile::Network))
        .ok()
        .flatten();

    if !has_keys || saved.is_none_or(|saved| Network::decode(&saved, &next).is_err()) {
        // If the old keys were stolen, so were the invites.
        directory.write_or_defer(
            store_file(state::StateFile::Invites),
            &state::encode(&Vec::<IssuedInvite>::new()),
        )?;
        directory.write_or_defer(store_file(state::StateFile::Identity), &identity)?;
        directory.write_or_defer(store_file(state::StateFile::Network), &network)?;
    }

    if let Err(error) = directory
        .catch_up()
        .and_then(|()| forget_rotation(directory))
    {
        tracing::warn!("{error}");
    }
    Ok(())
}

/// A guest and its last known address.
pub(super) type GuestEndpoint = (GuestKey, Candidate);

/// Everything that survives a restart.
pub(super) struct Loaded {
    pub(super) identity: Identity,
    pub(super) network: Network,
    pub(super) invites: Vec<IssuedInvite>,
    pub(super) ledger: state::StoredLedger,
    pub(super) legacy: state::Legacy,
    pub(super) records: state::StoredRecords,
    pub(super) contacts: Vec<Contact>,
    pub(super) published_services: Vec<PublishedService>,
    pub(super) guests: Vec<Guest>,
    pub(super) app_records: Vec<OwnAppRecord>,
    pub(super) leases: Leases,
    pub(super) last_seen: Vec<LastSeen>,
    pub(super) certificates: SavedCertificates,
    pub(super) logins: Vec<LoginSession>,
    /// Routes that this machine advertises.
    pub(super) offers: Vec<AdvertisedRoute>,
    pub(super) invite_urls: Vec<StreamUrl>,
    /// Whether this machine has just joined over TCP, because UDP did not work.
    pub(super) by_tcp: bool,
    /// The path to the issuer, if this machine has just joined through a punched hole.
    pub(super) punched_path: Option<node::Remote>,
}

/// The store's name and category for a state file of `overlay`.
pub(crate) fn store_file(file: state::StateFile) -> StateFile {
    match file {
        state::StateFile::Identity => const { StateFile::essential("identity") },
        state::StateFile::Network => const { StateFile::essential("network") },
        state::StateFile::Invites => const { StateFile::precious("invites") },
        state::StateFile::Ledger => const { StateFile::precious("ledger") },
        state::StateFile::Legacy => const { StateFile::precious("legacy") },
        state::StateFile::Records => const { StateFile::rebuildable("records") },
        state::StateFile::Contacts => const { StateFile::rebuildable("contacts") },
        state::StateFile::Services => const { StateFile::precious("services") },
        state::StateFile::Guests => const { StateFile::precious("guests") },
        state::StateFile::AppRecords => const { StateFile::precious("app-records") },
        state::StateFile::Leases => const { StateFile::rebuildable("leases") },
        state::StateFile::LastSeen => const { StateFile::rebuildable("last-seen") },
        state::StateFile::Certificates => const { StateFile::rebuildable("certificates") },
        state::StateFile::Logins => const { StateFile::precious("logins") },
    }
}

/// Reads all state files. Returns `None` if this machine is not a member.
pub(super) fn load(directory: &StateDirectory) -> Result<Option<Loaded>> {
    // Finish an interrupted key rotation first: it replaces the files that are read below.
    take_new_keys(directory)?;
    let identity = load_identity(directory)?;
    let network = directory.read(store_file(state::StateFile::Network))?;
    let Some(network) = network else {
        must_be_unused(directory, identity.as_ref())?;
        return Ok(None);
    };

    let Some(identity) = identity else {
        return Err(missing(directory, state::StateFile::Identity));
    };
    let network =
        Network::decode(&network, &identity).map_err(|e| unreadable(directory, "network", e))?;

    let ledger = load_ledger(directory, &network.id())?;
    // This also resumes a deferred write of the records, which the conversion reads.
    let records = load_rebuildable(directory, state::StateFile::Records, state::decode_records)?;

    Ok(Some(Loaded {
        legacy: legacy::load(directory, &network, &ledger)?,
        ledger,
        records,
        network,
        identity,
        invites: load_precious(directory, state::StateFile::Invites, state::decode)?,
        published_services: load_precious(directory, state::StateFile::Services, state::decode)?,
        guests: load_precious(directory, state::StateFile::Guests, state::decode)?,
        app_records: load_precious(directory, state::StateFile::AppRecords, state::decode)?,
        leases: load_rebuildable(directory, state::StateFile::Leases, state::decode_leases)?,
        certificates: load_rebuildable(directory, state::StateFile::Certificates, |bytes| {
            Ok(wire::cbor::decode(bytes)?)
        })?,
        contacts: load_rebuildable(directory, state::StateFile::Contacts, state::decode)?,
        last_seen: load_rebuildable(directory, state::StateFile::LastSeen, state::decode)?,
        logins: load_precious(directory, state::StateFile::Logins, state::decode)?,
        offers: load_offers(directory)?,
        invite_urls: load_invite_urls(directory),
        by_tcp: false,
        punched_path: None,
    }))
}

/// The name of the network, if the membership can be read. Changes no file.
pub(crate) fn load_network_name(directory: &StateDirectory) -> Option<String> {
    let identity = load_identity(directory).ok()??;
    let bytes = directory
        .read(store_file(state::StateFile::Network))
        .ok()??;
    Some(Network::decode(&bytes, &identity).ok()?.name.to_string())
}

/// Reads the routes that this machine advertises.
fn load_offers(directory: &StateDirectory) -> Result<Vec<AdvertisedRoute>> {
    let Some(bytes) = directory.read_or_set_aside(OFFERS)? else {
        return Ok(vec![]);
    };
    let offers: Vec<AdvertisedRoute> = wire::cbor::decode(&bytes)
        .map_err(|error| unreadable(directory, "offers", error.into()))?;
    if offers.len() > ROUTE_OFFERS_MAX || !offers.iter().all(AdvertisedRoute::is_valid) {
        return Err(unreadable(directory, "offers", StateError::Malformed));
    }
    Ok(offers)
}

/// Saves the routes that this machine advertises.
pub(crate) fn save_offers(
    directory: &StateDirectory,
    offers: &Vec<AdvertisedRoute>,
) -> Result<(), StoreError> {
    directory.write(OFFERS, &wire::cbor::encode(offers))
}

/// Reads the node's keys. Returns `None` if there are none yet.
pub(super) fn load_identity(directory: &StateDirectory) -> Result<Option<Identity>> {
    let bytes = directory.read(store_file(state::StateFile::Identity))?;
    let identity = bytes.map(|bytes| Identity::decode(&bytes)).transpose();
    identity.map_err(|error| unreadable(directory, "identity", error))
}

/// The membership in a state directory that another process may have open. `None` if it cannot be
/// read.
pub(crate) fn peek_network(directory: &Path) -> Option<Network> {
    let identity =
        Identity::decode(&store_file(state::StateFile::Identity).peek(directory)?).ok()?;
    Network::decode(
        &store_file(state::StateFile::Network).peek(directory)?,
        &identity,
    )
    .ok()
}

/// Deletes the node's state.
pub(super) fn wipe(directory: StateDirectory) -> Result<(), StoreError> {
    let left = directory.wipe()?;
    if !left.is_empty() {
        tracing::warn!(
            ?left,
            "kept files in the state directory that do not belong to Hopmesh"
        );
    }
    Ok(())
}

/// Increments the start counter and saves it. This must happen before anything is signed or sent,
/// because handshake timestamps and the sequences of records depend on it. If the disk rejects it,
/// the start is not counted.
pub(super) fn count_start(directory: &StateDirectory, identity: &mut Identity) {
    let file = store_file(state::StateFile::Identity);
    identity.starts += 1;
    if let Err(error) = directory.write(file, &identity.encode()) {
        tracing::warn!("{error}; the node starts anyway");
        identity.starts -= 1;
        identity.start_uncounted(clock::unix_s());
        // `status` then reports the disk from the beginning, until it accepts a write.
        let _reported_after_the_next_write = directory.defer(file, &identity.encode());
    }
}

/// The UDP port of the last start.
pub(super) fn load_port(directory: &StateDirectory) -> Option<u16> {
    let bytes = directory.read_or_set_aside(LISTEN).ok()??;
    Some(u16::from_be_bytes(bytes.as_slice().try_into().ok()?))
}

/// Saves the UDP port.
pub(super) fn save_port(directory: &StateDirectory, port: u16) {
    if let Err(error) = directory.write_or_defer(LISTEN, &port.to_be_bytes()) {
        tracing::warn!("{error}");
    }
}

/// Exists if the node last ran in userspace.
pub(super) const USERSPACE: StateFile = StateFile::rebuildable("userspace");

/// Saves whether the node runs in userspace, if that has changed.
pub(super) fn save_mode(directory: &StateDirectory, is_userspace: bool) {
    let saved = match (directory.read(USERSPACE), is_userspace) {
        (Ok(Some(_)), true) | (Ok(None), false) => Ok(()),
        (_, true) => directory.write(USERSPACE, &[]),
        (_, false) => directory.remove(USERSPACE),
    };
    if let Err(error) = saved {
        tracing::warn!("{error}");
    }
}

/// The subnets that need no consent. `None` if only earlier versions have run here, and empty if
/// the file is lost.
pub(crate) fn load_inherited(directory: &StateDirectory) -> Option<Vec<IpNet>> {
    let bytes = match directory.read(INHERITED) {
        Ok(bytes) => bytes?,
        Err(StoreError::Corrupt { damage, .. }) => {
            directory.give_up(INHERITED, damage);
            save_inherited(directory, &[]);
            return Some(vec![]);
        }
        Err(_) => return Some(vec![]),
    };
    Some(
        String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(|line| line.parse().ok())
            .collect(),
    )
}

/// Saves the subnets that need no consent.
pub(crate) fn save_inherited(directory: &StateDirectory, subnets: &[IpNet]) {
    let lines: Vec<String> = subnets.iter().map(ToString::to_string).collect();
    if let Err(error) = directory.write_or_defer(INHERITED, lines.join("\n").as_bytes()) {
        tracing::warn!("{error}");
    }
}

/// What a network has on the machine besides its range. The nodes of other networks read it,
/// because the system shows it only while this node runs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// The zone, if the machine's resolver asks this node for it.
    pub(crate) zone: Option<String>,
    pub(crate) subnets: Vec<IpNet>,
}

/// The footprint in a state directory that another process may have open. Empty if it cannot be
/// read.
pub(crate) fn peek_footprint(directory: &Path) -> Footprint {
    let bytes = FOOTPRINT.peek(directory).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines();
    Footprint {
        zone: lines.next().filter(|it| !it.is_empty()).map(str::to_owned),
        subnets: lines.filter_map(|line| line.parse().ok()).collect(),
    }
}

/// Saves the footprint of this network.
pub(crate) fn save_footprint(directory: &StateDirectory, footprint: &Footprint) {
    let mut lines = vec![footprint.zone.clone().unwrap_or_default()];
    lines.extend(footprint.subnets.iter().map(ToString::to_string));
    if let Err(error) = directory.write_or_defer(FOOTPRINT, lines.join("\n").as_bytes()) {
        tracing::warn!("{error}");
    }
}

/// The URLs of the invite. Empty if the file is missing or damaged.
fn load_invite_urls(directory: &StateDirectory) -> Vec<StreamUrl> {
    let bytes = directory
        .read_or_set_aside(INVITE_URLS)
        .ok()
        .flatten()
        .unwrap_or_default();
    String::from_utf8_lossy(&bytes)
        .lines()
        .filter_map(|line| line.parse().ok())
        .collect()
}

/// Saves the URLs of the invite, because the node may start in another process, and has no records
/// yet.
pub(super) fn save_invite_urls(
    directory: &StateDirectory,
    urls: &[StreamUrl],
) -> Result<(), StoreError> {
    if urls.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = urls.iter().map(ToString::to_string).collect();
    directory.write_or_defer(INVITE_URLS, lines.join("\n").as_bytes())
}

/// The guests' addresses before the restart. Empty if the file is missing or damaged.
pub(super) fn load_places(directory: &StateDirectory) -> Vec<GuestEndpoint> {
    load_or_default(directory, PLACES)
}

/// Saves the guests' addresses.
pub(super) fn save_places(
    directory: &StateDirectory,
    places: &Vec<GuestEndpoint>,
) -> Result<(), StoreError> {
    directory.write_or_defer(PLACES, &wire::cbor::encode(places))
}

/// The guests' endpoints and tunnel modes. Empty if the file is missing or damaged.
pub(super) fn load_guest_codes(directory: &StateDirectory) -> Vec<GuestCode> {
    load_or_default(directory, GUEST_CODES)
}

/// Saves the guests' endpoints and tunnel modes.
pub(super) fn save_guest_codes(
    directory: &StateDirectory,
    codes: &Vec<GuestCode>,
) -> Result<(), StoreError> {
    directory.write_or_defer(GUEST_CODES, &wire::cbor::encode(codes))
}

/// The network's name on the other members, if this machine uses another one.
pub(super) fn load_common_name(directory: &StateDirectory) -> Option<Name> {
    load_or_default(directory, COMMON_NAME)
}

/// Saves the network's name on the other members; `None` if this machine uses the same.
pub(super) fn save_common_name(
    directory: &StateDirectory,
    name: Option<&Name>,
) -> Result<(), StoreError> {
    match name {
        Some(name) => directory.write(COMMON_NAME, &wire::cbor::encode(name)),
        None => directory.remove(COMMON_NAME),
    }
}

/// The users of the published ports. Empty if the file is missing or damaged.
pub(super) fn load_port_owners(directory: &StateDirectory) -> SavedOwners {
    load_or_default(directory, PORT_OWNERS)
}

/// Saves the users of the published ports.
pub(super) fn save_port_owners(
    directory: &StateDirectory,
    owners: &SavedOwners,
) -> Result<(), StoreError> {
    directory.write_or_defer(PORT_OWNERS, &wire::cbor::encode(owners))
}

/// The removals that commands have made, latest first. Empty if the file is missing or damaged.
pub(super) fn load_removals(directory: &StateDirectory) -> Vec<String> {
    load_or_default(directory, REMOVALS)
}

/// Saves the removals that commands have made.
pub(super) fn save_removals(directory: &StateDirectory, removals: &Vec<String>) {
    if let Err(error) = directory.write_or_defer(REMOVALS, &wire::cbor::encode(removals)) {
        tracing::warn!("{error}");
    }
}

/// Decodes a file, unless it is missing or damaged.
fn load_or_default<T>(directory: &StateDirectory, file: StateFile) -> T
where
    T: for<'a> Decode<'a, ()> + Encode<()> + Default,
{
    let bytes = directory.read_or_set_aside(file).ok().flatten();
    bytes
        .and_then(|bytes| wire::cbor::decode(&bytes).ok())
        .unwrap_or_default()
}

/// The DHT contacts before the restart. Empty if the file is missing or damaged.
pub(super) fn load_dht(directory: &StateDirectory) -> Vec<SocketAddrV4> {
    let bytes = directory.read_or_set_aside(DHT).ok().flatten();
    let contact = |bytes: &[u8; DHT_CONTACT_LENGTH]| {
        let [a, b, c, d, high, low] = *bytes;
        SocketAddrV4::new(Ipv4Addr::new(a, b, c, d), u16::from_be_bytes([high, low]))
    };
    let (contacts, _rest) = bytes
        .as_ref()
        .map_or(&[][..], |bytes| bytes.as_slice())
        .as_chunks();
    contacts
        .iter()
        .map(contact)
        .filter(|contact| contact.port() != 0)
        .take(dht::limits::CONTACTS_MAX)
        .collect()
}

/// Saves the first few of these DHT contacts.
pub(super) fn save_dht(
    directory: &StateDirectory,
    contacts: &[SocketAddrV4],
) -> Result<(), StoreError> {
    let contacts = contacts.iter().take(dht::limits::CONTACTS_MAX);
    let bytes: Vec<u8> = contacts
        .flat_map(|c| c.ip().octets().into_iter().chain(c.port().to_be_bytes()))
        .collect();
    directory.write_or_defer(DHT, &bytes)
}

#[cfg(test)]
mod tests;
