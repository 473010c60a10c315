//! Tests of NSM's transport and of its generated code.

mod generated;
mod path;
mod sizes;
