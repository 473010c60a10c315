//! Members with their own `/etc`, and curl as a browser.

use std::fs;
use std::net::Ipv4Addr;

use netns_tests::{AddOn, DEADLINE, Done, Machine, Process, wait_until};

/// The domain of the gateway.
pub const DOMAIN: &str = "share.example.org";
/// A web application in Python. Its argument is the port.
pub const SERVICE: &str = include_str!("service.py");
/// Runs `hopmesh --state-dir DIR …` with the folder `etc` next to `DIR` as `/etc`.
const OWN_ETC: &[&str] = &[
    "unshare",
    "--mount",
    "sh",
    "-ec",
    r#"mount --bind "$2/../etc" /etc; unset SSL_CERT_FILE SSL_CERT_DIR; PATH=/etc/bin:$PATH exec "$0" "$@""#,
];

/// A machine that runs a node and an agent.
pub struct Member<'m> {
    pub machine: &'m Machine,
    /// `hopmesh-share`.
    pub agent: AddOn<'m>,
}

impl<'m> Member<'m> {
    /// Starts an agent without a DHT, which uses the resolver of [`Member::dns`].
    pub fn start(machine: &'m Machine) -> Self {
        let _ = shell(
            machine,
            "mkdir etc; echo nameserver 127.0.0.1 >etc/resolv.conf",
        )
        .done(DEADLINE)
        .ok();
        Self {
            machine,
            agent: AddOn::start(machine, OWN_ETC, &["share", "run", "--no-dht"]),
        }
    }

    /// Starts this machine's DNS server, which has one address for [`DOMAIN`] and all names below
    /// it.
    pub fn dns(&self, address: Ipv4Addr) -> Process {
        let options = "--no-daemon --conf-file=/dev/null --no-resolv --bind-interfaces \
            --listen-address=127.0.0.1";
        let server = shell(
            self.machine,
            &format!("exec dnsmasq {options} --local=/org/ --address=/{DOMAIN}/{address}"),
        );
        assert!(
            server
                .wait_stderr(DEADLINE, |text| text.find("started"))
                .is_some(),
            "{}",
            server.stderr()
        );
        server
    }

    /// Starts [`SERVICE`].
    pub fn serve(&self, port: &str) -> Process {
        let service = self
            .machine
            .start(&["/usr/bin/python3", "-c", SERVICE, port]);
        await_output(&service, "listening");
        service
    }

    /// Runs `hopmesh share` with these words.
    pub fn share(&self, words: &str) -> Done {
        self.machine
            .launch(
                OWN_ETC,
                &["share"]
                    .into_iter()
                    .chain(words.split(' '))
                    .collect::<Vec<_>>(),
                None,
            )
            .done(3 * DEADLINE)
    }

    /// Repeats [`Member::share`] until the gateway's records have arrived, and returns the link for
    /// browsers.
    pub fn url(&self, words: &str) -> String {
        wait_until(words, DEADLINE, || {
            let done = self.share(words);
            eprint!("{}", done.stderr);
            Some(
                serde_json::from_str::<serde_json::Value>(&done.stdout).ok()?["url"]
                    .as_str()?
                    .to_owned(),
            )
        })
    }

    /// Repeats [`Member::share`] until it fails with this text, and returns the whole error.
    pub fn explains(&self, words: &str, text: &str) -> String {
        wait_until(text, DEADLINE, || {
            let done = self.share(words);
            eprint!("{}", done.stderr);
            assert_eq!(done.code, Some(1), "{done:?}");
            done.stderr.contains(text).then_some(done.stderr)
        })
    }

    /// Writes a self-signed certificate for `name` to `etc/trusted.pem`, with the clock `days` in
    /// the past.
    pub fn sign(&self, name: &str, days: u32) {
        self.sign_with(name, days, "");
    }

    /// Like [`Member::sign`], with more options for `openssl req`.
    pub fn sign_with(&self, name: &str, days: u32, options: &str) {
        // faketime fails if a killed one with the same process ID has left its semaphore in
        // /dev/shm.
        let own_shm = r#"unshare --mount sh -ec 'mount -t tmpfs shm /dev/shm; exec "$0" "$@"'"#;
        let script = format!(
            "{own_shm} faketime -f -{days}d openssl req -x509 -newkey ec -pkeyopt \
             ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext basicConstraints=CA:FALSE \
             -addext 'subjectAltName=DNS:{name}' -out etc/trusted.pem -keyout etc/key.pem {options}"
        );
        let _ = shell(self.machine, &script).done(DEADLINE).ok();
    }

