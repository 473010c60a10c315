//! A machine with its own trust stores: its own `/etc`, `/usr/local/share` and home of a user who
//! runs sudo.

use std::fs;

use netns_tests::{DEADLINE, Done, Machine, Process, Up};

/// Prepares the folders below `$0`, with a small store and a profile of Firefox.
const PREPARE: &str = r#"cd "$0"
cp -a /etc etc
rm -rf etc/ssl/certs etc/ca-certificates etc/pki etc/hosts etc/resolv.conf etc/hopmesh
mkdir -p etc/ssl/certs share/ca-certificates home/ada/.mozilla/firefox/main
grep -m 1 ^mozilla/ /etc/ca-certificates.conf >etc/ca-certificates.conf
echo ada:x:4711:4711::/srv/ada:/bin/sh >>etc/passwd
certutil -N --empty-password -d sql:home/ada/.mozilla/firefox/main
chown -R 4711:4711 home/ada
chmod 755 home"#;
/// Runs its arguments with the folders below `$0`, and without this machine's environment. The home
/// is in `/srv`, because the checkout may be in `/home`.
const ENTER: &str = r#"cd "$0"
mount --bind etc /etc; mount --bind share /usr/local/share; mount --bind home /srv
exec env -i PATH="$PATH:/usr/sbin" HOME=/srv/ada SUDO_UID=4711 SUDO_GID=4711 "$@""#;
/// Lists everything that `hopmesh trust` may change.
const STORES: &str =
    "find /etc/ssl /etc/pki /usr/local/share /srv/ada/.pki /etc/hopmesh/* 2>/dev/null | sort; cat /etc/ssl/certs/*.crt
certutil -L -d sql:/srv/ada/.mozilla/firefox/main";

/// Opens the page `urls.html`, whose load ends after each image has arrived or failed.
const FIREFOX: &str = "cp -r /srv/ada/.mozilla/firefox/main firefox; \
    HOME=$PWD firefox-esr --headless --profile firefox --screenshot $PWD/page.png file://$PWD/urls.html";
/// Programs that use the system's store. Each prints the arguments whose certificates it accepts.
const PROGRAMS: [&str; 3] = [
    r#"for url; do curl -so /dev/null "$url" && echo "$url"; done; true"#,
    r#"/usr/bin/python3 -c '
import sys, urllib.request
for url in sys.argv[1:]:
    try: urllib.request.urlopen(url); print(url)
    except OSError: pass' "$@""#,
    r#"SSL_CERT_DIR=/etc/ssl/certs node --use-openssl-ca --input-type=module -e '
for (const url of process.argv.slice(1)) await fetch(url).then(() => console.log(url), () => {})
process.exit()' "$@""#,
];

pub(super) struct Desktop<'m> {
    machine: &'m Machine,
    folder: String,
}

impl<'m> Desktop<'m> {
    pub(super) fn new(machine: &'m Machine, hosts: &str) -> Self {
        let folder = machine.folder().display().to_string();
        let _ = machine.run(&["sh", "-ec", PREPARE, &folder]).ok();
        fs::write(machine.folder().join("etc/hosts"), hosts)
            .expect("the test's folder must be writable");
        let desktop = Self { machine, folder };
        let _ = desktop.shell("update-ca-certificates").ok();
        desktop
    }

    fn wrap(&self) -> [&str; 7] {
        [
            "unshare",
            "--mount",
            "--propagation=private",
            "sh",
            "-ec",
            ENTER,
            &self.folder,
        ]
    }

    pub(super) fn start(&self, words: &[&str]) -> Process {
        self.machine.start(&[&self.wrap(), words].concat())
    }

    pub(super) fn shell(&self, script: &str) -> Done {
        self.start(&["/bin/sh", "-c", script]).done(4 * DEADLINE)
    }

    /// Starts a node that sees these stores.
    pub(super) fn up(&self) -> Up {
        let words = ["up", "--machine-name", self.machine.name()];
        self.machine
            .adopt(self.machine.launch(&self.wrap(), &words, None))
    }

    /// Runs `sudo hopmesh trust`.
    pub(super) fn trust(&self, options: &[&str]) -> Done {
        self.hopmesh(&[&["trust"], options].concat())
    }

    pub(super) fn hopmesh(&self, words: &[&str]) -> Done {
        let command = self.machine.launch(&self.wrap(), words, None);
        command.done(4 * DEADLINE)
    }

    pub(super) fn stores(&self) -> String {
        self.shell(STORES).ok()
    }

    pub(super) fn curl(&self, url: &str) -> Done {
        self.shell(&format!("curl -sS {url}"))
    }

    /// For curl, Python and Node.js, the URLs that each has fetched.
    pub(super) fn accepted_by_programs(&self, urls: &[&str]) -> [Vec<String>; 3] {
        PROGRAMS.map(|script| {
            let words = [&["/bin/sh", "-c", script, "sh"], urls].concat();
            let output = self.start(&words).done(4 * DEADLINE).ok();
            output.lines().map(str::to_owned).collect()
        })
    }

    /// Lets Firefox request each URL. Only their servers can tell the result.
    pub(super) fn firefox(&self, urls: &[&str]) {
        let images: Vec<_> = urls.iter().map(|url| format!("<img src={url}>")).collect();
        fs::write(self.machine.folder().join("urls.html"), images.concat())
            .expect("the test's folder must be writable");
        let _ = self
            .start(&["/bin/sh", "-c", FIREFOX])
            .done(12 * DEADLINE)
            .ok();
    }

    /// For each URL, the start of the page in Chromium, or the error.
    pub(super) fn chromium(&self, urls: &[&str]) -> Vec<String> {
        self.machine.await_stable_addresses();
        let words = [
            "node",
            "--input-type=module",
            "-e",
            include_str!("chromium.mjs"),
            "profile",
        ];
        self.start(&[&words, urls].concat())
            .done(6 * DEADLINE)
            .ok()
            .lines()
            .map(str::to_owned)
            .collect()
    }
}
