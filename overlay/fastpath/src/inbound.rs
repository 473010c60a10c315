//! From the network to a port: datagrams become packets.

use super::{Inbound, Opened, SlowInput};
use crate::drops::DropReason;
use crate::forwarding::Label;
use crate::handshake_limiter::{Verdict, address_of};
use crate::limits::{CONTROL_PER_SECOND, REJECTIONS_MAX};
use crate::session::{Session, SessionError};
use crate::tables::{PeerRow, Port, Tables};
use crate::vwire::inbound_vwire;
use crate::{broadcast, shaping};
use nat::Remote;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use wire::address::BlockSize;
use wire::control::Message;
use wire::datagram::{
    Datagram, Enrolment, Fragment, LABEL_LENGTH, Labelled, Sealed, WHOLE_LENGTH_MIN, write_label,
};
use wire::mss::{clamp_mss, is_syn};
use wire::packet::Packet;
use wire::transport::Transport;

/// The session that a datagram belongs to, and its peer.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) session: &'a Session,
    pub(super) peer: &'a PeerRow,
}

/// Processes one datagram in place.
pub fn inbound(tables: &Tables, datagram: &mut [u8], remote: Remote) -> Inbound {
    match Datagram::parse(datagram) {
        // Datagrams of sessions and circuits.
        Some(kind @ (Datagram::Data(sealed) | Datagram::ChecksumOffloaded(sealed))) => {
            let is_checksum_offloaded = matches!(kind, Datagram::ChecksumOffloaded(_));
            inbound_data(tables, sealed, is_checksum_offloaded, datagram, remote)
        }
        Some(Datagram::Fragment(sealed, half)) => {
            inbound_half(tables, sealed, half, datagram, remote)
        }
        Some(Datagram::Vwire(header)) => {
            inbound_vwire(tables, header, datagram, remote).unwrap_or_else(Inbound::Drop)
        }
        Some(Datagram::Shaped(sealed)) => {
            shaping::inbound(tables, sealed, datagram, remote).unwrap_or_else(Inbound::Drop)
        }
        Some(Datagram::Control(sealed)) => inbound_control(tables, sealed, datagram, remote),
        Some(Datagram::Labelled(labelled)) => inbound_labelled(tables, labelled, datagram),

        // The others belong to no session. They reach the Node only after cheap checks, so that a
        // flood cannot keep it busy.
        Some(Datagram::Initiation(initiation)) => {
            let has_session = || tables.has_session_at(remote);
            let verdict = tables.handshake_limiter.admit(
                &tables.mac1_keys,
                &initiation,
                remote,
                tables.response_is_long,
                has_session,
            );
            match (verdict, remote) {
                (Verdict::Admit, _) => slow(Ok(()), datagram, remote),
                // Only the Node knows the hop through which the reply must return.
                (Verdict::Reply(bytes), Remote::Circuit(_)) => {
                    Inbound::Slow(SlowInput::Answer(bytes), remote)
                }
                (Verdict::Reply(bytes), Remote::Udp { .. } | Remote::Stream(_)) => {
                    Inbound::Answer(bytes)
                }
                (Verdict::Refuse(reason), _) => Inbound::Drop(reason),
            }
        }
        Some(Datagram::Response(response)) => {
            let macs = response.macs;
            let passes = || tables.mac1_keys.admit(macs.mark, |keys| macs.passes(keys));
            slow(
                tables.handshake_limiter.admit_copy(&macs.mac1, passes),
                datagram,
                remote,
            )
        }
        Some(Datagram::CookieReply(reply)) => {
            let passes = || {
                tables
                    .mac1_keys
                    .admit(reply.mark, |keys| reply.passes(keys))
            };
            slow(
                tables.handshake_limiter.admit_copy(&reply.mac, passes),
                datagram,
                remote,
            )
        }
        // Anyone can know the link of an open network, so under load its joiners must answer a
        // challenge first.
        Some(Datagram::Enrolment(enrolment))
            if enrolment.invite == wire::open::LINK_ID && remote.is_direct() =>
        {
            match tables
                .handshake_limiter
                .admit_link(&enrolment, &tables.invites, remote)
            {
                Verdict::Admit => slow(Ok(()), datagram, remote),
                Verdict::Reply(bytes) => Inbound::Answer(bytes),
                Verdict::Refuse(reason) => Inbound::Drop(reason),
            }
        }
        Some(Datagram::Enrolment(enrolment)) => slow(
            admit_enrolment(tables, &enrolment, remote),
            datagram,
            remote,
        ),
        Some(Datagram::AddressRecord(message)) => {
            slow(tables.address_records.admit(&message), datagram, remote)
        }
        Some(Datagram::WireGuard) => Inbound::WireGuard,
        // A datagram of no known type may be the answer to a knock.
        None => slow(
            tables.address_records.admit_knock_answer(datagram),
            datagram,
            remote,
        ),
    }
}

