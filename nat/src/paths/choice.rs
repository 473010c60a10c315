//! Chooses the paths for packets by measurement. Control messages always use the primary path, and so do packets unless:
//!
//! * a circuit is much better. It becomes a detour;
//! * the path has stalled and another one answers. That one carries the packets until the primary path answers or is
//!   replaced;
//! * the owner of either machine combines uplinks (`uplinks`).
//!
//! Another direct address is never chosen merely because it is better: it may be on a metered link. Alternatives are probed
//! in rounds, and only while packets flow.

use super::quality::Quality;
use super::{Announcement, Paths, Traffic};
use crate::limits::{
    CHOICE_HOLD, CHOICE_HOLD_MAX, CHOICE_IDLE_TIME, CHOICE_ROUND, DETOUR_MARGIN, DETOUR_PROBES_MIN,
    DETOUR_RATE_LIFE, DETOUR_SATURATED_ROUNDS, DETOUR_SEARCH_PAUSE, DETOUR_TRANSFER_BYTES, MISSED_ROUNDS_MAX,
    OTHER_PATHS_MAX, SLOW_ROUND_TRIP, STALL_GRACE, STALL_INTERVAL,
};
use crate::{Remote, SocketId};
use std::time::{Duration, Instant};

/// Why packets do not use the primary path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Diversion {
    /// The primary path loses this many probes per thousand.
    Loss(u16),
    /// The primary path has this round trip.
    Delay(Duration),
    /// The primary path has stopped answering.
    Stall,
}

/// A path beside the primary one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Other {
    pub(super) remote: Remote,
    pub(super) quality: Quality,
    /// Whether the probe of this round has no answer yet.
    is_asked: bool,
    /// When the peer last offered it as one of its uplinks.
    pub(super) offered: Option<Instant>,
}

impl Other {
    /// The source address of an offer may be forged.
    pub(super) fn is_verified(&self) -> bool {
        self.remote.address().is_none() || self.quality.round_trip(1).is_some()
    }
}

/// The probes after a stall.
#[derive(Debug, Clone, Copy)]
struct Stall {
    since: Instant,
    /// Whether the stalled path has answered, or was replaced.
    is_over: bool,
    /// The first alternative that has answered, and when to switch to it.
    fallback: Option<(Remote, Instant)>,
}

/// The rounds in which packets had to wait for their current path, and its highest rate then, in bytes per second.
#[derive(Debug, Clone, Copy, Default)]
struct Saturation {
    rounds: u32,
    peak_rate: u64,
}

/// The state of the choice for one peer.
#[derive(Debug, Default)]
pub(super) struct Choice {
    pub(super) is_enabled: bool,
    pub(super) others: Vec<Other>,
    chosen: Option<(Remote, Diversion)>,
    /// The latest change of a detour, and how long it holds.
    hold: Option<(Instant, Duration)>,
    /// The start of the latest round, the traffic counters then, and the number of rounds.
    round: Option<(Instant, Traffic)>,
    pub(super) rounds: u32,
    next_search: Option<Instant>,
    stall: Option<Stall>,
    saturation: Saturation,
    /// Bytes per second of the primary path when it was last the limit.
    primary_rate: Option<u64>,
    /// The rate of a detour that was the limit, and until when we expect that of detours.
    detour_rate: Option<(u64, Instant)>,
    /// The sockets of our uplinks that the owner combines.
    pub(super) uplinks: Vec<SocketId>,
}

impl Choice {
    /// The state of a path, which is added if it is new. If there are too many, the oldest is forgotten, unless it is chosen.
    pub(super) fn other(&mut self, remote: Remote) -> &mut Other {
        let position = self.others.iter().position(|other| other.remote == remote).unwrap_or_else(|| {
            if self.others.len() == OTHER_PATHS_MAX {
                let is_chosen = self.chosen.is_some_and(|(chosen, _)| chosen == self.others[0].remote);
                self.others.remove(usize::from(is_chosen));
            }
            self.others.push(Other { remote, quality: Quality::default(), is_asked: false, offered: None });
            self.others.len() - 1
        });
        &mut self.others[position]
    }

    pub(super) fn quality(&self, remote: Remote) -> Option<Quality> {
        self.others.iter().find(|other| other.remote == remote).map(|other| other.quality)
    }

