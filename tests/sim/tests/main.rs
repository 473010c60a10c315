//! Networks of many nodes in virtual time.

mod idle;
mod large_network;
mod many;
mod open;
mod scenarios;
mod seeds;
