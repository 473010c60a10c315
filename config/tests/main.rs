//! Tests of configuration files.

mod example;
mod parse;
mod variables;
