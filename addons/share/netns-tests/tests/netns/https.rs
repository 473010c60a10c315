//! `hopmesh share --https`, with curl as the browser.

mod certbot;

use std::fs;
use std::net::TcpStream;
use std::time::Instant;

use netns_tests::{DEADLINE, Internet, NatKind, wait_until};
use share_netns_tests::https::{Browser, DOMAIN, Member, address, await_output};

const WEB: &str = "web --port 8080 --https";
const ROOT: &str = "https://share.example.org/";
const ENDED: &str = "has ended";

#[test]
fn a_browser_needs_the_link_and_loses_its_connections_when_the_link_ends() {
    let internet = Internet::new();
    let vps = internet.public("vps");
    let cafe = internet.public("cafe");
    let home = internet.home(NatKind::PortRestricted);
    let laptop = home.machine("laptop");
    vps.up();
    laptop.join(&vps.invite(&[]));
    let mut gateway = Member::start(&vps);
    let mut owner = Member::start(&laptop);
    let _running = (
        owner.dns(address(&vps)),
        owner.serve("8080"),
        gateway.install(DOMAIN, 0).ok(),
    );
    owner.trust(&vps);
    let url = owner.url(&format!("{WEB} --uses 1"));
    let [ana, ben] = ["ana", "ben"].map(|jar| Browser {
        machine: &cafe,
        gateway: &vps,
        jar,
    });

    // Link previews, other sites and guessed links do not consume any uses.
    ben.sees(&url, "<button");
    ben.clicks(&format!("{url} -H 'Sec-Fetch-Site: cross-site'"), "<button");
    ben.clicks(&url[..url.len() - 1], ENDED);
    ben.sees(ROOT, ENDED);
    ana.clicks(&format!("-i {url}"), "Secure; HttpOnly");
    ben.clicks(&url, "used up");
    check_requests(&ana);
    let visits = laptop.json(&["share", "list"])["shares"][0]["visits"].take();
    assert!(
        visits[0]["way"] == "browser" && visits[0]["address"] == address(&cafe).to_string(),
        "{visits}"
    );
    assert!(visits[1].is_null(), "{visits}");

    for member in [&mut gateway, &mut owner] {
        member.agent.restart();
        wait_until("the link works again", DEADLINE, || {
            ana.start(&url).done(DEADLINE).stdout.find("port 8080")
        });
    }
    ben.sees(ROOT, "used up");

    let socket = ana.websocket();
    let download = ana.start(&format!("{ROOT}stream"));
    await_output(&download, "first");
    let start = Instant::now();
    let _ = (owner.share("remove web").ok(), socket.done(DEADLINE));
    assert_ne!(
        download.done(DEADLINE).code,
        Some(0),
        "a truncated download must fail"
    );
    println!("the stop took {:?}", start.elapsed());
    ana.sees(ROOT, ENDED);

    ana.clicks(&owner.url(&format!("{WEB} --for 10s")), "port 8080");
    let _expired = ana.websocket().done(DEADLINE);
    ana.sees(ROOT, ENDED);
}

fn check_requests(browser: &Browser<'_>) {
    let forged = "-H 'X-Forwarded-For: forged' -H 'X_Real_IP: forged' -H 'Upgrade: forged'";
    let page = browser.sees(
        &format!("{ROOT} --request-target 'http://forged/a/b?c' {forged}"),
        "GET /a/b?c ",
    );
    assert!(
        page.contains(&format!("X-Forwarded-For: {}", address(browser.machine))),
        "{page}"
    );
    assert!(
        page.contains("Cookie: session=8080\n")
            && !page.contains("forged")
            && !page.contains("hopmesh"),
        "{page}"
    );
    browser.sees(&format!("{ROOT} -H 'Host: intranet'"), ENDED);
    browser.sees(&format!("{ROOT} -X CONNECT"), "does not forward");

    let large: String = (0..500_000).map(|number| number.to_string()).collect();
    fs::write(browser.machine.folder().join("large"), &large)
        .expect("the test's folder must be writable");
    assert!(
        browser
            .sees(&format!("{ROOT} --data-binary @large"), "POST")
            .ends_with(&large)
    );
    let pages = browser.sees(
        &format!("--parallel --parallel-immediate --parallel-max 50 '{ROOT}[1-200]'"),
        "",
    );
    assert_eq!(pages.matches("port 8080").count(), 200);
}

