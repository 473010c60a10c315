//! HTTPS for mesh names, with curl and Chromium as clients. Neither is told to accept anything.

mod desktop;

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use desktop::Desktop;
use netns_tests::{DEADLINE, Lab, Machine, Process, wait_until};
use serde_json::Value;

const APP: &str = "https://app.home.internal";
/// Signs a certificate for the name `$3` with the issuer `$2`, and writes it with its chain and key
/// to `$1.pem`.
const FORGE: &str = r#"cd "$0"
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=forged -keyout key -out request
printf 'subjectAltName=%s\nextendedKeyUsage=serverAuth\n' "$3" >extensions
openssl x509 -req -in request -CA $2.crt -CAkey $2.der -CAkeyform DER -set_serial $1 -days 9 -extfile extensions -out leaf
cat leaf admin.crt key >$1.pem"#;

fn application(machine: &Machine, arguments: &[&str]) -> Process {
    let python = [
        "/usr/bin/python3",
        "-c",
        include_str!("https/application.py"),
    ];
    let process = machine.start(&[&python, arguments].concat());
    await_output(&process, "listening");
    process
}

fn await_output(process: &Process, text: &str) {
    assert!(
        process
            .wait_stdout(DEADLINE, |output| output.find(text))
            .is_some(),
        "{}",
        process.stderr()
    );
}

/// Runs a command that waits for an admin.
fn patiently(machine: &Machine, words: &str) -> Value {
    let words: Vec<&str> = words.split(' ').collect();
    serde_json::from_str(&machine.launch(&[], &words, None).done(4 * DEADLINE).ok())
        .expect("the output is JSON")
}

#[test]
#[expect(clippy::too_many_lines, reason = "the steps share one network")]
fn a_service_gets_https_and_no_client_can_forge_its_caller() {
    let lab = Lab::new();
    let (a, _, b, server) = lab.pair();
    let c = lab.machine("c");
    let client = c.join(&a.invite(&[]));
    let desktop = Desktop::new(
        &c,
        &format!(
            "{} app.home.internal app\n{} wiki.home.internal\n",
            server.v4, server.v6
        ),
    );
    let (app, _wiki) = (application(&b, &["3000"]), application(&b, &["3001"]));

    let nginx = b.enter(|| TcpListener::bind("0.0.0.0:443").expect("the port is free"));
    let refused = b.hopmesh(&["publish", "app", "--port", "3000", "--https"]);
    assert!(
        refused.stderr.contains("--https-port"),
        "{}",
        refused.stderr
    );
    drop(nginx);
    // The node's own streams on port 443 are no obstacle.
    b.configure(&format!(
        "[stream]\nurl = 'wss://{}'\n",
        b.underlay4().unwrap()
    ));
    b.json(&["reload"]);
    let published = patiently(&b, "publish app --port 3000 --https");
    assert!(
        published["url"] == APP && published["warning"].is_null(),
        "{published}"
    );
    c.await_ping(server.v4.into(), DEADLINE);
    assert_eq!(
        desktop.curl(APP).code,
        Some(60),
        "the CA must not be trusted without `hopmesh trust`"
    );
    let _ = desktop.trust(&[]).ok();
    assert_eq!(
        desktop.curl("https://app").code,
        Some(60),
        "a short name must get a certificate error"
    );
    let page = desktop.curl(APP).ok();
    let origin = format!("X-Forwarded-For: {}\n", client.v4);
    for line in [
        "port 3000",
        "Hopmesh-Caller: c\n",
        "X-Forwarded-Proto: https\n",
        &origin,
    ] {
        assert!(page.contains(line), "{page}");
    }
    let _ = desktop
        .start(&["/usr/bin/python3", "-c", include_str!("https/forger.py")])
        .done(4 * DEADLINE)
        .ok();
    assert!(!app.stdout().contains("forged"), "{}", app.stdout());

    // A second service shares the port. It has to wait for an admin.
    a.stop();
    let waiting = patiently(&b, "publish wiki --port 3001 --https");
    assert!(
        waiting["warning"]
            .to_string()
            .contains("no admin is online"),
        "{waiting}"
    );
    assert_eq!(waiting["warning_details"][0]["code"], "certificate-pending");
    assert_eq!(waiting["warning_details"][0]["fields"]["cause"], "no-admin");
    assert!(
        b.status()["problems"]
            .to_string()
            .contains("wiki.home.internal has no certificate yet")
    );
    assert_ne!(
        b.hopmesh(&["resolve", "wiki"]).code,
        Some(0),
        "it must be unhealthy without a certificate"
    );
    a.up();
    wait_until("wiki is healthy", 4 * DEADLINE, || {
        (c.hopmesh(&["resolve", "wiki"]).code == Some(0)).then_some(())
    });
    assert!(
        desktop
            .curl("https://wiki.home.internal")
            .ok()
            .contains("port 3001")
    );

    a.stop();
    b.stop();
    b.up();
    c.await_ping(server.v4.into(), DEADLINE);
    let stream = desktop.start(&["curl", "-sSN", &format!("{APP}/stream")]);
    await_output(&stream, "first event");
    b.json(&["unpublish", "app"]);
    assert_ne!(
        stream.done(DEADLINE).code,
        Some(0),
        "an interrupted download must fail"
    );
    assert_ne!(desktop.curl(APP).code, Some(0));
    assert!(
        desktop
            .curl("https://wiki.home.internal")
            .ok()
            .contains("Hopmesh-Caller: c\n")
    );
}

