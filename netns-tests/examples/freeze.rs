//! `freeze FOLDER` lets the binaries of `$HOPMESH_BIN` create four networks, and copies their
//! state to a new folder.
//!
//! tests/compatibility/README.md describes the result. `netns-tests/tests/compatibility` depends on
//! the names and the order of the machines, because the state contains their addresses.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use hub_netns_tests::Hub;
use netns_tests::{
    AddOn, DEADLINE, Echo, Guest, IdentityProvider, Internet, Machine, ProviderKind, Up, hopmesh,
    peer, wait_until, words,
};
use nsm_netns_tests::Nsm;
use serde_json::{Value, json};
use share_netns_tests::open_without_dht;
use share_netns_tests::{Share, Visitor};
use work_netns_tests::{Work, prints};

const MACHINES: [&str; 9] = [
    "admin", "member", "gateway", "laptop", "revoked", "phone", "friend", "founder", "stranger",
];
const SUBNET: &str = "192.168.9.0/24";
const DOMAIN: &str = "share.example.org";
const POLICY: &str = r#"default = "deny"

[[allow]]
from = ["tag:staff", "guest:phone@gateway"]
to = ["service:git", "net:192.168.9.0/24"]

[[allow]]
from = ["node:laptop"]
to = ["exit:gateway"]

[[allow]]
from = ["node:member"]
to = ["topic:garden/#", "channel:server", "offer:lab", "wire:lab", "deploy:*", "host:*"]

[[expect]]
from = "tag:staff"
to = "node:member tcp/22"
is = "denied"
"#;
const COMPANY_POLICY: &str = r#"default = "deny"

[[allow]]
from = ["user:*"]
to = ["same-owner", "tag:server ssh:{user}"]

[[allow]]
from = ["group:ops"]
to = ["tag:server", "tag:server ssh:root"]
"#;
/// The commands whose answers a later version must repeat from the company's state.
const COMPANY_QUERIES: [&str; 5] = ["user list", "group list", "sso show", "dns", "policy show"];

fn main() {
    let folder = std::env::args().nth(1).expect("usage: freeze FOLDER");
    fs::create_dir(&folder).expect("samples are never replaced, so the folder must be new");
    let internet = Internet::new();
    let machines = MACHINES.map(|name| internet.public(name));
    let [
        admin,
        member,
        gateway,
        laptop,
        revoked,
        phone,
        friend,
        founder,
        stranger,
    ] = &machines;

    let mut facts = json!({"policy": POLICY});
    enrol(admin, [member, gateway, laptop, revoked], &mut facts);
    route(admin, gateway, laptop);
    facts["guest"] = add_guest(gateway, phone);
    fill_hub(member, &mut facts);
    fill_nsm(member, &mut facts);
    fill_work(member, &mut facts);
    fill_share(member, friend, &mut facts);
    let open = founder.run_node(&["up", "--open", "--machine-name", "founder"]);
    founder.json(&["publish", "chess", "--port", "3000", "--health", "none"]);
    facts["nodes"]["founder"] = describe(&open);
    facts["open_link"] = json!(open.invite);
    facts["nodes"]["stranger"] = describe(
        &stranger.join(
            open.invite
                .as_ref()
                .expect("an open network must have a link"),
        ),
    );
    stranger.await_ping(open.v4.into(), DEADLINE);

    freeze_host(&internet, &Path::new(&folder).join("host"));
    freeze_company(&internet, &Path::new(&folder).join("company"), &mut facts);

    facts["invite"] = admin.invite(&["--tag", "staff"]).into();
    facts["recovery"] = admin.json(&["recovery", "create"])["keys"][0]["line"].take();
    for machine in [laptop, gateway, member, admin, stranger, founder] {
        machine.stop();
    }
    for machine in [
        admin, member, gateway, laptop, revoked, friend, founder, stranger,
    ] {
        copy(
            &machine.state_dir(),
            &Path::new(&folder).join(machine.name()),
        );
    }
    facts["unix_s"] = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("the clock must be after 1970")
        .as_secs()
        .into();
    fs::write(
        Path::new(&folder).join("facts.json"),
        format!("{facts:#}\n"),
    )
    .expect("the test's folder must be writable");
}

/// Creates the private network, with a service, a record, two versions of the policy and a
/// revocation.
fn enrol(admin: &Machine, others: [&Machine; 4], facts: &mut Value) {
    let [member, _, laptop, revoked] = others;
    facts["nodes"]["admin"] = describe(&admin.up());
    for machine in others {
        let invite = admin.invite(&[]);
        facts["nodes"][machine.name()] = describe(&machine.join(&invite));
        facts["used_invite"] = invite.into();
    }
    member.json(&[
        "publish",
        "git",
        "--port",
        "3000",
        "--health",
        "none",
        "--label",
        "zone=home",
    ]);
    member.json(&["record", "put", "notes/door", "open"]);
    retry(admin, &["services", "resolve", "git"]);
    retry(admin, &["tag", laptop.name(), "staff"]);
    // This machine does not learn of its revocation, like a stolen one.
    revoked.stop();
    admin.json(&["revoke", revoked.name()]);
    wait_until("the member knows of the revocation", DEADLINE, || {
        (peer(&member.everybody(), revoked.name())["state"] == "revoked").then_some(())
    });
    for text in ["default = \"allow\"\n", POLICY] {
        set_policy(admin, text);
    }
}