#[test]
fn shares_at_one_domain_do_not_get_each_others_cookies() {
    let internet = Internet::new();
    let vps = internet.public("vps");
    let cafe = internet.public("cafe");
    vps.up();
    let owner = Member::start(&vps);
    let _running = (
        owner.dns(address(&vps)),
        owner.serve("1"),
        owner.serve("2"),
        owner.install(DOMAIN, 0).ok(),
    );
    let ana = Browser {
        machine: &cafe,
        gateway: &vps,
        jar: "ana",
    };
    let share = || [1, 2].map(|port| owner.url(&format!("web --port {port} --uses 1 --https")));
    let worker = "-H 'Service-Worker: script'";

    let [first, second] = share();
    ana.clicks(&first, "port 1");
    assert!(!ana.clicks(&second, "port 2").contains("session=1"));
    ana.clicks(&first, "port 1");
    ana.sees(&format!("{ROOT} {worker}"), "does not forward");

    let _ = owner.install(&format!("*.{DOMAIN}"), 0).ok();
    wait_until("the old links have a problem", DEADLINE, || {
        owner.share("list").stdout.find("create a new link")
    });
    let [first, second] = share();
    let ben = Browser { jar: "ben", ..ana };
    let [first_origin, second_origin] =
        [&first, &second].map(|url| url.split_once("/.hopmesh").unwrap().0);
    ben.clicks(&first, "port 1");
    ben.sees(&format!("{second_origin} -H '{}'", ben.cookie()), ENDED);
    assert!(!ben.clicks(&second, "port 2").contains("session=1"));
    ben.sees(&format!("{first_origin} {worker}"), "session=1");
}

#[test]
fn chromium_opens_two_links_with_one_click_each() {
    let internet = Internet::new();
    let vps = internet.public("vps");
    vps.up();
    let owner = Member::start(&vps);
    let _running = (
        owner.dns(address(&vps)),
        owner.serve("1"),
        owner.serve("2"),
        owner.install(DOMAIN, 0).ok(),
    );
    let [first, second] =
        [1, 2].map(|port| owner.url(&format!("web --port {port} --uses 1 --https")));
    let script = include_str!("https/chromium.mjs");
    let profile = vps.folder().join("profile");
    vps.await_stable_addresses();
    let browser = vps.start(&[
        "node",
        "--input-type=module",
        "-e",
        script,
        profile.to_str().unwrap(),
        &first,
        &second,
    ]);
    let pages = browser.done(4 * DEADLINE).ok();
    assert_eq!(
        pages,
        "port 1: GET / HTTP/1.1 session=1 0\nport 2: GET / HTTP/1.1 session=2 0\n"
    );
}

#[test]
fn a_stranger_with_many_connections_does_not_block_browsers() {
    let internet = Internet::new();
    let [vps, cafe, stranger] = ["vps", "cafe", "stranger"].map(|name| internet.public(name));
    vps.up();
    let owner = Member::start(&vps);
    let port = (address(&vps), 443);
    assert!(
        stranger.enter(|| TcpStream::connect(port)).is_err(),
        "the port must be closed without a certificate"
    );
    let _running = (
        owner.dns(address(&vps)),
        owner.serve("8080"),
        owner.install(DOMAIN, 0).ok(),
    );
    let url = owner.url(WEB);
    let script = format!(
        "import socket, signal\nheld = [socket.create_connection(('{}', 443)) for _ in \
         range(600)]\n\
         print('held', flush=True)\nsignal.pause()",
        port.0
    );
    let floods = [(); 2].map(|()| stranger.start(&["/usr/bin/python3", "-c", &script]));
    floods.iter().for_each(|flood| await_output(flood, "held"));
    Browser {
        machine: &cafe,
        gateway: &vps,
        jar: "ana",
    }
    .clicks(&url, "port 8080");

    let _ = owner.share("certificate --remove").ok();
    wait_until("the port is closed", DEADLINE, || {
        cafe.enter(|| TcpStream::connect(port)).err()
    });
}

