//! The Python package, installed from its wheel in a fresh virtual environment.

use std::fs;
use std::path::Path;
use std::process::Command;

use netns_tests::{DEADLINE, Lab, Machine, as_nobody, wait_until};

/// The type checker, in a fixed version.
const MYPY: &str = "mypy==2.5.0";
/// Options of setpriv. Python may be installed in root's home.
const MAY_READ_ALL: [&str; 2] = [
    "--inh-caps=+dac_read_search",
    "--ambient-caps=+dac_read_search",
];
const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Installs the wheel and other packages in the machine's folder. Returns that folder, and the
/// interpreter.
fn install(machine: &Machine, others: &[&str]) -> (String, String) {
    let folder = machine.folder().display().to_string();
    let python = format!("{folder}/venv/bin/python");
    let built = Path::new(CHECKOUT)
        .join("target/dist")
        .read_dir()
        .expect("the wheel was built")
        .flatten()
        .map(|entry| entry.path());
    let wheels: Vec<_> = built
        .filter(|path| path.extension().is_some_and(|it| it == "whl"))
        .collect();
    assert!(
        matches!(&wheels[..], [wheel] if wheel.to_string_lossy().contains("-abi3-")),
        "{wheels:?}"
    );
    run(Command::new("python3.15").args(["-m", "venv", &format!("{folder}/venv")]));
    run(Command::new(&python)
        .args(["-m", "pip", "install"])
        .args(wheels)
        .args(others));
    let readme = fs::read_to_string(format!("{CHECKOUT}/programs/python/README.md"))
        .expect("the README exists");
    let example = readme
        .split("```")
        .find_map(|part| part.strip_prefix("python\n"))
        .expect("it has an example");
    fs::write(format!("{folder}/example.py"), example).expect("the folder is writable");
    (folder, python)
}

fn run(command: &mut Command) {
    let done = command.output().expect("the program exists");
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&[done.stdout, done.stderr].concat())
    );
}

#[test]
fn the_example_of_the_readme_calls_and_serves_a_normal_node() {
    let lab = Lab::new();
    let normal = lab.machine("normal");
    let machine = lab.machine("program");
    let (folder, python) = install(&machine, &[]);
    run(Command::new("chown").args(["nobody", &folder]));
    normal.up();
    let server = normal.start(&["python3", "-u", "-m", "http.server", "8080"]);
    server
        .wait_stdout(DEADLINE, |text| text.find("Serving HTTP"))
        .unwrap();
    normal.json(&["publish", "web", "--port", "8080"]);

    let invite = format!("HOPMESH_INVITE={}", normal.invite(&[]));
    let example = machine.start(
        &[
            &as_nobody()[..],
            &MAY_READ_ALL,
            &["env", "-C", &folder, &invite, &python, "-u", "example.py"],
        ]
        .concat(),
    );
    let is_serving = example.wait_stdout(DEADLINE, |text| text.find("try: nc hello 7000"));
    assert!(
        is_serving.is_some() && example.stdout().contains("200 OK"),
        "{}",
        example.stderr()
    );
    let address = wait_until("the normal node knows the service", DEADLINE, || {
        let listed = normal.json(&["services"]);
        let hello = listed["services"]
            .as_array()?
            .iter()
            .find(|service| service["name"] == "hello")?;
        hello["instances"][0]["addresses"][0]
            .as_str()
            .map(str::to_owned)
    });
    assert_eq!(
        normal.run(&["busybox", "nc", &address, "7000"]).ok().trim(),
        "hello, normal"
    );
}

#[test]
fn the_package_passes_its_tests_and_has_correct_types() {
    let lab = Lab::new();
    let machine = lab.machine("program");
    let (folder, python) = install(&machine, &[MYPY]);
    let tests = format!("{CHECKOUT}/programs/python/tests");
    for arguments in [
        &["mypy", "--strict", "--package", "hopmesh"][..],
        &["mypy", "--strict", "example.py", &tests],
        &["mypy.stubtest", "hopmesh._native"],
    ] {
        run(Command::new(&python)
            .arg("-m")
            .args(arguments)
            .current_dir(&folder));
    }
    let _output = machine
        .run(&[&python, "-B", "-m", "unittest", "discover", &tests])
        .ok();
}