    /// Makes the current certificate of a gateway the only one that this machine trusts.
    pub fn trust(&self, gateway: &Machine) {
        let certificates = self.machine.folder().join("etc/ssl/certs");
        fs::create_dir_all(&certificates)
            .and_then(|()| {
                fs::copy(
                    gateway.folder().join("etc/trusted.pem"),
                    certificates.join("ca-certificates.crt"),
                )
            })
            .expect("the gateway must have a certificate");
    }

    /// Like [`Member::sign`], and installs it for [`DOMAIN`].
    pub fn install(&self, name: &str, days: u32) -> Done {
        self.sign(name, days);
        self.share(&format!(
            "certificate {DOMAIN} --chain /etc/trusted.pem --key /etc/key.pem"
        ))
    }
}

/// curl with a cookie jar. It trusts the gateway's `etc/trusted.pem`.
pub struct Browser<'m> {
    /// The machine that runs it.
    pub machine: &'m Machine,
    /// The machine that receives all its requests.
    pub gateway: &'m Machine,
    /// The name of its cookie file.
    pub jar: &'static str,
}

impl Browser<'_> {
    /// Starts curl with these arguments.
    pub fn start(&self, arguments: &str) -> Process {
        let jar = self.jar;
        let folder = self.gateway.folder().display();
        let address = address(self.gateway);
        let options =
            format!("--noproxy '*' --connect-to ::{address}: --cacert {folder}/etc/trusted.pem");
        shell(
            self.machine,
            &format!("exec curl -sSNL -b {jar} -c {jar} {options} {arguments}"),
        )
    }

    /// Returns the page, which must contain `text`.
    #[track_caller]
    pub fn sees(&self, arguments: &str, text: &str) -> String {
        let page = self.start(arguments).done(DEADLINE).ok();
        assert!(page.contains(text), "expected {text:?} in {page}");
        page
    }

    /// Presses the button on the page of a link.
    #[track_caller]
    pub fn clicks(&self, url: &str, text: &str) -> String {
        self.sees(&format!("-d '' {url}"), text)
    }

    /// The gateway's cookie as a header.
    pub fn cookie(&self) -> String {
        let jar = fs::read_to_string(self.machine.folder().join(self.jar))
            .expect("curl must have written the cookie jar");
        let (_, value) = jar
            .lines()
            .find_map(|line| line.split_once("__Host-hopmesh\t"))
            .expect("the browser must have the cookie");
        format!("Cookie: __Host-hopmesh={value}")
    }

    /// Opens a WebSocket, and checks both directions.
    pub fn websocket(&self) -> Process {
        let cookie = self.cookie();
        let address = address(self.gateway);
        let head = format!(
            r"GET / HTTP/1.1\r\nHost: {DOMAIN}\r\n{cookie}\r\nConnection: Upgrade\r\nUpgrade: websocket"
        );
        let script = format!(
            r"printf '{head}\r\n\r\nping\n' >sent; exec openssl s_client -quiet {address}:443 <sent"
        );
        let socket = shell(self.machine, &script);
        await_output(&socket, "PING");
        socket
    }
}

/// The IPv4 address of a machine in the underlay.
pub fn address(machine: &Machine) -> Ipv4Addr {
    machine
        .underlay4()
        .expect("the machine must have an IPv4 address")
}

/// Starts a script in the folder of a machine.
pub fn shell(machine: &Machine, script: &str) -> Process {
    machine.start(&[
        "env",
        "-C",
        &machine.folder().to_string_lossy(),
        "sh",
        "-ec",
        script,
    ])
}

/// Waits until the output of a process contains a text.
#[track_caller]
pub fn await_output(process: &Process, text: &str) {
    let found = process.wait_stdout(DEADLINE, |output| output.find(text));
    assert!(
        found.is_some(),
        "expected {text:?} in {}{}",
        process.stdout(),
        process.stderr()
    );
}
