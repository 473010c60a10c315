//! The group of each add-on: which tests it has, and which programs only these need. The data is in
//! the add-on's `netns-tests/group.rs`.

use super::fingerprint::{Detail, Fingerprint};
use crate::privilege::Privilege;
use crate::process::Failure;
use crate::setup::packages::Packages;
use crate::setup::tools::{Source, Tool};

/// The API's definition, its clients and its server.
const API: [&str; 2] = ["programs/api/", "programs/daemon/src/grpc/"];

/// An add-on. Its tests are those of its crates.
pub(crate) struct AddOn {
    pub(crate) name: &'static str,
    /// The Debian packages that its tests need beside those of the VPN.
    packages: Packages,
    /// The programs that they need, and that Debian 12 lacks.
    tools: &'static [Tool],
    /// Beginnings of further paths on which it depends, apart from the API: other add-ons, and code
    /// of the core that only its tests use.
    sources: &'static [&'static str],
    pub(crate) benchmark: Benchmark,
}

/// The program `bench-NAME` in an add-on's `netns-tests`.
pub(crate) struct Benchmark {
    /// The argument of `cargo xtask bench`.
    pub(crate) name: &'static str,
    /// The crates whose programs it runs, beside those of the node.
    pub(crate) crates: &'static [&'static str],
}

pub(crate) const ALL: &[AddOn] = &[
    include!("../../../addons/hub/netns-tests/group.rs"),
    include!("../../../addons/nsm/netns-tests/group.rs"),
    include!("../../../addons/share/netns-tests/group.rs"),
    include!("../../../addons/work/netns-tests/group.rs"),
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

    /// Returns the fingerprint of the add-on, its tests and the API.
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        Fingerprint::of(&self.record(), Detail::Code, |path, _| {
            self.depends_on(path)
        })
    }

    /// The file that contains the fingerprint with which its tests last passed.
    fn record(&self) -> String {
        format!("addons/{}/netns-tests/tested", self.name)
    }

    fn depends_on(&self, path: &str) -> bool {
        if path.starts_with(&format!("addons/{}/", self.name)) {
            return path != self.record();
        }

        // It uses the programs of other add-ons, but neither their namespace tests nor their
        // records.
        let mut beginnings = API.iter().chain(self.sources);
        beginnings.any(|beginning| path.starts_with(beginning)) && !path.contains("/netns-tests/")
    }

    /// The filter of nextest that selects its tests.
    pub(super) fn filter(&self) -> String {
        format!("package(/^hopmesh-{}/)", self.name)
    }
}

/// The filter of nextest that selects the VPN's tests: all that belong to no add-on, so that none
/// is left out.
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
        for path in [
            "addons/hub/src/lib.rs",
            "addons/hub/netns-tests/tests/netns/home.rs",
            "programs/api/proto/a.proto",
        ] {
            assert!(hub.depends_on(path), "{path}");
        }
        for path in [
            "addons/share/src/lib.rs",
            "overlay/src/lib.rs",
            "addons/hub/netns-tests/tested",
        ] {
            assert!(!hub.depends_on(path), "{path}");
        }
    }

    #[test]
    fn no_record_counts_towards_a_fingerprint() {
        for record in ALL.iter().map(AddOn::record) {
            assert!(checkout().join(&record).exists(), "{record} has moved");
            assert!(
                !ALL.iter().any(|add_on| add_on.depends_on(&record)),
                "{record}"
            );
        }
    }

    #[test]
    fn only_the_kubectl_of_the_transcripts_is_accepted() {
        let kubectl = ALL
            .iter()
            .flat_map(|add_on| add_on.tools)
            .find(|tool| tool.name == "kubectl")
            .unwrap();
        assert!(kubectl.accepts("Client Version: v1.32.4-dispatcher\nKustomize Version: v5.5.0"));
        assert!(!kubectl.accepts("Client Version: v1.33.0"));
    }

    #[test]
    fn each_benchmark_has_its_program() {
        for AddOn {
            name, benchmark, ..
        } in ALL
        {
            let source = format!(
                "addons/{name}/netns-tests/src/bin/bench-{}.rs",
                benchmark.name
            );
            assert!(checkout().join(&source).exists(), "{source} has moved");
        }
    }

    #[test]
    fn the_listed_sources_exist() {
        let files = output(Command::new("git").arg("ls-files").current_dir(checkout())).unwrap();
        for source in ALL.iter().flat_map(|add_on| add_on.sources).chain(&API) {
            assert!(
                files.lines().any(|file| file.starts_with(source)),
                "{source} has moved"
            );
        }
    }
}
