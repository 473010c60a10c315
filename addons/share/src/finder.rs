//! Finds a path from a visitor to the owner, and another one when it fails. `search` does the I/O.
//!
//! 1. Ping the public addresses and the LAN, ask the gateways for cookies, and send openers to the
//!    owner's NAT.
//! 2. Ask the owner to punch: through each gateway that has sent a cookie, and through the mailbox
//!    in the DHT.
//! 3. Take the first path with an answer. Replace a relayed path if a direct one answers.
//! 4. If the path stays relayed, negotiate harder attempts (`upgrade`).
//!
//! An answer proves only that the path works. The QUIC handshake authenticates the owner.

mod dht;
#[cfg(test)]
mod tests;
mod upgrade;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use sdk::TokenBucket;
use wire::SplitMix64;

use crate::limits::{
    LOOKUP_DELAY, PATH_PENALTY, PATH_TIMEOUT, PING_INTERVAL, PUNCH_TIMEOUT, REFERRAL_RATE,
    SEARCH_BURST, SILENT_PATH_TIMEOUT,
};
use crate::location::{Location, may_refer};
use crate::message::{Kind, Message, RendezvousId};
use crate::traversal::{Action, Actions, Attempt, Local, Progress, Route};
pub(crate) use dht::DhtTask;
use dht::Schedule;
use upgrade::Upgrade;

/// A path on which the owner answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) route: Route,
    /// Changes when the agent restarts.
    pub(crate) run: u64,
}

/// The reason for a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The user opens the link.
    Visit,
    /// `find` measures a link that the user has not chosen. Its author must not direct datagrams
    /// into the user's LAN, or cause hard attempts.
    Measurement,
}

/// The next thing that the caller must do.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Socket(Action),
    Dht(DhtTask),
    /// The DHT has the owner's statement that the share has ended.
    Stopped,
    /// Poll again at this time, or after the next input.
    Wait(Instant),
}

/// The search for one link. After each input, call [`Finder::poll_output`] until it returns
/// [`Output::Wait`].
pub(crate) struct Finder {
    /// All requests have the ID and the nonce of this message.
    ping: Message,
    purpose: Purpose,
    location: Location,
    path: Option<Path>,
    /// The time of the last change of the path.
    changed: Instant,
    pinged: Instant,
    answered: Instant,
    next_ping: Instant,
    /// The direct route that has fallen silent, and the time until which we ping it. A new attempt
    /// would take longer.
    silent: Option<(Route, Instant)>,
    /// The routes with failed handshakes, and the ends of their penalties.
    avoided: BTreeMap<Route, Instant>,
    introduction: Option<Attempt>,
    /// Counts the introductions that relayed Pongs start.
    referrals: TokenBucket,
    /// The gateway that we keep only because it carried the path when the owner's record dropped
    /// it.
    retired: Option<SocketAddr>,
    upgrade: Upgrade,
    dht: Schedule,
    actions: Actions,
}

impl Finder {
    pub(crate) fn new(
        id: RendezvousId,
        mut location: Location,
        purpose: Purpose,
        seed: u64,
        now: Instant,
    ) -> Self {
        if purpose == Purpose::Measurement {
            location.restrict();
        }
        let mut random = SplitMix64::new(seed);
        let ping = Message::new(Kind::Ping, id, random.draw());
        let has_shortcut = location
            .direct
            .iter()
            .chain(&location.gateways)
            .any(SocketAddr::is_ipv4);
        Self {
            ping,
            purpose,
            location,
            path: None,
            changed: now,
            pinged: now,
            answered: now,
            next_ping: now,
            silent: None,
            avoided: BTreeMap::new(),
            introduction: None,
            referrals: TokenBucket::default(),
            retired: None,
            upgrade: Upgrade::new(ping, random, now),
            dht: Schedule::new(if has_shortcut {
                now + LOOKUP_DELAY
            } else {
                now
            }),
            actions: Actions::new(),
        }
    }

    /// The current path. It can change with each input and each poll.
    pub(crate) fn path(&self) -> Option<Path> {
        self.path
    }

