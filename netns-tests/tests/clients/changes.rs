//! Every command that changes something is whole or absent, says which, and can be repeated.

use std::collections::BTreeSet;
use std::fs;

use netns_tests::{
    DEADLINE, Done, IdentityProvider, Lab, Machine, OwnDisk, ProviderKind, await_output,
    wait_until, words,
};
use serde_json::Value;

const COMMANDS: &str = include_str!("../../../docs/reference/commands.md");

/// Commands of the admin `a`, in an order in which each changes something. `DIR` is a folder with
/// the files that they read, and `NET` is the first half of a mesh address.
const CHANGES: &[&str] = &[
    "policy set DIR/access.toml",
    "policy edit --yes",
    "rename b nas",
    "assign nas NET.0.77",
    "tag nas server",
    "tag nas --add backup --add old",
    "tag nas --remove old",
    "promote nas",
    "demote nas",
    "delegate nas mail",
    "dns add docs A NET.0.77",
    "dns add docs CNAME nas --replace",
    "dns remove docs",
    "dns forward corp.example nas",
    "publish web --port 8080",
    "services remove web",
    "record put notes/door open",
    "record remove notes/door",
    "rename phone watch",
    "guest remove watch",
    "revoke radio",
    "route advertise 192.168.9.0/24",
    "route approve a 192.168.9.0/24",
    "route prefer 192.168.9.0/24 a",
    "route remove 192.168.9.0/24",
    "exit offer",
    "exit approval required",
    "exit approve c",
    "exit remove",
    "exit use c",
    "exit use none",
    "broadcast on",
    "invite provisional off",
    "invite remove INVITE",
    "user add ana --group ops",
    "user add bob --no-invite",
    "user limit ana 3",
    "user suspend ana",
    "user resume ana",
    "user assign ana c",
    "user unassign c",
    "group add dev ana",
    "group remove dev ana",
    "user remove ana",
    "revoke c",
    "approve c",
    "set dns.short_names off",
    "unset dns.short_names",
    "debug on",
    "debug off",
    "trust --export DIR/home.crt",
    "install --root DIR/root",
    "uninstall --root DIR/root",
    "cert --dir DIR/tls",
    "ca extend 400",
];
/// Commands for an identity provider, whose options are `PROVIDER`.
const LOGIN_CHANGES: &[&str] = &[
    "sso set PROVIDER --client-id hopmesh --domain example.org",
    "sso set --period 30d",
    "sso set --clear period",
    "user link ana ana@example.org",
    "user unlink ana",
    "sso workload set ci PROVIDER --claim project=42 --tag ci",
    "sso workload remove ci",
    "sso remove",
];
/// Commands in an open network.
const ADMISSION_CHANGES: &[&str] = &["network limit 50", "network close", "network open"];
/// Commands that give up the root key and the membership.
const LAST_CHANGES: &[&str] = &["recovery erase", "down", "leave --force"];
/// Commands whose every call creates something new, such as a key or a credential.
const CREATIONS: &[&str] = &[
    "invite",
    "guest add tablet",
    "guest renew tablet",
    "ca replace",
    "rotate-key",
    "recovery create",
    "recovery use --root-key DIR/root.key",
];
/// Commands for something that has never existed.
const MISTAKES: &[&str] = &[
    "rename nosuch other",
    "rename phone watch",
    "tag nosuch server",
    "tag nas --remove nosuch",
    "revoke radio.nosuch.example",
    "group remove nosuch bob",
    "revoke nosuch",
    "revoke nas nosuch",
    "approve nosuch",
    "dns remove nosuch",
    "services remove nosuch",
    "record remove notes/nosuch",
    "guest remove nosuch",
    "route remove 192.168.77.0/24",
    "invite remove aaaaaaaa",
    "user remove nosuch",
    "user suspend nosuch",
    "group add dev nosuch",
    "sso workload remove nosuch",
    "dismiss aaaaaaaa",
];
/// Commands that change nothing. A name covers the subcommands that no other list has.
const READERS: &str = "status, machines, services, ip, ping, get, log, can, peers, top, web, metrics, \
    doctor, netcheck, why, speedtest, bug-report, forward, nc, whois, dht-node, completions, version, \
    invite list, network list, network link, network status, dns list, ca show, guest list, route list, \
    exit list, policy show, policy test, policy status, policy log, user list, group list, sso show, \
    sso link, ssh check, ssh config, record get, record list, record watch";
