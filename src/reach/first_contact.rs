//! Remembers for each internet address whether it sent first, or we did.
//!
//! A peer whose datagram arrived before we had sent anything to its address has passed no punched
//! hole. Source addresses can be forged, so this counts only together with a session at that
//! address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use node::Remote;
use wire::address::is_internet;

use super::limits::{CONTACTS_MAX, HOLE_LIFE};

/// Who began the exchange with each address.
#[derive(Debug, Default)]
pub(crate) struct FirstContacts {
    contacts: BTreeMap<IpAddr, Contact>,
    /// Until then, a datagram for which there was no room may have opened a hole.
    incomplete_until: Option<Instant>,
    /// When a full table is next searched for expired entries.
    next_sweep: Option<Instant>,
}

#[derive(Debug)]
struct Contact {
    is_unsolicited: bool,
    until: Instant,
}

impl FirstContacts {
    /// Notes a datagram of the Node.
    pub(crate) fn handle_sent(&mut self, to: Remote, now: Instant) {
        if !self.note(to, false, now) {
            self.incomplete_until = Some(now + HOLE_LIFE);
        }
    }

    /// Notes a datagram for the Node.
    pub(crate) fn handle_received(&mut self, from: Remote, now: Instant) {
        let is_complete = self.incomplete_until.is_none_or(|until| now >= until);
        self.note(from, is_complete, now);
    }

    /// Whether the exchange with this address began with a datagram from there.
    pub(crate) fn is_unsolicited(&self, ip: IpAddr, now: Instant) -> bool {
        let contact = self.contacts.get(&ip);
        contact.is_some_and(|contact| contact.is_unsolicited && now < contact.until)
    }

    /// Returns `false` if there is no room.
    fn note(&mut self, remote: Remote, is_unsolicited: bool, now: Instant) -> bool {
        let ip = remote.address().map(|address| address.ip());
        let Some(ip) = ip.filter(|ip| is_internet(*ip)) else {
            return true;
        };

        let until = now + HOLE_LIFE;
        if let Some(contact) = self.contacts.get_mut(&ip) {
            if now >= contact.until {
                contact.is_unsolicited = is_unsolicited;
            }
            contact.until = until;
            return true;
        }

        if self.contacts.len() >= CONTACTS_MAX && self.next_sweep.is_none_or(|at| now >= at) {
            self.contacts.retain(|_, contact| now < contact.until);
            self.next_sweep = Some(until);
        }
        let has_room = self.contacts.len() < CONTACTS_MAX;
        if has_room {
            let contact = Contact {
                is_unsolicited,
                until,
            };
            self.contacts.insert(ip, contact);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn ip(number: u32) -> IpAddr {
        Ipv4Addr::from(0x2d00_0000 + number).into()
    }

    fn remote(number: u32) -> Remote {
        Remote::udp((ip(number), 7).into())
    }

    #[test]
    fn only_a_datagram_from_an_address_that_we_have_not_contacted_counts() {
        let (mut contacts, now) = (FirstContacts::default(), Instant::now());
        contacts.handle_received(remote(1), now);
        contacts.handle_sent(remote(1), now);
        contacts.handle_sent(remote(2), now);
        contacts.handle_received(remote(2), now);
        let found =
            |contacts: &FirstContacts, at| [1, 2].map(|n| contacts.is_unsolicited(ip(n), at));
        assert_eq!(found(&contacts, now), [true, false]);

        // The evidence and the hole have expired.
        let later = now + HOLE_LIFE;
        contacts.handle_received(remote(2), later);
        assert_eq!(found(&contacts, later), [false, true]);
    }

    #[test]
    fn a_hole_that_did_not_fit_is_not_taken_for_an_open_port() {
        let (mut contacts, now) = (FirstContacts::default(), Instant::now());
        (0..CONTACTS_MAX as u32).for_each(|number| contacts.handle_sent(remote(number), now));
        contacts.handle_sent(remote(9999), now);
        contacts.handle_sent(remote(9999), now + HOLE_LIFE / 2);

        contacts.handle_received(remote(9999), now + HOLE_LIFE);
        assert!(!contacts.is_unsolicited(ip(9999), now + HOLE_LIFE));
        assert_eq!(contacts.contacts.len(), 1);
    }
}
