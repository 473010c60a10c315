//! Chooses the paths for packets by measurement. Control messages always use the primary path, and
//! so do packets unless:
//!
//! * a circuit is much better. It becomes a detour;
//! * the path has stalled and another one answers. That one carries the packets until the primary
//!   path answers or is replaced;
//! * the owner of either machine combines uplinks (`uplinks`).
//!
//! Another direct address is never chosen merely because it is better: it may be on a metered link.
//! Alternatives are probed in rounds, and only while packets flow.

use super::primary::Primary;
use super::quality::Quality;
use super::{Announcement, Paths, Traffic};
use crate::limits::{
    CHOICE_HOLD, CHOICE_HOLD_MAX, CHOICE_IDLE_TIME, CHOICE_ROUND, DETOUR_MARGIN, DETOUR_PROBES_MIN,
    DETOUR_RATE_LIFE, DETOUR_SATURATED_ROUNDS, DETOUR_SEARCH_PAUSE, DETOUR_TRANSFER_BYTES,
    INHERITED_LOSS_LIFE, LOSSES_BY_CHANCE, MISSED_ROUNDS_MAX, OTHER_PATHS_MAX, SLOW_ROUND_TRIP,
    STALL_GRACE, STALL_INTERVAL,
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
    awaits_answer: bool,
    /// When the peer last offered it as one of its uplinks.
    pub(super) offered: Option<Instant>,
}

impl Other {
    /// Whether it leaves through a combined uplink of either machine.
    fn is_uplink(&self) -> bool {
        self.offered.is_some()
            || matches!(self.remote, Remote::Udp { socket, .. } if socket.is_uplink())
    }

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

/// The rounds in which packets had to wait for their current path, and its highest rate then, in
/// bytes per second.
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
    /// The detour whose circuit has become the primary path.
    promoted: Option<(Remote, Diversion)>,
    /// The latest direct primary path that was replaced, and when.
    former_direct: Option<(Primary, Instant)>,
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
    /// The state of a path, which is added if it is new. If there are too many, the oldest is
    /// forgotten, unless it is chosen.
    pub(super) fn other_or_insert(&mut self, remote: Remote) -> &mut Other {
        let position = self
            .others
            .iter()
            .position(|other| other.remote == remote)
            .unwrap_or_else(|| {
                if self.others.len() == OTHER_PATHS_MAX {
                    let is_chosen = self
                        .chosen
                        .is_some_and(|(chosen, _)| chosen == self.others[0].remote);
                    self.others.remove(usize::from(is_chosen));
                }
                self.others.push(Other {
                    remote,
                    quality: Quality::default(),
                    awaits_answer: false,
                    offered: None,
                });
                self.others.len() - 1
            });
        &mut self.others[position]
    }

    pub(super) fn quality(&self, remote: Remote) -> Option<Quality> {
        self.others
            .iter()
            .find(|other| other.remote == remote)
            .map(|other| other.quality)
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
        (self.promoted, self.former_direct) = (None, None);
    }

    /// Keeps the measurements of the former primary path, which may return, but forgets its rate.
    /// Returns the measurements that the new one starts with.
    pub(super) fn hand_over_quality(
        &mut self,
        former: Primary,
        remote: Remote,
        now: Instant,
    ) -> Quality {
        let known = self
            .others
            .iter()
            .find(|other| other.remote == remote)
            .copied();

        self.other_or_insert(former.remote).quality = former.quality;
        (self.primary_rate, self.saturation) = (None, Saturation::default());
        if former.remote.is_direct() {
            self.former_direct = Some((former, now));
        }

        let mut quality = known.map(|other| other.quality).unwrap_or_default();
        let Some(direct) = self.recent_direct(now) else {
            return quality;
        };

        // Another address of the peer is usually on the same link, and only seems better because it
        // was not probed lately. Uplinks and other kinds of path keep their own measurements.
        let is_independent =
            known.is_some_and(|other| other.is_uplink()) || remote.rank() != direct.remote.rank();
        let is_measured = is_independent && quality.count() >= DETOUR_PROBES_MIN;
        if direct.quality.is_lossy() && remote.is_direct() && !is_measured {
            quality.adopt_losses(direct.quality);
        }
        quality
    }

    /// The direct primary path that was replaced within [`INHERITED_LOSS_LIFE`].
    fn recent_direct(&self, now: Instant) -> Option<Primary> {
        let (direct, replaced) = self.former_direct?;
        (now < replaced + INHERITED_LOSS_LIFE).then_some(direct)
    }

