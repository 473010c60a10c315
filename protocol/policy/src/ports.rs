//! Sets of protocols and ports.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use wire::packet::protocol::{ICMP, ICMPV6, TCP, UDP};

/// Number of ports of one protocol.
const PORTS: u32 = 1 << 16;
/// The number after the highest [`Traffic`].
const END: u32 = 256 * PORTS;

/// A protocol and a destination port, as one number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Traffic(u32);

impl Traffic {
    /// An echo request of ICMP or ICMPv6.
    pub const PING: Self = Self::new(ICMP, u16::MAX);

    /// `protocol` is an IANA number; ICMPv6 counts as ICMP. The port is 0 for protocols other than
    /// TCP and UDP.
    #[must_use]
    pub const fn new(protocol: u8, port: u16) -> Self {
        let protocol = if protocol == ICMPV6 { ICMP } else { protocol };
        Self(protocol as u32 * PORTS + port as u32)
    }
}

/// A set of [`Traffic`]. Its text is a list such as `tcp/80,443 udp/6000-6100 ping proto/47`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ports {
    /// Ascending. A range starts at each even position, and ends before the next number.
    bounds: Vec<u32>,
}

impl Ports {
    /// All protocols and ports.
    #[must_use]
    pub fn all() -> Self {
        Self::of(0..END)
    }

    fn of(range: Range<u32>) -> Self {
        Self {
            bounds: vec![range.start, range.end],
        }
    }

    pub(crate) fn of_protocol(protocol: u8) -> Self {
        let first = Traffic::new(protocol, 0).0;
        Self::of(first..first + PORTS)
    }

    /// Whether the set contains this traffic.
    #[must_use]
    pub fn contains(&self, traffic: Traffic) -> bool {
        self.bounds.partition_point(|bound| *bound <= traffic.0) % 2 == 1
    }

    /// Whether the set contains nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bounds.is_empty()
    }

    /// Whether the set contains everything.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.bounds == [0, END]
    }

    /// The lowest traffic in the set.
    pub(crate) fn first(&self) -> Option<Traffic> {
        self.bounds.first().copied().map(Traffic)
    }

    /// The traffic in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.combine(other, |ours, theirs| ours || theirs)
    }

    pub(crate) fn intersection(&self, other: &Self) -> Self {
        self.combine(other, |ours, theirs| ours && theirs)
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        self.combine(other, |ours, theirs| ours && !theirs)
    }

    fn combine(&self, other: &Self, keeps: fn(bool, bool) -> bool) -> Self {
        let mut bounds = [&self.bounds[..], &other.bounds].concat();
        bounds.sort_unstable();
        let mut was_inside = false;
        bounds.retain(|bound| {
            let is_inside = keeps(
                self.contains(Traffic(*bound)),
                other.contains(Traffic(*bound)),
            );
            std::mem::replace(&mut was_inside, is_inside) != is_inside
        });
        Self { bounds }
    }

    fn ranges(&self) -> impl Iterator<Item = Range<u32>> {
        let (pairs, _) = self.bounds.as_chunks();
        pairs.iter().map(|&[start, end]| start..end)
    }

    /// One word for each protocol in the set.
    fn words(&self) -> Vec<String> {
        let of_range =
            |range: Range<u32>| (range.start / PORTS) as u8..=((range.end - 1) / PORTS) as u8;
        let mut protocols: Vec<u8> = self.ranges().flat_map(of_range).collect();
        protocols.dedup();
        protocols
            .into_iter()
            .map(|protocol| self.word(protocol))
            .collect()
    }

    fn word(&self, protocol: u8) -> String {
        let part = self.intersection(&Self::of_protocol(protocol));
        let name = match protocol {
            TCP => "tcp",
            UDP => "udp",
            ICMP if part == Traffic::PING.into() => return "ping".to_owned(),
            ICMP => return "icmp".to_owned(),
            _ => return format!("proto/{protocol}"),
        };
        if part == Self::of_protocol(protocol) {
            return name.to_owned();
        }
        let text = |range: Range<u32>| match (range.start % PORTS, (range.end - 1) % PORTS) {
            // The port of a service that is not published yet.
            (0, 0) => "?".to_owned(),
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        format!(
            "{name}/{}",
            part.ranges().map(text).collect::<Vec<_>>().join(",")
        )
    }
}

impl From<Traffic> for Ports {
    fn from(traffic: Traffic) -> Self {
        Self::of(traffic.0..traffic.0 + 1)
    }
}

impl FromIterator<Self> for Ports {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        let mut ranges: Vec<Range<u32>> = vec![];
        sets.into_iter().for_each(|set| ranges.extend(set.ranges()));
        ranges.sort_unstable_by_key(|range| range.start);
        let mut bounds: Vec<u32> = vec![];
        for range in ranges {
            match bounds.last_mut() {
                Some(end) if *end >= range.start => *end = range.end.max(*end),
                Some(_) | None => bounds.extend([range.start, range.end]),
            }
        }
        Self { bounds }
    }
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |word| {
            format!(
                "{word:?} is not a protocol with ports from 1 to 65535: write tcp/443, \
                 tcp/80,443, udp/6000-6100, tcp, ping, icmp or proto/47"
            )
        };
        text.split_whitespace()
            .map(|word| parse_word(word).ok_or_else(|| invalid(word)))
            .collect()
    }
}

fn parse_word(word: &str) -> Option<Ports> {
    let (protocol, list) = match (word, word.split_once('/')) {
        ("ping", _) => return Some(Traffic::PING.into()),
        ("icmp", _) => return Some(Ports::of_protocol(ICMP)),
        ("tcp", _) => return Some(Ports::of_protocol(TCP)),
        ("udp", _) => return Some(Ports::of_protocol(UDP)),
        (_, Some(("proto", number))) => return number.parse().ok().map(Ports::of_protocol),
        (_, Some(("tcp", list))) => (TCP, list),
        (_, Some(("udp", list))) => (UDP, list),
        _ => return None,
    };
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let first: u16 = first.parse().ok()?;
        let last: u16 = last.parse().ok()?;
        let range = Traffic::new(protocol, first).0..Traffic::new(protocol, last).0 + 1;
        (1..=last).contains(&first).then(|| Ports::of(range))
    };
    list.split(',').map(range).collect()
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_all() {
            f.write_str("everything")
        } else if self
            .ranges()
            .map(|range| range.end - range.start)
            .sum::<u32>()
            > END / 2
        {
            write!(
                f,
                "everything except {}",
                Self::all().without(self).words().join(" ")
            )
        } else {
            f.write_str(&self.words().join(" "))
        }
    }
}
