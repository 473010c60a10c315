//! Runs the system's `ping` and parses its output.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rustix::process::Signal;

use crate::{Machine, Process, wait_until};

/// Maximum time until a new or restored path carries its first ping.
const FIRST_ANSWER: Duration = Duration::from_secs(15);

/// Maximum time for a few pings over a working path, on a busy machine.
const LATE_ANSWER: Duration = Duration::from_secs(5);

/// Maximum time by which a reply follows a later one, for example on a slower path.
const OVERTAKEN_ANSWER: Duration = Duration::from_secs(1);

/// Maximum interruption of a path that counts as a result. A longer one is a failure.
const RESUMES: Duration = Duration::from_secs(60);

/// The result of one run of `ping`.
#[derive(Debug, Clone)]
pub struct Ping {
    /// Number of echo requests sent.
    pub sent: u32,
    /// Number of replies received.
    pub received: u32,
    /// Round-trip times in milliseconds.
    pub rtt_ms: Vec<f64>,
    /// When the replies arrived, in seconds since 1970. Only available from [`Machine::ping_on`].
    pub at_s: Vec<f64>,
    /// The complete output of `ping`.
    pub text: String,
    /// Later requests do not count as lost, because their replies may have been under way.
    last_judged: u32,
}

impl Ping {
    /// Parses the output of the `ping` from iputils.
    ///
    /// # Panics
    /// If there is no summary.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let summary = text
            .lines()
            .find(|line| line.contains("packets transmitted"));
        let summary = summary.unwrap_or_else(|| panic!("ping printed no summary:\n{text}"));
        let number = |part: &str| {
            part.split_whitespace()
                .next()
                .and_then(|word| word.parse().ok())
        };
        let mut numbers = summary.split(',').filter_map(number);
        let rtt = |line: &str| {
            line.split("time=")
                .nth(1)?
                .split_whitespace()
                .next()?
                .parse()
                .ok()
        };
        Self {
            sent: numbers.next().unwrap_or(0),
            received: numbers.next().unwrap_or(0),
            rtt_ms: text.lines().filter_map(rtt).collect(),
            at_s: text.lines().filter_map(replied_at).collect(),
            text: text.to_owned(),
            last_judged: u32::MAX,
        }
    }

    /// Parses the replies in the output of a `ping` that is still running.
    #[must_use]
    pub fn so_far(text: &str) -> Self {
        // The last line may be incomplete.
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        Self::parse(&format!("{whole}\n0 packets transmitted, 0 received"))
    }

    /// Requests without a reply, up to the last one that was answered before [`stop_ping`]. Valid
    /// for up to 65,536 requests.
    #[must_use]
    pub fn lost(&self) -> Vec<u32> {
        let answered = self.answered();
        let last = answered.last().copied().unwrap_or(0);
        (1..=last.min(self.last_judged))
            .filter(|number| !answered.contains(number))
            .collect()
    }

    /// The numbers of the requests with a reply, counted from 1.
    fn answered(&self) -> BTreeSet<u32> {
        let number = |line: &str| {
            line.split("icmp_seq=")
                .nth(1)?
                .split_whitespace()
                .next()?
                .parse()
                .ok()
        };
        let replies = self.text.lines().filter(|line| line.contains("bytes from"));
        replies.filter_map(number).collect()
    }

    /// Returns how many seconds after `moment_s` (in seconds since 1970) the first request that was
    /// sent after that moment was answered.
    #[must_use]
    pub fn answered_after_s(&self, moment_s: f64) -> Option<f64> {
        let replies = self.at_s.iter().zip(&self.rtt_ms);
        replies
            .filter(|(at, rtt)| *at - *rtt / 1000.0 >= moment_s)
            .map(|(at, _)| at - moment_s)
            .next()
    }

    /// The longest time between two replies, in seconds.
    #[must_use]
    pub fn longest_gap_s(&self) -> f64 {
        self.at_s
            .windows(2)
            .map(|pair| pair[1] - pair[0])
            .fold(0.0, f64::max)
    }
}

/// The timestamp that `ping -D` prints before a reply.
fn replied_at(line: &str) -> Option<f64> {
    let (time, rest) = line.strip_prefix('[')?.split_once(']')?;
    rest.contains("bytes from").then(|| time.parse().ok())?
}

/// Sends a ping every 100 ms until `count` are answered, or until 2 s after the time that this
/// takes without loss. [`Ping::lost`] returns the unanswered ones, and may include one that was
/// overtaken at the end.
#[must_use]
pub fn ping(from: &Machine, to: IpAddr, count: u32) -> Ping {
    let to = to.to_string();
    // Without a deadline, `ping` waits for the last reply only twice as long as for the others, and
    // then reports it as lost.
    let deadline = (count.div_ceil(10) + 2).to_string();
    let count = count.to_string();
    let done = from.run(&[
        "ping", "-n", "-i", "0.1", "-w", &deadline, "-c", &count, &to,
    ]);
    Ping::parse(&done.stdout)
}

impl Machine {
    /// Waits until a ping to `to` is answered, then checks that two more are answered without loss.
    ///
    /// # Panics
    /// If no ping is answered in time, or if a later one is lost.
    pub fn must_ping(&self, to: IpAddr) {
        self.await_ping(to, FIRST_ANSWER);
        self.must_lose_no_ping(to, 2);
    }

