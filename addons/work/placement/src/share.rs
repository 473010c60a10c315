//! The parts of a machine that replicas get only with the explicit consent of its owner.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// One part of a machine. Paths are absolute. It prints as the option of `hopmesh work offer`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Share {
    /// A folder or file, with everything below it.
    Folder(String),
    /// The same, only for reading.
    ReadOnlyFolder(String),
    /// A device node, or a folder of them such as `/dev/dri`.
    Device(String),
    /// The machine's network namespace.
    HostNetwork,
    /// A port on the machine's local networks, which leads to the same port of a service.
    LanPort {
        /// The name of the service on the mesh.
        service: String,
        /// The port number.
        number: u16,
        /// Whether the protocol is UDP instead of TCP.
        is_udp: bool,
    },
}

impl Share {
    /// Whether an offer of this share includes `wanted`.
    pub fn covers(&self, wanted: &Self) -> bool {
        match (self, wanted) {
            (Self::Folder(outer), Self::Folder(inner) | Self::ReadOnlyFolder(inner))
            | (Self::ReadOnlyFolder(outer), Self::ReadOnlyFolder(inner))
            | (Self::Device(outer), Self::Device(inner)) => Path::new(inner).starts_with(outer),
            _ => self == wanted,
        }
    }

    /// The offered share that includes this one.
    pub fn find_in<'a>(&self, offered: &'a BTreeSet<Self>) -> Option<&'a Self> {
        offered.iter().find(|share| share.covers(self))
    }

    /// The path of a folder or device.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Folder(path) | Self::ReadOnlyFolder(path) | Self::Device(path) => Some(path),
            Self::HostNetwork | Self::LanPort { .. } => None,
        }
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => write!(f, "--folder {path}"),
            Self::ReadOnlyFolder(path) => write!(f, "--folder {path}:ro"),
            Self::Device(path) => write!(f, "--device {path}"),
            Self::HostNetwork => write!(f, "--host-network"),
            Self::LanPort {
                service,
                number,
                is_udp,
            } => {
                let protocol = if *is_udp { "/udp" } else { "" };
                write!(f, "--lan-port {service}:{number}{protocol}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Share::{Device, Folder, ReadOnlyFolder};

    #[test]
    fn a_folder_covers_only_what_lies_below_it_and_no_more_rights() {
        let media = Folder("/srv/media".into());
        assert!(media.covers(&ReadOnlyFolder("/srv/media/films".into())));
        assert!(!media.covers(&Folder("/srv/media-private".into())));
        assert!(!media.covers(&Device("/srv/media/disk".into())));
        assert!(!ReadOnlyFolder("/srv/media".into()).covers(&media));
    }
}
