//! The data that `top` shows: the latest status, the rates since the previous one, the sort order
//! and the scroll position.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::{Named, PathChoice, Peer, StatusReply};
use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use crate::observe::{is_usable, path};
use crate::text::{self, clean};

/// Minimum time between two samples. Rates over shorter times are meaningless.
const SAMPLE_MIN: Duration = Duration::from_millis(50);
/// Number of rows that the page keys scroll.
const PAGE: usize = 10;

/// The effect of a key on the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyAction {
    Stay,
    Quit,
}

/// A column by which the list can be sorted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Column {
    #[default]
    Name,
    Path,
    RoundTrip,
    Loss,
    BytesIn,
    BytesOut,
    PacketsIn,
    PacketsOut,
    Repairs,
}

impl Column {
    /// All columns, from left to right.
    pub(super) const ALL: [Self; 9] = [
        Self::Name,
        Self::Path,
        Self::RoundTrip,
        Self::Loss,
        Self::BytesIn,
        Self::BytesOut,
        Self::PacketsIn,
        Self::PacketsOut,
        Self::Repairs,
    ];

    fn neighbour(self, step: isize) -> Self {
        let count = Self::ALL.len();
        Self::ALL[(self as usize + count).saturating_add_signed(step) % count]
    }

    /// Whether the column contains numbers. They are aligned to the right and sorted in descending
    /// order by default.
    pub(super) fn is_figure(self) -> bool {
        !matches!(self, Self::Name | Self::Path)
    }
}

/// Traffic per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Rates {
    pub(super) bytes_in: f64,
    pub(super) bytes_out: f64,
    pub(super) packets_in: f64,
    pub(super) packets_out: f64,
    pub(super) repairs: f64,
}

/// A row of the list.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Row {
    pub(super) name: String,
    id: String,
    /// The path, or the state of the session if there is none.
    pub(super) path: String,
    pub(super) is_reached: bool,
    pub(super) round_trip_ms: Option<f64>,
    pub(super) loss_per_mille: Option<u32>,
    /// `None` until there are two samples.
    pub(super) rates: Option<Rates>,
}

/// All peers with their counters at one time, by node ID.
struct Sample {
    at: Instant,
    peers: BTreeMap<String, Peer>,
}

/// All data that is drawn.
#[derive(Default)]
pub(super) struct Model {
    /// `None` until the first response.
    pub(super) headline: Option<String>,
    /// The daemon's problems, most important first.
    pub(super) problems: Vec<String>,
    /// Why the daemon does not respond. While this is set, the other data is outdated.
    pub(super) error: Option<String>,
    pub(super) rows: Vec<Row>,
    pub(super) sort: Column,
    pub(super) is_descending: bool,
    /// Number of rows scrolled out at the top.
    pub(super) offset: usize,
    sample: Option<Sample>,
}

impl Model {
    /// Processes a response from the daemon, or the error message.
    pub(super) fn handle_answer(&mut self, answer: Result<StatusReply, String>, now: Instant) {
        let status = match answer {
            Ok(status) => status,
            Err(sentence) => {
                self.error = Some(clean(&sentence));
                // The rows stay on the screen, but rates need two new samples.
                self.rows.iter_mut().for_each(|row| row.rates = None);
                self.sample = None;
                return;
            }
        };

        self.error = None;
        self.headline = Some(headline(&status));
        self.problems = status
            .problems
            .iter()
            .map(|problem| clean(problem))
            .collect();

        let before = self.sample.take();
        self.rows = status
            .peers
            .iter()
            .map(|peer| row(peer, before.as_ref(), now))
            .collect();
        let peers = status
            .peers
            .into_iter()
            .map(|peer| (peer.id.clone(), peer))
            .collect();
        self.sample = Some(Sample { at: now, peers });

        self.arrange();
    }

    /// Processes a key event.
    pub(super) fn handle_key(&mut self, key: KeyEvent) -> KeyAction {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        if key.kind == KeyEventKind::Release {
            return KeyAction::Stay;
        }
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "all other keys mean nothing here"
        )]
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return KeyAction::Quit,
            KeyCode::Char('c' | 'd') if is_control => return KeyAction::Quit,
            KeyCode::Left => self.sort_by(self.sort.neighbour(-1)),
            KeyCode::Right => self.sort_by(self.sort.neighbour(1)),
            KeyCode::Char('r') => self.is_descending = !self.is_descending,
            KeyCode::Up => self.offset = self.offset.saturating_sub(1),
            KeyCode::Down => self.offset += 1,
            KeyCode::PageUp => self.offset = self.offset.saturating_sub(PAGE),
            KeyCode::PageDown => self.offset += PAGE,
            KeyCode::Home => self.offset = 0,
            KeyCode::End => self.offset = self.rows.len(),
            _ => {}
        }

        self.arrange();
        KeyAction::Stay
    }

    /// The sum of all rates.
    pub(super) fn total(&self) -> Option<Rates> {
        let sum = |a: Rates, b: Rates| Rates {
            bytes_in: a.bytes_in + b.bytes_in,
            bytes_out: a.bytes_out + b.bytes_out,
            packets_in: a.packets_in + b.packets_in,
            packets_out: a.packets_out + b.packets_out,
            repairs: a.repairs + b.repairs,
        };
        self.rows.iter().filter_map(|row| row.rates).reduce(sum)
    }

    fn sort_by(&mut self, column: Column) {
        self.sort = column;
        self.is_descending = column.is_figure();
    }

    /// Sorts the rows and limits the scroll position, so that at least one row remains visible.
    fn arrange(&mut self) {
        let column = self.sort;
        let is_descending = self.is_descending;
        self.rows.sort_by(|a, b| {
            let order = compare(column, a, b);
            let order = if is_descending {
                order.reverse()
            } else {
                order
            };
            order.then_with(|| (&a.name, &a.id).cmp(&(&b.name, &b.id)))
        });
        self.offset = self.offset.min(self.rows.len().saturating_sub(1));
    }
}