    /// When to switch to a fallback.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.stall?.fallback.map(|(_, at)| at)
    }

    /// Changes the detour. Each change in a row holds twice as long, so that paths do not flap.
    fn change(&mut self, chosen: Option<(Remote, Diversion)>, now: Instant) {
        let recent = self
            .hold
            .filter(|(since, hold)| now < *since + *hold + CHOICE_HOLD_MAX);
        self.hold = Some((
            now,
            recent.map_or(CHOICE_HOLD, |(_, hold)| (hold * 2).min(CHOICE_HOLD_MAX)),
        ));
        (self.chosen, self.saturation) = (chosen, Saturation::default());
    }

    /// The cost of a circuit as a detour. A relay may be much slower than its round trip suggests.
    fn detour_cost(&self, quality: &Quality, now: Instant) -> Option<Duration> {
        Some(quality.cost()? + self.detour_transfer_time(now))
    }

    /// The time for [`DETOUR_TRANSFER_BYTES`] if detours limit the rate, or else zero.
    fn detour_transfer_time(&self, now: Instant) -> Duration {
        let rate = self
            .detour_rate
            .filter(|(_, until)| now < *until)
            .map(|(rate, _)| rate.max(1));
        // If the primary path is no faster, the limit is a link that both use.
        let rate = rate.filter(|rate| self.primary_rate.is_none_or(|own| own > rate + rate / 4));
        rate.map_or(Duration::ZERO, |rate| {
            Duration::from_micros(DETOUR_TRANSFER_BYTES * 1_000_000 / rate)
        })
    }
}

impl Paths {
    /// Sets whether to choose paths, which the peer must support, and the sockets of the uplinks to
    /// combine.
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

    /// The other paths that packets of either side may use: circuits, and addresses that have
    /// answered.
    pub fn alternatives(&self) -> impl Iterator<Item = Remote> {
        self.choice
            .others
            .iter()
            .filter(|other| other.is_verified())
            .map(|other| other.remote)
    }

    /// Whether shaping can improve on the path for packets: it has a delay or losses, or is not the
    /// primary path.
    #[must_use]
    pub fn is_slow_or_lossy(&self) -> bool {
        // A busy machine delays some answers, but rarely three in a row.
        let is_poor =
            |quality: Quality| quality.is_lossy() || quality.round_trip(3) >= Some(SLOW_ROUND_TRIP);
        self.choice.chosen.is_some() || self.primary.is_some_and(|primary| is_poor(primary.quality))
    }

    /// Whether packets should be shaped, even if the path is not saturated. Only shaped packets
    /// use a stream on trial.
    #[must_use]
    pub fn needs_shaping(&self) -> bool {
        self.is_slow_or_lossy() || self.paths_of_trial().is_some()
    }

    /// Whether to look for a detour now. Returns the round trip that it must beat.
    pub fn take_detour_search(&mut self, now: Instant) -> Option<Duration> {
        let (round, _) = self.choice.round?;
        let is_due =
            now < round + CHOICE_ROUND && self.choice.next_search.is_none_or(|at| now >= at);
        if !is_due || self.choice.chosen.is_some() {
            return None;
        }

        let limit = self.detour_limit()?;
        self.choice.next_search = Some(now + DETOUR_SEARCH_PAUSE);
        Some(limit)
    }

    /// The cost below which a detour is worth a change: 70 % of the primary path's, after a margin.
    fn detour_limit(&self) -> Option<Duration> {
        let quality = self.primary?.quality;
        if !self.choice.is_enabled || quality.count() < DETOUR_PROBES_MIN {
            return None;
        }
        Some(quality.cost()?.checked_sub(DETOUR_MARGIN)? * 7 / 10)
    }

    /// Packets are waiting, because their path carries only `rate` bytes per second.
    pub fn handle_saturation(&mut self, rate: u64) {
        self.saturated_rate = Some(rate);
    }

