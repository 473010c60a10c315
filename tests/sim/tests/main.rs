//! Networks of many nodes in virtual time.

mod battery;
mod crowd;
mod heap;
mod idle;
mod large_network;
mod lighthouses;
mod many;
mod meeting;
mod open;
mod scenarios;
mod seeds;
mod size;
mod years;
