//! The published ports of a service. The agent closes all others outside the project.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use work_model::{Port, PortRange};

use crate::keys::{Item, Keys};
use crate::limits::PORTS_MAX;

/// The ports that a service opens to the mesh.
#[derive(Default)]
pub(crate) struct Published {
    /// Each with the container's port.
    pub(crate) ports: Vec<(Port, u16)>,
    /// [`work_model::ServiceOptions::ranges`].
    pub(crate) ranges: Vec<PortRange>,
}

/// An item of `ports`.
struct Mapping {
    published: RangeInclusive<u16>,
    targets: RangeInclusive<u16>,
    is_udp: bool,
    /// Whether Docker would open it on only one address. The mesh is never meant by that.
    has_address: bool,
}

pub(crate) fn read(keys: &mut Keys<'_>) -> Published {
    let mut mappings = keys.items("ports", |item| match item {
        Item::Short(text) => Mapping::parse(text),
        Item::Long(keys) => Mapping::parse(&short_form(keys)),
    });
    for mapping in mappings.extract_if(.., |mapping| mapping.has_address) {
        let note = format!(
            "the address keeps port {} closed, except to the project and to the replica's \
             machine; remove the address to publish it",
            mapping.target_range()
        );
        keys.note("ports", note);
    }

    let mut published = Published::default();
    let count: usize = mappings.iter().map(|mapping| mapping.targets.len()).sum();
    for mapping in mappings {
        if count > PORTS_MAX && mapping.is_unchanged_range() {
            published.ranges.push(mapping.target_range());
        } else {
            let mut ports = mapping.ports();
            let result = ports.try_for_each(|port| add(&mut published.ports, port));
            keys.check("ports", result);
        }
    }
    published
}

impl Mapping {
    /// Parses `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`.
    fn parse(text: &str) -> Result<Self> {
        let (numbers, protocol) = text.split_once('/').unwrap_or((text, ""));
        let protocol = protocol.to_lowercase();
        ensure!(
            ["", "tcp", "udp"].contains(&protocol.as_str()),
            "{text}: only TCP and UDP are supported"
        );

        let mut parts = numbers.rsplitn(3, ':');
        let targets = range(parts.next().unwrap_or_default())?;
        let published = match parts.next() {
            // Docker would choose a number.
            None | Some("" | "0") => targets.clone(),
            Some(numbers) => range(numbers)?,
        };
        ensure!(
            targets.len() == 1 || targets.len() == published.len(),
            "{text}: the two ranges differ in length"
        );
        let address = parts.next().unwrap_or_default().trim_matches(['[', ']']);
        let is_any = address.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        Ok(Self {
            published,
            targets,
            is_udp: protocol == "udp",
            has_address: !address.is_empty() && !is_any,
        })
    }

    fn is_unchanged_range(&self) -> bool {
        self.targets.len() > 1 && self.published == self.targets
    }

    fn target_range(&self) -> PortRange {
        PortRange {
            numbers: self.targets.clone(),
            is_udp: self.is_udp,
        }
    }

    fn ports(self) -> impl Iterator<Item = (Port, u16)> {
        let port = move |number| Port {
            number,
            is_udp: self.is_udp,
        };
        self.published.map(port).zip(self.targets)
    }
}

fn short_form(keys: &mut Keys<'_>) -> String {
    // These only describe the port, or concern a swarm.
    keys.ignore(&["name", "app_protocol", "mode"]);
    let parts = ["host_ip", "published", "target", "protocol"];
    let [address, published, target, protocol] =
        parts.map(|key| keys.text(key).unwrap_or_default());
    format!("{address}:{published}:{target}/{protocol}")
}

/// Published ports and the container's own share one address, so a number cannot mean both.
fn add(ports: &mut Vec<(Port, u16)>, new: (Port, u16)) -> Result<()> {
    if ports.contains(&new) {
        return Ok(());
    }
    for &known in ports.iter() {
        ensure!(
            known.0 != new.0 && !hides(known, new) && !hides(new, known),
            "{}:{} collides with {}:{}: publish another number",
            new.0.number,
            new.1,
            known.0.number,
            known.1
        );
    }
    ensure!(
        ports.len() < PORTS_MAX,
        "list fewer than {PORTS_MAX} ports, or ranges that keep their numbers"
    );
    ports.push(new);
    Ok(())
}

/// Whether the first mapping redirects the number at which the second one's program listens.
fn hides((published, target): (Port, u16), (other, listening): (Port, u16)) -> bool {
    published.is_udp == other.is_udp && published.number == listening && published.number != target
}

fn range(text: &str) -> Result<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first
        .parse()
        .ok()
        .zip(last.parse().ok())
        .map(|(first, last)| first..=last);
    range
        .filter(|range| *range.start() > 0 && !range.is_empty())
        .with_context(|| format!("{text:?} is not a port"))
}
