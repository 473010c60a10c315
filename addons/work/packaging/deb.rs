// The Debian package. `xtask/src/deb/add_on.rs` includes this file, and explains the fields.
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
    depends: &["dbus-system-bus", "e2fsprogs", "mount", "nftables", "systemd (>= 252)"],
    recommends: &["catatonit", "restic"],
    scripts: &[
        ("prerm", include_str!("prerm")),
        ("postrm", include_str!("postrm")),
    ],
    docs: &[
        "README.md",
        "SECURITY.md",
        "compose.md",
        "data.md",
        "kubernetes.md",
        "postgres.toml",
        "reference.md",
        "runner/README.md",
        "services.md",
    ],
    description: &[
        "workloads without a control plane in a Hopmesh network",
        "Runs programs on the machines that have room, and elsewhere when one fails.",
        "Images need podman and crun, and exclusive work needs etcd-server.",
    ],
}
