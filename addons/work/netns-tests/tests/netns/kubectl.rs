//! The real clients of Kubernetes on booted machines, compared with the transcripts in `kubectl/`.
//!
//! `UPDATE=1` records the output again. Read the difference before you commit it.
#![cfg(test)]

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use netns_tests::{Booted, Done, Lab, Machine, Python};
use work_netns_tests::Work;

/// Kubernetes' client for Python.
const CLIENT: Python = Python {
    name: "python-kubernetes",
    packages: "kubernetes==37.0.3",
};
/// Precedes each command. `await PATTERN COMMAND` repeats a command until its output matches.
const PRELUDE: &str = r#"exec 2>&1; cd; await() {
    p=$1; shift; until last=$("$@" 2>&1); grep -q "$p" <<< "$last"; do
        [ $SECONDS -lt 110 ] || { echo "$last"; exit 1; }; sleep 0.2
    done
}"#;
/// Time for one command. `await` gives up earlier, and prints what it has seen.
const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn kubectl_prints_the_recorded_output() {
    let lab = Lab::new();
    let machines = ["a", "b"].map(|name| lab.machine(name));
    let booted = Work::start(machines.each_ref());
    Work::each(&booted, install);
    let [a, b] = &booted;
    replay(
        "transcript.txt",
        &[("a", &|words| a.run(words)), ("b", &|words| b.run(words))],
    );
}

#[test]
fn helm_k9s_and_the_python_client_print_the_recorded_output() {
    let lab = Lab::new();
    let machine = lab.machine("a");
    let booted = [Work::boot_with_controllers(
        &machine,
        &["hopmesh", "hopmesh-work"],
    )];
    Work::join(&booted, None);
    let [a] = &booted;
    Work::offer(a, "--memory 4G --cpus 4");
    a.shell(include_str!("kubectl/images.sh"));
    let environment = prepare_desk(&machine, a);
    let at_desk = |words: &[&str]| {
        let prefix = ["env"]
            .into_iter()
            .chain(environment.iter().map(String::as_str));
        machine
            .start(&prefix.chain(words.iter().copied()).collect::<Vec<_>>())
            .done(PATIENCE)
    };
    replay("clients.txt", &[("desk", &at_desk)]);
}

#[test]
fn a_pod_reads_only_what_the_roles_of_its_account_list() {
    let lab = Lab::new();
    let machine = lab.machine("a");
    let [a] = &Work::start([&machine]);
    install(a);
    replay("accounts.txt", &[("a", &|words| a.run(words))]);
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/netns/kubectl")
}

pub(super) fn install(machine: &Booted) {
    let search = std::env::var_os("PATH").unwrap();
    let kubectl = std::env::split_paths(&search)
        .map(|folder| folder.join("kubectl"))
        .find(|file| file.exists());
    machine.put(
        &kubectl.expect("this test needs kubectl 1.32: see CONTRIBUTING.md"),
        "/usr/bin/kubectl",
    );
    for file in [
        "web.yaml",
        "db.yaml",
        "solo.yaml",
        "jobs.yaml",
        "wrong.yaml",
        "accounts.yaml",
    ] {
        machine.put(&folder().join(file), &format!("/root/{file}"));
    }
    machine.shell("mkdir ~/.kube && hopmesh work kubeconfig > ~/.kube/config");
}

/// Returns the environment in which the host's programs use the API of a booted machine, from its
/// network namespace.
fn prepare_desk(machine: &Machine, booted: &Booted) -> Vec<String> {
    let home = machine.folder().join("desk");
    fs::create_dir_all(&home).unwrap();
    fs::write(
        home.join("kubeconfig"),
        booted.shell("hopmesh work kubeconfig"),
    )
    .unwrap();
    let paths = [
        ("HOME", home.clone()),
        ("KUBECONFIG", home.join("kubeconfig")),
        ("TMUX_TMPDIR", home),
        ("FILES", folder()),
        ("PYTHON", CLIENT.interpreter().unwrap()),
    ];
    paths
        .iter()
        .map(|(name, path)| format!("{name}={}", path.display()))
        .collect()
}

/// The name in a prompt, and the function that runs a program there.
type Shell<'a> = (&'a str, &'a dyn Fn(&[&str]) -> Done);

fn replay(file: &str, shells: &[Shell<'_>]) {
    let parse_command = |line: &str| {
        let (name, command) = line.split_once("$ ")?;
        Some((
            shells.iter().find(|shell| shell.0 == name)?.1,
            format!("{PRELUDE}; {command}"),
        ))
    };
    let path = folder().join(file);
    let is_update = std::env::var_os("UPDATE").is_some();
    let recorded = fs::read_to_string(&path).unwrap();
    let mut transcript = String::new();
    let mut lines = recorded.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        transcript += line;
        let Some((run, script)) = parse_command(line) else {
            continue;
        };
        let is_output = |line: &&str| !line.starts_with('#') && parse_command(line).is_none();
        let expected: String = std::iter::from_fn(|| lines.next_if(is_output)).collect();
        let output = describe(&run(&["bash", "-o", "pipefail", "-c", &script]));
        print!("{line}{output}");
        // The width of a column depends on the values that are masked.
        let is_same = output.split_whitespace().eq(expected.split_whitespace());
        assert!(
            is_same || is_update,
            "{line}printed:\n{output}instead of:\n{expected}"
        );
        transcript += if is_same { &expected } else { &output };
    }
    if is_update {
        fs::write(path, transcript).unwrap();
    }
}

fn describe(done: &Done) -> String {
    let lines = done
        .stdout
        .lines()
        .map(|line| line.split(' ').map(mask).collect::<Vec<_>>().join(" "));
    let failure = (done.code != Some(0)).then(|| format!("[exit {}]", done.code.unwrap()));
    lines
        .chain(failure)
        .map(|line| format!("{}\n", line.trim_end()))
        .collect::<String>()
        + "\n"
}

/// Replaces a word that differs between runs.
fn mask(word: &str) -> String {
    let bare = word.trim_matches('"');
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    if let Some((name, hash)) = word.rsplit_once('-')
        && hash.len() == 10
        && u64::from_str_radix(hash, 16).is_ok()
    {
        return format!("{name}-{:10}", "<hash>");
    }
    let name = match bare.len() {
        _ if bare
            .parse::<IpAddr>()
            .is_ok_and(|address| !address.is_unspecified()) =>
        {
            "<ip>"
        }
        _ if bare
            .split(',')
            .all(|part| part.parse::<SocketAddr>().is_ok()) =>
        {
            "<endpoints>"
        }
        _ if bare.strip_suffix(['s', 'm']).is_some_and(is_number) => "<t>",
        16 if is_number(bare) => "<version>",
        20 if bare.starts_with("20") && bare.ends_with('Z') => "<time>",
        36 if bare.matches('-').count() == 4 => "<uid>",
        _ => word,
    };
    format!("{name:0$}", word.len())
}
