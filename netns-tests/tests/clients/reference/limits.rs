//! The limits on input. One table gives the page of the reference, and tests that reach each limit.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use std::fs;

use netns_tests::{DEADLINE, Done, Lab, Machine, await_output};

use super::row;

const INTRODUCTION: &str = "# Limits

Beyond each of these limits, a command fails at once, changes nothing, and names the number. A test reaches each of them.

| input | limit | remark |
|---|---|---|
";
const END: &str = "
The limits of single settings are in the [reference of settings](settings.md). Rules, DNS entries, the tags of guests and the settings of single sign-on
share 30 KiB after compression. About 2,500 rules fill that, or 40 DKIM keys.

## Capacity

`hopmesh status` warns when nine tenths of one of these are used.

| thing | limit |
|---|---|
| machines that one machine talks to at the same time | 16,384 |
| the ledger | 96 MiB |
| the entries of one admin | 40 MiB, or about 100,000 admissions |
| guests of all machines | 10,000 |
| routers and exits | 10,000 |
| pairs of machines that Rego decides on one machine | 4,096 |

Connections have limits too: those of [proxied services](names.md#limits-of-the-proxy), of [userspace mode](userspace.md#limits), and of the [API](api.md#permissions).
The SOCKS5 and HTTP proxy serves 4,096 clients at once. The add-ons state their limits in their own references.
";

struct Limit {
    input: &'static str,
    max: usize,
    remark: &'static str,
    probe: Probe,
}

/// How a test uses a limit. In a command, `N` is a number that counts from 1.
#[derive(Clone, Copy)]
enum Probe {
    /// Runs the command once for each number.
    Repeat(&'static str),
    /// Runs a command, with the further words once for each number.
    Extend(&'static str, &'static str),
    /// Runs a command in which `TEXT` has so many letters.
    Length(&'static str),
    /// Runs a command in which `FILE` has the text for that size.
    File(&'static str, fn(usize) -> String),
}

use Probe::{Extend, File, Length, Repeat};

const fn limit(input: &'static str, max: usize, remark: &'static str, probe: Probe) -> Limit {
    Limit {
        input,
        max,
        remark,
        probe,
    }
}

/// Limits with more repetitions than this are reached only by the long tests.
const QUICK_REPETITIONS_MAX: usize = 256;

#[rustfmt::skip]
const LIMITS: &[Limit] = &[
    limit("characters in the name of a machine, user, group, tag or service", 63, "one DNS label", Length("tag a TEXT")),
    limit("tags of a machine", 32, "", Extend("tag a", "tN")),
    limit("tags in an invite", 8, "`hopmesh tag` adds more", Extend("invite", "--tag tN")),
    limit("service names that are reserved for a machine", 8, "96 characters in total", Extend("delegate a", "sN")),
    limit("uses of an invite", 1000, "`--reusable` has no limit", Extend("invite --uses", "")),
    limit("invites of one admin", 8192, "each counts until 30 days after its expiry", Repeat("invite")),
    limit("groups of a user", 32, "", Extend("user add uSIZE --no-invite", "--group gN")),
    limit("devices that a user may add", 1000, "10 by default", Extend("user add uSIZE --no-invite --limit", "")),
    limit("guests of a machine", 256, "", Repeat("guest add gN")),
    limit("subnets of a router", 64, "45 of IPv6, or 25 if those are translated", Repeat("route advertise 172.16.N.0/24")),
    limit("approved subnets of a router", 64, "", Repeat("route approve a 172.17.N.0/24")),
    limit("prefixes and domains in `--only` or `--except`", 1024, "", Extend("exit use b", "--only 2001:db8:N::/48")),
    limit("services of a machine", 256, "a removed one counts for two hours", Repeat("publish sN --port 80 --health none")),
    limit("proxied services of a machine", 32, "with a TUN device", Repeat("publish pN --port 10N --to 192.0.2.9:80 --health none")),
    limit("labels of a service", 16, "", Extend("publish web --port 80", "--label kN=v")),
    limit("characters in the value of a label", 191, "", Length("publish web --port 80 --label k=TEXT")),
    limit("characters in the version of a service", 16, "", Length("publish web --port 80 --version TEXT")),
    limit("names with DNS records in the zone", 2048, "", Repeat("dns add host-N TXT N")),
    limit("names with DNS records outside the zone", 48, "systemd-resolved needs a route for each", Repeat("dns add hN.example.org A 192.0.2.N")),
    limit("DNS records of one name", 16, "", Repeat("dns add many A 192.0.2.N")),
    limit("bytes in a TXT record", 1024, "a DKIM key of 4,096 bits fits", Length("dns add long TXT TEXT")),
    limit("forwarded domains", 48, "", Repeat("dns forward dN.example a")),
    limit("records of a machine in one namespace", 256, "", Repeat("record put notes/N v")),
    limit("bytes in the name and the value of a record", 1040, "", File("record put a/b", |size| "v".repeat(size - 3))),
    limit("entries in `from` or `to` of a rule", 64, "use a tag for more", File("policy test FILE", |size| rules(1, size))),
    limit("destinations in all rules", 4096, "", File("policy test FILE", |size| rules(size, 1))),
    limit("expectations", 1024, "", File("policy test FILE", expectations)),
    limit("KiB in the policy", 256, "before compression", File("policy test FILE", |size| comments(size, "default = 'allow'"))),
    limit("KiB in the configuration", 1024, "", File("get --config FILE", |size| comments(size, ""))),
];

fn rules(count: usize, sources: usize) -> String {
    let from = Vec::from_iter((0..sources).map(|number| format!("tag:t{number}")));
    let rule = format!("[[allow]]\nfrom={from:?}\nto='node:a'\n");
    "default = 'deny'\n".to_owned() + &rule.repeat(count)
}

fn expectations(count: usize) -> String {
    let one = "[[expect]]\nfrom='everyone'\nto='node:a tcp/1'\nis='denied'\n";
    "default = 'deny'\n".to_owned() + &one.repeat(count)
}

/// A file that is 100 bytes short of so many KiB.
fn comments(size: usize, first_line: &str) -> String {
    format!("{first_line}\n#{}\n", "x".repeat(size * 1024 - 120))
}

pub(super) fn page() -> String {
    let line = |it: &Limit| {
        let max = match it.max {
            max @ ..1000 => max.to_string(),
            max => format!("{},{:03}", max / 1000, max % 1000),
        };
        row(&[it.input, &max, it.remark])
    };
    format!(
        "{INTRODUCTION}{}{END}",
        String::from_iter(LIMITS.iter().map(line))
    )
}

impl Limit {
    fn is_quick(&self) -> bool {
        !matches!(self.probe, Repeat(_)) || self.max <= QUICK_REPETITIONS_MAX
    }

    /// Checks that the limit can be used, and that one more is refused with its number.
    fn reach(&self) -> Result<(), String> {
        let lab = Lab::new();
        let a = lab.machine("a");
        a.up();
        a.allow_everything();
        let _exit = self.input.contains("--only").then(|| {
            let b = lab.machine("b");
            b.join(&a.invite(&[]));
            b.json(&["exit", "offer"]);
            await_output(&a, "exit list", r#""node":"b""#);
            b
        });

        let first = match self.probe {
            // `up` has made one.
            Repeat("invite") => 2,
            Repeat(_) => 1,
            Extend(..) | Length(_) | File(..) => self.max,
        };
        for size in first..=self.max {
            let done = self.probe.run(&a, size);
            if done.code != Some(0) {
                return Err(format!(
                    "{}: {size} is refused: {}",
                    self.input, done.stderr
                ));
            }
        }
        let done = self.probe.run(&a, self.max + 1);
        let unit = if self.input.starts_with("KiB") {
            1024
        } else {
            1
        };
        let mut numbers = done.stderr.split(|it: char| !it.is_ascii_digit());
        if done.code == Some(0) || !numbers.any(|it| it == (self.max * unit).to_string()) {
            return Err(format!(
                "{}: no refusal with {}: {}",
                self.input, self.max, done.stderr
            ));
        }
        Ok(())
    }
}

impl Probe {
    fn run(self, on: &Machine, size: usize) -> Done {
        let numbered = |text: &str, number: usize| text.replace('N', &number.to_string());
        let mut input = None;
        let line = match self {
            Repeat(line) => numbered(line, size),
            Extend(line, "") => format!("{line} {size}"),
            Extend(line, more) => {
                (1..=size).fold(line.to_owned(), |line, it| line + " " + &numbered(more, it))
            }
            Length(line) => line.replace("TEXT", &"x".repeat(size)),
            File(line, text) => {
                let file = on.folder().join("input.toml");
                fs::write(&file, input.insert(text(size))).unwrap();
                line.replace("FILE", file.to_str().unwrap())
            }
        };
        let line = line.replace("SIZE", &size.to_string());
        let input = input
            .as_deref()
            .map(str::as_bytes)
            .filter(|_| !line.contains("input.toml"));
        on.launch(&[], &netns_tests::words(&line), input)
            .done(DEADLINE)
    }
}

fn reach_all(is_quick: bool) {
    let limits = LIMITS.iter().filter(|it| it.is_quick() == is_quick);
    let faults = Vec::from_iter(limits.filter_map(|it| it.reach().err()));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn each_limit_can_be_used_and_names_itself() {
    reach_all(true);
}

mod long {
    #[test]
    fn each_large_limit_can_be_used_and_names_itself() {
        super::reach_all(false);
    }
}
