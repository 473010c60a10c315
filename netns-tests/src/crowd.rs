//! A network with thousands of members that never run. Its ledger is written directly into the
//! state of its stopped founder.

use std::fs;
use std::net::Ipv4Addr;

pub use hostile::crowd::Crowd;
use wire::secret::sha256;

use crate::Machine;

/// The range has room for a quarter of a million machines. Nothing here needs the DHT or a router.
const SETTINGS: &str = "[network]\nipv4_range = '10.0.0.0/14'\n[dht]\nenabled = false\n[port_mapping]\nenabled = false\n";
/// The sizes in a frame of a state file; see `src/store/frame.rs`.
const LENGTH_SIZE: usize = 4;
const DIGEST_SIZE: usize = 32;

/// The result of [`Machine::found_with`].
#[derive(Debug, Clone, Copy)]
pub struct Crowded {
    /// The founder's IPv4 mesh address.
    pub founder: Ipv4Addr,
    /// That of the last member. A node that knows it has all admissions.
    pub last: Ipv4Addr,
    /// The size of the ledger in bytes.
    pub ledger_size: usize,
}

impl Machine {
    /// Creates a network with a crowd, and with a policy that lets every node reach this one. The
    /// node is stopped afterwards.
    ///
    /// # Panics
    /// If the node does not start, or its state cannot be changed.
    #[must_use]
    pub fn found_with(&self, crowd: Crowd) -> Crowded {
        self.configure(SETTINGS);
        let founder = self.up().v4;
        self.stop();

        let [identity, network, ledger] =
            ["identity", "network", "ledger"].map(|it| self.read_state(it));
        let grown = hostile::crowd::grow(&identity, &network, ledger, crowd);
        self.write_state("network", &grown.network);
        self.write_state("ledger", &grown.ledger);
        Crowded {
            founder,
            last: grown.last,
            ledger_size: grown.ledger.len(),
        }
    }

    /// Whether this machine's node knows a member with this address. That is a cheap question.
    #[must_use]
    pub fn knows(&self, member: Ipv4Addr) -> bool {
        self.hopmesh(&["whois", &member.to_string()]).code == Some(0)
    }

    /// The content of all frames of a state file.
    fn read_state(&self, name: &str) -> Vec<u8> {
        let path = self.state_dir().join(format!("{name}.state"));
        let bytes = fs::read(path).expect("a founder has this file");

        let mut content = vec![];
        let mut rest = &bytes[..];
        while let Some(frame) = rest.strip_prefix(&beginning(name)[..]) {
            let (length, after) = frame
                .split_first_chunk::<LENGTH_SIZE>()
                .expect("the frame is whole");
            let (part, next) = after[DIGEST_SIZE..].split_at(u32::from_be_bytes(*length) as usize);
            content.extend(part);
            rest = next;
        }
        content
    }

    fn write_state(&self, name: &str, content: &[u8]) {
        let length = u32::try_from(content.len()).expect("a ledger is smaller than 4 GB");
        let front = [beginning(name), length.to_be_bytes().to_vec()].concat();
        let digest: [u8; DIGEST_SIZE] = sha256(&[&front, content]);
        let path = self.state_dir().join(format!("{name}.state"));
        fs::write(path, [&front[..], &digest, content].concat())
            .expect("the lab's folder is writable");
    }
}

fn beginning(name: &str) -> Vec<u8> {
    [b"HOPMESH1", &[name.len() as u8][..], name.as_bytes()].concat()
}
