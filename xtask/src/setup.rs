//! Gets the programs that a node, the tests and the benchmarks need.

pub(crate) mod cross;
pub(crate) mod packages;
pub(crate) mod tools;
