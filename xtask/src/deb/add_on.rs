//! The package of the node, and those of the programs that run beside it.
//!
//! The package `NAME` is its add-on's `packaging/deb.rs` and three files in its `systemd/`:
//! `NAME@.service`, `sysusers.d/NAME.conf` and `callers/NAME.toml`. For each program, a purge
//! removes `/run/PROGRAM`, and keeps and names `/var/lib/PROGRAM`.

use crate::process::NODE_CRATES;

/// The node. Its files and pages are listed in `stage`.
pub(super) const NODE: Package = Package {
    name: "hopmesh",
    crates: NODE_CRATES,
    programs: &["hopmesh", "hopmeshd"],
    units: &[],
    depends: &[],
    recommends: &[],
    scripts: &[],
    docs: &[],
    description: &[],
};

/// All add-ons.
pub(super) const ADD_ONS: &[Package] = &[
    include!("../../../addons/hub/packaging/deb.rs"),
    include!("../../../addons/nsm/packaging/deb.rs"),
    include!("../../../addons/work/packaging/deb.rs"),
    include!("../../../addons/share/packaging/deb.rs"),
];

pub(super) struct Package {
    /// The name of the package, its unit and its user.
    pub(super) name: &'static str,
    /// The crates that contain its programs.
    pub(super) crates: &'static [&'static str],
    /// Further units in its `systemd/`.
    pub(super) units: &'static [&'static str],
    /// Packages that it needs besides the node.
    pub(super) depends: &'static [&'static str],
    /// Packages that only some of its features need.
    pub(super) recommends: &'static [&'static str],
    /// The binaries that are installed.
    pub(super) programs: &'static [&'static str],
    /// Maintainer scripts, each with lines that are appended to it.
    pub(super) scripts: &'static [(&'static str, &'static str)],
    /// Its pages, relative to its folder.
    docs: &'static [&'static str],
    /// A summary, and then lines of less than 80 characters.
    pub(super) description: &'static [&'static str],
}

impl Package {
    /// Whether this is an add-on.
    pub(super) fn is_add_on(&self) -> bool {
        self.name != NODE.name
    }

    /// Files of the repository that an add-on installs unchanged, with their target paths.
    pub(super) fn files(&self) -> Vec<(String, String)> {
        let name = self.name;
        let systemd = format!("{}/systemd", self.folder());
        let files = [
            (
                format!("{systemd}/{name}@.service"),
                format!("usr/lib/systemd/system/{name}@.service"),
            ),
            (
                format!("{systemd}/sysusers.d/{name}.conf"),
                format!("usr/lib/sysusers.d/{name}.conf"),
            ),
            (
                format!("{systemd}/callers/{name}.toml"),
                format!("usr/lib/hopmesh/callers/{name}.toml"),
            ),
        ];
        let unit = |unit| {
            (
                format!("{systemd}/{unit}"),
                format!("usr/lib/systemd/system/{unit}"),
            )
        };
        files
            .into_iter()
            .chain(self.units.iter().map(unit))
            .collect()
    }

    /// The paths of its pages in the repository.
    pub(super) fn pages(&self) -> impl Iterator<Item = String> {
        self.docs
            .iter()
            .map(|page| format!("{}/{page}", self.folder()))
    }

    /// Its folder in the repository.
    fn folder(&self) -> String {
        self.name.replace("hopmesh-", "addons/")
    }
}
