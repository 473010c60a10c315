//! The container image with podman: alone, with the Compose file, and as a sidecar with the
//! Kubernetes manifest.

use netns_tests::{DEADLINE, Lab, Machine, Podman, wait_until};
use serde_json::Value;

use super::release::{DIST, found_with_service};

/// The folder of the Compose file and the manifest.
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../xtask/packaging/container");
/// Maximum size of the compressed image of one architecture, in bytes. This only prevents growth:
/// the image misses its target of 15 MB, for the reasons in `docs/internals/decisions.md`.
const SIZE_MAX: u64 = 18_800_000;
/// Creates the image of the examples' web server, which no registry provides here.
const IMPORT_BUSYBOX: &str =
    "install -D /bin/busybox root/bin/busybox; install -d --mode=1777 root/tmp
for program in sh httpd wget; do ln -s busybox root/bin/$program; done
tar -cC root . | podman import --change 'ENV PATH=/bin' - docker.io/library/busybox:1.37";
/// Serves Docker's API until the shell ends.
const SERVE_API: &str = r#"export DOCKER_HOST="unix://$PWD/api"
podman system service --time 0 "$DOCKER_HOST" >api.log 2>&1 &
trap "kill $!" EXIT
until [ -S api ]; do sleep 0.1; done"#;
/// The page of `found_with_service`.
const FETCH: &str = "wget -q -O - http://files.home.internal:8000";
const TUN: &str = "--cap-add NET_ADMIN --device /dev/net/tun";

fn load(host: &Machine) -> Podman<'_> {
    let podman = Podman::new(host);
    let _ = podman
        .shell(&format!(
            "podman load --input {DIST}/hopmesh-*-image.tar; {IMPORT_BUSYBOX}"
        ))
        .ok();
    podman
}

/// Starts the container `node`.
fn start(podman: &Podman<'_>, options: &str, command: &str) {
    let run = "podman run --detach --replace --name node --volume state:/var/lib/hopmesh";
    let _ = podman
        .shell(&format!("{run} {options} localhost/hopmesh {command}"))
        .ok();
}

/// Runs the image's health check, as podman's timer does on a host with systemd.
fn await_health(podman: &Podman<'_>, container: &str, is_healthy: bool) {
    wait_until(
        &format!("the health of {container} is {is_healthy}"),
        DEADLINE,
        || {
            let code = podman
                .shell(&format!("podman healthcheck run {container}"))
                .code;
            (code == Some(i32::from(!is_healthy))).then_some(())
        },
    );
}

fn status(podman: &Podman<'_>, container: &str) -> Value {
    await_health(podman, container, true);
    let printed = podman
        .shell(&format!("podman exec {container} hopmesh status --json"))
        .ok();
    serde_json::from_str(&printed).expect("the status is JSON")
}

/// Podman kills a container that ignores SIGTERM, which gives another exit code.
fn stop_cleanly(podman: &Podman<'_>, container: &str) {
    let code = podman
        .shell(&format!(
            "podman stop --time 30 {container} >&2; podman wait {container}"
        ))
        .ok();
    assert_eq!(code.trim(), "0");
}

fn await_output(podman: &Podman<'_>, line: &str, expected: &str) {
    wait_until(line, DEADLINE, || {
        podman.shell(line).stdout.contains(expected).then_some(())
    });
}

/// Fetches the page of the examples' service `web` from the founder.
fn await_example(founder: &Machine) {
    wait_until("the founder reaches web", DEADLINE, || {
        let found: Value = serde_json::from_str(&founder.hopmesh(&["ip", "web"]).stdout).ok()?;
        let url = format!("http://{}:8080", found["addresses"][0].as_str()?);
        (founder
            .run(&["curl", "--noproxy", "*", "--max-time", "2", &url])
            .stdout
            == "hello\n")
            .then_some(())
    });
}

#[test]
fn the_image_of_each_architecture_is_small() {
    let lab = Lab::new();
    let machine = lab.machine("m");
    let read = |path: &str| -> Value {
        let extract = format!("tar -xOf {DIST}/hopmesh-*-image.tar {path}");
        serde_json::from_str(&machine.run(&["sh", "-c", &extract]).ok()).unwrap()
    };
    let follow = |descriptor: &Value| {
        read(&format!(
            "blobs/{}",
            descriptor["digest"].as_str().unwrap().replace(':', "/")
        ))
    };
    let index = follow(&read("index.json")["manifests"][0]);
    let mut architectures = vec![];
    for image in index["manifests"].as_array().unwrap() {
        let manifest = follow(image);
        let size: u64 = manifest["layers"]
            .as_array()
            .unwrap()
            .iter()
            .map(|layer| layer["size"].as_u64().unwrap())
            .sum();
        assert!(size <= SIZE_MAX, "{size} bytes for {image}");
        architectures.push(image["platform"]["architecture"].clone());
    }
    assert_eq!(architectures, ["amd64", "arm64", "arm"]);
}