    /// The path for packets no longer answers, or the peer says so of its own. Probes it and all
    /// alternatives. Does nothing on a lossy path, where a few missing answers are normal.
    pub fn handle_stall(&mut self, is_from_peer: bool, now: Instant) {
        let Some(current) = self.data_path() else {
            return;
        };

        let is_recent = self
            .choice
            .stall
            .is_some_and(|stall| now < stall.since + STALL_INTERVAL);
        if !self.choice.is_enabled
            || is_recent
            || self
                .quality(current)
                .is_some_and(|quality| quality.is_lossy())
        {
            return;
        }

        self.choice.stall = Some(Stall {
            since: now,
            is_over: false,
            fallback: None,
        });

        let primary = self.primary();
        // On a relayed path, unsolicited probes to the peer's NAT could spoil a later hole punch.
        // On a detour, the primary path still works, and another address may be on a metered link.
        let probes_addresses = primary.is_some_and(|primary| primary.is_direct())
            && self.diversion().is_none_or(|why| why == Diversion::Stall);
        let is_wanted = |remote: &Remote| {
            *remote != current
                && (probes_addresses || remote.address().is_none() || primary == Some(*remote))
        };

        let mut others = self.targets();
        others.retain(|remote| {
            is_wanted(remote) && !self.alternatives().any(|known| known == *remote)
        });
        self.limit_unverified(&mut others, 1, false, now);
        others.extend(self.alternatives().filter(is_wanted));
        if others.is_empty() {
            return;
        }

        // The peer's message about the stall may have come from one of them, and opened a
        // challenge.
        self.challenge.take_if(|challenge| {
            challenge.remote.is_direct() && others.contains(&challenge.remote)
        });
        if !is_from_peer {
            self.announcements
                .extend(others.iter().map(|remote| (Announcement::Stalled, *remote)));
        }
        // Two probes, so that the loss of one does not move the packets.
        self.queue
            .extend([current, current].into_iter().chain(others));
    }

    /// Whether the peer uses this path only because of a stall, in which we have probed it. The
    /// packets fall back to it, but it must not win a challenge: after a short pause of the primary
    /// path, they return.
    pub(super) fn is_stall_fallback(&self, remote: Remote) -> bool {
        let is_stalled = self.choice.stall.is_some_and(|stall| !stall.is_over)
            || self.diversion() == Some(Diversion::Stall);
        let is_probed = self.probes.iter().any(|probe| probe.remote == remote)
            || self.alternatives().any(|known| known == remote);
        is_stalled && is_probed && remote.is_direct()
    }

    /// The measurements of the primary path or of another one.
    pub(super) fn quality(&self, remote: Remote) -> Option<Quality> {
        let primary = self.primary.filter(|primary| primary.remote == remote);
        primary
            .map(|primary| primary.quality)
            .or_else(|| self.choice.quality(remote))
    }

    /// Whether the primary path has lost probes, and a circuit could carry the packets instead.
    pub(super) fn is_contested(&self) -> bool {
        self.primary.is_some_and(|primary| {
            primary.quality.losses() > 0 && self.detours(primary.remote).next().is_some()
        })
    }

    /// Whether the peer may have chosen this path although the primary one works: a detour, a
    /// combined uplink, or a stream on trial.
    #[must_use]
    pub fn is_expected(&self, remote: Remote) -> bool {
        if self.stream_on_trial() == Some(remote) {
            return true;
        }
        let Some(other) = self
            .choice
            .others
            .iter()
            .find(|other| other.remote == remote)
        else {
            return false;
        };
        // A peer that uses a circuit without a gain has lost the primary path, which a challenge
        // finds out quickly.
        let is_better = |primary: Primary| {
            primary.quality.is_lossy()
                || other
                    .quality
                    .cost()
                    .is_some_and(|cost| Some(cost + DETOUR_MARGIN) < primary.quality.cost())
        };
        let is_detour = !remote.is_direct()
            && (self.diversion().is_some() || self.primary.is_some_and(is_better));
        (is_detour || other.is_uplink()) && other.is_verified() && self.needs_alternatives()
    }

    /// Shaping can make a short path look good by draining its queue, which must not end the use of
    /// combined uplinks.
    pub(super) fn needs_alternatives(&self) -> bool {
        self.is_slow_or_lossy() || self.choice.others.iter().any(Other::is_uplink)
    }

