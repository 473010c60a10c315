//! The examples of addons/share/README.md between two homes, and the package `hopmesh-share` on a
//! machine that boots.

use std::fs;
use std::net::UdpSocket;
use std::time::Duration;

use netns_tests::package::{build, install, only_the_user_is_left, snapshot};
use netns_tests::{
    Booted, DEADLINE, Echo, Implementation, Internet, Machine, NatKind, Process, hopmesh,
    wait_until,
};
use share_netns_tests::Share;

const PAGE: &str = include_str!("../../../README.md");
const CONTENT: &str = "Hello from home";

/// A new owner and a visitor without a node, each behind a NAT.
struct Example<'m> {
    owner: &'m Machine,
    visitor: &'m Machine,
    bootstrap: String,
    running: Vec<Process>,
}

impl Example<'_> {
    fn with(test: impl FnOnce(Example<'_>)) {
        let internet = Internet::new();
        let dht = internet.mainline();
        let homes = [(); 2].map(|()| internet.home(NatKind::PortRestricted));
        let owner = &homes[0].machine("owner");
        let visitor = &homes[1].machine("visitor");
        owner.up();
        fs::write(owner.folder().join("index.html"), CONTENT)
            .expect("the test's folder must be writable");
        let nodes = dht.entries(Implementation::Ours);
        let _agent = Share::start(owner, &nodes, &[]);
        test(Example {
            owner,
            visitor,
            bootstrap: nodes.join(","),
            running: vec![],
        });
    }

    /// Runs the commands below a heading, and returns their output. `LINK` is the link that was
    /// printed last.
    fn follow(&mut self, heading: &str) -> String {
        let block = PAGE
            .split_once(&format!("## {heading}\n"))
            .and_then(|(_, rest)| rest.split("```").nth(1));
        let mut machine = self.owner;
        let mut output = String::new();
        for line in block.expect("the page has this example").lines().skip(1) {
            let link = output
                .split_whitespace()
                .rfind(|word| word.starts_with("hopshare1"));
            let line = line.replace("LINK", link.unwrap_or_default());
            if let Some(comment) = line.strip_prefix("# ") {
                machine = if comment.starts_with("Owner") {
                    self.owner
                } else {
                    self.visitor
                };
            } else if line.ends_with('&') || line.starts_with("hopmesh open") {
                self.keep_running(machine, line.trim_end_matches('&'));
            } else {
                output += &self.start(machine, &line).done(2 * DEADLINE).ok();
            }
        }
        println!("{output}");
        output
    }

    fn keep_running(&mut self, machine: &Machine, line: &str) {
        let process = self.start(machine, line);
        let address = process.wait_stdout(DEADLINE, |text| text.find("127.0.0.1"));
        assert!(address.is_some(), "{line}: {}", process.stderr());
        self.running.push(process);
    }

    fn start(&self, machine: &Machine, line: &str) -> Process {
        let line = line.replace(
            "sudo hopmesh",
            &format!("hopmesh --state-dir {}", machine.state_dir().display()),
        );
        let script = format!(
            "cd {} && exec env -i HOME=$PWD PATH={}:/usr/bin PYTHONUNBUFFERED=1 \
             HOPMESH_BOOTSTRAP={} {line}",
            machine.folder().display(),
            hopmesh().with_file_name("").display(),
            self.bootstrap
        );
        machine.start(&["sh", "-c", &script])
    }
}

#[test]
fn the_example_shows_a_local_web_page() {
    Example::with(|mut example| {
        let output = example.follow("Show a local web page");
        assert!(output.contains(CONTENT) && output.contains("1 of 5 uses"));
        assert!(
            example
                .running
                .pop()
                .unwrap()
                .done(DEADLINE)
                .stderr
                .contains("stopped sharing")
        );
    });
}

#[test]
fn the_example_runs_a_game_server() {
    Example::with(|mut example| {
        let _game = Echo::start(example.owner, 30000);
        example.follow("Run a game server");
        let player = example
            .visitor
            .enter(|| UdpSocket::bind("127.0.0.1:0"))
            .unwrap();
        let mut reply = [0; 4];
        player
            .set_read_timeout(Some(Duration::from_secs(1)))
            .unwrap();
        wait_until("the game answers", DEADLINE, || {
            player
                .send_to(b"move", "127.0.0.1:30000")
                .and_then(|_| player.recv(&mut reply))
                .ok()
        });
        assert_eq!(&reply, b"move");
    });
}

#[test]
fn the_example_publishes_a_forum() {
    Example::with(|mut example| {
        example.keep_running(
            example.owner,
            "python3 -m http.server 4567 --bind 127.0.0.1",
        );
        let output = example.follow("Publish a forum");
        assert!(output.contains("new to you") && output.contains(CONTENT));
    });
}

#[test]
fn the_package_serves_a_visitor_without_a_node_and_then_an_owner() {
    let internet = Internet::new();
    let server = internet.public("server");
    let net = internet.public("ada");
    server.up();
    let _echo = Echo::start(&server, 7);
    let agent = Share::start(&server, &[], &[]);
    let ada = Booted::start(&net);
    for package in ["hopmesh", "hopmesh-share"] {
        ada.put(&build(package), &format!("root/{package}.deb"));
    }
    install(&ada, "hopmesh.deb");
    ada.shell(&format!(
        "hopmesh join {} && systemctl stop hopmesh@home",
        server.invite(&[])
    ));
    let before = snapshot(&ada);
    install(&ada, "hopmesh-share.deb");
    let prints = |line: &str, text| {
        wait_until(line, DEADLINE, || {
            ada.run(&["bash", "-c", line]).stdout.find(text)
        })
    };

    let link = agent.create(&["echo", "--port", "7"]);
    ada.shell(&format!(
        "systemd-run --collect --unit visit --uid nobody hopmesh open {link} --port 7000"
    ));
    prints(
        "exec 3<>/dev/tcp/127.0.0.1/7000 && echo hello >&3 && head -n 1 <&3",
        "hello",
    );

    // The files are where certbot would have put them.
    let folder = "/etc/letsencrypt/live/example.org";
    let address = net.underlay4().unwrap();
    let sign = "req -x509 -newkey ed25519 -nodes -subj /CN=test -addext \
        subjectAltName=DNS:example.org -keyout -";
    let pem = server.run(&["sh", "-c", &format!("openssl {sign}")]).ok();
    ada.shell(&format!(
        "mkdir -p {folder} && cd {folder} && echo '{pem}' | tee fullchain.pem >privkey.pem"
    ));
    ada.shell(&format!("echo {address} example.org >>/etc/hosts"));
    ada.shell("systemctl start hopmesh@home nginx && systemctl enable --now hopmesh-share@home");
    ada.shell("hopmesh share certificate example.org && hopmesh publish web --port 80");
    prints("hopmesh services resolve web", ":80");
    let url = ada.shell("hopmesh share web --https | grep -o 'https://.*'");
    ada.shell("systemctl restart hopmesh-share@home");
    prints(
        &format!("curl --noproxy '*' --cacert {folder}/fullchain.pem -L -b '' -d '' {url}"),
        "nginx",
    );

    ada.shell("systemctl stop visit nginx hopmesh@home hopmesh-killswitch@home");
    ada.shell("apt-get purge --yes hopmesh-share");
    only_the_user_is_left(&ada, &before, "hopmesh-share");
}
