use std::time::Duration;

use nsm_protocol::connection::Connection;
use nsm_protocol::connectioncontext::IpContext;
use nsm_protocol::registry::{Destination, Match, NetworkService, NetworkServiceEndpoint};

use super::*;
use crate::end::Owner;
use crate::limits::{CONNECTION_MAX, ENDPOINT_TIMEOUT, REGISTRATION_TIMEOUT};

/// With this seed, the first request starts at the first of up to four endpoints.
const FIRST_ENDPOINT_FIRST: u16 = 11;

/// Answers the outputs of a client in virtual time. Each endpoint has the name of its node.
struct World {
    now: Instant,
    directory: Directory,
    turns: RoundRobin,
    excluded: Vec<IpNet>,
    namespace_error: Option<Status>,
    unreachable: &'static str,
    /// Each entry makes one step with this text fail.
    failures: Vec<(&'static str, Code)>,
    call_duration: Duration,
    answer: ConnectionContext,
    /// The end that the driver would hold.
    end: Option<Draft>,
    calls: Vec<Open>,
    error: Option<Status>,
}

impl World {
    fn new(endpoints: &[&str]) -> Self {
        let mut world = Self {
            now: Instant::now(),
            directory: Directory::default(),
            turns: RoundRobin::new(FIRST_ENDPOINT_FIRST),
            excluded: vec![],
            namespace_error: None,
            unreachable: "",
            failures: vec![],
            call_duration: Duration::ZERO,
            answer: context("10.9.0.2/32", &[]),
            end: None,
            calls: vec![],
            error: None,
        };
        for name in endpoints {
            let endpoint = NetworkServiceEndpoint {
                name: (*name).into(),
                ..Default::default()
            };
            let offer = Offer {
                node: (*name).into(),
                uid: 7,
                endpoint,
            };
            world
                .directory
                .offers
                .entry("db".into())
                .or_default()
                .push(offer.into());
        }
        world
    }

    /// Runs a request to its end, and returns its steps.
    fn run(&mut self, request: &Request) -> String {
        let excluded = self.excluded.clone();
        let namespace_error = self.namespace_error.clone();
        let seed = [self.calls.len() as u8; 32];
        let environment = Environment {
            network: "home",
            excluded: &excluded,
            namespace_error,
            seed,
        };
        let mut client = Client::new(request, self.end.clone(), environment);
        let mut steps = vec![];
        while !["granted", "foreign", "refused"]
            .map(String::from)
            .iter()
            .any(|last| steps.contains(last))
        {
            steps.push(self.step(&mut client));
        }
        assert!(matches!(client.poll_output(), Output::Wait(None)));
        steps.join(", ")
    }

    fn step(&mut self, client: &mut Client<'_>) -> String {
        match client.poll_output() {
            Output::CloseKnown => self.end.take().map(|_| "close").unwrap(),
            Output::Release => self.end.take().map(|_| "release").unwrap(),
            Output::Authorize => {
                client.handle_authorization(self.result("authorize"));
                "authorize"
            }
            Output::ReadDirectory => {
                let is_unreachable = |node: &str| node == self.unreachable;
                client.handle_directory(&self.directory, &mut self.turns, is_unreachable, self.now);
                "read"
            }
            Output::Open(draft) => {
                assert!(self.end.is_none(), "the previous end would leak");
                let peer = draft.vwire.peer_id.clone();
                let wire = Wire {
                    peer,
                    mtu: 1400,
                    addresses: vec!["100.64.0.9".into()],
                    ..Wire::default()
                };
                let result = self.result("open");
                self.end = result.is_ok().then_some(*draft);
                client.handle_opened(result.map(|()| wire), self.now);
                "open"
            }
            Output::Call(node, open) => {
                let step = format!(
                    "{} {node}",
                    if open.is_refresh { "refresh" } else { "call" }
                );
                self.calls.push(*open);
                self.now += self.call_duration;
                client.handle_answer(self.result(&step).map(|()| self.answer.clone()), self.now);
                return step;
            }
            Output::Configure(state, plan) => {
                let usable = plan.map_err(|error| Status::failed_precondition(error.to_string()));
                self.end.as_mut().unwrap().state = *state;
                client.handle_configured(usable.and(self.result("configure")), self.now);
                "configure"
            }
            Output::Wait(deadline) => {
                self.now = deadline.unwrap();
                client.handle_wake(self.now);
                "wait"
            }
            Output::Finish(Outcome::Granted) => "granted",
            Output::Finish(Outcome::Foreign) => "foreign",
            Output::Finish(Outcome::Refused(error)) => {
                self.error = Some(error);
                "refused"
            }
        }
        .into()
    }

