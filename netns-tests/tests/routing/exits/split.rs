//! Split tunnels, and several exits.

use std::net::IpAddr;

use netns_tests::{DEADLINE, Machine, Process, Underlay, wait_until};
use rustix::process::Signal;

use super::{Fixture, Site, beside_the_mesh, exit_of, ground, nothing_in, offered};

/// Connects to the first address of a name in the moment in which it is resolved, and prints its
/// own address.
const CONNECT: &str = "import socket, sys
address = socket.getaddrinfo(sys.argv[1], 80, socket.AF_INET, socket.SOCK_STREAM)[0][4]
print(socket.create_connection(address, 2).getsockname()[0])";

/// The fixture with a second site. `www.bank.test` is an alias for the first, and `news.test` is the
/// second. The user's own name server is the exits' too.
struct Split {
    ground: Fixture,
    other: Machine,
    names: Process,
    /// The user's IPv4 mesh address.
    own: String,
}

fn split() -> Split {
    let mut ground = ground();
    ground.asked.signal(Signal::KILL);
    let other = ground.internet.public_on("other", Underlay::Dual, None);
    let v4 = |machine: &Machine| machine.underlay()[0];
    wait_until("the first server has ended", DEADLINE, || {
        (!ground.asked.runs()).then_some(())
    });

    let serve = format!(
        "exec dnsmasq --no-daemon -C /dev/null -R --log-queries --local=/test/ \
         --host-record=cdn.test,{} --cname=www.bank.test,cdn.test --host-record=news.test,{}",
        v4(&ground.site),
        v4(&other)
    );
    let names = ground.resolver.start(&["sh", "-c", &serve]);
    let own_server = format!(
        "echo nameserver {} > /etc/resolv.conf",
        v4(&ground.resolver)
    );
    let _empty = ground
        .user
        .run(&[&ground.etc.wrap()[..], &["sh", "-c", &own_server]].concat())
        .ok();

    let invite = ground.exits[0].invite(&[]);
    let words = ["join", &invite, "--machine-name", "u"];
    let own = ground
        .user
        .adopt(ground.user.launch(&ground.etc.wrap(), &words, None))
        .v4;
    offered(&ground.user, &ground.exits);
    Split {
        ground,
        other,
        names,
        own: own.to_string(),
    }
}

impl Split {
    /// Whether a connection to a name goes through the mesh; `None` if it fails.
    fn uses_exit(&self, name: &str) -> Option<bool> {
        let words = ["python3", "-c", CONNECT, name];
        let done = self
            .ground
            .user
            .run(&[&self.ground.etc.wrap()[..], &words].concat());
        (done.code == Some(0)).then(|| done.stdout.trim() == self.own)
    }

    /// The sources of the queries for a name.
    fn askers_of(&self, name: &str) -> Vec<IpAddr> {
        let start = format!("query[A] {name} from ");
        let log = self.names.stderr();
        let sources = log.lines().filter_map(|line| line.split_once(&start));
        sources
            .filter_map(|(_, source)| source.parse().ok())
            .collect()
    }

    fn choose(&self, words: &[&str]) {
        self.ground.user.json(&[&["exit", "use"], words].concat());
    }

    fn await_exit(&self) {
        wait_until("the exit is reachable", DEADLINE, || {
            (exit_of(&self.ground.user.status()).1 == "reachable").then_some(())
        });
    }
}