/// Forwards a relayed datagram, or processes it if the circuit ends here.
fn inbound_labelled(tables: &Tables, labelled: Labelled, datagram: &mut [u8]) -> Inbound {
    let Some((header, inner)) = datagram.split_first_chunk_mut::<LABEL_LENGTH>() else {
        return Inbound::Drop(DropReason::Unknown);
    };
    let forward = match tables.labels.get(labelled.label) {
        None => return Inbound::Drop(DropReason::NoCircuit),
        // `Labelled` never contains another label, so this recurses only once.
        Some(Label::End) => {
            let mut verdict = inbound(tables, inner, Remote::Circuit(labelled.label));
            if let Inbound::Packet(Opened { range, .. }, _) = &mut verdict {
                *range = range.start + LABEL_LENGTH..range.end + LABEL_LENGTH;
            }
            return verdict;
        }
        Some(Label::Forward(forward)) => forward,
    };

    let Some(remote) = tables.direct_remote(forward.peer) else {
        return Inbound::Drop(DropReason::NoCircuit);
    };
    let is_within = forward.budget.take(inner.len());
    // The first datagram that finds the budget exhausted triggers a refill and is forwarded,
    // because budgets are not refilled while idle.
    let notice =
        (!is_within && forward.budget.should_notify()).then_some(SlowInput::HopBudgetExhausted);
    if !is_within && notice.is_none() {
        return Inbound::Drop(DropReason::HopBudget);
    }

    if !forward.carried.note(labelled.copy_mark, inner.len()) {
        return Inbound::Drop(DropReason::RelayDuplicate);
    }
    write_label(header, forward.label);
    Inbound::Forward(remote, notice)
}

/// Accepts a joiner's datagram if it was made with an invite that we know, and its budget is not
/// exhausted.
fn admit_enrolment(
    tables: &Tables,
    enrolment: &Enrolment<'_>,
    remote: Remote,
) -> Result<(), DropReason> {
    tables.handshake_limiter.admit_copy(&enrolment.mac, || {
        let invite = tables
            .invites
            .iter()
            .find(|(id, _)| *id == enrolment.invite);
        if !invite.is_some_and(|(_, key)| enrolment.passes(key)) {
            return Err(DropReason::BadMac1);
        }
        let source = BlockSize::HOST.block_of(address_of(remote).ip());
        let may = tables.handshake_limiter.take_enrolment(enrolment, source);
        if may {
            Ok(())
        } else {
            Err(DropReason::HandshakeFlood)
        }
    })
}

fn slow(admitted: Result<(), DropReason>, datagram: &[u8], remote: Remote) -> Inbound {
    match admitted {
        Ok(()) => Inbound::Slow(SlowInput::Datagram(datagram.to_vec()), remote),
        Err(reason) => Inbound::Drop(reason),
    }
}

