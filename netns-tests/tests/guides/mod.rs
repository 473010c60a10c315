//! Follows the README and the guides like a reader: runs the commands in their Markdown on booted
//! Debian machines behind NATs, as an ordinary user, and checks their effect. `page.rs` describes
//! how to write such commands.

mod company;
mod page;
mod reader;
mod tasks;
mod world;