#[test]
fn only_the_listed_destinations_use_the_exit_and_never_bypass_it() {
    let split = split();
    let Fixture { user, exits, .. } = &split.ground;
    let (bank, news) = (Site::new(&split.ground.site), Site::new(&split.other));
    let by_exit = Fixture::by(&exits[0]);
    let direct = news.sees(user);
    let [_, bank_v6] = split.ground.site.underlay()[..] else {
        panic!("the site has an address of each family");
    };

    split.choose(&["e", "--only", &format!("bank.test,{bank_v6}")]);
    split.await_exit();
    assert_eq!(bank.sees(user), [direct[0], by_exit[1]]);
    assert_eq!(split.uses_exit("www.bank.test"), Some(true));
    assert_eq!(split.uses_exit("news.test"), Some(false));
    assert_eq!(
        (bank.sees(user), news.sees(user)),
        (by_exit.clone(), direct.clone())
    );
    assert_eq!(split.askers_of("www.bank.test"), by_exit[0].as_slice());
    assert_eq!(split.askers_of("news.test"), direct[0].as_slice());

    // Each layer of the kill switch holds alone, while no node runs.
    let _log = user.stop();
    let rules = user.shell("nft list ruleset");
    user.shell("nft flush ruleset");
    assert_eq!(
        (bank.sees(user), news.sees(user)),
        (vec![None; 2], direct.clone())
    );
    user.shell(&format!(
        "nft -f - <<'END'\n{rules}END\nip -4 rule del pref 30001; ip -6 rule del pref 30001"
    ));
    assert_eq!(
        (bank.sees(user), news.sees(user)),
        (vec![None; 2], direct.clone())
    );

    // A program may still know the address from before the restart.
    split.ground.start();
    split.await_exit();
    assert_eq!(bank.sees(user), by_exit);

    split.choose(&["none"]);
    assert_eq!(bank.sees(user), direct);
}

#[test]
fn the_listed_destinations_bypass_the_exit_and_nothing_else_does() {
    let split = split();
    let Fixture { user, exits, .. } = &split.ground;
    let (bank, news) = (Site::new(&split.ground.site), Site::new(&split.other));
    let by_exit = Fixture::by(&exits[0]);
    let direct = news.sees(user);
    let [news_v6, server] = [
        split.other.underlay()[1],
        split.ground.resolver.underlay()[0],
    ];

    split.choose(&["e", "--except", &format!("bank.test,{news_v6},{server}")]);
    split.await_exit();
    assert_eq!(split.uses_exit("www.bank.test"), Some(false));
    assert_eq!(split.uses_exit("news.test"), Some(true));
    assert_eq!(bank.sees(user), [direct[0], by_exit[1]]);
    assert_eq!(news.sees(user), [by_exit[0], direct[1]]);
    let own_query = user.run(&[
        "dig",
        "+time=1",
        "+tries=1",
        &format!("@{server}"),
        "news.test",
    ]);
    assert_ne!(own_query.code, Some(0), "a query must not bypass the exit");

    exits[0].kill();
    assert_eq!(bank.sees(user), [direct[0], None]);
    assert_eq!(news.sees(user), [None, direct[1]]);

    // The addresses of one list mean nothing under the next.
    split.choose(&["f", "--only", "news.test"]);
    split.await_exit();
    assert_eq!(split.uses_exit("news.test"), Some(true));
    assert_eq!(bank.sees(user), direct);
    split.choose(&["f"]);
    split.ground.await_way(&bank, &Fixture::by(&exits[1]));
}

#[test]
fn the_next_exit_takes_over_with_its_dns_and_the_kill_switch_stays_closed() {
    let split = split();
    let Fixture { user, exits, .. } = &split.ground;
    let site = Site::new(&split.ground.site);
    split.choose(&["f", "e"]);
    split.ground.await_way(&site, &Fixture::by(&exits[1]));

    let capture = beside_the_mesh(&split.ground);
    exits[1].kill();
    split.ground.await_way(&site, &Fixture::by(&exits[0]));
    assert_eq!(split.uses_exit("www.bank.test"), Some(true));
    let why = user.hopmesh(&["why", "e"]).stdout;
    assert!(
        why.contains("this machine's exit, until f can be used again"),
        "{why}"
    );

    let required = exits[0].json(&["exit", "approval", "required"]);
    assert_eq!(required["unapproved"], serde_json::json!(["f", "e"]));
    split.ground.await_way(&site, &[None; 2]);
    exits[0].json(&["exit", "approve", "e"]);
    split.ground.await_way(&site, &Fixture::by(&exits[0]));
    nothing_in(capture, user, || split.choose(&["none"]));
}
