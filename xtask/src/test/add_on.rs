//! The group of each add-on: which tests it has, and which programs only these need. The data is in
//! the add-on's `netns-tests/group.rs`.

use crate::privilege::Privilege;
use crate::process::Failure;
use crate::setup::packages::Packages;
use crate::setup::tools::{Source, Tool};

/// An add-on. Its tests are those of its crates.
pub(crate) struct AddOn {
    pub(crate) name: &'static str,
    /// The Debian packages that its tests need beside those of the VPN.
    packages: Packages,
    /// The programs that they need, and that Debian 12 lacks.
    tools: &'static [Tool],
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
    use super::*;
    use crate::process::checkout;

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
}