fn route(admin: &Machine, gateway: &Machine, laptop: &Machine) {
    gateway
        .ip("link add office type veth peer name printer\nlink set printer up\nlink set office up");
    gateway.ip("address add 192.168.9.1/24 dev office");
    gateway.json(&["route", "advertise", SUBNET]);
    gateway.json(&["exit", "offer"]);
    retry(admin, &["route", "approve", gateway.name(), SUBNET]);
    retry(laptop, &["exit", "use", gateway.name()]);
    laptop.await_ping([192, 168, 9, 1].into(), DEADLINE);
}

/// Returns the guest's configuration.
fn add_guest(gateway: &Machine, phone: &Machine) -> Value {
    let configuration = gateway.json(&["guest", "add", phone.name()])["configuration"].take();
    let guest = Guest::up(
        phone,
        configuration
            .as_str()
            .expect("the configuration must be a string"),
    );
    wait_until("the guest has a session", DEADLINE, || {
        let _denied = phone.run(&["ping", "-c1", "-W0.2", &guest.dns[0].to_string()]);
        guest.last_handshake()
    });
    configuration
}

/// A name, a retained message, and a persistent session with a waiting message.
fn fill_hub(member: &Machine, facts: &mut Value) {
    let hub = Hub::start(member);
    facts["token"] = hub.token("server").into();
    let _ = member
        .hopmesh(&["topic", "publish", "--retain", "garden/temperature", "21.5"])
        .ok();
    let _ = member
        .run(&[
            "mosquitto_sub",
            "-E",
            "-c",
            "-i",
            "pump",
            "-q",
            "1",
            "-t",
            "garden/pump",
        ])
        .ok();
    let _ = member
        .hopmesh(&["topic", "publish", "garden/pump", "on"])
        .ok();
}

/// The manager's keys, and the addresses of two clients.
fn fill_nsm(member: &Machine, facts: &mut Value) {
    let _nsm = Nsm::start(member);
    let _offer = AddOn::start(
        member,
        &[],
        &["wire", "offer", "lab", "--vl3", "--foreground"],
    );
    let clients = ["web", "db"].map(|name| member.container(name));
    let _wires = clients.each_ref().map(|client| {
        let line = format!(
            "wire connect lab --foreground --label name={} --netns",
            client.name()
        );
        let words: Vec<_> = line.split(' ').chain([client.namespace()]).collect();
        AddOn::start(member, &[], &words)
    });
    let listed = clients[1]
        .run(&["ip", "-json", "-4", "address", "show", "scope", "global"])
        .ok();
    let listed: Value = listed.parse().expect("the output must be JSON");
    let mut interfaces = listed.as_array().into_iter().flatten();
    facts["db_address"] =
        json!(interfaces.find_map(|interface| interface["addr_info"][0]["local"].as_str()));
}

/// A workload, and a deleted one.
fn fill_work(member: &Machine, facts: &mut Value) {
    let _agent = AddOn::start(member, &[], &["work", "agent"]);
    for line in [
        "work run site --replicas 2 --port 8080 --memory 64M -- /bin/sleep infinity",
        "work run deleted -- /bin/true",
        "work stop deleted",
    ] {
        member.json(&line.split(' ').collect::<Vec<_>>());
    }
    facts["kubeconfig"] = member.json(&["work", "kubeconfig"])["kubeconfig"].take();
}