#[test]
fn with_a_tun_device_a_node_keeps_its_identity_until_it_is_revoked() {
    let lab = Lab::new();
    let [founder, host] = ["founder", "host"].map(|name| lab.machine(name));
    let _server = found_with_service(&founder);
    let podman = load(&host);
    let options = format!(
        "{TUN} --env HOPMESH_NODE_NAME=box --env HOPMESH_INVITE={}",
        founder.invite(&[])
    );
    start(&podman, &options, "");
    let first = status(&podman, "node");
    assert_eq!(
        (&first["node"]["name"], &first["is_userspace"]),
        (&"box".into(), &false.into())
    );
    assert!(
        podman
            .shell("podman exec node nft list ruleset")
            .ok()
            .contains("hm-home")
    );
    await_output(
        &podman,
        &format!("podman run --rm --network container:node busybox:1.37 {FETCH}"),
        "here",
    );
    stop_cleanly(&podman, "node");

    // The invite is used up.
    start(&podman, &format!("{options} --read-only"), "");
    assert_eq!(status(&podman, "node")["node"]["id"], first["node"]["id"]);
    founder.await_ping(
        first["node"]["addresses"][0]
            .as_str()
            .unwrap()
            .parse()
            .unwrap(),
        DEADLINE,
    );
    founder.json(&["revoke", "box"]);
    await_health(&podman, "node", false);
}

#[test]
fn a_container_that_was_killed_with_a_tun_device_starts_again_without_one() {
    let lab = Lab::new();
    let host = lab.machine("host");
    let podman = load(&host);
    start(&podman, TUN, "up");
    let first = status(&podman, "node");
    let _ = podman.shell("podman kill node").ok();
    start(&podman, "", "up");
    let second = status(&podman, "node");
    assert_eq!(
        (&second["node"]["id"], &second["is_userspace"]),
        (&first["node"]["id"], &true.into())
    );
}

#[test]
fn without_privileges_a_node_joins_with_a_file_and_runs_in_userspace() {
    let lab = Lab::new();
    let [founder, host] = ["founder", "host"].map(|name| lab.machine(name));
    founder.up();
    let podman = load(&host);
    std::fs::write(host.folder().join("invite"), founder.invite(&[])).unwrap();
    let confined = "--user 1234 --cap-drop ALL --read-only --read-only-tmpfs=false";
    start(
        &podman,
        &format!("{confined} --volume ./invite:/invite --env HOPMESH_INVITE_FILE=/invite"),
        "",
    );
    let first = status(&podman, "node");
    assert_eq!(first["is_userspace"], true);
    stop_cleanly(&podman, "node");
    start(&podman, confined, "");
    assert_eq!(status(&podman, "node")["node"]["id"], first["node"]["id"]);
    founder.await_ping(
        first["node"]["addresses"][0]
            .as_str()
            .unwrap()
            .parse()
            .unwrap(),
        DEADLINE,
    );
}

#[test]
fn a_container_creates_a_network_only_on_request() {
    let lab = Lab::new();
    let host = lab.machine("host");
    let podman = load(&host);
    let refused = podman.shell("podman run --rm localhost/hopmesh");
    assert!(
        refused.code == Some(2) && refused.stderr.contains("HOPMESH_INVITE"),
        "{refused:?}"
    );
    start(&podman, "--env HOPMESH_NETWORK=lab", "up");
    assert_eq!(status(&podman, "node")["network"]["name"], "lab");
}

#[test]
fn a_container_stops_while_it_waits_for_an_admin() {
    let lab = Lab::new();
    let [founder, host] = ["founder", "host"].map(|name| lab.machine(name));
    founder.up();
    let invite = founder.invite(&[]);
    founder.stop();
    let podman = load(&host);
    start(&podman, &format!("--env HOPMESH_INVITE={invite}"), "");
    await_output(
        &podman,
        "ls $(podman volume inspect --format {{.Mountpoint}} state)/node",
        "control.sock",
    );
    stop_cleanly(&podman, "node");
}

#[test]
fn the_compose_file_publishes_a_server() {
    let lab = Lab::new();
    let [founder, host] = ["founder", "host"].map(|name| lab.machine(name));
    let _server = found_with_service(&founder);
    let podman = load(&host);
    let compose =
        format!("docker-compose --project-name app --file {EXAMPLES}/compose.yaml up --detach");
    let _ = podman
        .shell(&format!(
            "{SERVE_API}; HOPMESH_INVITE={} {compose}",
            founder.invite(&[])
        ))
        .ok();
    assert_eq!(status(&podman, "app_hopmesh_1")["is_userspace"], false);
    await_example(&founder);
    await_output(&podman, &format!("podman exec app_web_1 {FETCH}"), "here");
}

#[test]
fn the_kubernetes_manifest_runs_a_sidecar() {
    let lab = Lab::new();
    let [founder, host] = ["founder", "host"].map(|name| lab.machine(name));
    let _server = found_with_service(&founder);
    let podman = load(&host);
    // Podman 4.3 reads a secret of Kubernetes only in this form.
    let secret = format!(
        r#"printf '{{"invite":"%s"}}' $(echo {} | base64 --wrap=0)"#,
        founder.invite(&[])
    );
    let _ = podman
        .shell(&format!("{secret} | podman secret create hopmesh -"))
        .ok();
    let _ = podman
        .shell(&format!("podman kube play {EXAMPLES}/kubernetes.yaml"))
        .ok();
    await_example(&founder);
    let container = |name: &str| format!("$(podman ps --quiet --filter 'name=.-{name}$')");
    await_output(
        &podman,
        &format!("podman exec {} {FETCH}", container("web")),
        "here",
    );
    stop_cleanly(
        &podman,
        podman
            .shell(&format!("echo {}", container("hopmesh")))
            .ok()
            .trim(),
    );
}
