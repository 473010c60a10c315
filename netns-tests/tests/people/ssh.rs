//! SSH by identity, with Debian's OpenSSH and our package on booted machines.

mod accounts;

use std::path::PathBuf;

use netns_tests::debian::{debian, desktop, layer};
use netns_tests::package::build;
use netns_tests::{Booted, DEADLINE, Done, Lab, Machine, Process, wait_until};

/// Everybody reaches all ports, so only the rules for accounts decide about logins.
const OPEN: &str = "default = 'allow'\n";
const OWN_ACCOUNT: &str = "[[allow]]\nfrom = 'user:*'\nto = 'node:nas ssh:{user}'\n";
const ROOT: &str = "[[allow]]\nfrom = 'group:ops'\nto = 'node:nas ssh:root'\n";
/// The layer's configuration would accept any new host key.
const STRICT: &str = "printf 'StrictHostKeyChecking yes\\nConnectTimeout 20\\n' \
    > /etc/ssh/ssh_config.d/lab.conf";
/// For logins that must work without the node.
const LENIENT: &str = "ssh -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null";
/// Everything that could differ in sshd.
const SSHD: &str =
    "sshd -T; find /etc/ssh -type f ! -path '*/ssh_config.d/*' | sort | xargs md5sum";
/// Our files that ssh reads.
const CLIENT_FILES: &str = "find /etc/ssh/ssh_config.d -name 'hopmesh*.conf' -o -name '*.rules'";
/// Installs a package that has an edited file for ssh, like version 0.3 with another `dns.suffix`.
const OLD_PACKAGE: &str = r"file=/etc/ssh/ssh_config.d/hopmesh.conf; mkdir -p /old/DEBIAN
    install -D -m 644 /dev/null /old$file; echo $file > /old/DEBIAN/conffiles
    printf 'Package: hopmesh\nVersion: 0.1\nArchitecture: all\n' > /old/DEBIAN/control
    dpkg-deb --build /old && dpkg --install /old.deb && echo 'Match all' >> $file";
/// Adds Ruby's Net::SSH, which Kamal and Capistrano use.
const LIBRARIES: &str = "export DEBIAN_FRONTEND=noninteractive
    apt-get update
    apt-get install --yes --no-install-recommends ruby-net-ssh ruby-ed25519 ruby-bcrypt-pbkdf
    apt-get clean";

/// The server `nas` with the account `ana`, and Ana's `laptop`. There her account is `ada`, and `eve`
/// is somebody else's.
struct Office {
    nas: Booted,
    laptop: Booted,
    machines: [Machine; 2],
}

impl Office {
    fn new() -> Self {
        Self::with(Booted::desktop)
    }

    fn with(boot: impl Fn(&Machine) -> Booted) -> Self {
        let lab = Lab::new();
        let machines = ["nas", "laptop"].map(|name| lab.machine(name));
        let [nas, laptop] = machines.each_ref().map(|machine| {
            let system = boot(machine);
            system.put(&build("hopmesh"), "hopmesh.deb");
            system.shell("dpkg --force-unsafe-io --install /hopmesh.deb");
            system
        });

        nas.shell("useradd --create-home ana && hopmesh up");
        nas.shell(&format!("hopmesh policy set - <<'END'\n{OPEN}END"));
        let invite = nas.shell("hopmesh user add ana --group ops");
        laptop.shell(&format!("useradd --create-home eve && {STRICT}"));
        let office = Self {
            nas,
            laptop,
            machines,
        };
        let _ = office
            .run("ada", &format!("sudo hopmesh join {invite}"))
            .ok();
        office
    }

    fn start(&self, account: &str, line: &str) -> Process {
        let line = format!("cd; exec </dev/null; {line}");
        let words = ["runuser", "-u", account, "--", "sh", "-ec", &line];
        self.laptop.spawn(&words).expect("the laptop runs")
    }

    fn run(&self, account: &str, line: &str) -> Done {
        self.start(account, line).done(6 * DEADLINE)
    }

    fn set_policy(&self, parts: &[&str]) {
        let text = parts.concat();
        let set = format!("hopmesh policy set - <<'END'\n{text}END");
        self.nas.shell(&set);
    }