#[test]
fn curl_and_chromium_accept_mesh_names_and_reject_all_others() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.up();
    let hosts = format!(
        "{} app.home.internal\n127.0.0.1 a.home.internal bank.example myhome.internal\n",
        up.v4
    );
    let desktop = Desktop::new(&a, &hosts);
    let path = |name: &str| a.folder().join(name).display().to_string();
    let before = desktop.stores();
    let _ = desktop.trust(&["--export", "ca.crt"]).ok();
    assert_eq!(desktop.stores(), before);
    let _ = (desktop.trust(&[]).ok(), desktop.trust(&[]).ok());
    assert_eq!(
        desktop.stores().matches("Hopmesh network home").count(),
        1,
        "Firefox must have the CA once"
    );
    assert_eq!(
        desktop.shell("find /srv/ada ! -uid 4711").ok(),
        "",
        "the user must own all files in the home"
    );

    patiently(&a, "publish app --port 3000 --https");
    let [chain, key] = write_certificate(&a);
    fs::write(path("own.pem"), format!("{chain}{key}")).unwrap();
    let mut servers = vec![
        application(&a, &["3000"]),
        application(&a, &["4000", &path("own.pem")]),
    ];

    // A thief has the founder's keys. The first certificate shows that only the names make the
    // others fail.
    fs::write(
        path("admin.crt"),
        &chain[chain.rfind("-----BEGIN").unwrap()..],
    )
    .unwrap();
    let read = |name| state_content(&a, name);
    let [of_ca, of_admin] =
        hostile::certificate_keys(&read("identity"), &read("network"), "home.internal");
    fs::write(path("ca.der"), of_ca).unwrap();
    fs::write(path("admin.der"), of_admin).unwrap();
    let mut urls = vec![APP.to_owned(), "https://a.home.internal:4000".to_owned()];
    for (port, issuer, name) in [
        ("4001", "admin", "DNS:a.home.internal"),
        ("4002", "admin", "DNS:bank.example"),
        ("4003", "admin", "DNS:myhome.internal"),
        ("4004", "admin", "IP:127.0.0.1"),
        ("4005", "ca", "DNS:bank.example"),
        ("4006", "ca", "IP:127.0.0.1"),
    ] {
        let _ = a
            .run(&["sh", "-ec", FORGE, &path(""), port, issuer, name])
            .ok();
        servers.push(application(&a, &[port, &path(&format!("{port}.pem"))]));
        urls.push(format!(
            "https://{}:{port}",
            name.split_once(':').unwrap().1
        ));
    }
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    let pages = desktop.chromium(&urls);
    assert_eq!(pages[..3], ["port 3000", "port 4000", "port 4001"]);
    assert!(
        pages.len() == urls.len() && pages[3..].iter().all(|page| page.contains("ERR_CERT_")),
        "{pages:?}"
    );
    for url in &urls[..3] {
        let _ = desktop.curl(url).ok();
    }
    for url in &urls[3..] {
        let refused = desktop.curl(url);
        assert!(
            refused.stderr.contains("subtree violation"),
            "{url}: {}",
            refused.stderr
        );
    }

    a.stop();
    let _ = desktop.trust(&["--remove"]).ok();
    assert_eq!(desktop.stores(), before);
    assert_eq!(desktop.curl(urls[1]).code, Some(60));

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
