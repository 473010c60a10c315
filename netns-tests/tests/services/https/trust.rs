//! `hopmesh trust` and `hopmesh ca`: which clients accept which certificates.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use netns_tests::{DEADLINE, Lab, Machine, Process, wait_until};

use super::desktop::Desktop;
use super::{APP, application, patiently};

/// Signs a certificate with the issuer `$2`, the common name `$3` and the alternative name `$4`, if
/// any. Writes it with its chain and key to `$1.pem`.
const FORGE: &str = r#"cd "$0"
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$3" -keyout key -out request
echo extendedKeyUsage=serverAuth >extensions
[ -z "$4" ] || echo "subjectAltName=$4" >>extensions
openssl x509 -req -in request -CA $2.crt -CAkey $2.der -CAkeyform DER -set_serial $1 -days 9 -extfile extensions -out leaf
cat leaf admin.crt key >$1.pem"#;

/// A certificate that a thief signs: its issuer, its common name, its alternative name, and the host
/// that the client asks for.
type Forgery = [&'static str; 4];

/// Shows that only the names make the others fail.
const WITHIN_THE_ZONE: Forgery = ["admin", "a", "DNS:a.home.internal", "a.home.internal"];
/// Every client must refuse these.
const ALTERNATIVE_NAMES: [Forgery; 5] = [
    ["admin", "a", "DNS:www.bank.example", "www.bank.example"],
    ["admin", "a", "DNS:myhome.internal", "myhome.internal"],
    ["admin", "a", "IP:127.0.0.1", "127.0.0.1"],
    ["ca", "a", "DNS:www.bank.example", "www.bank.example"],
    ["ca", "a", "IP:127.0.0.1", "127.0.0.1"],
];
/// OpenSSL may accept these, despite the name constraints.
const COMMON_NAMES: [Forgery; 3] = [
    ["admin", "www.bank.example", "", "www.bank.example"],
    ["admin", "*.bank.example", "", "www.bank.example"],
    ["admin", "www.bank.example.", "", "www.bank.example"],
];

#[test]
fn no_client_accepts_other_names_unless_the_owner_chooses_the_systems_store() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let hosts = "127.0.0.1 a.home.internal www.bank.example myhome.internal\n";
    let desktop = Desktop::new(&a, hosts);
    let _ = desktop.trust(&["--export", "ca.crt"]).ok();
    steal_keys(&a);

    let forgeries = [&[WITHIN_THE_ZONE][..], &ALTERNATIVE_NAMES, &COMMON_NAMES].concat();
    let ports = (4001..).zip(forgeries);
    let (urls, servers): (Vec<_>, Vec<_>) = ports.map(|(port, it)| serve(&a, port, it)).unzip();
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();

    let _ = desktop.trust(&[]).ok();
    let pages = desktop.chromium(&urls);
    assert_eq!((pages.len(), &*pages[0]), (urls.len(), "port 4001"));
    assert!(
        pages[1..].iter().all(|page| page.contains("ERR_CERT_")),
        "{pages:?}"
    );

    desktop.firefox(&urls);
    let has_served_firefox = |server: &Process| server.stdout().contains("Firefox");
    wait_until(
        "Firefox has accepted the name in the zone",
        DEADLINE,
        || has_served_firefox(&servers[0]).then_some(()),
    );
    assert!(!servers[1..].iter().any(has_served_firefox));
    let accepted = desktop.accepted_by_programs(&urls).concat();
    assert!(accepted.is_empty(), "{accepted:?}");

    let said = desktop.trust(&["--system"]).ok();
    assert!(said.contains("impersonate any site"), "{said}");
    for accepted in desktop.accepted_by_programs(&urls[..=ALTERNATIVE_NAMES.len()]) {
        assert_eq!(accepted, urls[..1]);
    }
}

#[test]
fn leave_removes_the_ca_from_every_store() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let desktop = Desktop::new(&a, "");
    let before = desktop.stores();
    let _ = desktop.trust(&["--system"]).ok();
    assert_ne!(desktop.stores(), before);

    let _ = desktop.hopmesh(&["leave"]).ok();
    assert_eq!(desktop.stores(), before);
}

#[test]
fn trust_changes_each_store_once_and_leaves_nothing_behind() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let desktop = Desktop::new(&a, "");
    let before = desktop.stores();
    let _ = desktop.trust(&["--export", "ca.crt"]).ok();
    assert_eq!(desktop.stores(), before);

    for options in [&[][..], &["--system"], &[]] {
        let _ = desktop.trust(options).ok();
    }
    let stores = desktop.stores();
    assert_eq!(stores.matches("Hopmesh network home").count(), 1);
    assert!(stores.contains("hopmesh-home.crt"), "the consent must last");
    assert_eq!(
        desktop.shell("find /srv/ada ! -uid 4711").ok(),
        "",
        "the user must own all files in the home"
    );

    a.stop();
    let _ = desktop.trust(&["--remove"]).ok();
    assert_eq!(desktop.stores(), before);

    // Firefox with a primary password, and no terminal to ask for it.
    let protect = "echo >old; echo secret >new; certutil -W -f old -@ new -d \
        sql:/srv/ada/.mozilla/firefox/main";
    a.up();
    let _ = desktop.shell(protect).ok();
    let locked = desktop.trust(&[]);
    assert!(
        locked.code == Some(1) && locked.stdout.contains("primary password"),
        "{}",
        locked.stdout
    );
    assert!(
        !desktop.stores().contains("Hopmesh network home"),
        "a failure must leave no entry in Firefox"
    );
}

