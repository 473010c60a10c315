//! Checks the Debian package with Debian's own tools.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The package of the node.
fn package() -> PathBuf {
    packages()[0].clone()
}

/// All packages, which are built once with the binaries in the same target directory.
fn packages() -> &'static [PathBuf] {
    static PACKAGES: OnceLock<Vec<PathBuf>> = OnceLock::new();
    PACKAGES.get_or_init(build)
}

fn build() -> Vec<PathBuf> {
    let xtask = Path::new(env!("CARGO_BIN_EXE_xtask"));
    let hopmesh = xtask.with_file_name("hopmesh");
    assert!(
        hopmesh.is_file(),
        "there is no {}: run `cargo xtask test`",
        hopmesh.display()
    );
    // nextest runs each test in its own process. The first one builds the packages, and lists them
    // after the run's ID.
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages");
    fs::create_dir_all(&folder).expect("the target directory is writable");
    let lock = File::create(folder.join("lock")).expect("the target directory is writable");
    lock.lock().expect("the file system has locks");
    let run =
        std::env::var("NEXTEST_RUN_ID").unwrap_or_else(|_| std::process::id().to_string()) + "\n";
    if let Some(paths) = fs::read_to_string(folder.join("list"))
        .unwrap_or_default()
        .strip_prefix(&run)
    {
        return paths.lines().map(PathBuf::from).collect();
    }
    let mut deb = Command::new(xtask);
    // xz takes half a minute for the debug binaries, and lintian rejects packages without
    // compression.
    deb.args(["deb", "--binary"])
        .arg(&hopmesh)
        .arg("--output")
        .arg(&folder)
        .env("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
        .env("DPKG_DEB_COMPRESSOR_LEVEL", "1");
    let done = deb.output().expect("xtask was built");
    let printed = String::from_utf8_lossy(&done.stdout);
    assert!(
        done.status.success(),
        "{printed}{}",
        String::from_utf8_lossy(&done.stderr)
    );
    fs::write(folder.join("list"), run + &printed).expect("the target directory is writable");
    printed.lines().map(PathBuf::from).collect()
}

fn dpkg_deb(arguments: &[&str], package: &Path) -> String {
    let done = Command::new("dpkg-deb")
        .args(arguments)
        .arg(package)
        .output()
        .expect("dpkg-deb is installed");
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    String::from_utf8_lossy(&done.stdout).into_owned()
}

/// The folder with the content of a package.
fn tree(package: &Path) -> PathBuf {
    package.with_file_name(dpkg_deb(&["--show", "--showformat=${Package}"], package))
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = folder.read_dir().expect("the folder exists");
    entries
        .map(|entry| entry.expect("the folder is readable").path())
        .collect()
}

#[test]
#[ignore = "needs Debian's tools: `cargo xtask test` runs it"]
fn each_program_has_a_manual_page_and_no_page_is_in_two_packages() {
    let mut pages = BTreeSet::new();
    for tree in packages().iter().map(|package| tree(package)) {
        for page in entries(&tree.join("usr/share/man"))
            .iter()
            .flat_map(|section| entries(section))
        {
            let name = page
                .file_name()
                .expect("a page has a name")
                .display()
                .to_string();
            assert!(pages.insert(name), "{page:?} is also in another package");
        }
        for program in entries(&tree.join("usr/bin")) {
            let name = program.file_name().expect("a program has a name").display();
            assert!(
                [1, 8]
                    .iter()
                    .any(|section| pages.contains(&format!("{name}.{section}.gz"))),
                "{name}"
            );
        }
    }
}

#[test]
#[ignore = "needs Debian's tools: `cargo xtask test` runs it"]
fn the_package_contains_all_required_files() {
    let package = package();
    let contents = dpkg_deb(&["--contents"], &package);
    for (mode, path) in [
        ("-rwxr-xr-x", "./usr/bin/hopmesh"),
        ("-rwxr-xr-x", "./usr/bin/hopmeshd"),
        ("-rw-r--r--", "./usr/lib/systemd/system/hopmesh@.service"),
        (
            "-rw-r--r--",
            "./usr/lib/systemd/system/hopmesh-killswitch@.service",
        ),
        (
            "-rw-r--r--",
            "./usr/lib/systemd/system/hopmesh-resolver.socket",
        ),
        (
            "-rw-r--r--",
            "./usr/lib/systemd/system/hopmesh-resolver@.service",
        ),
        ("-rw-r--r--", "./usr/lib/sysusers.d/hopmesh.conf"),
        ("-rw-r--r--", "./usr/lib/tmpfiles.d/hopmesh.conf"),
        ("-rw-r--r--", "./usr/lib/firewalld/services/hopmesh.xml"),
        ("-rw-r--r--", "./etc/ufw/applications.d/hopmesh"),
        (
            "-rw-r--r--",
            "./usr/share/polkit-1/rules.d/50-hopmesh.rules",
        ),
        (
            "-rw-r--r--",
            "./usr/share/bash-completion/completions/hopmesh",
        ),
        ("-rw-r--r--", "./usr/share/zsh/vendor-completions/_hopmesh"),
        (
            "-rw-r--r--",
            "./usr/share/fish/vendor_completions.d/hopmesh.fish",
        ),
        ("-rw-r--r--", "./usr/share/man/man1/hopmesh.1.gz"),
        ("-rw-r--r--", "./usr/share/man/man1/hopmesh-join.1.gz"),
        ("-rw-r--r--", "./usr/share/man/man8/hopmeshd.8.gz"),
        (
            "-rw-r--r--",
            "./usr/share/doc/hopmesh/examples/example.toml",
        ),
        ("-rw-r--r--", "./usr/share/doc/hopmesh/copyright"),
        ("-rw-r--r--", "./usr/share/doc/hopmesh/changelog.gz"),
    ] {
        let line = contents
            .lines()
            .find(|line| line.ends_with(&format!(" {path}")));
        let line = line.unwrap_or_else(|| panic!("{path} is missing:\n{contents}"));
        assert!(line.starts_with(&format!("{mode} root/root")), "{line}");
    }
    let contents: String = packages()
        .iter()
        .map(|package| dpkg_deb(&["--contents"], package))
        .collect();
    assert!(
        contents.lines().all(|line| line.contains(" root/root ")),
        "{contents}"
    );
    assert!(
        !contents.contains("/etc/hopmesh") && !contents.contains("/etc/ssh"),
        "the package must not install configuration:\n{contents}"
    );
    let docs = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs"))
        .expect("the folder docs exists");
    for name in docs.map(|entry| {
        entry
            .expect("the folder is readable")
            .file_name()
            .into_string()
            .expect("file names are UTF-8")
    }) {
        assert!(
            contents.contains(&format!("/docs/{name}")),
            "the package must contain {name}"
        );
    }
    for link in include_str!("../../docs/README.md").split("](").skip(1) {
        let (link, _) = link
            .split_once(['#', ')'])
            .expect("the link has a closing parenthesis");
        let page = link
            .strip_prefix("../")
            .map_or_else(|| format!("docs/{link}"), str::to_owned);
        assert!(
            contents.contains(&format!(" ./usr/share/doc/hopmesh/{page}\n")),
            "the package must contain {page}, which the index links to"
        );
    }

    let control = dpkg_deb(&["--field"], &package);
    assert!(control.contains("Package: hopmesh\n"), "{control}");
    assert!(
        !control.contains('@') || control.matches('@').count() == 1,
        "only the maintainer's address may contain an @: {control}"
    );
}

#[test]
#[ignore = "needs Debian's tools: `cargo xtask test` runs it"]
fn the_copyright_file_has_the_licences_of_the_console() {
    let package = package();
    let copyright = fs::read_to_string(tree(&package).join("usr/share/doc/hopmesh/copyright"))
        .expect("the file exists");
    let licences = include_str!("../../programs/cli/src/web/vendor/LICENSES.txt");
    let is_notice = |line: &&str| {
        ["==>", "Copyright", "Permission"]
            .iter()
            .any(|it| line.trim().starts_with(it))
    };
    for line in licences.lines().filter(is_notice) {
        assert!(copyright.contains(line.trim()), "{line}");
    }
}

#[test]
#[ignore = "needs Debian's tools: `cargo xtask test` runs it"]
fn the_scripts_start_nothing() {
    let scripts =
        |tree: PathBuf| ["postinst", "prerm", "postrm"].map(|name| tree.join("DEBIAN").join(name));
    for script in packages()
        .iter()
        .map(|package| tree(package))
        .flat_map(scripts)
    {
        let text = fs::read_to_string(&script).expect("the package contains the script");
        // A removal needs this socket for a moment, to stop the containers.
        let text = text.replace("systemctl start hopmesh-work-podman.socket", "");
        for word in ["enable", "start ", "hopmesh up", "hopmesh join"] {
            let says = |line: &&str| {
                !line.starts_with('#') && !line.contains("try-restart") && line.contains(word)
            };
            assert_eq!(text.lines().find(says), None, "{script:?}");
        }
        let checked = Command::new("sh")
            .arg("-n")
            .arg(&script)
            .status()
            .expect("there is a shell");
        assert!(checked.success(), "{script:?}");
    }
}

/// Runs a program, and returns whether it succeeded, and its output.
fn run(program: &str, arguments: &[&str], path: &Path) -> (bool, String) {
    let done = Command::new(program)
        .args(arguments)
        .arg(path)
        .env("LC_ALL", "C.UTF-8")
        .output();
    let done = done.unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
    let printed = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    (done.status.success(), printed)
}

#[test]
#[ignore = "needs Debian's tools: `cargo xtask test` runs it"]
fn the_units_have_a_low_exposure_score() {
    // The threshold in tenths. `systemd-analyze` fails above it.
    let words = ["security", "--offline=true", "--no-pager", "--threshold=20"];
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let owners = entries(&checkout.join("addons"))
        .into_iter()
        .filter(|path| path.is_dir())
        .chain([checkout]);
    let files = owners.flat_map(|owner| entries(&owner.join("systemd")));
    let need_root = [
        "hopmesh-resolver@.service",
        "hopmesh-wire-helper.service",
        "hopmesh-work-podman.service",
        "hopmesh-work-runner.service",
    ];
    let is_confined = |file: &PathBuf| {
        file.extension().is_some_and(|it| it == "service")
            && !need_root.iter().any(|unit| file.ends_with(unit))
    };
    for unit in files.filter(is_confined) {
        let (succeeded, printed) = run("systemd-analyze", &words, &unit);
        assert!(succeeded, "{printed}");
    }
}

#[test]
#[ignore = "needs Debian's tools: `cargo xtask test` runs it"]
fn each_shell_takes_its_completions() {
    let package = package();
    let share = package.with_file_name("hopmesh").join("usr/share");
    for (shell, arguments, file, expected) in [
        (
            "bash",
            ["-c", r#". "$0" && complete -p hopmesh"#],
            "bash-completion/completions/hopmesh",
            "-F _hopmesh",
        ),
        (
            "zsh",
            [
                "-fc",
                r#"autoload -U compinit && compinit -u -D && . "$0" && echo "${_comps[hopmesh]}""#,
            ],
            "zsh/vendor-completions/_hopmesh",
            "_hopmesh",
        ),
        (
            "fish",
            [
                "--no-config",
                r#"--command=set PATH (path dirname $argv[1])/../../../bin $PATH; source $argv[1]; complete -C "hopmesh jo""#,
            ],
            "fish/vendor_completions.d/hopmesh.fish",
            "join\t",
        ),
    ] {
        let (succeeded, printed) = run(shell, &arguments, &share.join(file));
        assert!(
            succeeded && printed.contains(expected),
            "{shell}: {printed}"
        );
        assert!(
            !printed.to_lowercase().contains("error"),
            "{shell}: {printed}"
        );
    }
}

#[test]
#[ignore = "needs Debian's tools: `cargo xtask test` runs it"]
fn every_manual_page_renders_without_a_warning() {
    let sections = packages()
        .iter()
        .flat_map(|package| entries(&tree(package).join("usr/share/man")));
    let pages = sections.flat_map(|section| entries(&section));
    let arguments = [
        "--warnings=w",
        "--local-file",
        "--troff-device=utf8",
        "--ditroff",
    ];
    for page in pages {
        let (succeeded, printed) = run("man", &arguments, &page);
        let warned = printed
            .lines()
            .find(|line| line.contains("warning") || line.contains("error"));
        assert!(
            succeeded && warned.is_none(),
            "{}: {warned:?}",
            page.display()
        );
        assert!(
            printed.contains("NAME") || printed.contains("tNAME"),
            "{} must render a NAME section",
            page.display()
        );
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long` runs it"]
    fn lintian_finds_no_error() {
        for package in packages() {
            // CI runs as root, which lintian rejects by default.
            let (_, printed) = run(
                "lintian",
                &["--allow-root", "--no-tag-display-limit"],
                package,
            );
            // The crate unsafe-libyaml-norway translates libyaml to Rust, so it cannot use Debian's
            // library.
            let expected = "E: hopmesh-work: embedded-library libyaml [usr/bin/hopmesh-work]";
            assert!(
                printed
                    .lines()
                    .all(|line| !line.starts_with("E:") || line == expected),
                "{printed}"
            );
            assert!(!printed.contains("internal error"), "{printed}");
        }
    }
}
