//! The reverse proxy with HTTP/2, gRPC, TLS to the application, and large or many requests.

use std::net::TcpListener;

use netns_tests::{DEADLINE, Lab, Machine, Process, Python, wait_until};

use super::{Desktop, await_output, patiently};

const SELF_SIGNED: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
    -subj /CN=app -keyout - 2>/dev/null";
/// The services at the ports from 3000.
const SERVICES: [&str; 5] = ["plain", "h2", "tls", "grpc", "grpcs"];

/// Starts and publishes all applications.
fn serve(server: &Machine, python: &str) -> [Process; 2] {
    let pem = server.folder().join("app.pem").display().to_string();
    server.shell(&format!("{SELF_SIGNED} >{pem}"));
    let script = include_str!("applications.mjs");
    let applications = [
        server.start(&["node", "--input-type=module", "-e", script, &pem]),
        server.start(&[python, "-c", include_str!("echo.py"), "serve", &pem]),
    ];
    for application in &applications {
        await_output(application, "listening");
    }
    for (name, port) in SERVICES.iter().zip(3000..) {
        patiently(server, &format!("publish {name} --port {port} --https"));
    }
    applications
}

#[test]
fn any_client_reaches_any_kind_of_application() {
    platform::process::raise_descriptor_limit();
    let python = Python::API.interpreter().unwrap().display().to_string();
    let lab = Lab::new();
    let (a, _, b, server) = lab.pair();
    let hosts = SERVICES.map(|name| format!("{} {name}.home.internal {name}\n", server.v4));
    let desktop = Desktop::new(&a, &hosts.concat());
    let _applications = serve(&b, &python);
    let _ = desktop.trust(&["--system"]).ok();
    a.await_ping(server.v4.into(), DEADLINE);

    let hash = desktop
        .shell("head -c 40M /dev/urandom >large; sha256sum large")
        .ok();
    for (version, name) in [("1.1", "h2"), ("1.1", "tls"), ("2", "plain"), ("2", "h2")] {
        let page = desktop
            .curl(&format!(
                "--http{version} --write-out 'HTTP/%{{http_version}}' --upload-file large \
                 -H 'Hopmesh-Caller: forged' -H 'Cookie: a=1' -H 'Cookie: b=2' \
                 https://{name}.home.internal/"
            ))
            .ok();
        let caller = r#""hopmesh-caller":"a""#;
        for part in [&hash[..64], caller, "a=1; b=2", &format!("HTTP/{version}")] {
            assert!(page.contains(part), "{name} must show {part}: {page}");
        }
    }

    let disguised = "--http1.1 -H 'Host: plain.home.internal:1@h2.home.internal'";
    let page = desktop.curl(&format!("{disguised} https://plain.home.internal/"));
    assert!(!page.stdout.contains("hopmesh-caller"), "{}", page.stdout);

    for name in ["grpc.home.internal", "grpcs.home.internal"] {
        let authority = "/etc/ssl/certs/ca-certificates.crt";
        let client = ["env", "GRPC_DNS_RESOLVER=native", &python, "-c"];
        let words = [&client[..], &[include_str!("echo.py"), name, authority]].concat();
        let _ = desktop.start(&words).done(4 * DEADLINE).ok();
    }

    let node = [
        "env",
        "NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt",
        "node",
    ];
    let script = ["--input-type=module", "-e", include_str!("parallel.mjs")];
    let _ = desktop
        .start(&[node, script].concat())
        .done(30 * DEADLINE)
        .ok();
}

#[test]
fn port_80_redirects_to_https_only_while_it_is_free() {
    let lab = Lab::new();
    let (a, _, b, server) = lab.pair();
    patiently(&b, "publish photos --port 3000 --https --https-port 8443");
    let redirect = |host: &str| {
        let curl = "curl -s --noproxy '*' --max-time 1 -o /dev/null --write-out '%{redirect_url}'";
        a.shell(&format!(
            "{curl} -H 'Host: {host}' 'http://{}/a?b' || true",
            server.v4
        ))
    };
    let await_redirect = |to: &str| {
        wait_until(&format!("the redirect is {to:?}"), 3 * DEADLINE, || {
            (redirect("photos") == to).then_some(())
        });
    };
    let url = "https://photos.home.internal:8443/a?b";
    await_redirect(url);
    assert_eq!(redirect("photos.home.internal"), url);
    assert_eq!(redirect("example.org"), "");

    let nginx = b.enter(|| TcpListener::bind("0.0.0.0:80").expect("the port must stay free"));
    await_redirect("");
    drop(nginx);
    await_redirect(url);
}
