//! Only the kill switch needs the incoming connections. Each system lists its servers itself.

use std::io;

use crate::listeners::IncomingConnection;

/// Always fails with `Unsupported`.
pub fn incoming() -> io::Result<Vec<IncomingConnection>> {
    Err(io::ErrorKind::Unsupported.into())
}