    fn result(&mut self, step: &str) -> Result<()> {
        let Some(index) = self
            .failures
            .iter()
            .position(|(failing, _)| *failing == step)
        else {
            return Ok(());
        };
        Err(Status::new(self.failures.remove(index).1, step))
    }

    fn connection(&self) -> &Connection {
        &self.end.as_ref().unwrap().state.connection
    }

    fn error(&self) -> &str {
        self.error.as_ref().unwrap().message()
    }
}

fn request(service: &str) -> Request {
    let owner = Owner {
        uid: 1000,
        ..Owner::default()
    };
    Request {
        owner,
        connection: Connection {
            network_service: service.into(),
            ..Default::default()
        },
    }
}

fn context(address: &str, excluded: &[&str]) -> ConnectionContext {
    let excluded_prefixes = excluded.iter().map(ToString::to_string).collect();
    let ip = IpContext {
        src_ip_addrs: vec![address.into()],
        excluded_prefixes,
        ..Default::default()
    };
    ConnectionContext {
        ip_context: Some(ip),
        ..Default::default()
    }
}

fn ip(connection: &Connection) -> IpContext {
    connection.context.clone().unwrap().ip_context.unwrap()
}

/// A world in which the client has a vwire to the endpoint `a`.
fn connected() -> World {
    let mut world = World::new(&["a", "b"]);
    assert_eq!(
        world.run(&request("db")),
        "authorize, read, open, call a, configure, granted"
    );
    world
}

#[test]
fn a_new_vwire_gets_the_endpoints_answer_within_the_mtu_of_the_path() {
    let mut world = World::new(&["a"]);
    world.answer.mtu = 9000;
    world.run(&request("db@home"));
    let context = world.connection().context.clone().unwrap();
    assert_eq!((context.mtu, context.dns_context.is_some()), (1400, true));
    assert_eq!(ip(world.connection()).src_ip_addrs, ["10.9.0.2/32"]);
    assert_eq!(Annotation::Node.get(world.connection()), Some("a"));
    assert_eq!(
        (
            world.calls[0].uid,
            &*world.calls[0].connection.network_service
        ),
        (1000, "db")
    );
}

#[test]
fn a_denied_or_oversized_request_changes_nothing() {
    let mut world = connected();
    world.failures = vec![("authorize", Code::PermissionDenied)];
    assert_eq!(world.run(&request("db")), "authorize, refused");
    assert_eq!(world.run(&request(&"x".repeat(CONNECTION_MAX))), "refused");
}

#[test]
fn a_refresh_keeps_its_end_without_a_namespace_and_while_the_other_manager_restarts() {
    let mut world = connected();
    let before = world.connection().clone();
    world.namespace_error = Some(Status::invalid_argument("no namespace"));
    world.failures = vec![("refresh a", Code::Unavailable)];
    for _ in 0..2 {
        assert_eq!(
            world.run(&request("db")),
            "authorize, refresh a, configure, granted"
        );
        assert_eq!(world.connection(), &before);
    }
    world.failures = vec![("refresh a", Code::NotFound)];
    assert_eq!(
        world.run(&request("db")),
        "authorize, refresh a, close, refused"
    );
    assert_eq!(world.error(), "no namespace");
}

#[test]
fn a_restarted_client_becomes_the_owner_of_its_end() {
    let mut world = connected();
    let mut restarted = request("db");
    restarted.owner.pid = Some(42);
    assert_eq!(
        world.run(&restarted),
        "authorize, refresh a, configure, granted"
    );
    assert_eq!(world.end.unwrap().state.owner, restarted.owner);
}

#[test]
fn a_failed_refresh_leads_to_a_new_end() {
    for step in ["refresh a", "configure"] {
        let mut world = connected();
        let id = world.connection().id.clone();
        world.failures = vec![(step, Code::FailedPrecondition)];
        let steps = world.run(&request("db"));
        assert!(
            steps.ends_with(&format!(
                "{step}, close, read, open, call b, configure, granted"
            )),
            "{steps}"
        );
        assert_ne!(world.connection().id, id);
    }
}

#[test]
fn a_reselection_or_another_service_replaces_the_end() {
    let mut reselect = request("db");
    reselect
        .connection
        .set_state(connection::State::ReselectRequested);
    assert_eq!(
        connected().run(&reselect),
        "close, authorize, read, open, call b, configure, granted"
    );
    assert_eq!(connected().run(&request("db@office")), "close, foreign");
}

#[test]
fn each_failed_candidate_is_released_and_the_next_gets_another_number() {
    let mut world = World::new(&["a", "b", "c", "d"]);
    world.failures = ["open", "call b", "configure"]
        .map(|step| (step, Code::Unknown))
        .into();
    assert_eq!(
        world.run(&request("db")),
        "authorize, read, open, open, call b, release, open, call c, configure, release, open, \
         call d, configure, granted"
    );
    assert_ne!(world.calls[0].number, world.calls[1].number);
}

#[test]
fn a_starting_endpoint_is_tried_again_and_a_refusing_one_is_not() {
    let mut world = World::new(&["a"]);
    world.failures = vec![
        ("call a", Code::NotFound),
        ("call a", Code::Unavailable),
        ("call a", Code::Unknown),
    ];
    let steps = world.run(&request("db"));
    assert_eq!(
        (steps.matches("call a").count(), world.error()),
        (3, "call a"),
        "{steps}"
    );
}

#[test]
fn without_an_endpoint_the_request_waits_and_then_names_the_missing_labels() {
    let mut world = World::new(&["a"]);
    let route = Destination {
        destination_selector: [("app".into(), "filter".into())].into(),
        weight: 0,
    };
    let matches = vec![Match {
        routes: vec![route],
        ..Default::default()
    }];
    world.directory.services.insert(
        "db".into(),
        (
            1,
            NetworkService {
                matches,
                ..Default::default()
            },
        ),
    );
    let started = world.now;
    assert!(!world.run(&request("db")).contains("open"));
    assert_eq!(world.now - started, REGISTRATION_TIMEOUT);
    assert!(
        world
            .error()
            .ends_with("`hopmesh wire offer --label app=filter`"),
        "{}",
        world.error()
    );
}

#[test]
fn no_candidate_is_tried_after_the_client_has_given_up() {
    let mut world = World::new(&["a", "b", "c"]);
    world.call_duration = ENDPOINT_TIMEOUT;
    world.failures = vec![
        ("call a", Code::DeadlineExceeded),
        ("call b", Code::DeadlineExceeded),
    ];
    assert!(
        world
            .run(&request("db"))
            .ends_with("call b, release, wait, refused")
    );
}

#[test]
fn endpoints_take_turns_and_a_named_one_comes_first_if_it_is_reachable() {
    let mut world = World::new(&["a", "b"]);
    let choose = |world: &mut World, name: &str| {
        let mut request = request("db");
        request.connection.network_service_endpoint_name = name.into();
        world.end = None;
        world.run(&request);
        world.connection().network_service_endpoint_name.clone()
    };
    assert_eq!(
        ["", "", "", "b", "b"].map(|name| choose(&mut world, name)),
        ["a", "b", "a", "b", "b"]
    );
    world.unreachable = "b";
    assert_eq!(["b", "b"].map(|name| choose(&mut world, name)), ["a", "a"]);
}

#[test]
fn the_answer_of_one_endpoint_never_reaches_another() {
    for (endpoint, addresses) in [("a", 1), ("b", 0)] {
        let mut world = World::new(&[endpoint]);
        world.run(&Request {
            connection: connected().connection().clone(),
            ..request("db")
        });
        assert_eq!(ip(&world.calls[0].connection).src_ip_addrs.len(), addresses);
    }
}

#[test]
fn an_endpoint_learns_all_exclusions_and_cannot_edit_or_ignore_them() {
    let mut request = request("db");
    request.connection.context = Some(context("10.9.0.2/32", &["10.1.0.0/16"]));
    for (address, last_step) in [
        ("10.9.0.2/32", "granted"),
        ("10.1.0.2/32", "refused"),
        ("10.2.0.2/32", "refused"),
    ] {
        let mut world = World::new(&["a"]);
        world.excluded = vec!["10.2.0.0/16".parse().unwrap()];
        world.answer = context(address, &["0.0.0.0/0"]);
        assert!(world.run(&request).ends_with(last_step), "{address}");
        assert_eq!(
            ip(&world.calls[0].connection).excluded_prefixes,
            ["10.1.0.0/16", "10.2.0.0/16"]
        );
        assert!(
            world
                .end
                .is_none_or(|end| ip(&end.state.connection).excluded_prefixes == ["10.1.0.0/16"])
        );
    }
}

#[test]
fn a_guest_needs_no_endpoint_and_a_user_cannot_choose_its_whole_name() {
    let mut world = World::new(&[]);
    world.excluded = vec!["100.64.0.0/10".parse().unwrap()];
    let mut request = request(MESH);
    request
        .connection
        .labels
        .insert("name".into(), "web".into());
    world.failures = vec![("configure", Code::FailedPrecondition)];
    assert_eq!(
        world.run(&request),
        "authorize, open, configure, release, refused"
    );
    assert_eq!(world.run(&request), "authorize, open, configure, granted");
    assert_eq!(world.run(&request), "authorize, configure, granted");
    assert_eq!(ip(world.connection()).src_ip_addrs, ["100.64.0.9/32"]);
    assert_eq!(world.end.unwrap().vwire.service, "web-u1000");
    request.owner.is_operator = true;
    assert_eq!(request.guest_name(""), "web");
}

#[test]
fn a_guest_with_another_name_replaces_the_end() {
    let mut world = World::new(&[]);
    let mut request = request(MESH);
    world.run(&request);
    assert_eq!(world.run(&request), "authorize, configure, granted");
    request
        .connection
        .labels
        .insert("name".into(), "web".into());
    assert_eq!(
        world.run(&request),
        "close, authorize, open, configure, granted"
    );
    assert_eq!(world.end.unwrap().vwire.service, "web-u1000");
}

#[test]
fn unexpected_events_do_not_skip_the_authorization() {
    let request = request("db");
    let environment = Environment {
        network: "home",
        excluded: &[],
        namespace_error: None,
        seed: [0; 32],
    };
    let mut client = Client::new(&request, None, environment);
    let mut world = World::new(&["a"]);
    client.handle_directory(&world.directory, &mut world.turns, |_| false, world.now);
    client.handle_opened(Ok(Wire::default()), world.now);
    client.handle_answer(Ok(ConnectionContext::default()), world.now);
    client.handle_configured(Ok(()), world.now);
    client.handle_wake(world.now);
    assert_eq!(
        [world.step(&mut client), world.step(&mut client)],
        ["authorize", "read"]
    );
}