#[test]
fn a_member_without_a_trusted_certificate_gets_no_link() {
    let internet = Internet::new();
    let [admin, vps, laptop] = ["admin", "vps", "laptop"].map(|name| internet.public(name));
    admin.up();
    vps.join(&admin.invite(&[]));
    laptop.join(&admin.invite(&[]));
    let [real, mut gateway, owner] = [&admin, &vps, &laptop].map(Member::start);
    let _running = (owner.dns(address(&vps)), owner.serve("8080"));
    let named = format!("{WEB} {DOMAIN}");
    let refusal = "no certificate that this machine trusts";
    real.sign(DOMAIN, 0);
    owner.trust(&admin);
    let _ = gateway.install(DOMAIN, 0).ok();
    owner.explains(&named, refusal);
    assert!(
        laptop.json(&["share", "list"])["shares"][0].is_null(),
        "an impostor must not get a share"
    );

    let list = "-addext crlDistributionPoints=URI:http://127.0.0.1:9/list";
    gateway.sign_with(DOMAIN, 0, list);
    let install = format!("certificate {DOMAIN} --chain /etc/trusted.pem --key /etc/key.pem");
    let _ = gateway.share(&install).ok();
    owner.trust(&vps);
    // A revocation list that cannot be reached does not prevent a link.
    owner.url(&named);
    laptop.json(&["share", "remove", "web"]);
    let _ = gateway.install(DOMAIN, 0).ok();

    // The gateway of a link proves its certificate on each connection. Without that, it does not
    // know the token.
    owner.trust(&vps);
    let url = owner.url(&named);
    let ana = Browser {
        machine: &admin,
        gateway: &vps,
        jar: "ana",
    };
    ana.clicks(&url, "port 8080");
    let _ = gateway.install(DOMAIN, 0).ok();
    gateway.agent.restart();
    wait_until("the owner refuses the gateway", DEADLINE, || {
        laptop.json(&["share", "list"]).to_string().find(refusal)
    });
    ana.sees(&url, ENDED);
}

#[test]
fn each_obstacle_to_https_is_explained() {
    let internet = Internet::new();
    let admin = internet.public("admin");
    let vps = internet.public("vps");
    let home = internet.home(NatKind::PortRestricted);
    let laptop = home.machine("laptop");
    admin.up();
    vps.join(&admin.invite(&[]));
    laptop.join(&admin.invite(&[]));
    let set_policy = |rules: &str| {
        let file = admin.folder().join("access.toml");
        fs::write(&file, format!("default = \"deny\"\n{rules}")).unwrap();
        let _ = admin.json(&["policy", "set", "--yes", file.to_str().unwrap()]);
    };
    set_policy("");
    let owner = Member::start(&laptop);
    let named = format!("{WEB} {DOMAIN}");
    owner.explains(&format!("{WEB} --udp"), "cannot use a UDP service");
    owner.explains(WEB, "need a member that has a public address");
    owner.explains(
        &format!("certificate {DOMAIN}"),
        "this machine has no public address",
    );

    let gateway = Member::start(&vps);
    owner.explains(WEB, "vps has a public address, but no domain");
    owner.explains(&named, "no member has a certificate");
    assert!(
        gateway
            .install("other.example.org", 0)
            .stderr
            .contains("is not valid for")
    );
    assert!(gateway.install(DOMAIN, 100).stderr.contains("has expired"));
    let _ = gateway.install(DOMAIN, 0).ok();
    owner.explains(WEB, "is not an admin");
    set_policy(
        owner
            .explains(&named, "lacks a rule")
            .split_once("\n\n")
            .unwrap()
            .1,
    );
    owner.explains(&named, "install ca-certificates");
    owner.trust(&vps);
    owner.explains(&named, "was not found in the DNS");
    let wrong = owner.dns(address(&admin));
    owner.explains(
        &named,
        &format!(
            "points to {}, but vps has the address {}",
            address(&admin),
            address(&vps)
        ),
    );
    drop(wrong);
    assert!(
        laptop.json(&["share", "list"])["shares"][0].is_null(),
        "a failed command must not create a share"
    );

    let _running = (owner.dns(address(&vps)), owner.serve("8080"));
    Browser {
        machine: &admin,
        gateway: &vps,
        jar: "ana",
    }
    .clicks(&owner.url(&named), "port 8080");
}