    /// Sends a ping every 100 ms, and checks that the first `count` are answered, in any order.
    ///
    /// # Panics
    /// If one of them is lost.
    pub fn must_lose_no_ping(&self, to: IpAddr, count: u32) {
        // `ping -c` would exit after `count` replies, so an overtaken reply would count as lost.
        let running = self.ping_on(to, 100);
        let complete = running.wait_stdout(LATE_ANSWER, |text| {
            let answered = Ping::so_far(text).answered();
            let has_all = (1..=count).all(|number| answered.contains(&number));
            has_all.then_some(())
        });
        assert!(
            complete.is_some(),
            "pings from {} to {to} were lost:\n{}{}",
            self.name(),
            running.stdout(),
            running.stderr()
        );
    }

    /// Waits until a ping to `to` is answered.
    ///
    /// # Panics
    /// If none is answered in time.
    pub fn await_ping(&self, to: IpAddr, patience: Duration) {
        let text = to.to_string();
        let what = format!("{} can ping {to}", self.name());
        wait_until(&what, patience, || {
            (self
                .run(&["ping", "-n", "-c", "1", "-W", "0.3", &text])
                .code
                == Some(0))
            .then_some(())
        });
    }

    /// Starts to send a ping every `interval_ms` until [`stop_ping`].
    #[must_use]
    pub fn ping_on(&self, to: IpAddr, interval_ms: u32) -> Process {
        let interval = format!("{:.3}", f64::from(interval_ms) / 1000.0);
        self.start(&[
            "ping",
            "-n",
            "-D",
            "-i",
            &interval,
            "-W",
            "2",
            &to.to_string(),
        ])
    }
}

/// Stops a process from [`Machine::ping_on`] and returns its result. If replies are missing, it
/// runs for another second.
#[must_use]
pub fn stop_ping(running: Process) -> Ping {
    // A reply may have overtaken earlier ones, so wait for those.
    let answered = Ping::so_far(&running.stdout()).answered();
    let last_judged = answered.last().copied().unwrap_or(0);
    let _ = running.wait_stdout(OVERTAKEN_ANSWER, |text| {
        let lost = Ping::so_far(text).lost();
        lost.iter()
            .all(|number| *number > last_judged)
            .then_some(())
    });

    Ping {
        last_judged,
        ..stop_ping_at_once(running)
    }
}

/// Like [`stop_ping`], for a measurement that must not include the time after its load.
#[must_use]
pub fn stop_ping_at_once(mut running: Process) -> Ping {
    running.signal(Signal::INT);
    Ping::parse(&running.done(Duration::from_secs(10)).stdout)
}

/// Sends a ping every 20 ms while `happens` runs. Returns how many seconds after its end a new ping
/// was answered.
///
/// # Panics
/// If no pings are answered before the event, or none within a minute after it.
#[must_use]
pub fn resumed_after_s(from: &Machine, to: IpAddr, happens: impl FnOnce()) -> f64 {
    let running = from.ping_on(to, 20);
    let answered = |enough: &dyn Fn(&str) -> bool| {
        let found = running.wait_stdout(RESUMES, |text| enough(text).then_some(()));
        assert!(
            found.is_some(),
            "{} got no answer from {to}: {}",
            from.name(),
            running.stdout()
        );
    };
    answered(&|text| text.matches("bytes from").count() >= 50);
    happens();
    let back_s = now_s();
    answered(&|text| Ping::so_far(text).answered_after_s(back_s).is_some());
    let ping = stop_ping(running);
    ping.answered_after_s(back_s)
        .expect("a ping must have been answered")
}

/// Checks that pings are answered before and after `happens`, like [`resumed_after_s`].
pub fn must_resume(from: &Machine, to: IpAddr, happens: impl FnOnce()) {
    let _seconds = resumed_after_s(from, to, happens);
}

fn now_s() -> f64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.expect("the clock is set").as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::Ping;

    #[test]
    fn parses_the_output_of_ping() {
        let text = "PING 10.0.0.1 (10.0.0.1) 56(84) bytes of data.\n\
                    64 bytes from 10.0.0.1: icmp_seq=1 ttl=64 time=0.042 ms\n\
                    From 10.0.0.2 icmp_seq=2 Destination Host Unreachable\n\n\
                    --- 10.0.0.1 ping statistics ---\n\
                    2 packets transmitted, 1 received, +1 errors, 50% packet loss, time 1001ms\n";
        let ping = Ping::parse(text);
        assert_eq!((ping.sent, ping.received), (2, 1));
        assert_eq!(ping.rtt_ms, [0.042]);
    }

    #[test]
    fn finds_lost_pings_and_the_longest_gap() {
        let text = "[10.5] 64 bytes from 10.0.0.1: icmp_seq=1 ttl=64 time=0.042 ms\n\
                    [10.75] 64 bytes from 10.0.0.1: icmp_seq=2 ttl=64 time=0.042 ms\n\
                    [12.75] 64 bytes from 10.0.0.1: icmp_seq=4 ttl=64 time=0.042 ms\n\
                    4 packets transmitted, 3 received, 25% packet loss, time 1001ms\n";
        let ping = Ping::parse(text);
        assert_eq!(ping.lost(), [3]);
        let gap = ping.longest_gap_s();
        assert!((gap - 2.0).abs() < 1e-9, "{gap}");
        let late = "[10.5] 64 bytes from 10.0.0.1: icmp_seq=1 ttl=64 time=400 ms\n\
                    [10.75] 64 bytes from 10.0.0.1: icmp_seq=2 ttl=64 time=250 ms\n\
                    2 packets transmitted, 2 received, 0% packet loss, time 1001ms\n";
        let late = Ping::parse(late);
        assert_eq!(
            (late.answered_after_s(10.25), late.answered_after_s(10.6)),
            (Some(0.5), None)
        );
    }
}
