//! The owner's choices for an entry.

use data_encoding::BASE32_NOPAD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use share_dht::limits::NAME_BYTES_MAX;

use crate::limits::JOIN_BYTES_MAX;

/// The format of an invite, from `wire/PROTOCOL.md`: a prefix, then a CBOR array and a checksum in base32.
const INVITE_PREFIX: &str = "hopmesh1";
const ROLE_INDEX: usize = 6;
const ROLE_PUBLIC: u8 = 2;

// A doc comment would replace the help text of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct ListingOptions {
    /// List the share in the public directory under this title; anyone can then use it and see your IP address
    #[arg(long, requires_all = ["name", "topic"], value_name = "TITLE", value_parser = title)]
    public: Option<String>,
    /// The word with which `hopmesh find` finds the entry
    #[arg(long, requires = "public", value_parser = topic)]
    topic: Option<String>,
    /// Add the link of an open network to the entry; `hopmesh network link` prints it
    #[arg(long, requires = "public", value_name = "LINK", value_parser = network_link)]
    join: Option<String>,
}

/// The public description of a share.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) title: String,
    pub(crate) topic: String,
    pub(crate) join: Option<String>,
}

impl ListingOptions {
    pub(crate) fn listing(self) -> Option<Listing> {
        Some(Listing { title: self.public?, topic: self.topic?, join: self.join })
    }
}

impl std::fmt::Display for Listing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{}\" in `hopmesh find {}`", self.title, self.topic)
    }
}

fn title(text: &str) -> Result<String, String> {
    let title = sdk::printable(text).trim().to_owned();
    let fits = (1..=NAME_BYTES_MAX).contains(&title.len());
    fits.then_some(title).ok_or_else(|| format!("use 1 to {NAME_BYTES_MAX} bytes of text"))
}

/// A topic needs no quotes in the commands that we print.
pub(super) fn topic(text: &str) -> Result<String, String> {
    let is_word =
        text.starts_with(char::is_alphanumeric) && text.chars().all(|c| c.is_alphanumeric() || c == '-');
    let topic = (is_word && text.len() <= NAME_BYTES_MAX).then(|| text.to_lowercase());
    topic
        .ok_or_else(|| format!("use one word of letters, digits and hyphens, at most {NAME_BYTES_MAX} bytes"))
}

/// Finds the link of an open network in a text. The result has only letters and digits.
pub(super) fn network_link(text: &str) -> Result<String, &'static str> {
    match text.split_whitespace().find_map(|word| Some((word, invite_role(word)?))) {
        Some((link, ROLE_PUBLIC)) if link.len() <= JOIN_BYTES_MAX => Ok(link.to_owned()),
        Some((_, ROLE_PUBLIC)) => {
            Err("this link has too many addresses for an entry: create it on another admin")
        }
        Some(_) => Err("this is a private invite, which must not be published: use `hopmesh network link`"),
        None => Err("expected the complete link of an open network: `hopmesh network link` prints it"),
    }
}

fn invite_role(word: &str) -> Option<u8> {
    let bytes =
        BASE32_NOPAD.decode(word.strip_prefix(INVITE_PREFIX)?.to_ascii_uppercase().as_bytes()).ok()?;
    let (content, checksum) = bytes.split_last_chunk::<4>()?;
    let mut decoder = minicbor::Decoder::new(content);
    decoder.array().ok()?;
    (0..ROLE_INDEX).try_for_each(|_| decoder.skip()).ok()?;
    decoder.u8().ok().filter(|_| digest(&SHA256, content).as_ref().starts_with(checksum))
}
