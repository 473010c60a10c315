//! Traffic to and from machines outside the mesh: subnets, exits and guests, and traffic that must
//! not leak.

mod broadcast;
mod clear;
mod containers;
mod exits;
mod fence;
mod guests;
mod leaks;
mod phones;
mod routes;
