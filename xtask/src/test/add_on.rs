//! The group of each add-on: which tests it has, and which programs only these need.

use crate::privilege::Privilege;
use crate::process::Failure;
use crate::setup::packages::Packages;
use crate::setup::tools::{self, Tool};

/// An add-on. Its tests are those of its crates, and the module of its name in `netns-tests`.
pub(super) struct AddOn {
    pub(super) name: &'static str,
    packages: Packages,
    tools: &'static [Tool],
}

pub(super) const ALL: &[AddOn] = &[
    AddOn {
        name: "hub",
        packages: Packages { installed: &["python3-paho-mqtt"], downloaded: &["mosquitto"] },
        tools: &[],
    },
    AddOn { name: "nsm", packages: Packages { installed: &[], downloaded: &[] }, tools: &[] },
    AddOn {
        name: "share",
        // Pebble is an ACME server for tests. The package `certbot` would also start a timer.
        packages: Packages { installed: &["pebble", "python3-certbot"], downloaded: &[] },
        tools: &[],
    },
    AddOn {
        name: "work",
        packages: Packages { installed: &[], downloaded: &[] },
        tools: &[tools::KUBECTL, tools::HELM, tools::K9S],
    },
];

impl AddOn {
    /// Installs the programs that its tests need beside those of the VPN.
    ///
    /// # Errors
    /// If one cannot be installed.
    pub(super) fn provide(&self, root: Privilege) -> Result<(), Failure> {
        self.packages.provide(root)?;
        self.tools.iter().try_for_each(Tool::provide)
    }

    /// The filter of nextest that selects its tests.
    pub(super) fn filter(&self) -> String {
        format!("package(/^hopmesh-{0}/) | (binary(netns) & test(/^{0}::/))", self.name)
    }
}

/// The filter of nextest that selects the VPN's tests: all that belong to no add-on, so that none is left out.
pub(super) fn vpn_filter() -> String {
    let filters: Vec<String> = ALL.iter().map(AddOn::filter).collect();
    format!("not ({})", filters.join(" | "))
}
