//! Describes the machine on which a benchmark has run.

use std::fs::read_to_string;
use std::process::Command;

/// The hardware, the operating system, the commit, and the date.
#[must_use]
pub fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let model = model(&read("/proc/cpuinfo"));
    let kernel = read("/proc/sys/kernel/osrelease");
    let debian = read("/etc/debian_version");
    format!(
        "{cores} cores of {model}, Linux {}, Debian {}, Hopmesh {}, {}.",
        kernel.trim(),
        debian.trim(),
        commit(),
        said("date", &["-u", "+%F"]),
    )
}

fn commit() -> String {
    let folder = env!("CARGO_MANIFEST_DIR");
    let hash = said("git", &["-C", folder, "rev-parse", "--short", "HEAD"]);
    // Changes to `docs` do not count, because the measurement itself writes there.
    let changed = said(
        "git",
        &[
            "-C",
            folder,
            "status",
            "--porcelain",
            "--untracked-files=no",
            "--",
            "..",
            ":!../docs",
        ],
    );
    if changed.is_empty() {
        hash
    } else {
        format!("{hash} with changes")
    }
}

fn said(program: &str, words: &[&str]) -> String {
    let output = Command::new(program).args(words).output();
    output
        .map(|done| String::from_utf8_lossy(&done.stdout).trim().to_owned())
        .unwrap_or_default()
}

fn read(path: &str) -> String {
    read_to_string(path).unwrap_or_default()
}

/// The model name of the first core (proc_cpuinfo(5)).
fn model(cpuinfo: &str) -> String {
    let value = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    value.map_or_else(
        || "an unknown CPU".to_owned(),
        |(_, model)| model.trim().to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_model_of_the_cpu() {
        let cpuinfo = "processor\t: 0\nmodel\t\t: 106\nmodel name\t: Some CPU @ 2.90GHz\nmodel \
            name\t: other\n";
        assert_eq!(model(cpuinfo), "Some CPU @ 2.90GHz");
        assert_eq!(model(""), "an unknown CPU");
    }
}