fn compare(column: Column, a: &Row, b: &Row) -> Ordering {
    // Unknown values rank below all numbers.
    let figures = |of: &dyn Fn(&Row) -> Option<f64>| {
        let [a, b] = [a, b].map(|row| of(row).unwrap_or(-1.0));
        a.total_cmp(&b)
    };
    match column {
        Column::Name => a.name.cmp(&b.name),
        Column::Path => (!a.is_reached, &a.path).cmp(&(!b.is_reached, &b.path)),
        Column::RoundTrip => figures(&|row| row.round_trip_ms),
        Column::Loss => figures(&|row| row.loss_per_mille.map(f64::from)),
        Column::BytesIn => figures(&|row| row.rates.map(|rates| rates.bytes_in)),
        Column::BytesOut => figures(&|row| row.rates.map(|rates| rates.bytes_out)),
        Column::PacketsIn => figures(&|row| row.rates.map(|rates| rates.packets_in)),
        Column::PacketsOut => figures(&|row| row.rates.map(|rates| rates.packets_out)),
        Column::Repairs => figures(&|row| row.rates.map(|rates| rates.repairs)),
    }
}

/// Example: `home  a  10.7.0.1  up 2 h 5 min  3 peers, 1 connected`.
fn headline(status: &StatusReply) -> String {
    let network = status.network.as_ref().map_or("", |network| &network.name);
    let api::Node {
        name: node,
        addresses,
        ..
    } = status.node.clone().unwrap_or_default();
    let address = addresses.first().map_or("", String::as_str);
    let up = text::duration(Duration::from_secs(status.uptime_s));
    let connected = status
        .peers
        .iter()
        .filter(|peer| peer.state() == api::PeerState::Connected)
        .count();
    let peers = status.peers.len() + status.omitted_members as usize;
    clean(&format!(
        "{network}  {node}  {address}  up {up}  {peers} peers, {connected} connected"
    ))
}

fn row(peer: &Peer, before: Option<&Sample>, now: Instant) -> Row {
    let is_reached = peer.path.as_ref().is_some_and(is_usable);
    let way = if is_reached {
        path(peer.path.as_ref())
    } else {
        peer.state().name().to_owned()
    };

    let shaping = peer.shaping.unwrap_or_default();
    let way = match shaping.choice() {
        PathChoice::Loss => format!("{way} (less loss)"),
        PathChoice::Delay => format!("{way} (less delay)"),
        PathChoice::Stall => format!("{way} (fallback)"),
        PathChoice::Combined => format!("{} uplinks combined", shaping.paths),
        PathChoice::Usual | PathChoice::Unspecified => way,
    };

    // The shaper counts every datagram, and probes are only a sample.
    let shaped_loss = shaping.loss_ppm.map(|ppm| ppm.saturating_add(500) / 1000);
    Row {
        name: clean(&peer.name),
        id: peer.id.clone(),
        path: clean(&way),
        is_reached,
        round_trip_ms: peer.path.as_ref().and_then(|path| path.rtt_ms),
        loss_per_mille: shaped_loss.or_else(|| peer.path.as_ref()?.loss_per_mille),
        rates: before.and_then(|before| rates(before, peer, now)),
    }
}

/// `None` if the peer is new, or if its counters were reset by a restart of the daemon.
fn rates(before: &Sample, peer: &Peer, now: Instant) -> Option<Rates> {
    let elapsed =
        Some(now.saturating_duration_since(before.at)).filter(|elapsed| *elapsed >= SAMPLE_MIN)?;
    let earlier = before.peers.get(&peer.id)?;
    let rate = |now: u64, then: u64| Some(now.checked_sub(then)? as f64 / elapsed.as_secs_f64());
    let repairs = earlier
        .shaping
        .zip(peer.shaping)
        .and_then(|(then, now)| rate(now.repairs, then.repairs));
    Some(Rates {
        repairs: repairs.unwrap_or(0.0),
        bytes_in: rate(peer.rx_bytes, earlier.rx_bytes)?,
        bytes_out: rate(peer.tx_bytes, earlier.tx_bytes)?,
        packets_in: rate(peer.rx_packets, earlier.rx_packets)?,
        packets_out: rate(peer.tx_packets, earlier.tx_packets)?,
    })
}
