//! The packages in the lock file with their dependencies, according to `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

/// One target of each system that we build for. On WebAssembly, `getrandom` can lead to tokio.
const SYSTEMS: [&str; 3] = [
    "x86_64-unknown-linux-gnu",
    "x86_64-pc-windows-gnu",
    "aarch64-apple-darwin",
];

#[derive(Debug, Clone, Default)]
pub(crate) struct Package {
    pub(crate) name: String,
    /// Whether the package belongs to the workspace.
    pub(crate) member: bool,
    /// IDs of its dependencies and build dependencies.
    pub(crate) dependencies: BTreeSet<String>,
    /// IDs of its development dependencies.
    pub(crate) dev_dependencies: BTreeSet<String>,
}

/// All packages by ID.
#[derive(Debug, Clone, Default)]
pub(crate) struct Graph(pub(crate) BTreeMap<String, Package>);

impl Graph {
    /// Runs `cargo metadata` once per process, for all targets and with the locked versions.
    pub(crate) fn of_this_workspace() -> Self {
        static TOLD: LazyLock<Graph> = LazyLock::new(|| {
            let mut cargo = Command::new(env!("CARGO"));
            cargo
                .args(["metadata", "--format-version", "1", "--locked"])
                .args(SYSTEMS.map(|it| format!("--filter-platform={it}")))
                .current_dir(crate::root());
            let told = cargo
                .output()
                .expect("the cargo that built this test is still there");
            assert!(
                told.status.success(),
                "{}",
                String::from_utf8_lossy(&told.stderr)
            );
            Graph::read(&serde_json::from_slice(&told.stdout).expect("cargo metadata is JSON"))
        });
        TOLD.clone()
    }

    fn read(metadata: &Value) -> Self {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let list = |value: &Value| {
            value
                .as_array()
                .cloned()
                .expect("this field of cargo metadata is a list")
        };
        let members: BTreeSet<_> = list(&metadata["workspace_members"])
            .iter()
            .filter_map(text)
            .collect();
        let mut graph = Self::default();
        for package in list(&metadata["packages"]) {
            let id = text(&package["id"]).expect("a package has an id");
            let known = Package {
                name: text(&package["name"]).expect("a package has a name"),
                member: members.contains(&id),
                ..Package::default()
            };
            graph.0.insert(id, known);
        }
        for node in list(&metadata["resolve"]["nodes"]) {
            let id = text(&node["id"]).expect("a node has an id");
            let package = graph.0.get_mut(&id).expect("a node is a package");
            for dependency in list(&node["deps"]) {
                let to = text(&dependency["pkg"]).expect("a dependency is a package");
                for kind in list(&dependency["dep_kinds"]) {
                    let dev = kind["kind"].as_str() == Some("dev");
                    let among = if dev {
                        &mut package.dev_dependencies
                    } else {
                        &mut package.dependencies
                    };
                    among.insert(to.clone());
                }
            }
        }
        graph
    }

    /// The packages of the workspace.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&str, &Package)> {
        self.0
            .iter()
            .filter(|(_, package)| package.member)
            .map(|(id, package)| (id.as_str(), package))
    }

    /// The name of a package.
    pub(crate) fn name(&self, id: &str) -> &str {
        &self.0[id].name
    }

    /// All direct and indirect dependencies of a package except development dependencies, each with
    /// a package that requires it.
    pub(crate) fn reached_from<'a>(&'a self, id: &'a str) -> BTreeMap<&'a str, &'a str> {
        let mut reached = BTreeMap::new();
        let mut next: Vec<_> = self.0[id]
            .dependencies
            .iter()
            .map(|to| (to.as_str(), id))
            .collect();
        while let Some((to, from)) = next.pop() {
            if reached.insert(to, from).is_none() {
                next.extend(
                    self.0[to]
                        .dependencies
                        .iter()
                        .map(|beyond| (beyond.as_str(), to)),
                );
            }
        }
        reached
    }

    /// Adds a dependency between two packages, for tests that break a rule.
    pub(crate) fn with_arrow(mut self, from: &str, to: &str) -> Self {
        let to = self.id(to);
        let from = self.id(from);
        self.0
            .get_mut(&from)
            .expect("the id comes from this graph")
            .dependencies
            .insert(to);
        self
    }

    /// Changes a package, for tests that break a rule.
    pub(crate) fn altered(mut self, name: &str, alter: impl FnOnce(&mut Package)) -> Self {
        let id = self.id(name);
        alter(self.0.get_mut(&id).expect("the id comes from this graph"));
        self
    }

    fn id(&self, name: &str) -> String {
        let found = self.0.iter().find(|(_, package)| package.name == name);
        found
            .unwrap_or_else(|| panic!("no package {name}"))
            .0
            .clone()
    }
}