    /// Waits until the laptop's ssh has our configuration, or has none.
    fn await_configuration(&self, is_expected: bool) {
        wait_until(
            "ssh's configuration follows the policy",
            3 * DEADLINE,
            || {
                let files = self.laptop.shell(CLIENT_FILES).lines().count();
                (files == if is_expected { 2 } else { 0 }).then_some(())
            },
        );
    }

    fn await_login(&self, account: &str) {
        wait_until("the login works", 3 * DEADLINE, || {
            let done = self.run("ada", &format!("ssh {account}@nas id -un"));
            (done.stdout.trim() == account).then_some(())
        });
    }

    /// Asserts that sshd itself refuses a login.
    #[track_caller]
    fn assert_denied(&self, account: &str, destination: &str) {
        let line = format!("{LENIENT} -o BatchMode=yes {destination} id");
        wait_until("sshd answers", 3 * DEADLINE, || {
            let done = self.run(account, &line);
            assert_ne!(done.code, Some(0), "{done:?}");
            done.stderr.find("Permission denied")
        });
    }

    fn open_session(&self, account: &str) -> Process {
        let session = self.start("ada", &format!("ssh {account}@nas 'echo open; sleep 600'"));
        let is_open = session.wait_stdout(3 * DEADLINE, |text| text.find("open"));
        assert!(is_open.is_some(), "{}", session.stderr());
        session
    }

    fn address_of_nas(&self) -> String {
        let address = self.machines[0].underlay4();
        address.expect("the lab has IPv4").to_string()
    }
}

#[test]
fn a_rule_lets_one_person_in_until_it_ends() {
    let office = Office::new();
    office.nas.shell("hopmesh ssh enable");
    for account in ["ana", "root"] {
        office.assert_denied("ada", &format!("{account}@nas"));
    }

    office.set_policy(&[OPEN, OWN_ACCOUNT, ROOT]);
    office.await_login("ana");
    use_the_usual_programs(&office);
    keep_others_out(&office);
    keep_the_keys_of_other_hosts(&office);

    let log = office.nas.shell("journalctl --unit ssh --grep Accepted");
    assert!(log.contains("ID user ana on laptop, uid 1000"), "{log}");
    end_sessions(&office);
}

fn use_the_usual_programs(office: &Office) {
    let lines = [
        "ssh ana@NAS.home.internal true; ssh ana@$(hopmesh ip nas) true",
        "echo text > a; scp a ana@nas:b; rsync ana@nas:b c; cmp a c",
        "ssh ana@nas git init --bare repository; git clone ana@nas:repository",
        "rm -r .ssh/hopmesh; seq 8 | xargs -P 8 -I {} ssh ana@nas true",
        "seq 32 | xargs -P 32 -I {} hopmesh ssh check ana@nas",
        "ssh -tt root@nas tty | grep pts; test ! -e .ssh/known_hosts",
        "hopmesh can laptop nas:ssh:root",
    ];
    for line in lines {
        let _ = office.run("ada", line).ok();
    }
}

fn keep_others_out(office: &Office) {
    office.assert_denied("eve", "ana@nas");
    let check = office.run("eve", "hopmesh ssh check ana@nas");
    assert!(check.stderr.contains("add ana=1001"), "{check:?}");

    // A container has her address, but not her node.
    let container = format!(
        "sudo unshare --mount sh -c 'mount -t tmpfs none /run/hopmesh; \
         {LENIENT} -o BatchMode=yes ana@nas id'"
    );
    assert!(
        office
            .run("ada", &container)
            .stderr
            .contains("Permission denied")
    );

    // A certificate for one account is not for another.
    let _ = office.run("ada", "hopmesh ssh check ana@nas").ok();
    office.assert_denied(
        "ada",
        "-F none -o CertificateFile=.ssh/hopmesh/ana@nas root@nas",
    );

    // No host name reaches the shell of ssh.
    let _refused = office.run(
        "ada",
        r#"ssh -G "x';touch hacked;'"; ssh -G -l "';touch hacked;'" x"#,
    );
    let _ = office.run("ada", "test ! -e hacked").ok();
}

