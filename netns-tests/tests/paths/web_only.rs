//! Networks that allow only the web: TLS on port 443, on its own and behind nginx and Caddy, and an
//! HTTP proxy.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use netns_tests::{DEADLINE, Internet, Machine, NatKind, Process, peer, wait_until};

/// A node dials every 10 s, and then needs a session and perhaps a circuit.
const CONNECTED: Duration = Duration::from_secs(60);
/// Drops the data of connections to port 443 unless they begin with a TLS handshake.
const ONLY_TLS: &str = "table ip inspection { chain input { type filter hook input priority 0; \
    tcp dport 443 @ih,0,16 0x1603 ct mark set 1; tcp dport 443 ct mark 0 @ih,0,8 != 0x16 drop; }; \
    }";
/// Drops incoming UDP, and lets outgoing UDP pass.
const NO_UDP_REPLIES: &str = "table inet one_way { chain input { type filter hook input priority \
    0; iifname != lo meta l4proto udp drop; }; }";
/// Unpacks Caddy from the folder `$0` into the current one, and runs it there.
const CADDY: &str = r#"dpkg --extract "$0"/caddy_*.deb . && HOME=$PWD exec usr/bin/caddy run"#;

fn address(machine: &Machine) -> String {
    machine
        .underlay4()
        .expect("the machine has IPv4")
        .to_string()
}

fn folder(machine: &Machine) -> &str {
    machine.folder().to_str().expect("the path is UTF-8")
}

/// Writes a file into the machine's folder.
fn write(machine: &Machine, name: &str, text: &str) {
    fs::write(machine.folder().join(name), text).expect("the folder is writable");
}

/// Starts a program in the machine's folder, and waits until it listens on `port`.
fn serve(machine: &Machine, port: u16, words: &[&str]) -> Process {
    let mut server = machine.start(&[&["env", "--chdir", folder(machine)], words].concat());
    wait_until("the server listens", DEADLINE, || {
        assert!(server.runs(), "{}", server.stderr());
        machine.enter(|| TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).ok())
    });
    server
}

fn create_certificate(machine: &Machine) {
    let openssl = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj \
        /CN=mesh.example -addext subjectAltName=DNS:mesh.example -keyout key.pem -out cert.pem";
    let words: Vec<&str> = ["env", "--chdir", folder(machine)]
        .into_iter()
        .chain(openssl.split(' '))
        .collect();
    let _output = machine.run(&words).ok();
}

fn web_members(machine: &Machine) -> String {
    machine.json(&["netcheck"])["web_access"]["members"].to_string()
}

