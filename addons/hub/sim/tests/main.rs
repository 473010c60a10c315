//! Several hubs in virtual time.

mod channels;
mod topics;
