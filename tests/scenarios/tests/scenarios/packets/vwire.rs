//! Frames on virtual wires.

use super::*;
use crate::packets::mtu::{partial, size_of, syn};
use fastpath::VwireEnd;
use nat::Mtu;
use wire::datagram::{OVERHEAD, VwireAddress, VwirePrefix};

const NO_VWIRE: Inbound = Inbound::Drop(DropReason::NoVwire);

/// Three machines. The endpoints are on machine 1, each with its wire's number as its port.
struct Wired {
    lab: Lab,
    mtu: Mtu,
}

impl Wired {
    fn new() -> Self {
        let mut lab = Lab::with(&["b", "c"]);
        lab.run(3 * SECOND);
        Self {
            lab,
            mtu: Mtu {
                length: 1300,
                is_measured: true,
                is_narrow: false,
            },
        }
    }

    fn open(&mut self, at: usize, end: VwireEnd, port: u32) -> VwireEnd {
        assert!(self.lab.command(at, |node, now| {
            node.peering_mut().open_vwire(&end, port, now)
        }));
        end
    }

    /// Opens a wire from a machine, and returns the client's end.
    fn wire(&mut self, from: usize, number: u32, is_ethernet: bool) -> VwireEnd {
        let address = VwireAddress::new(number, true).unwrap();
        self.open(
            1,
            VwireEnd {
                peer: self.lab.id(from),
                address,
                is_ethernet,
            },
            number,
        );
        self.open(
            from,
            VwireEnd {
                peer: self.lab.id(1),
                address: address.opposite(),
                is_ethernet,
            },
            100 + number,
        )
    }

    fn tables(&self, at: usize) -> Tables {
        let mut tables = Tables::clone(self.lab.tables(at));
        tables
            .peers
            .iter_mut()
            .flatten()
            .for_each(|row| row.mtu = self.mtu);
        tables
    }

    fn send(
        &self,
        at: usize,
        end: &VwireEnd,
        offload: Offload,
        frame: &[u8],
    ) -> (Outbound, Vec<Vec<u8>>) {
        let mut batches = SegmentBatches::new();
        let mut sent = vec![];
        let mut send = |batch: &SegmentBatch| sent.extend(batch.datagrams().map(<[u8]>::to_vec));
        let outcome = outbound_vwire(
            &self.tables(at),
            end,
            offload,
            &mut frame.to_vec(),
            &mut batches,
            &mut send,
        );
        batches.flush(&mut send);
        assert!(
            sent.iter()
                .all(|datagram| datagram.len() <= usize::from(self.mtu.whole()) + OVERHEAD)
        );
        (outcome, sent)
    }

    fn receive(&self, datagram: &mut [u8]) -> Inbound {
        inbound(&self.tables(1), datagram, self.lab.remote(0))
    }

    /// The writes of machine 1 for one batch of datagrams.
    fn written(&self, datagrams: Vec<Vec<u8>>) -> Vec<(Port, Offload, Vec<u8>)> {
        let mut coalescer = Coalescer::with_room_for(8, Joins::Tcp);
        let mut bytes = vec![];
        for mut datagram in datagrams {
            let verdict = self.receive(&mut datagram);
            let (opened, buffer) = if let Inbound::Packet(opened, _) = verdict {
                (opened, datagram)
            } else if let Inbound::Fragment(Some(joined), _) = verdict {
                joined
            } else {
                continue;
            };
            let range = bytes.len() + opened.range.start..bytes.len() + opened.range.end;
            bytes.extend(buffer);
            coalescer.push(&Opened { range, ..opened }, &bytes);
        }
        coalescer.finish(&mut bytes);
        let frame = |it: Written<'_>| it.parts().flat_map(|part| bytes[part].to_vec()).collect();
        coalescer
            .written()
            .map(|it| (it.port(), it.offload(), frame(it)))
            .collect()
    }

    fn cross(
        &self,
        end: &VwireEnd,
        offload: Offload,
        frame: &[u8],
    ) -> Vec<(Port, Offload, Vec<u8>)> {
        self.written(self.send(0, end, offload, frame).1)
    }
}

/// An Ethernet header for IPv6 with this many VLAN tags.
fn ethernet(mac: u8, tags: usize) -> Vec<u8> {
    [
        &[mac; 6][..],
        &[4; 6],
        &[0x81, 0, 0, 5].repeat(tags),
        &[0x86, 0xdd],
    ]
    .concat()
}