fn keep_the_keys_of_other_hosts(office: &Office) {
    let pin = "echo nas $(cat .ssh/id_ed25519.pub) > .ssh/known_hosts; ssh ana@nas true";
    let done = office.run("ada", pin);
    assert!(done.stderr.contains("HAS CHANGED"), "{done:?}");
    office.laptop.shell("rm ~ada/.ssh/known_hosts");
}

fn end_sessions(office: &Office) {
    let (mut as_ana, as_root) = (office.open_session("ana"), office.open_session("root"));
    office.nas.shell("systemctl restart hopmesh@home");
    office
        .nas
        .shell("pkill --full '^/usr/bin/hopmesh .* watch'");

    office.nas.shell("hopmesh group remove ops ana");
    assert_eq!(as_root.done(3 * DEADLINE).code, Some(255));
    assert!(as_ana.runs(), "{}", as_ana.stderr());

    // A user cannot keep her session by stopping its process.
    office.nas.shell("kill -STOP $(ps -o pid= -u ana)");
    office.set_policy(&[OPEN]);
    assert_eq!(as_ana.done(3 * DEADLINE).code, Some(255));
    wait_until("the watcher has ended", DEADLINE, || {
        let processes = office.nas.shell("ps -e -o args");
        (!processes.contains("ssh watch")).then_some(())
    });
}

