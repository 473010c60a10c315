//! The reasons for which a connection is refused before an engine sees it, each with its remedy.

use serde::{Deserialize, Serialize};

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Refusal {
    #[error(
        "the client cannot be identified: it must be local, a node or a guest, and wait for \
         CONNACK before it closes"
    )]
    Unidentified,
    #[error("this user or machine has too many connections: close some")]
    Quota,
    #[error("the URL is not valid: use /mqtt, or the URL from `hopmesh hub token NAME`")]
    Token,
    #[error("the page's origin is not allowed: add it with --origin")]
    Origin,
    #[error("a program with this name is already connected: give each program its own token")]
    NameInUse,
    #[error(
        "a WebSocket message is larger than the size limit: for MQTT, raise HOPMESH_HUB_SIZE_LIMIT"
    )]
    TooLarge,
    #[error("too many devices are logging in at once: they will try again")]
    Logins,
    #[error("it has not logged in within 15 s: check its connection to the LAN")]
    Silent,
    #[error("it has sent no user name: enter the settings from `hopmesh hub device add NAME`")]
    NoUserName,
    #[error(
        "the TLS handshake has failed: give the device the certificate from `hopmesh hub device \
         add NAME`"
    )]
    Tls,
    #[error("the first packet is no MQTT CONNECT: check the device's port and its setting for TLS")]
    NotMqtt,
    #[error("there is no device with this user name: add it with `hopmesh hub device add NAME`")]
    UnknownDevice,
    #[error(
        "the password is wrong: get a new one with `hopmesh hub device add NAME --new-password`"
    )]
    Password,
    #[error("the device was added with --tls: connect it to the port for TLS")]
    NeedsTls,
}

impl Refusal {
    /// Whether anybody on the LAN, or any web page, can cause it. That is no reason for a warning.
    pub(super) fn is_anonymous(self) -> bool {
        matches!(
            self,
            Self::Unidentified
                | Self::Token
                | Self::Origin
                | Self::Logins
                | Self::Silent
                | Self::NoUserName
                | Self::Tls
                | Self::NotMqtt
                | Self::UnknownDevice
        )
    }
}
