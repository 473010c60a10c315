//! The certificate authority that devices with TLS trust. It outlasts the machine's addresses, for
//! each of which it issues a certificate. Certificates do not expire, because many devices have no
//! clock and are hard to reach.

use std::net::IpAddr;
use std::path::Path;

use anyhow::Result;
use sdk::tls::Authority;
use tokio_rustls::TlsAcceptor;

use crate::file;

/// Certificates name their issuer by it, so it must never change.
const NAME: &str = "Hopmesh hub";

/// Reads the file, or creates it.
pub(super) fn open(path: &Path) -> Result<Authority> {
    if let Some(identity) = file::read(path)? {
        return Ok(Authority {
            name: NAME,
            identity,
        });
    }

    let authority = Authority::generate(NAME)?;
    file::write(path, &authority.identity)?;
    Ok(authority)
}

/// A TLS server for an address and for the machine's host name.
pub(super) fn acceptor(authority: &Authority, address: IpAddr) -> Result<TlsAcceptor> {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    // Mbed TLS before 3.5 compares an address only with the DNS names.
    let dns_names = [address.to_string(), format!("{host}.local"), host];

    authority
        .issue(&address.to_string(), address, &dns_names)?
        .into_acceptor()
}
