//! Creating, joining and leaving networks, and attacks on membership.

mod assign;
mod crowd;
mod ephemeral;
mod five;
mod forged;
mod full_disk;
mod invites;
mod life;
mod log;
mod machines;
mod members;
mod open_network;
mod paper_key;
mod provisional;
mod recovery;
mod rendezvous;
mod revocation;
mod secrecy;
mod stranger;
mod unattended;
mod void;
mod walk;