#[test]
fn status_reports_a_ca_that_version_0_2_has_installed_or_that_was_replaced() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let desktop = Desktop::new(&a, "");
    let own = desktop.up().v4;
    let _ = desktop
        .shell(&format!("echo {own} app.home.internal >/etc/hosts"))
        .ok();
    let _app = application(&a, &["3000"]);
    patiently(&a, "publish app --port 3000 --https");
    let problems = || a.status()["problems"].to_string();

    let as_in_0_2 = "/usr/local/share/ca-certificates/hopmesh-home.crt";
    let _ = desktop.trust(&["--export", as_in_0_2]).ok();
    let _ = desktop.shell("update-ca-certificates").ok();
    let _ = desktop.curl(APP).ok();
    assert!(
        problems().contains("impersonate any site"),
        "{}",
        problems()
    );
    let _ = desktop.trust(&[]).ok();
    assert_eq!(desktop.curl(APP).code, Some(60));
    let _ = desktop.trust(&["--system"]).ok();
    assert!(!problems().contains("CA"), "{}", problems());

    let old = a.json(&["ca", "show"]);
    a.json(&["ca", "replace", "--admin-days", "14"]);
    let new = a.json(&["ca", "show"]);
    assert!(old["fingerprint"] != new["fingerprint"] && new["admin_days"] == 14);
    a.refused(&["ca", "extend", "13"], &["only a new CA"]);
    wait_until("the server uses the new CA", DEADLINE, || {
        (desktop.curl(APP).code == Some(60)).then_some(())
    });
    assert!(problems().contains("has replaced"), "{}", problems());

    let _ = desktop.trust(&["--system"]).ok();
    let _ = desktop.curl(APP).ok();
    assert!(!problems().contains("CA"), "{}", problems());
}

/// Writes the keys of the CA and of an intermediate to the founder's folder, as a thief would.
fn steal_keys(founder: &Machine) {
    let [chain, _] = write_certificate(founder);
    let intermediate = &chain[chain.rfind("-----BEGIN").expect("it is a chain")..];
    let read = |name| state_content(founder, name);
    let [of_ca, of_admin] =
        hostile::certificate_keys(&read("identity"), &read("network"), "home.internal");

    let files = [
        ("admin.crt", intermediate.as_bytes()),
        ("admin.der", &of_admin),
        ("ca.der", &of_ca),
    ];
    for (name, content) in files {
        fs::write(founder.folder().join(name), content).expect("the folder is ours");
    }
}

/// Starts a server with a forged certificate, and returns its URL.
fn serve(machine: &Machine, port: u16, forgery: Forgery) -> (String, Process) {
    let [issuer, common, alternative, host] = forgery;
    let folder = machine.folder().display().to_string();
    let port = port.to_string();
    let forge = [
        "sh",
        "-ec",
        FORGE,
        &folder,
        &port,
        issuer,
        common,
        alternative,
    ];
    let _ = machine.run(&forge).ok();

    let server = application(machine, &[&port, &format!("{folder}/{port}.pem")]);
    (format!("https://{host}:{port}"), server)
}

/// Runs `hopmesh cert` for the machine's own name, and returns the chain and the key.
fn write_certificate(machine: &Machine) -> [String; 2] {
    let command = format!("cert --dir {}/tls", machine.folder().display());
    let written = patiently(machine, &command);
    let files =
        ["certificate_file", "key_file"].map(|field| written[field].as_str().expect("a path"));
    let mode = || {
        fs::metadata(files[1])
            .expect("the file was written")
            .permissions()
            .mode()
            & 0o777
    };
    assert_eq!(mode(), 0o600);
    assert_eq!(patiently(machine, &command)["is_changed"], false);
    fs::write(files[1], "an earlier key").expect("the file is ours");
    fs::set_permissions(files[1], fs::Permissions::from_mode(0o644)).expect("the file is ours");
    assert_eq!(patiently(machine, &command)["is_changed"], true);
    assert_eq!(mode(), 0o640, "only the group may keep its access");
    files.map(|file| fs::read_to_string(file).expect("the file was written"))
}

/// The content of a state file, without the frame that `src/store/frame.rs` describes.
fn state_content(machine: &Machine, name: &str) -> Vec<u8> {
    let frame_length = "HOPMESH1".len() + 1 + name.len() + 4 + 32;
    let file =
        fs::read(machine.state_dir().join(format!("{name}.state"))).expect("the file must exist");
    file[frame_length..].to_vec()
}