#[test]
fn two_laptops_join_and_return_through_another_members_url_and_a_firewall_that_requires_tls() {
    let internet = Internet::new();
    let server = internet.public("server");
    let admin = internet.public("admin");
    let hotel = internet.home(NatKind::UdpBlocked);
    let laptops = ["one", "two"].map(|name| hotel.machine(name));
    internet.cut(&hotel, &admin);
    let up = admin.up();
    let _rules = server.run(&["nft", ONLY_TLS]).ok();
    server.join(&admin.invite(&[]));
    assert_eq!(web_members(&admin), "[]");

    server.configure(&format!("[stream]\nurl = 'wss://{}'\n", address(&server)));
    server.json(&["reload"]);
    wait_until("the admin knows the URL", DEADLINE, || {
        (web_members(&admin) == r#"["server"]"#).then_some(())
    });
    for laptop in &laptops {
        laptop.join(&admin.invite(&[]));
        laptop.await_ping(up.v4.into(), CONNECTED);
    }

    // The laptops find each other before they dial.
    laptops.iter().for_each(|laptop| drop(laptop.stop()));
    laptops.iter().for_each(|laptop| _ = laptop.up());
    laptops
        .iter()
        .for_each(|laptop| laptop.await_ping(up.v4.into(), CONNECTED));
}

#[test]
fn nginx_forwards_streams_with_the_snippet_that_status_prints() {
    let internet = Internet::new();
    let server = internet.public("server");
    let hotel = internet.home(NatKind::UdpBlocked);
    let laptop = hotel.machine("laptop");
    create_certificate(&server);
    let nginx = |location: &str| {
        let site = format!(
            "listen 443 ssl http2; ssl_certificate cert.pem; ssl_certificate_key key.pem; \
             {location}"
        );
        let settings = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
        write(
            &server,
            "nginx.conf",
            &format!("{settings} http {{ access_log off; server {{ {site} }} }}"),
        );
        serve(
            &server,
            443,
            &["nginx", "-p", folder(&server), "-c", "nginx.conf"],
        )
    };
    let without_snippet = nginx("");
    let url = format!("wss://{}/vpn", address(&server));
    server.configure(&format!("[stream]\nurl = '{url}'\n"));
    let up = server.up();
    let problem = server.await_problem("`stream.listen = 41820`");

    drop(without_snippet);
    let _nginx = nginx(problem.rsplit('`').nth(1).unwrap());
    server.configure(&format!("[stream]\nurl = '{url}'\nlisten = 41820\n"));
    server.json(&["reload"]);
    assert_eq!(server.status()["problems"], serde_json::json!([]));
    laptop.join(&server.invite(&[]));
    laptop.await_ping(up.v4.into(), CONNECTED);
    assert_eq!(peer(&laptop.status(), "server")["path"]["remote"], url);
    assert!(
        !laptop.json(&["netcheck"]).to_string().contains("127.0.0.1"),
        "nginx is no observed address"
    );
}

#[test]
fn a_proxy_with_a_password_resolves_the_name_of_a_member_behind_caddy() {
    let internet = Internet::new();
    let server = internet.public("server");
    let proxy = internet.public("proxy");
    let desk = internet.public("desk");
    internet.cut(&desk, &server);
    create_certificate(&server);
    let site =
        "mesh.example:443 {\ntls cert.pem key.pem\nreverse_proxy /hopmesh 127.0.0.1:8080\n}\n";
    write(
        &server,
        "Caddyfile",
        &format!("{{\nadmin off\nauto_https off\n}}\n{site}"),
    );
    let downloads = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/debian");
    let _caddy = serve(
        &server,
        443,
        &["sh", "-c", CADDY, downloads.to_str().unwrap()],
    );
    write(
        &proxy,
        "hosts",
        &format!("{} mesh.example\n", address(&server)),
    );
    write(
        &proxy,
        "proxy.conf",
        "Port 3128\nConnectPort 443\nBasicAuth ann open-sesame\n",
    );
    let tinyproxy = "mount --bind hosts /etc/hosts && exec tinyproxy -d -c proxy.conf";
    let _tinyproxy = serve(&proxy, 3128, &["unshare", "--mount", "sh", "-c", tinyproxy]);
    server.configure("[stream]\nurl = 'wss://mesh.example'\nlisten = 8080\n");
    let up = server.up();

    let url = |password: &str| format!("http://ann:{password}@{}:3128", address(&proxy));
    let variable = format!("https_proxy={}", url("open%2Dsesame"));
    let join = ["join", &server.invite(&[])];
    desk.adopt(desk.launch(&["env", "no_proxy=", "NO_PROXY=", &variable], &join, None));
    desk.await_ping(up.v4.into(), CONNECTED);
    let first_run = desk.stop();

    // Without a route, the direct attempt that follows the refusal fails at once.
    desk.ip(&format!("route add unreachable {}", address(&server)));
    desk.configure(&format!(
        "[stream]\nproxy = '{}'\n[log]\nlevel = 'debug'\n",
        url("wrong-sesame")
    ));
    desk.up();
    desk.await_problem("the proxy requires a valid user and password");
    let status = desk.status().to_string();
    desk.configure(&format!(
        "[stream]\nproxy = '{}'\n[log]\nlevel = 'debug'\n",
        url("open-sesame")
    ));
    desk.json(&["reload"]);
    desk.await_ping(up.v4.into(), CONNECTED);
    for output in [first_run.stderr, status, desk.stop().stderr] {
        assert!(!output.contains("sesame"), "{output}");
    }
}

#[test]
fn a_laptop_joins_and_returns_although_udp_gets_out_and_its_replies_are_dropped() {
    let internet = Internet::new();
    let [server, other] = ["server", "other"].map(|name| internet.public(name));
    let hotel = internet.home(NatKind::PortRestricted);
    let laptop = hotel.machine("laptop");
    let _rules = laptop.run(&["nft", NO_UDP_REPLIES]).ok();
    server.configure(&format!("[stream]\nurl = 'wss://{}'\n", address(&server)));
    other.configure("[stream]\nenabled = false\n");
    let members = [server.up(), other.join(&server.invite(&[]))];
    laptop.join(&server.invite(&[]));
    members
        .iter()
        .for_each(|member| laptop.await_ping(member.v4.into(), CONNECTED));
    laptop.stop();
    laptop.up();
    members
        .iter()
        .for_each(|member| laptop.await_ping(member.v4.into(), CONNECTED));
}
