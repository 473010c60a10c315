//! The add-ons that Hopmesh itself offers.
//!
//! The command line needs this list to name the package of a command that is not installed, and
//! [`report::gather`](crate::report::gather) to notice a service that has stopped. Other add-ons
//! work without an entry.

/// A package that adds commands.
#[derive(Debug)]
pub struct AddOn {
    /// The name of the package.
    pub package: &'static str,
    /// Its commands: `hopmesh COMMAND` runs `hopmesh-COMMAND`.
    pub commands: &'static [&'static str],
    /// Its programs that have the same prefix, but are not commands for people.
    pub helpers: &'static [&'static str],
    /// The program whose service has a [`Report`](crate::report::Report), if any.
    pub reporter: Option<&'static str>,
    /// One line for `hopmesh help`.
    pub purpose: &'static str,
}

/// In the order of `hopmesh help`.
pub const ADD_ONS: [AddOn; 4] = [
    AddOn {
        package: "hopmesh-share",
        commands: &["share", "open", "find"],
        helpers: &[],
        reporter: Some("share"),
        purpose: "Share one service with people outside the network",
    },
    AddOn {
        package: "hopmesh-hub",
        commands: &["topic", "hub"],
        helpers: &[],
        reporter: Some("hub"),
        purpose: "MQTT topics and channels for programs",
    },
    AddOn {
        package: "hopmesh-nsm",
        commands: &["wire", "nsm"],
        helpers: &["wire-helper"],
        reporter: Some("nsm"),
        purpose: "Connect containers to network services",
    },
    AddOn {
        package: "hopmesh-work",
        commands: &["work"],
        helpers: &["work-runner"],
        reporter: Some("work"),
        purpose: "Run programs on the machines of the network",
    },
];
