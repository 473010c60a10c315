//! `bench policy`: measures the time from the start of `hopmesh policy set` until a connection to
//! each other node has ended because of it.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use netns_tests::bench::{host, page};
use netns_tests::{DEADLINE, Lab, Machine, median, wait_until};

use crate::arguments::Arguments;
use crate::idle;

const NODES: usize = 20;
const PORT: u16 = 7;
/// How often each connection sends a byte, which limits the precision.
const INTERVAL: Duration = Duration::from_millis(20);

/// Prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let lab = Lab::new();
    let machines = idle::network(&lab, NODES);
    let mut text = format!(
        "| rules | until {NODES} nodes apply a change, median, s | longest |\n|---|---|---|\n"
    );
    for rules in [1, 100, 1000] {
        let seconds: Vec<f64> = (0..arguments.rounds)
            .map(|_| change(&machines, rules))
            .collect();
        let longest = seconds.iter().copied().fold(0.0, f64::max);
        text += &format!("| {rules} | {:.2} | {longest:.2} |\n", median(&seconds));
    }
    text += &format!("\n{} rounds. {}\n", arguments.rounds, host::machine());
    println!("{text}");
    if arguments.writes {
        page::write("policy", &text)
    } else {
        Ok(())
    }
}

fn change(machines: &[Machine], rules: usize) -> f64 {
    let (admin, others) = machines
        .split_first()
        .expect("there must be at least one machine");
    let set = |text: &str| {
        drop(
            admin
                .launch(&[], &["policy", "set", "-"], Some(text.as_bytes()))
                .done(DEADLINE)
                .ok(),
        )
    };
    set("default = 'allow'");
    let connections: Vec<_> = others.iter().map(|other| connect(admin, other)).collect();
    let rule = |n| {
        format!(
            "[[allow]]\nfrom = 'node:n{}'\nto = 'node:n{} tcp/{}'\n",
            n % 17 + 1,
            n % 19 + 1,
            n + 1000
        )
    };
    // The admin's node still accepts everything, so each connection can only be ended by the other
    // node.
    let first = "default = 'deny'\n[[allow]]\nfrom = 'everyone'\nto = 'node:n1'\n".to_owned();
    let text = first + &(1..rules).map(rule).collect::<String>();
    let began = Instant::now();
    std::thread::scope(|scope| {
        for (stream, _) in &connections {
            scope.spawn(move || await_reset(stream, began));
        }
        set(&text);
    });
    began.elapsed().as_secs_f64()
}

fn connect(from: &Machine, to: &Machine) -> (TcpStream, TcpListener) {
    let address = to.status()["node"]["addresses"][0]
        .as_str()
        .and_then(|text| text.parse::<IpAddr>().ok());
    let address = (address.expect("a node has an address"), PORT);
    let listener = to
        .enter(|| TcpListener::bind(address))
        .expect("the port is free");
    (
        wait_until("the connection is allowed", DEADLINE, || {
            from.enter(|| TcpStream::connect(address)).ok()
        }),
        listener,
    )
}

fn await_reset(mut stream: &TcpStream, began: Instant) {
    stream
        .set_nodelay(true)
        .and_then(|()| stream.set_read_timeout(Some(INTERVAL)))
        .expect("the socket must accept the option");
    while stream.write(&[0]).is_ok() {
        let _timeout_or_reset = stream.read(&mut [0]);
        assert!(began.elapsed() < DEADLINE, "the connection was not reset");
    }
}
