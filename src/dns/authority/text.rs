//! The TXT record of an instance, one string per attribute (RFC 6763 section 6).

use hickory_proto::rr::rdata::TXT;
use overlay::Instance;

use crate::dns::limits::{TXT_LENGTH_MAX, TXT_STRING_LENGTH_MAX};

/// The version and the labels, as `key=value`. Strings that are too long are skipped; the record ends before it exceeds
/// its maximum length.
pub(super) fn text(instance: &Instance) -> TXT {
    let version = instance.version.iter().map(|version| format!("version={version}"));
    let labels = instance.labels.iter().filter(|(key, _)| instance.version.is_none() || *key != "version");
    let labels = labels.map(|(key, value)| format!("{key}={value}"));
    let mut length = 0;
    let strings = version.chain(labels).filter(|string| string.len() <= TXT_STRING_LENGTH_MAX);
    let mut strings: Vec<String> = strings
        .take_while(|string| {
            length += 1 + string.len();
            length <= TXT_LENGTH_MAX
        })
        .collect();
    if strings.is_empty() {
        // A TXT record has at least one string, which may be empty.
        strings.push(String::new());
    }
    TXT::new(strings)
}