    pub(super) fn forget(&mut self, remote: Remote) {
        self.others.retain(|other| other.remote != remote);
        self.chosen.take_if(|(chosen, _)| *chosen == remote);
        self.stall
            .iter_mut()
            .for_each(|stall| _ = stall.fallback.take_if(|(fallback, _)| *fallback == remote));
    }

    pub(super) fn clear(&mut self) {
        (self.others, self.chosen, self.stall) = (vec![], None, None);
    }

    /// When to switch to a fallback.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.stall?.fallback.map(|(_, at)| at)
    }

    /// Changes the detour. Each change in a row holds twice as long, so that paths do not flap.
    fn change(&mut self, chosen: Option<(Remote, Diversion)>, now: Instant) {
        let recent = self.hold.filter(|(since, hold)| now < *since + *hold + CHOICE_HOLD_MAX);
        self.hold = Some((now, recent.map_or(CHOICE_HOLD, |(_, hold)| (hold * 2).min(CHOICE_HOLD_MAX))));
        (self.chosen, self.saturation) = (chosen, Saturation::default());
    }

    /// The cost of a circuit as a detour. A relay may be much slower than its round trip suggests.
    fn detour_cost(&self, quality: &Quality, now: Instant) -> Option<Duration> {
        let rate = self.detour_rate.filter(|(_, until)| now < *until).map(|(rate, _)| rate.max(1));
        // If the primary path is no faster, the limit is a link that both use.
        let rate = rate.filter(|rate| self.primary_rate.is_none_or(|own| own > rate + rate / 4));
        let transfer = rate
            .map_or(Duration::ZERO, |rate| Duration::from_micros(DETOUR_TRANSFER_BYTES * 1_000_000 / rate));
        Some(quality.cost()? + transfer)
    }
}

impl Paths {
    /// Sets whether to choose paths, which the peer must support, and the sockets of the uplinks to combine.
    pub fn set_choice(&mut self, is_enabled: bool, uplinks: &[SocketId]) {
        if self.choice.is_enabled && !is_enabled {
            self.choice.clear();
        }
        self.choice.is_enabled = is_enabled;
        if self.choice.uplinks != uplinks {
            uplinks.clone_into(&mut self.choice.uplinks);
        }
    }

    /// The path for packets.
    #[must_use]
    pub fn data_path(&self) -> Option<Remote> {
        let primary = self.primary()?;
        Some(self.choice.chosen.map_or(primary, |(chosen, _)| chosen))
    }

    /// Why that is not the primary path.
    #[must_use]
    pub fn diversion(&self) -> Option<Diversion> {
        self.choice.chosen.map(|(_, diversion)| diversion)
    }

    /// The other paths that packets of either side may use: circuits, and addresses that have answered.
    pub fn alternatives(&self) -> impl Iterator<Item = Remote> {
        self.choice.others.iter().filter(|other| other.is_verified()).map(|other| other.remote)
    }

    /// Whether shaping can improve on the path for packets: it has a delay or losses, or is not the primary path.
    #[must_use]
    pub fn is_slow_or_lossy(&self) -> bool {
        // A busy machine delays some answers, but rarely three in a row.
        let is_poor = |quality: Quality| quality.is_lossy() || quality.round_trip(3) >= Some(SLOW_ROUND_TRIP);
        self.choice.chosen.is_some() || self.primary.is_some_and(|primary| is_poor(primary.quality))
    }

    /// Whether to look for a detour now. Returns the round trip that it must beat.
    pub fn take_detour_search(&mut self, now: Instant) -> Option<Duration> {
        let (round, _) = self.choice.round?;
        let is_due = now < round + CHOICE_ROUND && self.choice.next_search.is_none_or(|at| now >= at);
        let limit = self.detour_limit().filter(|_| is_due && self.choice.chosen.is_none())?;
        self.choice.next_search = Some(now + DETOUR_SEARCH_PAUSE);
        Some(limit)
    }

    /// The cost below which a detour is worth a change: 70 % of the primary path's, after a margin.
    fn detour_limit(&self) -> Option<Duration> {
        let quality = self.primary.filter(|_| self.choice.is_enabled)?.quality;
        let cost = quality.cost().filter(|_| quality.count() >= DETOUR_PROBES_MIN)?;
        Some(cost.checked_sub(DETOUR_MARGIN)? * 7 / 10)
    }

    /// Packets are waiting, because their path carries only `rate` bytes per second.
    pub fn handle_saturation(&mut self, rate: u64) {
        self.saturated_rate = Some(rate);
    }