/// Changing commands that need a terminal, a browser or a server. Their own tests check `changed`.
const TRIED_ELSEWHERE: &str =
    "up, join, reload, login, recovery renew, user approve, sso confirm, ssh enable, ssh disable";

/// An admin with a disk of its own.
struct Admin<'a> {
    machine: &'a Machine,
    disk: OwnDisk,
    /// The placeholders in commands, and their values.
    values: Vec<(&'static str, String)>,
}

impl<'a> Admin<'a> {
    /// Creates a network with `up` and these options, and copies its root key to a file.
    fn found(machine: &'a Machine, options: &str) -> Self {
        let mut admin = Self {
            machine,
            disk: OwnDisk::new(machine),
            values: vec![("DIR", machine.folder().display().to_string())],
        };
        let up = machine.adopt(admin.launch(format!("up --machine-name a {options}").trim()));
        let [first, second, ..] = up.v4.octets();
        admin.values.push(("NET", format!("{first}.{second}")));
        let copy = admin.json("recovery create");
        let key = copy["keys"][0]["line"].as_str().expect("it prints the key");
        fs::write(machine.folder().join("root.key"), key).expect("the folder must be writable");
        admin
    }

    fn launch(&self, line: &str) -> netns_tests::Process {
        let values = self.values.iter();
        let line = values.fold(line.to_owned(), |line, (name, value)| {
            line.replace(name, value)
        });
        let wrap = self.disk.wrap();
        let editor = ["env", "VISUAL=sed -i s/Ours/Mine/"];
        let wrap = [&wrap.each_ref().map(String::as_str)[..], &editor].concat();
        self.machine.launch(&wrap, &words(&line), None)
    }

    fn json(&self, line: &str) -> Value {
        reply(&self.launch(line).done(DEADLINE))
    }

    fn text(&self, line: &str, field: &str) -> String {
        let reply = self.json(line);
        reply[field]
            .as_str()
            .unwrap_or_else(|| panic!("{line}: {reply}"))
            .to_owned()
    }