    /// Sets the socket's own addresses.
    pub(crate) fn handle_local(&mut self, local: Local) {
        self.upgrade.local = local;
    }

    pub(crate) fn handle_message(
        &mut self,
        route: Route,
        message: Message,
        payload: &[u8],
        now: Instant,
    ) {
        self.upgrade
            .handle_message(route, message, payload, &mut self.actions, now);
        let is_answer = (message.id, message.nonce) == (self.ping.id, self.ping.nonce);
        match (message.kind, route) {
            (Kind::Punch, Route::Direct { address, .. }) => self.handle_punch(route, address, now),
            (Kind::Cookie, Route::Direct { address, .. }) if is_answer => {
                self.handle_cookie(address, message, now)
            }
            (Kind::Pong, _) if is_answer => self.handle_pong(route, message, now),
            _ => {}
        }
    }

    /// Gives up the path until it answers again, because the connection on it has ended.
    pub(crate) fn handle_connection_end(&mut self, now: Instant) {
        self.send_pings(now);
        self.switch(None, now);
    }

    /// Avoids a path for a while, because the handshake has failed on it.
    pub(crate) fn handle_failed_handshake(&mut self, path: Path, now: Instant) {
        self.avoided.retain(|_, end| now < *end);
        self.avoided.insert(path.route, now + PATH_PENALTY);
        if self.path == Some(path) {
            self.switch(None, now);
        }
    }

    /// Runs the timers and returns the next output.
    pub(crate) fn poll_output(&mut self, now: Instant) -> Output {
        if let Some(action) = self.actions.pop_front() {
            return Output::Socket(action);
        }
        if now >= self.next_ping {
            self.send_pings(now);
        }
        let deadlines = [self.advance_introduction(now), self.advance_upgrade(now)];
        let output = self
            .actions
            .pop_front()
            .map(Output::Socket)
            .or_else(|| self.poll_dht(now));
        let deadlines = deadlines.into_iter().chain([self.dht_deadline()]).flatten();
        output.unwrap_or(Output::Wait(deadlines.fold(self.next_ping, Instant::min)))
    }

    fn handle_punch(&mut self, route: Route, from: SocketAddr, now: Instant) {
        // Other holders of the link can read the mailbox, and must not attract the connection.
        // An owner whose NAT has a port per destination publishes no address.
        let known = &self.location.reflexive;
        if self.is_searching(now)
            && (known.is_empty() || known.iter().any(|owner| owner.ip() == from.ip()))
        {
            self.actions.push_back(route.send(self.ping, &[]));
        }
    }

    fn handle_cookie(&mut self, gateway: SocketAddr, cookie: Message, now: Instant) {
        if !self.location.gateways.contains(&gateway) {
            return;
        }
        let route = Route::Relayed {
            gateway,
            id: cookie.id,
            visitor: cookie.address,
        };
        let kind = if self.is_searching(now) {
            Kind::Call
        } else {
            Kind::Ping
        };
        self.actions.push_back(Action::Relay { gateway, cookie });
        self.actions
            .push_back(route.send(Message { kind, ..self.ping }, &[]));
        if self.path.is_none_or(|path| path.route == route) {
            self.pinged = now;
        }
    }

    fn handle_pong(&mut self, route: Route, pong: Message, now: Instant) {
        if let Route::Relayed { gateway, .. } = route
            && self.is_searching(now)
            && pong.address.is_ipv4()
            && may_refer(gateway, pong.address)
            && self.referrals.take(REFERRAL_RATE, 1, now)
        {
            // The owner has opened its NAT, so our probes cannot disturb it.
            self.location.reflexive = vec![pong.address];
            self.introduction = Some(Attempt::introduction(
                &self.location.reflexive,
                self.ping,
                now,
            ));
        }
        let replaces = |old: Path| match old.route {
            Route::Relayed { gateway, .. }
                if !route.is_relayed() || self.retired == Some(gateway) =>
            {
                true
            }
            Route::Relayed { .. } | Route::Direct { .. } => old.route == route,
        };
        if self.path.is_none_or(replaces) && self.avoided.get(&route).is_none_or(|end| *end <= now)
        {
            self.answered = now;
            self.upgrade.round_trip = now.saturating_duration_since(self.pinged);
            let path = Some(Path {
                route,
                run: pong.token,
            });
            if self.path != path {
                self.switch(path, now);
            }
        }
    }