    /// A path has answered a probe that was sent at `sent`.
    pub(super) fn note_choice_answer(&mut self, remote: Remote, sent: Instant, now: Instant) {
        if !self.choice.is_enabled {
            return;
        }

        let is_primary = self.primary() == Some(remote);
        let current = self.data_path();
        let usual = current
            .and_then(|current| self.quality(current)?.round_trip(1))
            .unwrap_or_default();
        let mut is_wanted = matches!(remote, Remote::Udp { socket, .. } if socket.is_uplink());

        // Only probes that were sent after a stall can end it. If the stalled path answers, the
        // packets stay on it. Otherwise the first alternative that answers becomes the fallback,
        // once the stalled path has had time to answer too.
        if let Some(stall) = self
            .choice
            .stall
            .as_mut()
            .filter(|stall| sent >= stall.since && !stall.is_over)
        {
            is_wanted |= !is_primary;
            stall.is_over = current == Some(remote);
            let first = stall
                .fallback
                .unwrap_or((remote, now.max(stall.since + usual * 5 / 4) + STALL_GRACE));
            stall.fallback = (!stall.is_over).then_some(first);
        }

        if is_wanted || self.choice.quality(remote).is_some() {
            let other = self.choice.other_or_insert(remote);
            other
                .quality
                .note_round_trip(now.saturating_duration_since(sent));
            // Further answers in the same round must not hide losses, so only one counts. An answer
            // also counts if the latest probe was lost, or if there was none.
            if std::mem::take(&mut other.awaits_answer) || !other.quality.has_answered() {
                other.quality.note(true);
            }
        }

        // An answer of the primary path ends a fallback. A chosen path that has become the primary
        // one is no longer a diversion.
        let chosen = &mut self.choice.chosen;
        chosen.take_if(|(_, why)| is_primary && *why == Diversion::Stall);
        if let Some(detour) = chosen.take_if(|(chosen, _)| is_primary && *chosen == remote) {
            self.choice.promoted = Some(detour);
        }
    }

    /// Does what is due: the switch after a stall, and the next round.
    pub(super) fn review_choice(&mut self, traffic: Traffic, now: Instant) {
        if let Some(stall) = &mut self.choice.stall
            && let Some((fallback, _)) = stall.fallback.take_if(|(_, at)| now >= *at)
        {
            stall.is_over = true;
            // A path that has stalled must answer again before it is chosen again. So must the
            // other circuits, which may have the same hop.
            if let Some((left, _)) = self.choice.chosen {
                self.choice.other_or_insert(left);
                for other in &mut self.choice.others {
                    let is_doubtful = !other.remote.is_direct() && other.remote != fallback;
                    if other.remote == left || is_doubtful {
                        other.quality.note(false);
                    }
                }
            }
            self.choice.chosen =
                (self.primary() != Some(fallback)).then_some((fallback, Diversion::Stall));
        }

        if !self.choice.is_enabled {
            return;
        }
        let Some(primary) = self.primary() else {
            return;
        };

        match self.choice.round {
            Some((start, _)) if now < start + CHOICE_ROUND => return,
            Some((start, before)) if before == traffic => {
                // Nothing checks a detour now, so it must prove itself again.
                if now >= start + CHOICE_IDLE_TIME
                    && self.diversion().is_some_and(|why| why != Diversion::Stall)
                {
                    (self.choice.chosen, self.choice.hold) = (None, None);
                    self.choice.saturation = Saturation::default();
                    self.choice
                        .others
                        .iter_mut()
                        .for_each(|other| other.quality = Quality::default());
                }
                return;
            }
            None if traffic == Traffic::default() => return,
            Some(_) | None => self.choice.round = Some((now, traffic)),
        }

        self.choice.rounds = self.choice.rounds.wrapping_add(1);
        for other in self
            .choice
            .others
            .iter_mut()
            .filter(|other| other.awaits_answer)
        {
            other.awaits_answer = false;
            other.quality.note(false);
        }

        self.circuit
            .into_iter()
            .for_each(|circuit| self.note_detour(circuit));
        self.note_rate(now);
        self.choose_detour(primary, now);
        self.probe_detours(primary, now);
        self.probe_uplinks(now);
    }

    fn note_rate(&mut self, now: Instant) {
        let Some(rate) = self.saturated_rate.take() else {
            return;
        };
        if self.diversion() == Some(Diversion::Stall) {
            return;
        }

        let Saturation { rounds, peak_rate } = self.choice.saturation;
        let peak_rate = peak_rate.max(rate);
        self.choice.saturation = Saturation {
            rounds: rounds.saturating_add(1),
            peak_rate,
        };
        match self.choice.chosen {
            _ if rounds < DETOUR_SATURATED_ROUNDS => {}
            Some(_) => self.choice.detour_rate = Some((peak_rate, now + DETOUR_RATE_LIFE)),
            None => self.choice.primary_rate = Some(peak_rate),
        }
    }

