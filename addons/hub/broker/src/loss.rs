//! The counters and the lines in the log for messages that are given up, and for clients that are
//! refused.

use mqtt_protocol_core::mqtt::result_code::ConnectReasonCode;

use crate::context::Context;
use crate::limits::DISK_PROBE_INTERVAL;
use crate::message::Message;
use crate::packet::Reason;

/// The sender or receiver in a report.
pub(crate) trait Party {
    /// Reports with the same name share a line, so a client must not be able to choose it.
    fn name(&self) -> String;

    /// The rest of its description.
    fn detail(&self) -> String {
        String::new()
    }
}

/// Why a message is given up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    PublishDenied,
    SubscribeDenied,
    SystemTopic,
    RetainedFull,
    /// The receiver's queue is full, and the message is not one that is stored.
    Slow,
    DiskLimit,
    Expired,
    TooLarge,
    SessionEnded,
    NoMember,
    Unreachable,
    HubRemoved,
    /// A job with QoS 2 may have reached a member, whose hub will not report the outcome.
    Unconfirmed,
}

impl Loss {
    fn counter(self) -> &'static str {
        match self {
            Self::PublishDenied | Self::SubscribeDenied | Self::SystemTopic => {
                "dropped_not_authorized"
            }
            Self::RetainedFull => "dropped_retained_full",
            Self::Slow => "dropped_queue_full",
            Self::DiskLimit => "dropped_disk_limit",
            Self::Expired => "dropped_expired",
            Self::TooLarge => "dropped_too_large",
            Self::SessionEnded => "dropped_session_ended",
            Self::NoMember => "dropped_no_member",
            Self::Unreachable | Self::HubRemoved | Self::Unconfirmed => "dropped_hub_unreachable",
        }
    }

    fn explanation(self) -> &'static str {
        match self {
            Self::PublishDenied | Self::SubscribeDenied => {
                "the topic is not allowed; see `hopmesh policy show` or `hopmesh hub device list`"
            }
            Self::SystemTopic => "only the hub publishes below $SYS",
            Self::RetainedFull => {
                "it cannot be retained, because a client may retain 12 MiB and a hub 16 MiB; \
                 delete other retained messages"
            }
            Self::Slow => {
                "it reads too slowly; QoS 1 and a persistent session would keep its messages on \
                 disk"
            }
            Self::DiskLimit => {
                "its queue has reached the disk limit; reconnect it, free disk space, raise \
                 HOPMESH_HUB_DISK_LIMIT, or look for abandoned queues in `hopmesh hub session list`"
            }
            Self::Expired => "the message has expired",
            Self::TooLarge => "the message is above the client's own size limit",
            Self::SessionEnded => "its session has ended",
            Self::NoMember => "no member can take it; give a member a persistent session",
            Self::Unreachable => {
                "it has been unreachable for longer than its subscribers' sessions last"
            }
            Self::HubRemoved => "its machine is no longer a member",
            Self::Unconfirmed => {
                "a member may have received it with QoS 2, so no other member can get it"
            }
        }
    }

    /// Whether a client or an admin has asked for the loss, or must expect it.
    fn is_expected(self) -> bool {
        matches!(
            self,
            Self::SubscribeDenied | Self::Expired | Self::SessionEnded | Self::HubRemoved
        )
    }
}

impl Context {
    /// Counts and reports a message that is given up. `party` is the sender if the message was not
    /// accepted, and otherwise the receiver.
    pub(crate) fn lose(&mut self, message: &Message, loss: Loss, party: &impl Party) {
        self.count(loss.counter());
        if loss == Loss::DiskLimit && self.now >= self.next_disk_probe {
            // Only a commit finds out that the disk has room again.
            self.next_disk_probe = self.now + DISK_PROBE_INTERVAL;
            self.needs_sync |= self
                .disk_room
                .is_some_and(|room| room < self.settings.disk_limit);
        }
        // QoS 0 promises nothing to a receiver that is not there.
        if message.qos == 0
            && matches!(
                loss,
                Loss::SessionEnded | Loss::NoMember | Loss::Unreachable
            )
        {
            return;
        }
        let is_sender = matches!(
            loss,
            Loss::PublishDenied | Loss::SystemTopic | Loss::RetainedFull
        );
        let direction = if is_sender { "from" } else { "for" };
        let text = format!(
            "dropped a message {direction} {}: {}",
            party.name(),
            loss.explanation()
        );
        let detail = format!("topic {:?} {}", message.topic, party.detail())
            .trim_end()
            .to_owned();
        if loss.is_expected() {
            self.inform(text, detail)
        } else {
            self.warn(text, detail)
        }
    }

    /// Counts and reports a CONNECT that is refused.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the broker uses only these codes"
    )]
    pub(crate) fn report_refusal(&mut self, owner: &str, code: ConnectReasonCode, detail: String) {
        let reason = match code {
            ConnectReasonCode::UnsupportedProtocolVersion => "set it to MQTT 3.1, 3.1.1 or 5",
            ConnectReasonCode::BadAuthenticationMethod => "switch its enhanced authentication off",
            ConnectReasonCode::ClientIdentifierNotValid => {
                "give it a client ID of 1 to 1,024 bytes"
            }
            ConnectReasonCode::TopicNameInvalid => "its will has an invalid topic",
            ConnectReasonCode::NotAuthorized => {
                "the topic of its will is not allowed; see `hopmesh policy show` or \
                 `hopmesh hub device list`"
            }
            _ => {
                "connected clients have too many sessions or wills; see \
                 `hopmesh hub session list`"
            }
        };
        self.count("connections_refused");
        self.warn(format!("refused a client of {owner}: {reason}"), detail);
    }

    /// Counts and reports a client that is disconnected for its behaviour.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the names of the other reasons explain them"
    )]
    pub(crate) fn report_violation(&mut self, owner: &str, reason: Reason, detail: String) {
        let reason = match reason {
            Reason::PacketTooLarge => format!(
                "its message is larger than the size limit of {} bytes; raise \
                 HOPMESH_HUB_SIZE_LIMIT",
                self.settings.size_limit
            ),
            Reason::QuotaExceeded => "it does not read the hub's replies".to_owned(),
            other => {
                format!("it violates the MQTT protocol ({other}); check its topics and its library")
            }
        };
        self.count("protocol_errors");
        self.warn(
            format!("disconnected a client of {owner}: {reason}"),
            detail,
        );
    }
}