fn inbound_data(
    tables: &Tables,
    sealed: Sealed,
    is_checksum_offloaded: bool,
    datagram: &mut [u8],
    remote: Remote,
) -> Inbound {
    let (sender, range) = match open(tables, sealed, datagram) {
        Ok(opened) => opened,
        Err(reason) => return Inbound::Drop(reason),
    };
    let notice = notice(sender, remote);
    admit(
        tables,
        sender,
        datagram,
        range,
        is_checksum_offloaded,
        notice,
        remote,
    )
}

/// Processes one half of a packet. Its bytes are stored until the other half arrives.
#[cold]
fn inbound_half(
    tables: &Tables,
    sealed: Sealed,
    half: Fragment,
    datagram: &mut [u8],
    remote: Remote,
) -> Inbound {
    let (sender, range) = match open(tables, sealed, datagram) {
        Ok(opened) => opened,
        Err(reason) => return Inbound::Drop(reason),
    };
    let notice = notice(sender, remote);
    if range.len() > WHOLE_LENGTH_MIN {
        return Inbound::Drop(DropReason::MalformedPacket);
    }
    let Some(mut bytes) = sender
        .session
        .join(None, half, sealed.counter, &datagram[range])
    else {
        return Inbound::Fragment(None, notice);
    };
    let range = 0..bytes.len();
    let verdict = admit(tables, sender, &mut bytes, range, false, notice, remote);
    let Inbound::Packet(opened, notice) = verdict else {
        return verdict;
    };
    Inbound::Fragment(Some((opened, bytes)), notice)
}

/// Checks and counts a packet from a member. In a SYN, lowers the MSS for the direction back to the
/// peer.
#[inline(always)]
pub(super) fn admit(
    tables: &Tables,
    Sender { session, peer }: Sender<'_>,
    buffer: &mut [u8],
    range: Range<usize>,
    is_checksum_offloaded: bool,
    mut notice: Option<(SlowInput, Remote)>,
    remote: Remote,
) -> Inbound {
    let bytes = &mut buffer[range.clone()];
    let (packet, port) = match check(tables, session.peer, bytes) {
        Ok(checked) => checked,
        Err(DropReason::Multicast) => {
            let sender = Sender { session, peer };
            return broadcast::inbound(tables, sender, buffer, range, notice.is_some(), remote);
        }
        Err(reason) => return Inbound::Drop(reason),
    };

    if let Some(filter) = &peer.filter
        && !filter.accepts(&packet, bytes, move |address| {
            tables.routes.permits(address, session.peer)
        })
    {
        return reject(
            Sender { session, peer },
            bytes,
            DropReason::Policy,
            notice.is_some(),
            remote,
        );
    }
    if let Some(filter) = tables.inbound_filter_at(packet.destination)
        && !filter.accepts(&packet, bytes)
    {
        return reject(
            Sender { session, peer },
            bytes,
            DropReason::InboundFilter,
            notice.is_some(),
            remote,
        );
    }

    if peer.mtu.is_measured && is_syn(&packet, bytes) {
        clamp_mss(&packet, bytes, peer.mtu.whole(), !is_checksum_offloaded);
    }
    let transport = Transport::of(&packet, bytes);
    if is_checksum_offloaded && transport.is_none() {
        return Inbound::Drop(DropReason::MalformedPacket);
    }

    if let Some(share) = tables.routes.share(session.peer)
        && tables.routes.is_exit_traffic(packet.destination)
        && !share.sent.take(range.len())
        && notice.is_none()
    {
        // The first packet that finds its sender's exit budget exhausted triggers a refill and is
        // accepted.
        if !share.sent.should_notify() {
            return Inbound::Drop(DropReason::ExitBudget);
        }
        notice = Some((
            SlowInput::ExitBudgetExhausted { peer: session.peer },
            remote,
        ));
    }

    if tables.routes.exit.of(packet.source) == Some(session.peer)
        && !peer.shared.has_internet_packet.load(Relaxed)
        && tables.routes.is_outside(packet.source)
    {
        peer.shared.has_internet_packet.store(true, Relaxed);
    }

    peer.shared.count_received(range.len());
    Inbound::Packet(
        Opened {
            range,
            packet,
            transport,
            is_checksum_offloaded,
            port,
            link: 0,
        },
        notice,
    )
}

