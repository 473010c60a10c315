//! The programs that the benchmarks need, with their Debian packages. This module installs nothing;
//! `cargo xtask bench` does.

/// Programs that all measurements need, and their packages.
const NEEDED: [(&str, &str); 6] = [
    ("curl", "curl"),
    ("ip", "iproute2"),
    ("iperf3", "iperf3"),
    ("ping", "iputils-ping"),
    ("ethtool", "ethtool"),
    ("setpriv", "util-linux"),
];

/// One sentence for each missing program.
pub(crate) fn missing(is_there: impl Fn(&str) -> bool) -> Vec<String> {
    let absent = NEEDED.iter().filter(|(program, _)| !is_there(program));
    absent
        .map(|(program, package)| {
            format!("{program} is missing: install the Debian package {package}")
        })
        .collect()
}

/// Whether a program is in PATH.
pub(crate) fn is_on_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_tool_is_named_with_its_package() {
        assert!(missing(|_| true).is_empty());
        let said = missing(|program| program != "ping");
        assert_eq!(
            said,
            ["ping is missing: install the Debian package iputils-ping"]
        );
        assert!(is_on_path("sh") && !is_on_path("no-such-program-anywhere"));
    }
}