fn superpacket(link: &[u8], length: usize, size: u16) -> (Offload, Vec<u8>) {
    let packet = partial(&tcp(
        address("fd00::1"),
        address("fd00::2"),
        &vec![7; length],
    ));
    (
        left_out(&packet, Some(size)).shifted(link.len() as i16),
        [link, &packet].concat(),
    )
}

#[test]
fn any_frame_is_delivered_only_to_the_other_end_of_its_wire() {
    let mut wired = Wired::new();
    let of_mesh = packet(wired.lab.mesh(0)[0], wired.lab.mesh(1)[0], b"x");
    let multicast = packet(address("fe80::1"), address("ff02::1"), b"x");
    let padded = [&ethernet(0xff, 0)[..], &multicast, &[0; 5]].concat();
    for (number, is_ethernet) in [(1, false), (2, false), (3, true)] {
        let end = wired.wire(0, number, is_ethernet);
        for frame in [&of_mesh, &multicast, &padded, &vec![9], &vec![9; 1514]] {
            assert_eq!(
                wired.cross(&end, Offload::NONE, frame),
                [(Port::Vwire(number), Offload::NONE, frame.clone())]
            );
        }
    }
    let local = wired.wire(1, 4, false);
    assert_eq!(
        wired.send(1, &local, Offload::NONE, &of_mesh),
        (Outbound::Deliver(Port::Vwire(4)), vec![])
    );
}

#[test]
fn a_member_reaches_only_the_ends_that_were_opened_for_it() {
    let mut wired = Wired::new();
    let end = wired.wire(0, 1, false);
    wired.wire(2, 2, false);
    let verdict =
        |wired: &Wired, at, end| wired.receive(&mut wired.send(at, &end, Offload::NONE, b"x").1[0]);
    assert!(matches!(verdict(&wired, 0, end), Inbound::Packet(..)));
    assert_eq!(verdict(&wired, 2, end), NO_VWIRE);
    assert_eq!(
        verdict(
            &wired,
            0,
            VwireEnd {
                address: end.address.opposite(),
                ..end
            }
        ),
        NO_VWIRE
    );
    assert_eq!(
        verdict(
            &wired,
            0,
            VwireEnd {
                is_ethernet: true,
                ..end
            }
        ),
        NO_VWIRE
    );
    let endpoint = VwireEnd {
        peer: wired.lab.id(0),
        address: end.address.opposite(),
        ..end
    };
    wired
        .lab
        .command(1, |node, _| node.peering_mut().close_vwire(&endpoint));
    assert_eq!(verdict(&wired, 0, end), NO_VWIRE);
}

#[test]
fn a_datagram_cannot_be_moved_to_another_wire_or_to_the_host() {
    let mut wired = Wired::new();
    let [end, _] = [0, 1].map(|number| wired.wire(0, number, false));
    let sent = wired.send(0, &end, Offload::NONE, b"x").1.remove(0);
    let mut other = sent.clone();
    let mut host = sent.clone();
    (other[2], host[1], host[15]) = (1, 0, 0);
    for mut forged in [other, host] {
        assert_eq!(
            wired.receive(&mut forged),
            Inbound::Drop(DropReason::Forged)
        );
    }
    assert_eq!(
        wired.written(vec![sent.clone(), sent]).len(),
        1,
        "a replay must be dropped"
    );
}

#[test]
fn superpackets_are_split_for_the_path_and_joined_again() {
    let mut wired = Wired::new();
    for (number, link) in (0..).zip([vec![], ethernet(2, 0), ethernet(2, 2)]) {
        let end = wired.wire(0, number, !link.is_empty());
        let (offload, frame) = superpacket(&link, 20_000, 1440);
        let (fitted, _) = superpacket(&link, 20_000, 1240 - link.len() as u16);
        assert_eq!(
            wired.cross(&end, offload, &frame),
            [(Port::Vwire(number), fitted, frame)]
        );
    }
}

/// Runs a shaper, and returns its datagrams and its deliveries.
fn run(shaper: &mut Shaper, tables: &Tables, lab: &Lab) -> (Vec<Vec<u8>>, Deliveries) {
    let (mut sent, mut deliveries) = (vec![], Deliveries::default());
    let mut batches = SegmentBatches::new();
    let mut send = |batch: &SegmentBatch| sent.extend(batch.datagrams().map(<[u8]>::to_vec));
    shaper.run(
        tables,
        &mut deliveries,
        &mut batches,
        &mut send,
        &|_| false,
        lab.now(),
    );
    batches.flush(&mut send);
    (sent, deliveries)
}

