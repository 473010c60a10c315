//! The messages between the switches of two hubs, in CBOR, and their handling.
//!
//! Other hubs may be hostile. A hub may use only the names of its own programs. It cannot create a
//! channel here: only a local program can.

use std::collections::BTreeMap;
use std::time::Instant;

use hub_engine::{Action, MESSAGE_MAX};
use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};

use crate::channel::{Party, invite};
use crate::limits::{HUB_NAMES_MAX, TEXT_MAX};
use crate::{Switch, frame, msgpack, topic};

/// Maps each name to the registered name of the program that it belongs to. A program's own name
/// maps to itself.
pub(crate) type Names = BTreeMap<String, String>;

/// A channel, as one of its ends sees it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Address {
    #[n(0)]
    pub(crate) local: String,
    #[n(1)]
    pub(crate) remote: String,
    #[n(2)]
    pub(crate) name: String,
}

#[derive(Encode, Decode)]
pub(crate) enum Message<'a> {
    /// All names that are connected to the sender. The receiver answers with an `Open` for each
    /// shared channel.
    #[n(0)]
    Names(#[n(0)] Names),
    #[n(1)]
    Broadcast {
        #[b(0)]
        source: &'a str,
        #[b(1)]
        channel: &'a str,
        #[b(2)]
        payload: &'a ByteSlice,
    },
    #[n(2)]
    Channel {
        /// The channel, from the receiver's point of view.
        #[n(0)]
        address: Address,
        /// Whether the policy allows the sending program to open the channel. Only its hub knows
        /// its user.
        #[n(1)]
        is_granted: bool,
        #[b(2)]
        event: Event<'a>,
    },
}

#[derive(Clone, Copy, Encode, Decode)]
pub(crate) enum Event<'a> {
    /// The sender has this channel, and requests all unacknowledged messages.
    #[n(0)]
    Open {
        #[n(0)]
        is_reply: bool,
    },
    /// A message. `previous` is the number of the unacknowledged one before it, or zero.
    #[n(1)]
    Data {
        #[n(0)]
        position: Position,
        #[n(1)]
        previous: u64,
        #[b(2)]
        payload: &'a ByteSlice,
    },
    /// The receiving program has all messages up to this one.
    #[n(2)]
    Ack(#[n(0)] Position),
}

/// Identifies a message of a channel.
#[derive(Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Position {
    /// A random number. It changes if the sending hub forgets the channel.
    #[n(0)]
    pub(crate) epoch: u64,
    /// Increases within an epoch, with gaps.
    #[n(1)]
    pub(crate) number: u64,
}

impl<'a> Message<'a> {
    /// Decodes a message whose contents are safe to pass to a program.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let fit = |texts: &[&str]| texts.iter().all(|text| text.len() <= TEXT_MAX);
        let is_safe = |payload: &[u8]| payload.len() <= MESSAGE_MAX && msgpack::is_valid(payload);
        minicbor::decode(bytes)
            .ok()
            .filter(|message| match message {
                Self::Names(names) => {
                    names.len() <= HUB_NAMES_MAX
                        && names.iter().all(|(name, program)| fit(&[name, program]))
                }
                Self::Broadcast {
                    source,
                    channel,
                    payload,
                } => fit(&[source, channel]) && is_safe(payload),
                Self::Channel {
                    event: Event::Data { payload, .. },
                    ..
                } if !is_safe(payload) => false,
                Self::Channel { address, .. } => {
                    fit(&[&address.local, &address.remote, &address.name])
                }
            })
    }
}

/// FNV-1a, which is the same in every release. A program that crafts a collision loses only its own
/// message.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

impl Switch {
    pub(crate) fn handle_link(&mut self, node: &str, bytes: &[u8], now: Instant) {
        match Message::parse(bytes) {
            Some(Message::Names(names)) => {
                self.directory.claims.insert(node.into(), names);
                self.apply_names(node);
            }
            Some(Message::Broadcast {
                source,
                channel,
                payload,
            }) => self.handle_broadcast(node, source, channel, payload),
            Some(Message::Channel {
                address,
                is_granted,
                event,
            }) => self.handle_event(node, &address, is_granted, event, now),
            None => self.ports.count("dropped_malformed"),
        }
    }

    /// Sends the local names to all hubs, which then repeat the handshakes of their channels.
    pub(crate) fn advertise(&mut self) {
        let message = Message::Names(self.local_names().clone());
        for node in self.ports.links.keys().cloned().collect::<Vec<_>>() {
            self.ports.send_message(&node, &message);
        }
        self.apply_names(&self.ports.node.clone());
    }

    pub(crate) fn local_names(&mut self) -> &mut Names {
        self.directory
            .claims
            .entry(self.ports.node.clone())
            .or_default()
    }

    /// Refreshes the channels to a node, and those whose other end has moved.
    fn apply_names(&mut self, node: &str) {
        self.directory.update();
        for (address, channel) in &mut self.channels {
            let current = self
                .directory
                .resolve(&address.remote)
                .map(|(_, node)| node.as_str());
            if current == Some(node) || current != channel.node.as_deref() {
                channel.refresh(&self.directory, &mut self.ports);
            }
        }
    }

    fn handle_broadcast(&mut self, node: &str, source: &str, channel: &str, payload: &[u8]) {
        let Some(sender) = self.directory.program_at(node, source) else {
            return self.ports.count("dropped_foreign_name");
        };
        let topic = topic(channel);
        if !self.ports.hub_may(node, Action::Publish, &topic) {
            return self.ports.count("dropped_by_policy");
        }
        let listens = |name: &&String| {
            *name != sender && self.ports.program_may(name, Action::Subscribe, &topic) == Some(true)
        };
        for program in self
            .ports
            .programs
            .keys()
            .filter(listens)
            .cloned()
            .collect::<Vec<_>>()
        {
            if self.ports.program_has_room(&program) {
                self.ports.send_frame(&program, |id| {
                    frame::broadcast(id, source, channel, payload)
                });
            } else {
                self.ports.count("dropped_broadcasts");
            }
        }
    }

    fn handle_event(
        &mut self,
        node: &str,
        address: &Address,
        is_granted: bool,
        event: Event,
        now: Instant,
    ) {
        let Some(peer) = self.directory.program_at(node, &address.remote) else {
            return self.ports.count("dropped_foreign_name");
        };
        if let Some(channel) = self.channels.get_mut(address) {
            let peer = Party {
                program: peer.clone(),
                is_granted,
            };
            return channel.handle_event(event, peer, &mut self.ports, now);
        }
        let Some(program) = self.directory.program_at(&self.ports.node, &address.local) else {
            return;
        };
        let is_allowed = (is_granted && self.ports.hub_may(node, Action::Channel, program))
            || self.ports.program_may(program, Action::Channel, peer) == Some(true);
        if !is_allowed {
            self.ports.count("refused_by_policy");
        } else if matches!(event, Event::Open { .. } | Event::Data { previous: 0, .. }) {
            invite(address, program, &mut self.ports);
            if let Some(program) = self.ports.programs.get_mut(program) {
                program.stalls.handle_invitation(address, now);
            }
        }
    }
}
