//! Cost of a packet, an unauthenticated datagram, a handshake and a credential.
//!
//! The encryption of a packet is compared with `ring` alone on the same bytes. The difference is
//! Hopmesh's own overhead.

mod fastpath;
mod pair;
mod slowpath;

fn main() {
    divan::main();
}