    fn switch(&mut self, path: Option<Path>, now: Instant) {
        let route = path.map(|path| path.route);
        if let Some(direct) = path.filter(|path| !path.route.is_relayed()) {
            self.introduction = None;
            self.silent = None;
            self.confirm(direct);
        } else if self.silent.is_none() {
            self.upgrade.release_socket(&mut self.actions);
        }
        if route != self.path.map(|path| path.route) {
            self.upgrade.handle_route(route, &mut self.actions, now);
        }
        self.path = path;
        self.changed = now;
        self.dht.probe_without_punch_at = None;
    }

    fn send_pings(&mut self, now: Instant) {
        self.next_ping = now + PING_INTERVAL;
        if let Some(path) = self.path.filter(|_| now >= self.answered + PATH_TIMEOUT) {
            self.handle_silence(path.route, now);
        }
        self.ping_silent_route(now);
        if let Some(direct) = self.path.filter(|path| !path.route.is_relayed()) {
            return self.confirm(direct);
        }
        // Each cookie triggers a ping through its gateway.
        let hello = Message {
            kind: Kind::Hello,
            ..self.ping
        };
        self.actions.extend(
            self.location
                .gateways
                .iter()
                .map(|&gateway| Route::main(gateway).send(hello, &[])),
        );
        if !self.is_searching(now) {
            self.introduction = None;
            return;
        }
        self.actions.extend(
            self.location
                .direct
                .iter()
                .map(|&direct| Route::main(direct).send(self.ping, &[])),
        );
        self.actions.push_back(Action::Broadcast {
            port: self.location.port,
            datagram: self.ping.encode(&[]),
        });
        // A probe that arrives too early can move the owner to another port.
        // Until probing is due, restart the introduction each second, so that it sends only
        // openers.
        if self
            .introduction
            .as_ref()
            .is_none_or(|attempt| now < attempt.start)
        {
            let start = self
                .dht
                .probe_without_punch_at
                .map_or(now + PUNCH_TIMEOUT, |time| time.max(now));
            self.introduction = Some(Attempt::introduction(
                &self.location.reflexive,
                self.ping,
                start,
            ));
        }
    }

    fn handle_silence(&mut self, route: Route, now: Instant) {
        // The search tries the addresses of the location itself, and takes care not to probe them
        // too early.
        let mut located = self.location.direct.iter().chain(&self.location.reflexive);
        if !route.is_relayed() && !located.any(|&address| route == Route::main(address)) {
            self.silent = Some((route, self.answered + SILENT_PATH_TIMEOUT));
        }
        self.switch(None, now);
    }

    fn ping_silent_route(&mut self, now: Instant) {
        if self.silent.take_if(|(_, end)| *end <= now).is_some() {
            self.upgrade.release_socket(&mut self.actions);
        }
        self.actions
            .extend(self.silent.map(|(route, _)| route.send(self.ping, &[])));
    }

    /// Pings a direct path. The token tells the owner that we use this path, and not another that
    /// has answered.
    fn confirm(&mut self, path: Path) {
        self.actions.push_back(path.route.send(
            Message {
                token: path.run,
                ..self.ping
            },
            &[],
        ));
    }

    fn advance_introduction(&mut self, now: Instant) -> Option<Instant> {
        let Progress::Wait(deadline) = self.introduction.as_mut()?.advance(&mut self.actions, now)
        else {
            self.introduction = None;
            return None;
        };
        Some(deadline)
    }

    fn advance_upgrade(&mut self, now: Instant) -> Option<Instant> {
        let route = self.path.filter(|_| self.purpose == Purpose::Visit)?.route;
        self.upgrade
            .advance(route, &self.location.gateways, &mut self.actions, now)
    }

    fn is_searching(&self, now: Instant) -> bool {
        self.path
            .is_none_or(|path| path.route.is_relayed() && now < self.changed + SEARCH_BURST)
    }
}