    /// Runs each command on a full disk, with room, and once more.
    fn check(&self, lines: &[&str]) {
        let mut faults = vec![];
        let mut refusals = 0;
        for line in lines {
            self.disk.fill(self.machine);
            let mut first = self.json(line);
            self.disk.make_room(self.machine);

            // A command that has failed must have left all of its work to the next one.
            if first["error"].is_string() {
                refusals += 1;
                first = self.json(line);
            }
            if first["changed"] != true {
                faults.push(format!("{line}: {first}"));
            }
            let repeated = self.json(line);
            if (repeated["changed"] == false) == CREATIONS.contains(line) {
                faults.push(format!("{line}, repeated: {repeated}"));
            }
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
        assert!(refusals > 0, "the disk must be full");
    }
}

/// The JSON of a command. It has an error with a code if, and only if, the command has failed.
fn reply(done: &Done) -> Value {
    let reply: Value = serde_json::from_str(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
    let has_failed = done.code != Some(0);
    assert_eq!(
        [reply["error"].is_string(), reply["code"].is_string()],
        [has_failed; 2],
        "{done:?}"
    );
    reply
}

#[test]
fn every_change_is_whole_or_absent_and_can_be_repeated() {
    let lab = Lab::new();
    let [a, b, c] = ["a", "b", "c"].map(|name| lab.machine(name));
    let mut admin = Admin::found(&a, "");
    for member in [&b, &c] {
        member.join(&admin.text("invite", "invite"));
    }
    c.json(&["exit", "offer"]);
    for guest in ["phone", "radio"] {
        admin.text(&format!("guest add {guest}"), "configuration");
    }
    wait_until("a knows the exit", DEADLINE, || {
        (admin.json("exit list")["exits"][0]["node"] == "c").then_some(())
    });
    fs::write(
        a.folder().join("access.toml"),
        "# Ours.\ndefault = \"allow\"\n",
    )
    .unwrap();
    admin.values.push(("INVITE", admin.text("invite", "id")));

    admin.check(CHANGES);
    await_output(&b, "machines show nas", "backup");
    let replies = MISTAKES.iter().map(|line| (line, admin.json(line)));
    let faults = Vec::from_iter(replies.filter(|(_, reply)| reply["code"] != "not-found"));
    assert!(faults.is_empty(), "{faults:#?}");
    admin.check(CREATIONS);
}

#[test]
fn the_same_holds_for_single_sign_on() {
    let lab = Lab::new();
    let [a, host] = ["a", "provider"].map(|name| lab.machine(name));
    let provider = IdentityProvider::start(ProviderKind::OidcProvider, &host, None);
    let mut admin = Admin::found(&a, "");
    let options = format!("--issuer {} --ca {}", provider.issuer, provider.ca());
    admin.values.push(("PROVIDER", options));
    fs::write(a.folder().join("access.toml"), "default = 'allow'").unwrap();
    admin.check(&["policy set DIR/access.toml", "user add ana --no-invite"]);
    admin.check(LOGIN_CHANGES);
}

#[test]
fn the_same_holds_in_an_open_network_and_for_leaving() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let admin = Admin::found(&a, "--open");
    admin.check(ADMISSION_CHANGES);
    admin.check(LAST_CHANGES);
}

#[test]
fn no_command_is_missing_from_these_lists() {
    let (of_vpn, _) = COMMANDS.split_once("\n## Add-ons").unwrap();
    let headings = of_vpn
        .lines()
        .filter_map(|line| line.split_once("### hopmesh "));
    let all = Vec::from_iter(headings.map(|(_, command)| command));

    let begins = |long: &str, short: &str| format!("{long} ").starts_with(&format!("{short} "));
    let is_listed = |command: &&&str| {
        let lists = [
            CHANGES,
            LOGIN_CHANGES,
            ADMISSION_CHANGES,
            LAST_CHANGES,
            CREATIONS,
        ];
        let mut tried = lists.into_iter().flatten().chain(MISTAKES);
        let mut others = READERS.split(", ").chain(TRIED_ELSEWHERE.split(", "));
        tried.any(|line| begins(line, command))
            || others.any(|name| begins(command, name) || begins(name, command))
    };
    let missing = Vec::from_iter(all.iter().filter(|it| !is_listed(it)));
    assert!(all.len() > 100 && missing.is_empty(), "{missing:?}");
}

#[test]
fn five_hundred_commands_at_once_succeed_or_have_no_effect() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    a.allow_everything();

    // All start when the pipe closes, and each writes its reply to a file of its own.
    let script = format!(
        "cd {}; sleep 3 | {{ exec 3<&0; for i in $(seq 500); do \
           (read -r _ <&3; exec {} --state-dir {} --json user add u$i --no-invite >u$i.json 2>&1) & \
         done; wait; }}",
        a.folder().display(),
        netns_tests::hopmesh().display(),
        a.state_dir().display(),
    );
    let _ = a.start(&["bash", "-c", &script]).done(6 * DEADLINE).ok();

    let names = (1..=500).map(|number| format!("u{number}"));
    let has_succeeded = |name: &String| {
        let text = fs::read_to_string(a.folder().join(format!("{name}.json"))).unwrap();
        let has_succeeded = text.contains(r#""changed":true"#);
        assert!(
            has_succeeded || text.contains(r#""code":"resource-exhausted""#),
            "{text}"
        );
        has_succeeded
    };
    let added = BTreeSet::from_iter(names.filter(has_succeeded));
    let listed = a.json(&["user", "list"]);
    let listed = listed["users"].as_array().unwrap().iter();
    let listed = BTreeSet::from_iter(listed.map(|it| it["name"].as_str().unwrap().to_owned()));
    assert_eq!(listed, added);
    assert!(added.len() > 250, "{}", added.len());
}
