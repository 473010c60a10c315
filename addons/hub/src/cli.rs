//! The command lines.

mod hub;
mod mqtt;
mod topic;

pub use hub::HubCommand;
pub use mqtt::Client;
pub use topic::TopicCommand;
