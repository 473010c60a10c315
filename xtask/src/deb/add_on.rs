//! The packages of the programs that run beside a node.
//!
//! The add-on `NAME` is a row of [`ADD_ONS`], the crate `NAME`, and three files in `systemd/`: `NAME@.service`,
//! `sysusers.d/NAME.conf` and `callers/NAME.toml`. A purge removes `/var/lib/NAME` and `/run/NAME`.

/// All add-ons.
pub(super) const ADD_ONS: &[AddOn] = &[AddOn {
    name: "hopmesh-hub",
    programs: &["hopmesh-hub", "hopmesh-topic"],
    docs: &["hub.md", "topics.md"],
    description: &[
        "channels and MQTT topics for programs in a Hopmesh network",
        "The hub on each machine serves its local programs and browsers, and exchanges",
        "their messages with the other hubs. There is no central broker.",
    ],
}];

/// One package.
pub(super) struct AddOn {
    /// The name of the package, its crate, its unit and its user.
    pub(super) name: &'static str,
    /// The binaries of the crate that are installed.
    pub(super) programs: &'static [&'static str],
    /// Its pages in `docs/`. They are installed beside those of the node, so that the links between them work.
    docs: &'static [&'static str],
    /// A summary, and then lines of less than 80 characters.
    pub(super) description: &'static [&'static str],
}

impl AddOn {
    /// Files of the repository that are installed unchanged, with their target paths.
    pub(super) fn files(&self) -> Vec<(String, String)> {
        let name = self.name;
        let page = |page| (format!("docs/{page}"), format!("usr/share/doc/hopmesh/docs/{page}"));
        let files = [
            (format!("systemd/{name}@.service"), format!("usr/lib/systemd/system/{name}@.service")),
            (format!("systemd/sysusers.d/{name}.conf"), format!("usr/lib/sysusers.d/{name}.conf")),
            (format!("systemd/callers/{name}.toml"), format!("usr/lib/hopmesh/callers/{name}.toml")),
        ];
        files.into_iter().chain(self.docs.iter().map(page)).collect()
    }
}
