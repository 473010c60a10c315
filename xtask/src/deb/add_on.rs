//! The package of the node, and those of the programs that run beside it.
//!
//! The package `NAME` is a row of [`ADD_ONS`] and three files in its add-on's `systemd/`: `NAME@.service`,
//! `sysusers.d/NAME.conf` and `callers/NAME.toml`. A purge removes `/var/lib/PROGRAM` and `/run/PROGRAM` for each program.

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
    Package {
        name: "hopmesh-hub",
        crates: &["hopmesh-hub"],
        programs: &["hopmesh-hub", "hopmesh-topic"],
        units: &[],
        depends: &[],
        recommends: &[],
        scripts: &[],
        docs: &["README.md", "topics.md"],
        description: &[
            "channels and MQTT topics for programs in a Hopmesh network",
            "The hub on each machine serves its local programs and browsers, and exchanges",
            "their messages with the other hubs. There is no central broker.",
        ],
    },
    Package {
        name: "hopmesh-nsm",
        crates: &["hopmesh-nsm", "hopmesh-nsm-vwire", "hopmesh-nsm-helper"],
        programs: &["hopmesh-nsm", "hopmesh-wire", "hopmesh-wire-helper"],
        units: &["hopmesh-wire-helper.socket", "hopmesh-wire-helper.service"],
        depends: &["iproute2", "nftables"],
        recommends: &[],
        scripts: &[
            ("postinst", include_str!("../../../packaging/deb/add-on/nsm.postinst")),
            ("prerm", include_str!("../../../packaging/deb/add-on/nsm.prerm")),
            ("postrm", include_str!("../../../packaging/deb/add-on/nsm.postrm")),
        ],
        docs: &["README.md", "nsm.md"],
        description: &[
            "network services over virtual wires in a Hopmesh network",
            "A container or namespace asks for a network service by name, and gets an",
            "interface that leads to it. The API is that of Network Service Mesh.",
        ],
    },
    Package {
        name: "hopmesh-work",
        crates: &["hopmesh-work", "hopmesh-work-runner"],
        programs: &["hopmesh-work", "hopmesh-work-runner"],
        units: &[
            "hopmesh-work-runner.socket",
            "hopmesh-work-runner.service",
            "hopmesh-work-podman.socket",
            "hopmesh-work-podman.service",
        ],
        depends: &["dbus-system-bus", "nftables", "systemd (>= 252)"],
        recommends: &[],
        scripts: &[
            ("prerm", include_str!("../../../packaging/deb/add-on/work.prerm")),
            ("postrm", include_str!("../../../packaging/deb/add-on/work.postrm")),
        ],
        docs: &["README.md", "compose.md", "postgres.toml", "services.md"],
        description: &[
            "workloads without a control plane in a Hopmesh network",
            "Runs programs on the machines that have room, and elsewhere when one fails.",
            "Images need podman and crun, and exclusive work needs etcd-server.",
        ],
    },
    Package {
        name: "hopmesh-share",
        crates: &["hopmesh-share"],
        programs: &["hopmesh-share", "hopmesh-open", "hopmesh-find"],
        units: &[],
        depends: &[],
        // Only links for browsers need it, to verify a gateway.
        recommends: &["ca-certificates"],
        scripts: &[("postrm", include_str!("../../../packaging/deb/add-on/share.postrm"))],
        docs: &["README.md", "PROTOCOL.md"],
        description: &[
            "links to single services of a Hopmesh network",
            "Shares one service with people outside the network, opens such links, and",
            "searches the public directory. Visitors need no node and no root rights.",
        ],
    },
];

/// One package.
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
            (format!("{systemd}/{name}@.service"), format!("usr/lib/systemd/system/{name}@.service")),
            (format!("{systemd}/sysusers.d/{name}.conf"), format!("usr/lib/sysusers.d/{name}.conf")),
            (format!("{systemd}/callers/{name}.toml"), format!("usr/lib/hopmesh/callers/{name}.toml")),
        ];
        let unit = |unit| (format!("{systemd}/{unit}"), format!("usr/lib/systemd/system/{unit}"));
        files.into_iter().chain(self.units.iter().map(unit)).collect()
    }

    /// The paths of its pages in the repository.
    pub(super) fn pages(&self) -> impl Iterator<Item = String> {
        self.docs.iter().map(|page| format!("{}/{page}", self.folder()))
    }

    /// Its folder in the repository.
    fn folder(&self) -> String {
        self.name.replace("hopmesh-", "addons/")
    }
}
