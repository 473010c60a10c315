//! A stream of UDP whose sender ignores losses. Each frame is one burst of packets.

use crate::link::ms;
use std::time::{Duration, Instant};

/// The longest payload of a packet, in bytes.
const PART_LENGTH: usize = 1200;
/// The headers of IP and UDP.
const HEADERS: usize = 28;

struct Frame {
    sent: Instant,
    missing: usize,
    /// When its latest packet arrived.
    arrived: Instant,
}

/// The quality of a stream.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct VideoFigures {
    /// Frames that lack a packet.
    pub(crate) broken_percent: f64,
    /// The delay of the others in milliseconds, one way.
    pub(crate) p95: f64,
}

pub(crate) struct Video {
    interval: Duration,
    frame_length: usize,
    frames: Vec<Frame>,
    /// The frames before this one are part of earlier figures.
    counted: usize,
}

impl Video {
    pub(crate) fn new(mbit_s: f64, frames_per_s: f64) -> Self {
        Self {
            interval: ms(1e3 / frames_per_s),
            frame_length: (mbit_s * 125e3 / frames_per_s) as usize,
            frames: vec![],
            counted: 0,
        }
    }

    /// The packets that are due: the number of their frame, and their length.
    pub(crate) fn send(&mut self, now: Instant) -> impl Iterator<Item = (u64, usize)> + use<> {
        let packet = (
            self.frames.len() as u64,
            HEADERS + self.frame_length.min(PART_LENGTH),
        );
        let is_early = |last: &Frame| now < last.sent + self.interval;
        if self.frames.last().is_some_and(is_early) {
            return std::iter::repeat_n(packet, 0);
        }

        let parts = (self.frame_length / PART_LENGTH).max(1);
        self.frames.push(Frame {
            sent: now,
            missing: parts,
            arrived: now,
        });
        std::iter::repeat_n(packet, parts)
    }

    pub(crate) fn receive(&mut self, number: u64, now: Instant) {
        let frame = &mut self.frames[number as usize];
        assert!(frame.missing > 0, "frame {number} got a packet twice");
        (frame.missing, frame.arrived) = (frame.missing - 1, now);
    }

    /// The figures since the last call, without the frames that may still be under way.
    pub(crate) fn take_figures(&mut self, now: Instant) -> VideoFigures {
        let is_over = |frame: &Frame| frame.sent + ms(1000.0) < now;
        let end = self.frames.partition_point(is_over).max(self.counted);
        let frames = &self.frames[self.counted..end];
        self.counted = self.frames.len();

        let whole = frames.iter().filter(|frame| frame.missing == 0);
        let mut delays: Vec<Duration> = whole.map(|frame| frame.arrived - frame.sent).collect();
        delays.sort();
        let p95 = delays.get(delays.len() * 95 / 100);
        VideoFigures {
            broken_percent: 100.0 - 100.0 * delays.len() as f64 / frames.len() as f64,
            p95: p95.map_or(0.0, |delay| delay.as_secs_f64() * 1e3),
        }
    }
}