/// Passes the first rejected packets of a peer to the Node, which answers them, and drops the
/// others. A notice must reach the Node in any case.
#[cold]
fn reject(
    Sender { session, peer }: Sender<'_>,
    packet: &[u8],
    reason: DropReason,
    has_notice: bool,
    remote: Remote,
) -> Inbound {
    if peer.shared.rejections.fetch_add(1, Relaxed) >= REJECTIONS_MAX && !has_notice {
        return Inbound::Drop(reason);
    }
    Inbound::Slow(
        SlowInput::Rejected {
            session: session.local_index,
            packet: packet.to_vec(),
            reason,
        },
        remote,
    )
}

fn inbound_control(
    tables: &Tables,
    sealed: Sealed,
    datagram: &mut [u8],
    remote: Remote,
) -> Inbound {
    match open(tables, sealed, datagram) {
        Ok((Sender { session, .. }, range)) => {
            let message = &datagram[range];
            if !Message::has_length(message)
                || !tables
                    .handshake_limiter
                    .take_share(session.peer, CONTROL_PER_SECOND)
            {
                return Inbound::Drop(DropReason::Control);
            }
            let message = message.to_vec();
            Inbound::Slow(
                SlowInput::Control {
                    session: session.local_index,
                    message,
                },
                remote,
            )
        }
        Err(reason) => Inbound::Drop(reason),
    }
}

/// Decrypts a datagram in place. Returns its sender and the range of the plaintext.
#[inline(always)]
pub(super) fn open<'a>(
    tables: &'a Tables,
    sealed: Sealed,
    datagram: &mut [u8],
) -> Result<(Sender<'a>, Range<usize>), DropReason> {
    let session = tables
        .session(sealed.receiver)
        .ok_or(DropReason::NoSession)?;
    let peer = tables.peer(session.peer).ok_or(DropReason::NoSession)?;
    let range = session.open(sealed, datagram).map_err(reason_of)?;
    Ok((Sender { session, peer }, range))
}

pub(super) fn reason_of(error: SessionError) -> DropReason {
    match error {
        SessionError::Malformed => DropReason::Unknown,
        SessionError::Forged => DropReason::Forged,
        SessionError::Replayed => DropReason::Replayed,
        SessionError::Exhausted => DropReason::NoSession,
    }
}

/// The source check: the inner source must belong to the sender, and the inner destination must be
/// behind one of our ports, which is returned.
fn check(tables: &Tables, sender: usize, bytes: &[u8]) -> Result<(Packet, Port), DropReason> {
    let packet = Packet::parse(bytes).map_err(|_| DropReason::MalformedPacket)?;
    if !tables.routes.permits(packet.source, sender) {
        return Err(DropReason::SourceCheck);
    }
    let refusal = |reason| {
        if tables.routes.is_group(packet.destination) {
            DropReason::Multicast
        } else {
            reason
        }
    };
    if packet.forbidden().is_some() {
        return Err(refusal(DropReason::MalformedPacket));
    }
    let port = tables
        .routes
        .port(packet.destination)
        .ok_or_else(|| refusal(DropReason::Destination))?;
    Ok((packet, port))
}

/// Notifies the Node once of a session's first use and once of a peer's new address.
#[inline]
pub(super) fn notice(
    Sender { session, peer }: Sender<'_>,
    remote: Remote,
) -> Option<(SlowInput, Remote)> {
    let confirmed = session.confirm();
    let is_unknown = peer.remote != Some(remote) && peer.destination(remote).is_none();
    let roamed = is_unknown && !peer.shared.roaming_reported.swap(true, Relaxed);
    (confirmed || roamed).then_some((
        SlowInput::Notice {
            session: session.local_index,
        },
        remote,
    ))
}