    fn choose_detour(&mut self, primary: Remote, now: Instant) {
        let has_hold_expired = self
            .choice
            .hold
            .is_none_or(|(since, hold)| now >= since + hold);
        let Some((chosen, why)) = self.choice.chosen else {
            if has_hold_expired && let Some(detour) = self.better_detour(primary, now) {
                self.choice.change(Some(detour), now);
            }
            return;
        };

        let quality = self.choice.quality(chosen).unwrap_or_default();
        let primary_quality = self.quality(primary).unwrap_or_default();
        let transfer = self.choice.detour_transfer_time(now);
        let is_no_worse_ignoring = |losses| {
            let costs = primary_quality
                .cost_ignoring(losses)
                .zip(quality.cost_ignoring(losses));
            costs.is_some_and(|(primary, detour)| primary <= detour + transfer)
        };

        // A lossy path sometimes has a good minute, so every loss counts before packets return to
        // it.
        let is_still_lossy = matches!(why, Diversion::Loss(_)) && !is_no_worse_ignoring(0);
        // The cost of a stalled path is from before the stall, so only an answer brings the packets
        // back to it.
        let is_primary_no_worse = why != Diversion::Stall
            && !self.is_overdue()
            && !is_still_lossy
            && is_no_worse_ignoring(LOSSES_BY_CHANCE);

        if quality.missed() >= MISSED_ROUNDS_MAX || (has_hold_expired && is_primary_no_worse) {
            self.choice.change(None, now);
        }
    }

    /// A direct path has replaced `circuit` as the primary one. Keeps the packets on a circuit if
    /// that is much better, or if this one was their detour from the same path until a moment ago.
    pub(super) fn keep_detour(&mut self, circuit: Remote, primary: Remote, now: Instant) {
        let recent = self.choice.recent_direct(now);
        let has_returned = recent.is_some_and(|direct| direct.remote == primary);
        let promoted = self.choice.promoted.take();
        let resumed = promoted.filter(|(detour, _)| *detour == circuit && has_returned);
        self.choice.chosen = self.better_detour(primary, now).or(resumed);
    }

    /// The best proven circuit, if it is much better than the primary path, and the reason.
    fn better_detour(&self, primary: Remote, now: Instant) -> Option<(Remote, Diversion)> {
        let is_proven = |other: &&Other| {
            other.quality.count() >= DETOUR_PROBES_MIN && other.quality.has_answered()
        };
        let with_cost =
            |other: &Other| Some((self.choice.detour_cost(&other.quality, now)?, other.remote));
        let (cost, remote) = self
            .detours(primary)
            .filter(is_proven)
            .filter_map(with_cost)
            .min()?;

        let quality = self.quality(primary)?;
        let why = match quality.loss_per_mille() {
            Some(loss) if quality.is_lossy() => Diversion::Loss(loss),
            Some(_) | None => Diversion::Delay(quality.round_trip(usize::MAX).unwrap_or_default()),
        };
        (cost < self.detour_limit()?).then_some((remote, why))
    }

    fn detours(&self, primary: Remote) -> impl Iterator<Item = &Other> {
        self.choice
            .others
            .iter()
            .filter(move |other| !other.remote.is_direct() && other.remote != primary)
    }

    /// Probes the path in use, and the circuits that might be better than the primary path.
    fn probe_detours(&mut self, primary: Remote, now: Instant) {
        let limit = self.detour_limit();
        let is_promising = |other: &&Other| {
            let is_new = other.quality.count() < DETOUR_PROBES_MIN && limit.is_some();
            is_new
                || self
                    .choice
                    .detour_cost(&other.quality, now)
                    .is_some_and(|cost| Some(cost) < limit)
        };
        let promising = self
            .detours(primary)
            .filter(is_promising)
            .map(|other| other.remote);
        for remote in promising
            .chain(self.choice.chosen.map(|(chosen, _)| chosen))
            .collect::<Vec<_>>()
        {
            self.probe_in_round(remote);
        }
    }

    /// Sends the probe of this round.
    pub(super) fn probe_in_round(&mut self, remote: Remote) {
        if !std::mem::replace(&mut self.choice.other_or_insert(remote).awaits_answer, true) {
            self.queue.push_back(remote);
        }
    }
}
