//! Builds for other systems and processors. Only `cargo xtask test platforms` runs these tests,
//! after it has built their programs and packages.

mod arm;
mod image;
mod python;
mod release;
mod wine;