#[test]
fn shaped_segments_fit_the_path_and_reach_only_their_wire_in_order() {
    let mut wired = Wired::new();
    let end = wired.wire(0, 7, true);
    let (mut ours, theirs) = (wired.tables(0), wired.tables(1));
    for row in ours.peers.iter_mut().flatten() {
        row.shaped_paths.extend(row.remote);
    }
    let now = wired.lab.now();
    let shaper = || Shaper::several(1, &Arc::default(), now).next().unwrap();
    let (mut sender, mut receiver) = (shaper(), shaper());

    let stray = VwireEnd {
        address: VwireAddress::new(8, false).unwrap(),
        ..end
    };
    let mut batches = SegmentBatches::new();
    for (end, length) in [(end, 5000), (stray, 100)] {
        let (offload, mut frame) = superpacket(&ethernet(2, 0), length, 1440);
        outbound_vwire(&ours, &end, offload, &mut frame, &mut batches, &mut |_| ());
    }
    batches
        .take_queued()
        .for_each(|queued| sender.handle_packet(&ours, queued, now));
    let (sent, _) = run(&mut sender, &ours, &wired.lab);
    let longest = sent.iter().map(Vec::len).max();
    assert_eq!(longest, Some(usize::from(wired.mtu.whole()) + OVERHEAD));

    for mut datagram in sent.into_iter().rev() {
        let Inbound::Shaped(arrival, _) = wired.receive(&mut datagram) else {
            panic!("each segment must be shaped");
        };
        receiver.handle_arrival(&theirs, *arrival, now);
    }
    let (_, mut deliveries) = run(&mut receiver, &theirs, &wired.lab);
    let mut coalescer = Coalescer::with_room_for(8, Joins::Tcp);
    deliveries
        .packets
        .iter()
        .for_each(|opened| coalescer.push(opened, &deliveries.bytes));
    coalescer.finish(&mut deliveries.bytes);
    let ports: Vec<Port> = coalescer.written().map(|it| it.port()).collect();
    assert_eq!((deliveries.packets.len(), ports), (5, vec![Port::Vwire(7)]));
}

#[test]
fn equal_flows_of_other_wires_or_stations_are_not_joined() {
    let mut wired = Wired::new();
    let ends = [1, 2].map(|number| wired.wire(0, number, true));
    let segment = |wire: usize, mac, at| {
        let (offload, frame) = superpacket(&ethernet(mac, 0), 2000, 1000);
        wired.send(0, &ends[wire], offload, &frame).1.remove(at)
    };
    for (wire, mac, writes) in [(0, 2, 1), (1, 2, 2), (0, 6, 2)] {
        assert_eq!(
            wired
                .written(vec![segment(0, 2, 0), segment(wire, mac, 1)])
                .len(),
            writes
        );
    }
}

#[test]
fn a_narrow_path_halves_frames_lowers_the_mss_and_reports_its_limit() {
    let mut wired = Wired {
        mtu: Mtu {
            length: 1280,
            is_measured: true,
            is_narrow: true,
        },
        ..Wired::new()
    };
    let from = address("fd00::1");
    let to = address("fd00::2");
    for (number, link, longest) in [(1, vec![], 1280), (2, ethernet(2, 0), 2354)] {
        let end = wired.wire(0, number, !link.is_empty());
        let frame = |packet: &[u8]| [&link, packet].concat();
        let fits = summed(tcp(from, to, &vec![7; longest - 60]));
        let offload = left_out(&fits, None).shifted(link.len() as i16);
        assert_eq!(
            wired.cross(&end, offload, &frame(&partial(&fits)))[0].2,
            frame(&fits)
        );
        let longer = frame(&tcp(from, to, &vec![7; longest - 59]));
        assert_eq!(
            wired.send(0, &end, Offload::NONE, &longer).0,
            Outbound::TooBig(longest as u16)
        );
        let report = wire::frame::too_big(&longer, end.is_ethernet, 1280).unwrap();
        assert_eq!(
            wire::frame::ip_packet(&report, end.is_ethernet)
                .unwrap()
                .1
                .destination,
            from
        );
        let clamped = wired.cross(&end, Offload::NONE, &frame(&syn(from, to, 1440)));
        assert_eq!(
            size_of(&clamped[0].2),
            wired.mtu.whole() - (60 + VwirePrefix::LENGTH + link.len()) as u16
        );
    }
}