#[test]
fn other_logins_keep_working_and_sshd_returns_to_what_it_was() {
    let office = Office::new();
    office.nas.shell(
        "useradd -m carl && useradd -m dora && echo dora:secret | chpasswd && \
         printf '#!/bin/sh\\n[ $1 != carl ] || cat /home/ada/.ssh/*.pub\\n' > /usr/bin/keys && \
         chmod +x /usr/bin/keys && cd /etc/ssh/sshd_config.d && \
         printf 'AuthorizedKeysCommand /usr/bin/keys %%u\\nAuthorizedKeysCommandUser root\\n' > 10-keys.conf",
    );
    let before = office.nas.shell(SSHD);
    refuse_another_authority(&office);
    assert_eq!(office.nas.shell(SSHD), before);

    let change_twice = |command: &str| {
        for is_changed in [true, false] {
            let reply = office.nas.shell(&format!("hopmesh --json {command}"));
            let field = format!(r#""changed":{is_changed}"#);
            assert!(reply.contains(&field), "{reply}");
        }
    };
    change_twice("ssh enable");
    office.set_policy(&[OPEN, "[[allow]]\nfrom = 'user:ana'\nto = 'ssh:*'\n"]);
    office.await_login("ana");
    open_nothing_without_the_node(&office);

    change_twice("up");
    change_twice("ssh disable");
    assert_eq!(office.nas.shell(SSHD), before);
    office
        .nas
        .shell("hopmesh ssh enable && dpkg --purge hopmesh");
    assert_eq!(office.nas.shell(SSHD), before);
    use_other_logins(&office);
}

fn refuse_another_authority(office: &Office) {
    let file = "/etc/ssh/sshd_config.d/zz.conf";
    let write = format!("printf 'Match User dora\\nTrustedUserCAKeys /etc/ca.pub\\n' > {file}");
    office.nas.shell(&write);

    let done = office.nas.run(&["hopmesh", "ssh", "enable"]);
    assert!(
        done.code == Some(1) && done.stderr.contains(file),
        "{done:?}"
    );
    office.nas.shell(&format!("rm {file}"));
}

/// The client has a valid certificate, its key, and the mesh address of the laptop.
fn open_nothing_without_the_node(office: &Office) {
    let (nas, forged) = (office.address_of_nas(), office.laptop.shell("hopmesh ip"));
    let forged = forged.trim();
    let certified = "-F none -o CertificateFile=.ssh/hopmesh/ana@nas";
    let _ = office.run("ada", "hopmesh ssh check ana@nas").ok();
    let _ = office
        .run("ada", &format!("{LENIENT} {certified} ana@{nas} true"))
        .ok();

    for system in [&office.nas, &office.laptop] {
        system.shell("hopmesh down");
    }
    office
        .laptop
        .shell(&format!("ip address add {forged} dev eth0"));
    office.nas.shell(&format!("ip route add {forged} dev eth0"));

    office.assert_denied("ada", &format!("-b {forged} {certified} ana@{nas}"));
    use_other_logins(office);
}

/// A key in `authorized_keys`, one from `AuthorizedKeysCommand`, and a password.
fn use_other_logins(office: &Office) {
    let nas = office.address_of_nas();
    let line = format!(
        "{LENIENT} ada@{nas} true; {LENIENT} carl@{nas} true; \
         printf '#!/bin/sh\\necho secret' > ask; chmod +x ask; \
         SSH_ASKPASS=./ask SSH_ASKPASS_REQUIRE=force {LENIENT} dora@{nas} true"
    );
    // sshd closes its port for a moment while it reloads.
    wait_until("the other logins work", 3 * DEADLINE, || {
        (office.run("ada", &line).code == Some(0)).then_some(())
    });
}

#[test]
fn ssh_is_configured_only_during_a_grant_and_libraries_are_not_affected() {
    // The desktop's layer is on top, because each layer has its own list of packages and users.
    let layers = [desktop(), layer("ssh-libraries", LIBRARIES), debian()];
    let office = Office::with(|machine| {
        let system = Booted::boot(machine, &layers.each_ref().map(PathBuf::as_path));
        system.shell(OLD_PACKAGE);
        system
    });
    let Office { nas, laptop, .. } = &office;
    assert_eq!(laptop.shell(CLIENT_FILES), "");

    nas.shell("hopmesh ssh enable");
    office.set_policy(&[OPEN, OWN_ACCOUNT]);
    office.await_login("ana");
    assert_eq!(nas.shell(CLIENT_FILES), "", "the server has no grant");
    check_host_keys_with_ruby(&office);

    // The lines for other systems, and for nodes without the service.
    let _ = office.run("ada", "hopmesh ssh config > .ssh/config").ok();
    check_host_keys_with_ruby(&office);
    office.set_policy(&[OPEN]);
    office.await_configuration(false);
    laptop.shell("cd /etc/ssh/ssh_config.d && touch hopmesh-home.conf");
    office.set_policy(&[OPEN, OWN_ACCOUNT]);
    office.await_configuration(true);
    office.await_login("ana");
    laptop.shell("cd /etc/ssh/ssh_config.d && test ! -s hopmesh-home.conf && rm hopmesh-home.conf");
    laptop.shell("rm ~ada/.ssh/config && hopmesh set dns.suffix example");
    wait_until("the new full name works", 3 * DEADLINE, || {
        let done = office.run("ada", "ssh ana@nas.home.example true");
        (done.code == Some(0)).then_some(())
    });

    laptop.shell("hopmesh leave");
    assert_eq!(laptop.shell(CLIENT_FILES), "");
    for end in ["hopmesh down && hopmesh leave", "dpkg --remove hopmesh"] {
        let invite = nas.shell("hopmesh invite --user ana");
        laptop.shell(&format!("hopmesh join --machine-name m$$ {invite}"));
        office.await_configuration(true);
        laptop.shell(end);
        assert_eq!(laptop.shell(CLIENT_FILES), "", "after `{end}`");
    }
}

/// Net::SSH must accept the known key of a server, and no other, under each form of its name.
fn check_host_keys_with_ruby(office: &Office) {
    let right = office.nas.shell("cat /etc/ssh/ssh_host_ed25519_key.pub");
    let wrong = office.nas.shell("cat ~ada/.ssh/id_ed25519.pub");
    for host in ["nas", "nas.home.internal", &office.address_of_nas()] {
        let log_in = |key: &str, mode: &str| {
            let options = format!("non_interactive: true, verify_host_key: :{mode}");
            let program = format!("Net::SSH.start('{host}', 'ada', {options}) {{}}");
            let pin = format!("echo {host} {} > .ssh/known_hosts", key.trim());
            office.run("ada", &format!("{pin}; ruby -rnet/ssh -e \"{program}\""))
        };
        let refused = log_in(&wrong, "accept_new");
        assert!(refused.stderr.contains("HostKeyMismatch"), "{refused:?}");
        let _ = log_in(&right, "always").ok();
    }
    office.laptop.shell("rm ~ada/.ssh/known_hosts");
}