/// A link that one visitor has used up, a stopped link, and a link for browsers with its
/// certificate.
fn fill_share(member: &Machine, friend: &Machine, facts: &mut Value) {
    let folder = member.folder().to_string_lossy();
    let script = format!(
        "cd {folder}; echo {} {DOMAIN} >hosts
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test \
            -addext subjectAltName=DNS:{DOMAIN} -out chain.pem -keyout key.pem",
        member
            .underlay4()
            .expect("the machine must have an IPv4 address")
    );
    let _ = member.run(&["sh", "-ec", &script]).ok();
    let mount = format!(r#"mount --bind {folder}/hosts /etc/hosts; exec "$0" "$@""#);
    member.install(
        &["unshare", "--mount", "sh", "-ec", &mount].map(String::from),
        &hopmesh(),
    );

    let agent = Share::start(member, &[], &[]);
    let _echo = Echo::start(member, 8000);
    let link = agent.create(&["echo", "--port", "8000", "--uses", "1"]);
    let visitor = open_without_dht(friend, &link);
    Visitor::adopt(friend, visitor).must_echo();
    facts["share_link"] = link.into();
    facts["stopped_link"] = agent.create(&["stopped", "--port", "8000"]).into();
    member.json(&["share", "remove", "stopped"]);
    let [chain, key] = ["chain", "key"].map(|name| format!("{folder}/{name}.pem"));
    member.json(&[
        "share",
        "certificate",
        DOMAIN,
        "--chain",
        &chain,
        "--key",
        &key,
    ]);
    facts["share_url"] =
        retry(member, &["share", "page", "--port", "8080", "--https"])["url"].take();
}

/// Runs a workload with an etcd, a volume and its backup on three booted machines, and copies the
/// state of the first one.
fn freeze_host(internet: &Internet, to: &Path) {
    let machines = ["host", "host2", "host3"].map(|name| internet.public(name));
    let booted = Work::start(machines.each_ref());
    let host = &booted[0];
    Work::offer(host, "--memory 4G --cpus 2 --label gpu=yes");
    let line = "hopmesh work run db --etcd 3 --volume /srv/db -- /bin/sleep infinity";
    wait_until("the other offers have arrived", DEADLINE, || {
        host.run(&["sh", "-c", line]).code.filter(|code| *code == 0)
    });
    wait_until("its etcd member has answered", 10 * DEADLINE, || {
        std::thread::sleep(DEADLINE / 30);
        host.run(&["grep", "-rq", "Answered", "/var/lib/hopmesh-work/home"])
            .code
            .filter(|code| *code == 0)
    });

    Work::offer(&booted[1], "--backups 1G");
    prints(host, "hopmesh work backup db --to host2", "host2");

    host.shell("systemctl stop hopmesh-work@home hopmesh@home");
    copy(&host.path("var/lib/hopmesh/home"), to);
    copy(&host.path("var/lib/hopmesh-work/home"), &to.join("work"));
}

/// Creates a network with users, groups and single sign-on, and copies the state of its admin.
/// The fact `company` has the answers to [`COMPANY_QUERIES`].
fn freeze_company(internet: &Internet, to: &Path, facts: &mut Value) {
    let [admin, server, laptop, desk] =
        ["company", "provider", "ana-laptop", "bob-desk"].map(|name| internet.public(name));
    let run = |line: &str| admin.json(&words(line));
    facts["nodes"]["company"] = describe(&admin.up());
    run("tag company server");
    run("dns add printer A 192.168.9.20");

    admin.allow_everything();

    // Bob has joined with an invite, and is suspended.
    let invite = run("user add bob --group sales")["invite"].take();
    desk.join(invite.as_str().expect("an invite is text"));
    run("user limit bob 3");
    run("user suspend bob");

    // Ana has logged in, so the admin keeps her refresh token.
    let provider = IdentityProvider::start(ProviderKind::OidcProvider, &server, None);
    provider.set_account(&server, "ana", &json!({}));
    let issuer = format!("--issuer {} --ca {}", provider.issuer, provider.ca());
    let settings = run(&format!(
        "sso set {issuer} --client-id hopmesh --domain example.org --group Staff=ops"
    ));
    let link = settings["link"].as_str().expect("a link is text");
    let login = laptop.launch(&[], &["login", link, "--machine-name", laptop.name()], None);
    provider.log_in(&laptop, "ana", &login);
    laptop.adopt(login);

    run(&format!(
        "sso workload set ci {issuer} --claim project=42 --tag ci"
    ));
    set_policy(&admin, COMPANY_POLICY);

    facts["company"] = Value::from_iter(COMPANY_QUERIES.map(|line| (line, run(line))));
    admin.stop();
    copy(&admin.state_dir(), to);
}

fn set_policy(admin: &Machine, text: &str) {
    let command = admin.launch(&[], &["policy", "set", "-"], Some(text.as_bytes()));
    let _ = command.done(DEADLINE).ok();
}

fn describe(up: &Up) -> Value {
    json!({"id": up.id, "name": up.name, "network": up.network, "v4": up.v4.to_string(), "v6": up.v6.to_string()})
}

/// Repeats a command until the records that it needs have arrived.
fn retry(machine: &Machine, arguments: &[&str]) -> Value {
    wait_until(&arguments.join(" "), DEADLINE, || {
        let done = machine.hopmesh(arguments);
        done.stdout.parse().ok().filter(|_| done.code == Some(0))
    })
}

/// Copies the regular files below a folder, except those that only describe running processes or
/// reserve space on the disk.
fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("the test's folder must be writable");
    for entry in fs::read_dir(from).expect("the machine has state").flatten() {
        let path = entry.path();
        if ["lock", "hopmesh-wire", "reserve", "reserve-ledger"]
            .iter()
            .any(|end| path.to_string_lossy().ends_with(end))
        {
            continue;
        }
        if path.is_dir() {
            copy(&path, &to.join(entry.file_name()));
        } else if path.is_file() {
            fs::copy(&path, to.join(entry.file_name()))
                .expect("the test's folder must be writable");
        }
    }
}
