//! Lints the Python and JavaScript files that are new since version 0.3.0, and checks the types of
//! those that are not tests.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::summary::Summary;
use crate::process::{Failure, checkout, output};
use crate::setup::tools::{self, Tool};

/// The files that are not checked, one path on each line.
const OLDER: &str = include_str!("../../../.config/older-scripts.txt");
/// Makes tsc check a file. It only reads the others, to infer the types of their exports.
const TS_CHECK: &str = "// @ts-check";
const TS_PROJECT: &str = ".config/tsconfig.json";

const PYTHON: &[&str] = &["py", "pyi"];
const JAVASCRIPT: &[&str] = &["js", "mjs", "cjs"];

/// The programs that [`check`] runs, in the order of their installation.
pub(super) const TOOLS: [Tool; 5] = [
    tools::RUFF,
    tools::MYPY,
    tools::NODE,
    tools::OXLINT,
    tools::TSC,
];

pub(super) fn check(summary: &mut Summary) {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others"])
        .arg("--exclude-standard");
    let Some(listed) = output(git.current_dir(checkout())) else {
        let failure = Failure::Failed("git cannot list the files".into());
        return summary.fail("scripts", &failure);
    };
    let mut files: Vec<&str> = listed.split('\0').collect();
    files.retain(|file| checkout().join(file).is_file());

    let python = new_files(&files, PYTHON);
    let ruff = ["check", "--no-cache", "--target-version=py315"];
    run(summary, "ruff", &ruff, &python);
    let mypy = [
        "--strict",
        "--follow-imports=silent",
        "--cache-dir=target/mypy",
    ];
    run(summary, "mypy", &mypy, &without_tests(&python));

    let javascript = new_files(&files, JAVASCRIPT);
    let oxlint = ["--config=.config/oxlint.json", "--deny-warnings"];
    run(summary, "oxlint", &oxlint, &javascript);
    check_javascript_types(summary, &without_tests(&javascript));
}

fn check_javascript_types(summary: &mut Summary, files: &[&str]) {
    let mut list = tools::command("tsc");
    list.args(["--listFilesOnly", "--project", TS_PROJECT]);
    let included = output(list.current_dir(checkout())).unwrap_or_default();

    for file in files {
        let text = fs::read_to_string(checkout().join(file)).unwrap_or_default();
        let is_included = included.lines().any(|it| Path::new(it).ends_with(file));
        if !is_included || !asks_for_check(&text) {
            let advice =
                format!("{file} must be in {TS_PROJECT}, and have `{TS_CHECK}` above its code");
            summary.fail("tsc", &Failure::Failed(advice));
        }
    }
    run(summary, "tsc", &["--project"], &[TS_PROJECT]);
}

fn asks_for_check(text: &str) -> bool {
    let is_above_code = |line: &&str| line.is_empty() || line.starts_with("//");
    let mut head = text.lines().take_while(is_above_code);
    head.any(|line| line == TS_CHECK)
}

/// Runs a tool on files. Without any it does not run, because it would search for files itself.
fn run(summary: &mut Summary, tool: &str, options: &[&str], files: &[&str]) {
    if !files.is_empty() {
        let mut command = tools::command(tool);
        command.args(options).args(files).current_dir(checkout());
        summary.check(tool, command);
    }
}

fn new_files<'a>(files: &[&'a str], extensions: &[&str]) -> Vec<&'a str> {
    let has_extension = |file: &&str| {
        let extension = Path::new(file).extension().unwrap_or_default();
        extensions.iter().any(|known| extension == *known)
    };
    let is_new = |file: &&str| !OLDER.lines().any(|older| older == *file);
    let files = files.iter().copied();
    files.filter(has_extension).filter(is_new).collect()
}

fn without_tests<'a>(files: &[&'a str]) -> Vec<&'a str> {
    let is_source = |file: &&str| {
        !file
            .split('/')
            .any(|folder| ["tests", "netns-tests"].contains(&folder))
    };
    files.iter().copied().filter(is_source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_files_are_linted_and_new_sources_are_typed() {
        let files = [
            "docs/book.py",
            "docs/new.py",
            "docs/new.js",
            "netns-tests/new.py",
            "programs/python/tests/new.pyi",
        ];
        let new = new_files(&files, PYTHON);
        assert_eq!(new, [files[1], files[3], files[4]]);
        assert_eq!(without_tests(&new), ["docs/new.py"]);
    }

    #[test]
    fn the_marker_counts_only_above_the_code() {
        assert!(asks_for_check("// A page.\n\n// @ts-check\nrun();"));
        assert!(!asks_for_check("run();\n// @ts-check\n"));
    }

    #[test]
    fn the_older_files_exist() {
        for file in OLDER.lines().filter(|line| !line.starts_with('#')) {
            assert!(checkout().join(file).is_file(), "{file} has moved");
        }
    }
}
