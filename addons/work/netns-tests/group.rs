// The group `cargo xtask test work`. `xtask/src/test/add_on.rs` includes this file, and explains
// the fields.
AddOn {
    name: "work",
    packages: Packages { installed: &[], downloaded: &[] },
    tools: &[
        // A test compares its output with a transcript of this version.
        Tool {
            name: "kubectl",
            version_arguments: &["version", "--client"],
            is_suitable: |version| version.starts_with(&[1, 32]),
            source: Source::Debian,
        },
        // Installs a chart through the API of `hopmesh-work`.
        Tool {
            name: "helm",
            version_arguments: &["version", "--short"],
            is_suitable: |version| version.starts_with(&[4, 2]),
            source: Source::Conda { package: "kubernetes-helm", version: "4.2" },
        },
        // Shows pods, logs and a shell through the same API.
        Tool {
            name: "k9s",
            version_arguments: &["version", "--short"],
            is_suitable: |version| version.starts_with(&[0, 50]),
            source: Source::Conda { package: "k9s", version: "0.50" },
        },
    ],
    benchmark: Benchmark { name: "work", crates: &["hopmesh-work", "hopmesh-work-runner", "xtask"] },
}
