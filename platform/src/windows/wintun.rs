//! Finds Wintun, the driver of the TUN device. Hopmesh does not include it.

use std::{env, io};

use ring::digest::{SHA256, digest};

/// The file name of the library, which also installs the driver.
pub(super) const LIBRARY: &str = "wintun.dll";

/// The full path of the library beside this program. A bare name would make Windows search other
/// folders too, and load another user's code with an administrator's rights.
pub(crate) fn library() -> io::Result<String> {
    let path = env::current_exe()?.with_file_name(LIBRARY);
    if path.is_file() {
        return Ok(path.to_string_lossy().into_owned());
    }
    let advice = "download it from https://www.wintun.net and put it there, or use --userspace";
    Err(io::Error::new(
        io::ErrorKind::NotFound,
        format!("{} is missing: {advice}", path.display()),
    ))
}

/// The GUID of the interface `name`. It must never change, or Windows sees a new network, with the
/// profile Public.
pub(crate) fn guid(name: &str) -> u128 {
    let hash = digest(&SHA256, format!("hopmesh interface {name}").as_bytes());
    u128::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}
