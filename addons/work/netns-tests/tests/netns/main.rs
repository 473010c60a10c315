//! Tests of `hopmesh-work` in network namespaces. They form one program, because linking takes
//! long.

mod applications;
mod commands;
mod compose;
mod consensus;
mod data;
mod frozen;
mod home;
mod ingress;
mod internet;
mod kubectl;
mod objects;
mod runtime;
mod services;
mod shares;
mod wires;
