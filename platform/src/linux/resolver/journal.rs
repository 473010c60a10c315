//! The journal of changes to the host's resolver. It is written to disk before each change, so that
//! the next run can undo the change after a kill -9.

use std::net::IpAddr;

use minicbor::{Decode, Encode};

use super::resolvconf;
use crate::host::JournalFile;

pub(super) const JOURNAL: JournalFile = JournalFile {
    name: "resolver",
    subject: "to the host's DNS",
    remedy: "if /etc/resolv.conf has lines marked `hopmesh`, or /etc/NetworkManager/dnsmasq.d has \
        a file named after it, remove them",
};

/// A change to undo. Settings of systemd-resolved are not listed: they disappear with the link, and
/// the link with our process.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum Undo {
    /// Our lines in /etc/resolv.conf.
    #[n(0)]
    Lines(#[n(0)] Lines),
    /// Our file for NetworkManager's dnsmasq.
    #[n(1)]
    Dnsmasq {
        /// The interface that the file is named after.
        #[n(0)]
        interface: String,
    },
    /// Our record in resolvconf.
    #[n(2)]
    Record {
        #[n(0)]
        name: String,
    },
    /// Changes made by the privileged helper, which keeps its own journal.
    #[n(3)]
    ByHelper {
        /// The interface for which the helper made the change.
        #[n(0)]
        interface: String,
    },
}

impl Undo {
    /// The mesh interface for which the change was made.
    pub(super) fn interface(&self) -> &str {
        match self {
            Self::Lines(lines) => &lines.interface,
            Self::Dnsmasq { interface } | Self::ByHelper { interface } => interface,
            Self::Record { name } => resolvconf::interface(name),
        }
    }
}

/// Our lines in /etc/resolv.conf, and the file before and after the change.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Lines {
    /// The interface in the marker line.
    #[n(0)]
    pub(super) interface: String,
    /// The server in our lines.
    #[cbor(n(1), with = "address")]
    pub(super) server: IpAddr,
    /// The file before the change.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(super) before: Vec<u8>,
    /// The file after the change.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub(super) after: Vec<u8>,
}

/// Encodes addresses as text.
mod address {
    use std::net::IpAddr;

    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder, Write};

    pub(super) fn encode<C, W: Write>(
        address: &IpAddr,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        encoder.str(&address.to_string())?.ok()
    }

    pub(super) fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<IpAddr, decode::Error> {
        decoder
            .str()?
            .parse()
            .map_err(|_| decode::Error::message("no IP address"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::PlainJournal;

    #[test]
    fn the_journal_is_readable_until_it_is_cleared() {
        let parent = tempfile::tempdir().unwrap();
        let state = PlainJournal::open(&parent.path().join("state")).unwrap();
        assert_eq!(JOURNAL.read::<Undo>(&state).unwrap(), None);
        JOURNAL.clear(&state).unwrap();
        assert_eq!(JOURNAL.read::<Undo>(&state).unwrap(), None);
        let lines = Lines {
            interface: "hm0".into(),
            server: "fd77::1".parse().unwrap(),
            before: b"nameserver 192.0.2.1".into(),
            after: vec![0xff],
        };
        for undo in [
            Undo::Lines(lines),
            Undo::Dnsmasq {
                interface: "hm0".into(),
            },
            Undo::Record {
                name: "vpn.hm0".into(),
            },
            Undo::ByHelper {
                interface: "hm0".into(),
            },
        ] {
            JOURNAL.write(&state, &undo).unwrap();
            assert_eq!(JOURNAL.read::<Undo>(&state).unwrap(), Some(undo));
        }
        JOURNAL.clear(&state).unwrap();
        assert_eq!(JOURNAL.read::<Undo>(&state).unwrap(), None);
    }

    #[test]
    fn a_damaged_journal_is_reported_once() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = PlainJournal::open(&path).unwrap();
        for damage in [b"HOPMESH1".as_slice(), b"\0\0\0\0"] {
            JOURNAL
                .write(
                    &state,
                    &Undo::Record {
                        name: "vpn.hm0".into(),
                    },
                )
                .unwrap();
            std::fs::write(path.join("resolver.state"), damage).unwrap();
            let error = JOURNAL.read::<Undo>(&state).unwrap_err();
            assert!(error.to_string().contains("is damaged"), "{error}");
            assert!(
                error.to_string().contains("resolver.state.corrupt-"),
                "{error}"
            );
            assert_eq!(JOURNAL.read::<Undo>(&state).unwrap(), None);
        }
    }
}