    /// The path for packets no longer answers, or the peer says so of its own. Probes it and all alternatives.
    /// Does nothing on a lossy path, where a few missing answers are normal.
    pub fn handle_stall(&mut self, is_from_peer: bool, now: Instant) {
        let Some(current) = self.data_path() else { return };
        let is_recent = self.choice.stall.is_some_and(|stall| now < stall.since + STALL_INTERVAL);
        if !self.choice.is_enabled
            || is_recent
            || self.quality(current).is_some_and(|quality| quality.is_lossy())
        {
            return;
        }
        self.choice.stall = Some(Stall { since: now, is_over: false, fallback: None });
        let is_direct = self.primary().is_some_and(|primary| primary.is_direct());
        let mut others = self.targets();
        others.retain(|remote| !self.alternatives().any(|known| known == *remote));
        self.limit_unverified(&mut others, 1, false, now);
        others.extend(self.alternatives());
        // Unsolicited probes to the peer's NAT could spoil a later hole punch.
        others.retain(|remote| *remote != current && (is_direct || remote.address().is_none()));
        // While the primary path works, no other address is needed. It may be on a metered link.
        if self.diversion().is_some_and(|why| why != Diversion::Stall) {
            others.retain(|remote| self.primary() == Some(*remote) || !remote.is_direct());
        }
        if others.is_empty() {
            return;
        }
        if !is_from_peer {
            self.announcements.extend(others.iter().map(|remote| (Announcement::Stalled, *remote)));
        }
        // Two probes, so that the loss of one does not move the packets.
        self.queue.extend([current, current].into_iter().chain(others));
    }

    /// The measurements of the primary path or of another one.
    pub(super) fn quality(&self, remote: Remote) -> Option<Quality> {
        let primary = self.primary.filter(|primary| primary.remote == remote);
        primary.map(|primary| primary.quality).or_else(|| self.choice.quality(remote))
    }

    /// Whether the peer may have chosen this path although the primary one works: a circuit, or a combined uplink.
    #[must_use]
    pub fn is_expected(&self, remote: Remote) -> bool {
        let is_uplink = matches!(remote, Remote::Udp { socket, .. } if socket.is_uplink());
        let is_chosen = |other: &Other| {
            other.is_verified() && (is_uplink || !remote.is_direct() || other.offered.is_some())
        };
        self.choice.others.iter().any(|other| other.remote == remote && is_chosen(other))
            && self.is_slow_or_lossy()
    }

    /// A path has answered a probe that was sent at `sent`.
    pub(super) fn note_choice_answer(&mut self, remote: Remote, sent: Instant, now: Instant) {
        if !self.choice.is_enabled {
            return;
        }
        let is_primary = self.primary() == Some(remote);
        let current = self.data_path();
        let usual = current.and_then(|current| self.quality(current)?.round_trip(1)).unwrap_or_default();
        let mut is_wanted = matches!(remote, Remote::Udp { socket, .. } if socket.is_uplink());
        if let Some(stall) = self.choice.stall.as_mut().filter(|stall| sent >= stall.since && !stall.is_over)
        {
            is_wanted |= !is_primary;
            stall.is_over = current == Some(remote);
            let first =
                stall.fallback.unwrap_or((remote, now.max(stall.since + usual * 5 / 4) + STALL_GRACE));
            stall.fallback = (!stall.is_over).then_some(first);
        }
        if is_wanted || self.choice.quality(remote).is_some() {
            let other = self.choice.other(remote);
            other.quality.note_round_trip(now.saturating_duration_since(sent));
            if std::mem::take(&mut other.is_asked) || other.quality.count() == 0 {
                other.quality.note(true);
            }
        }
        self.choice
            .chosen
            .take_if(|(chosen, why)| is_primary && (*why == Diversion::Stall || *chosen == remote));
    }

