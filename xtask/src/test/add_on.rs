//! The group of each add-on: which tests it has, and which programs only these need.

use super::fingerprint::Fingerprint;
use crate::privilege::Privilege;
use crate::process::Failure;
use crate::setup::packages::Packages;
use crate::setup::tools::{self, Tool};

/// The API's definition, its clients and its server.
const API: [&str; 2] = ["api/", "daemon/src/grpc/"];

/// An add-on. Its tests are those of its crates, and the module of its name in `netns-tests`.
pub(super) struct AddOn {
    pub(super) name: &'static str,
    packages: Packages,
    tools: &'static [Tool],
    /// Beginnings of further paths on which it depends, apart from the API: other add-ons, and code of the core that
    /// only its tests use.
    sources: &'static [&'static str],
}

pub(super) const ALL: &[AddOn] = &[
    AddOn {
        name: "hub",
        packages: Packages { installed: &["python3-paho-mqtt"], downloaded: &["mosquitto"] },
        tools: &[],
        sources: &["netns-tests/clients/"],
    },
    AddOn {
        name: "nsm",
        packages: Packages { installed: &[], downloaded: &[] },
        tools: &[],
        sources: &["netns-tests/clients/nsm/", "daemon/src/vwires/", "platform/src/linux/vwire"],
    },
    AddOn {
        name: "share",
        // Pebble is an ACME server for tests. The package `certbot` would also start a timer.
        packages: Packages { installed: &["pebble", "python3-certbot"], downloaded: &[] },
        tools: &[],
        sources: &["dht/src/", "nat/src/"],
    },
    AddOn {
        name: "work",
        packages: Packages { installed: &[], downloaded: &[] },
        tools: &[tools::KUBECTL, tools::HELM, tools::K9S],
        sources: &[
            "addons/hub/",
            "addons/nsm/",
            "daemon/src/vwires/",
            "policy/src/workload",
            "src/dns/cluster",
            "src/driver/workloads",
        ],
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

    /// Returns the fingerprint of the add-on, its tests and the API, if its tests have not passed with it.
    pub(super) fn untested(&self) -> Option<Fingerprint> {
        Fingerprint::untested(&format!("tests/add-ons/{}.tested", self.name), |path, _| self.depends_on(path))
    }

    fn depends_on(&self, path: &str) -> bool {
        let own = ["addons", "netns-tests/tests"].map(|folder| format!("{folder}/{}/", self.name));
        let mut beginnings = own.iter().map(String::as_str).chain(API).chain(self.sources.iter().copied());
        beginnings.any(|beginning| path.starts_with(beginning))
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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::process::{checkout, output};

    #[test]
    fn an_add_on_depends_on_itself_its_tests_and_the_api() {
        let hub = &ALL[0];
        for path in ["addons/hub/src/lib.rs", "netns-tests/tests/hub/home.rs", "api/proto/a.proto"] {
            assert!(hub.depends_on(path), "{path}");
        }
        for path in ["addons/share/src/lib.rs", "overlay/src/lib.rs", "tests/add-ons/hub.tested"] {
            assert!(!hub.depends_on(path), "{path}");
        }
    }

    #[test]
    fn the_listed_sources_exist() {
        let files = output(Command::new("git").arg("ls-files").current_dir(checkout())).unwrap();
        for source in ALL.iter().flat_map(|add_on| add_on.sources).chain(&API) {
            assert!(files.lines().any(|file| file.starts_with(source)), "{source} has moved");
        }
    }
}
