//! The real kubectl on two booted machines, compared with `kubectl/transcript.txt`.
//!
//! `UPDATE=1` records the output again. Read the difference before you commit it.
#![cfg(test)]

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use netns_tests::{Booted, Lab, Work};

const MACHINES: [&str; 2] = ["a", "b"];
/// Precedes each command. `await PATTERN COMMAND` repeats a command until its output matches.
const PRELUDE: &str =
    r#"exec 2>&1; cd; await() { p=$1; shift; until grep -q "$p" <<< "$("$@" 2>&1)"; do sleep 0.2; done; }"#;

#[test]
fn kubectl_prints_the_recorded_output() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/work/kubectl");
    let lab = Lab::new();
    let machines = MACHINES.map(|name| lab.machine(name));
    let booted = Work::start(machines.each_ref());
    Work::each(&booted, |machine| install(machine, &folder));

    let path = folder.join("transcript.txt");
    let is_update = std::env::var_os("UPDATE").is_some();
    let recorded = fs::read_to_string(&path).unwrap();
    let mut transcript = String::new();
    let mut lines = recorded.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        transcript += line;
        let Some((machine, command)) = parse_command(line) else { continue };
        let is_output = |line: &&str| !line.starts_with('#') && parse_command(line).is_none();
        let expected: String = std::iter::from_fn(|| lines.next_if(is_output)).collect();
        let output = run(&booted[machine], command);
        print!("{line}{output}");
        // The width of a column depends on the values that are masked.
        let is_same = output.split_whitespace().eq(expected.split_whitespace());
        assert!(is_same || is_update, "{line}printed:\n{output}instead of:\n{expected}");
        transcript += if is_same { &expected } else { &output };
    }
    if is_update {
        fs::write(path, transcript).unwrap();
    }
}

fn install(machine: &Booted, folder: &Path) {
    let search = std::env::var_os("PATH").unwrap();
    let kubectl =
        std::env::split_paths(&search).map(|folder| folder.join("kubectl")).find(|file| file.exists());
    machine.put(&kubectl.expect("this test needs kubectl 1.32: see CONTRIBUTING.md"), "/usr/bin/kubectl");
    for file in ["web.yaml", "db.yaml", "solo.yaml"] {
        machine.put(&folder.join(file), &format!("/root/{file}"));
    }
    machine.shell("mkdir ~/.kube && hopmesh work kubeconfig > ~/.kube/config");
}

/// Splits `MACHINE$ COMMAND`.
fn parse_command(line: &str) -> Option<(usize, &str)> {
    let (name, command) = line.split_once("$ ")?;
    Some((MACHINES.iter().position(|machine| *machine == name)?, command))
}

fn run(machine: &Booted, command: &str) -> String {
    let done = machine.run(&["bash", "-o", "pipefail", "-c", &format!("{PRELUDE}; {command}")]);
    let lines = done.stdout.lines().map(|line| line.split(' ').map(mask).collect::<Vec<_>>().join(" "));
    let failure = (done.code != Some(0)).then(|| format!("[exit {}]", done.code.unwrap()));
    lines.chain(failure).map(|line| format!("{}\n", line.trim_end())).collect::<String>() + "\n"
}

/// Replaces a word that differs between runs.
fn mask(word: &str) -> String {
    let bare = word.trim_matches('"');
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    let name = match bare.len() {
        _ if bare.parse::<IpAddr>().is_ok_and(|address| !address.is_unspecified()) => "<ip>",
        _ if bare.split(',').all(|part| part.parse::<SocketAddr>().is_ok()) => "<endpoints>",
        _ if bare.strip_suffix(['s', 'm']).is_some_and(is_number) => "<t>",
        16 if is_number(bare) => "<version>",
        20 if bare.starts_with("20") && bare.ends_with('Z') => "<time>",
        36 if bare.matches('-').count() == 4 => "<uid>",
        _ => word,
    };
    format!("{name:0$}", word.len())
}
