//! A TCP stream outside the tunnel: CUBIC (RFC 9438) without pacing, reduced to its window.

use crate::link::{Conditions, ms, uniform};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use wire::SplitMix64;

/// Windows are in segments.
pub(crate) struct Tcp {
    window: f64,
    /// The start of the curve and its plateau; `None` in slow start.
    curve: Option<(Instant, f64)>,
    reno: f64,
    /// For each segment in flight: its departure, and whether it will arrive.
    flight: VecDeque<(Instant, bool)>,
    acknowledgements: VecDeque<Instant>,
    random: SplitMix64,
    pub(crate) delivered: u64,
}

impl Tcp {
    pub(crate) fn new() -> Self {
        let (flight, acknowledgements) = Default::default();
        Self {
            window: 10.0,
            curve: None,
            reno: 0.0,
            flight,
            acknowledgements,
            random: SplitMix64::new(1),
            delivered: 0,
        }
    }

    /// A segment has arrived, and its acknowledgement returns over such a link. It is late by up to
    /// the time of two segments; otherwise TCP would always take the place that has just become
    /// free in a full queue (Floyd and Jacobson, "On traffic phase effects in packet-switched
    /// gateways", 1992).
    pub(crate) fn handle_arrival(&mut self, now: Instant, link: Conditions) {
        self.delivered += 1;
        let late_ms = uniform(&mut self.random) * 24.0 / link.rate;
        self.acknowledgements
            .push_back(now + ms(link.delay + late_ms));
    }

    /// Sends what the window allows. `send` returns whether a segment will arrive.
    pub(crate) fn run(&mut self, mut send: impl FnMut() -> bool, now: Instant) {
        while self
            .acknowledgements
            .pop_front_if(|at| *at <= now)
            .is_some()
        {
            while let Some((sent, false)) = self.flight.pop_front() {
                self.handle_loss(sent, now);
            }
            self.grow(now);
        }
        while let Some((sent, _)) = self
            .flight
            .pop_front_if(|(sent, arrives)| !*arrives && now > *sent + TIMEOUT)
        {
            self.handle_loss(sent, now);
        }
        while (self.flight.len() as f64) < self.window.floor() {
            self.flight.push_back((now, send()));
        }
    }

    fn handle_loss(&mut self, sent: Instant, now: Instant) {
        if self.curve.is_none_or(|(start, _)| sent > start) {
            let is_shrinking = self.curve.is_some_and(|(_, plateau)| self.window < plateau);
            self.curve = Some((now, self.window * if is_shrinking { 0.85 } else { 1.0 }));
            self.window = (self.window * 0.7).max(2.0);
            self.reno = self.window;
        }
    }

    fn grow(&mut self, now: Instant) {
        let Some((start, plateau)) = self.curve else {
            return self.window += 1.0;
        };
        self.reno += 0.53 / self.window;
        let seconds = (now - start).as_secs_f64() - (plateau * 0.3 / 0.4).cbrt();
        let target = (0.4 * seconds.powi(3) + plateau).max(self.reno);
        self.window += ((target - self.window) / self.window).clamp(0.0, 0.5);
    }
}

const TIMEOUT: Duration = Duration::from_secs(1);