    /// Does what is due: the switch after a stall, and the next round.
    pub(super) fn review_choice(&mut self, traffic: Traffic, now: Instant) {
        if let Some(stall) = &mut self.choice.stall
            && let Some((fallback, _)) = stall.fallback.take_if(|(_, at)| now >= *at)
        {
            stall.is_over = true;
            // A detour that has stalled must answer again before it is chosen again.
            if let Some((left, _)) = self.choice.chosen {
                self.choice.other(left).quality.note(false);
            }
            self.choice.chosen = (self.primary() != Some(fallback)).then_some((fallback, Diversion::Stall));
        }
        let Some(primary) = self.primary().filter(|_| self.choice.is_enabled) else { return };
        match self.choice.round {
            Some((start, _)) if now < start + CHOICE_ROUND => return,
            Some((start, before)) if before == traffic => {
                // Nothing checks a detour now, so it must prove itself again.
                if now >= start + CHOICE_IDLE_TIME
                    && self.diversion().is_some_and(|why| why != Diversion::Stall)
                {
                    (self.choice.chosen, self.choice.hold) = (None, None);
                    self.choice.saturation = Saturation::default();
                    self.choice.others.iter_mut().for_each(|other| other.quality = Quality::default());
                }
                return;
            }
            None if traffic == Traffic::default() => return,
            Some(_) | None => self.choice.round = Some((now, traffic)),
        }
        self.choice.rounds = self.choice.rounds.wrapping_add(1);
        for other in self.choice.others.iter_mut().filter(|other| other.is_asked) {
            other.is_asked = false;
            other.quality.note(false);
        }
        self.circuit.into_iter().for_each(|circuit| self.note_detour(circuit));
        self.note_rate(now);
        self.choose_detour(primary, now);
        self.probe_detours(primary, now);
        self.probe_uplinks(now);
    }

    fn note_rate(&mut self, now: Instant) {
        let Some(rate) = self.saturated_rate.take().filter(|_| self.diversion() != Some(Diversion::Stall))
        else {
            return;
        };
        let Saturation { rounds, peak_rate } = self.choice.saturation;
        let peak_rate = peak_rate.max(rate);
        self.choice.saturation = Saturation { rounds: rounds.saturating_add(1), peak_rate };
        match self.choice.chosen {
            _ if rounds < DETOUR_SATURATED_ROUNDS => {}
            Some(_) => self.choice.detour_rate = Some((peak_rate, now + DETOUR_RATE_LIFE)),
            None => self.choice.primary_rate = Some(peak_rate),
        }
    }

    pub(super) fn choose_detour(&mut self, primary: Remote, now: Instant) {
        let Some(own) = self.quality(primary) else { return };
        let is_free = self.choice.hold.is_none_or(|(since, hold)| now >= since + hold);
        if let Some((chosen, why)) = self.choice.chosen {
            let quality = self.choice.quality(chosen).unwrap_or_default();
            // The cost of a stalled path is from before the stall. Only its answer ends that.
            let is_outdone =
                is_free && why != Diversion::Stall && own.cost() <= self.choice.detour_cost(&quality, now);
            if quality.missed() >= MISSED_ROUNDS_MAX || (is_outdone && !self.is_overdue()) {
                self.choice.change(None, now);
            }
            return;
        }
        let is_proven =
            |other: &&Other| other.quality.count() >= DETOUR_PROBES_MIN && other.quality.missed() == 0;
        let with_cost = |other: &Other| Some((self.choice.detour_cost(&other.quality, now)?, other.remote));
        let best = self.detours(primary).filter(is_proven).filter_map(with_cost).min();
        if let Some((_, remote)) = best.filter(|(cost, _)| is_free && Some(*cost) < self.detour_limit()) {
            let why = match own.loss_per_mille().filter(|_| own.is_lossy()) {
                Some(loss) => Diversion::Loss(loss),
                None => Diversion::Delay(own.round_trip(usize::MAX).unwrap_or_default()),
            };
            self.choice.change(Some((remote, why)), now);
        }
    }

    fn detours(&self, primary: Remote) -> impl Iterator<Item = &Other> {
        self.choice.others.iter().filter(move |other| !other.remote.is_direct() && other.remote != primary)
    }

    /// Probes the path in use, and the circuits that might be better than the primary path.
    fn probe_detours(&mut self, primary: Remote, now: Instant) {
        let limit = self.detour_limit();
        let is_promising = |other: &&Other| {
            let is_new = other.quality.count() < DETOUR_PROBES_MIN && limit.is_some();
            is_new || self.choice.detour_cost(&other.quality, now).is_some_and(|cost| Some(cost) < limit)
        };
        let promising = self.detours(primary).filter(is_promising).map(|other| other.remote);
        for remote in promising.chain(self.choice.chosen.map(|(chosen, _)| chosen)).collect::<Vec<_>>() {
            self.ask(remote);
        }
    }

    /// Sends the probe of this round.
    pub(super) fn ask(&mut self, remote: Remote) {
        if !std::mem::replace(&mut self.choice.other(remote).is_asked, true) {
            self.queue.push_back(remote);
        }
    }
}
