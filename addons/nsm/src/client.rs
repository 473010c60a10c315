//! Decides how one request of a client gets its vwire. A state machine without I/O; `driver` drives
//! it.
//!
//! ```text
//! Authorizing ─ known end ─────────────────────────────▶ Calling ─▶ Configuring ─▶ Done
//!      ├─────── the service `mesh` ─────────▶ Opening ────────────▶ Configuring ─▶ Done
//!      └─────── other services ─▶ Reading ─▶ Opening ─▶ Calling ─▶ Configuring ─▶ Done
//! ```
//!
//! After a failed refresh, the request continues as if it had no end. After a failed candidate, it
//! opens an end for the next one, or pauses and reads the directory again. An event that the state
//! does not expect is ignored.

mod driver;

use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;
use std::time::Instant;

use api::{OpenWireRequest, Wire, WireRole};
use ipnet::IpNet;
use nsm_helper::Plan;
use nsm_protocol::connection;
use nsm_protocol::connectioncontext::ConnectionContext;
use ring::digest::{SHA256, digest};
use tonic::{Code, Result, Status};

pub(crate) use self::driver::Clients;
use crate::annotation::{Annotation, describe_end};
use crate::directory::{Directory, MESH, Offer, payload};
use crate::end::new_vwire;
use crate::limits::RETRY;
use crate::message::{EndState, Open};
use crate::request::{self, Request};
use crate::search::{Candidate, RoundRobin, Search};
use crate::{device, plan};

pub(crate) struct Client<'a> {
    request: &'a Request,
    environment: Environment<'a>,
    state: State,
    outputs: VecDeque<Output>,
}

/// The circumstances of a request.
pub(crate) struct Environment<'a> {
    /// The name of this manager's network.
    pub(crate) network: &'a str,
    /// The prefixes in which no client of this machine accepts addresses or routes.
    pub(crate) excluded: &'a [IpNet],
    /// Why the request has no namespace, which a new end needs.
    pub(crate) namespace_error: Option<Status>,
    /// Random bytes for the IDs and numbers of new ends.
    pub(crate) seed: [u8; 32],
}

/// The description of an end.
#[derive(Clone)]
pub(crate) struct Draft {
    pub(crate) vwire: OpenWireRequest,
    pub(crate) state: EndState,
}

/// Work for the driver, which completes each output before it polls again. Outputs apply to the end
/// opened last, or else to the existing end.
pub(crate) enum Output {
    /// Close the known end, because this request replaces it.
    CloseKnown,
    /// Ask the access policy, and call [`Client::handle_authorization`].
    Authorize,
    /// Call [`Client::handle_directory`].
    ReadDirectory,
    /// Create an end, open it in the node, and call [`Client::handle_opened`].
    Open(Box<Draft>),
    /// Call the manager of the node with this ID, and then [`Client::handle_answer`].
    Call(String, Box<Open>),
    /// Give the end this state and device, and call [`Client::handle_configured`].
    Configure(Box<EndState>, Box<anyhow::Result<Plan>>),
    /// Free the new end, whose setup has failed.
    Release,
    /// The request has ended.
    Finish(Outcome),
    /// Call [`Client::handle_wake`] at this time, or when the directory changes. Without a time, no
    /// pause is running.
    Wait(Option<Instant>),
}

pub(crate) enum Outcome {
    /// Commit the end, and return its connection.
    Granted,
    /// Pass the request to the manager of another network.
    Foreign,
    Refused(Status),
}

enum State {
    Authorizing(Option<Draft>),
    Reading(Option<Search>),
    Pausing(Search, Instant),
    Opening(Purpose, Draft),
    /// The string is the name of the endpoint's node.
    Calling(Purpose, Draft, String),
    Configuring(Purpose),
    Done,
}

/// Why an end is being set up, which decides how the request continues after a failure.
enum Purpose {
    Refresh,
    Guest,
    Candidate(Search, Rc<Offer>),
}

impl<'a> Client<'a> {
    /// `known` is the end that the client's user already has with the request's ID.
    pub(crate) fn new(
        request: &'a Request,
        mut known: Option<Draft>,
        environment: Environment<'a>,
    ) -> Self {
        let wanted = &request.connection;
        let is_foreign = wanted
            .network_service
            .split_once('@')
            .is_some_and(|(_, name)| name != environment.network);
        let mut client = Self {
            request,
            environment,
            state: State::Done,
            outputs: VecDeque::new(),
        };
        if let Err(error) = device::check_size(wanted) {
            client.finish(Outcome::Refused(error));
            return client;
        }
        let is_replaced = |known: &mut Draft| {
            wanted.state() == connection::State::ReselectRequested
                || known.state.connection.network_service != wanted.network_service
                || (known.vwire.role() == WireRole::Guest
                    && known.vwire.service != request.guest_name(&known.vwire.id))
        };
        if known.take_if(is_replaced).is_some() {
            client.outputs.push_back(Output::CloseKnown);
        }
        if is_foreign {
            client.finish(Outcome::Foreign);
        } else {
            client.enter(State::Authorizing(known), Output::Authorize);
        }
        client
    }

    pub(crate) fn handle_authorization(&mut self, result: Result<()>) {
        match (mem::replace(&mut self.state, State::Done), result) {
            (State::Authorizing(_), Err(error)) => self.finish(Outcome::Refused(error)),
            (State::Authorizing(Some(known)), Ok(())) => self.refresh(known),
            (State::Authorizing(None), Ok(())) => self.start_new_end(),
            (other, _) => self.state = other,
        }
    }

    /// `is_unreachable` receives the ID of a node.
    pub(crate) fn handle_directory(
        &mut self,
        directory: &Directory,
        turns: &mut RoundRobin,
        is_unreachable: impl Fn(&str) -> bool,
        now: Instant,
    ) {
        let State::Reading(search) = &mut self.state else {
            return;
        };
        let mut search = search
            .take()
            .unwrap_or_else(|| Search::new(self.request, directory, now));
        search.start_round(self.request, directory, turns, is_unreachable);
        self.try_next(search, now);
    }

    pub(crate) fn handle_opened(&mut self, result: Result<Wire>, now: Instant) {
        match (mem::replace(&mut self.state, State::Done), result) {
            (State::Opening(purpose, _), Err(error)) => self.recover(purpose, error, now),
            (State::Opening(Purpose::Guest, mut draft), Ok(guest)) => {
                draft.state.connection.context = Some(request::guest_context(guest));
                draft.state.connection.network_service_endpoint_name = MESH.into();
                self.configure(Purpose::Guest, draft, "");
            }
            (State::Opening(purpose, mut draft), Ok(opened)) => {
                let context = draft.state.connection.context.get_or_insert_default();
                context.mtu = plan::mtu(opened.mtu, context.mtu);
                self.call(purpose, draft, opened.peer);
            }
            (other, _) => self.state = other,
        }
    }

    /// Receives the context with which the endpoint has answered.
    pub(crate) fn handle_answer(&mut self, result: Result<ConnectionContext>, now: Instant) {
        match (mem::replace(&mut self.state, State::Done), result) {
            (State::Calling(purpose, mut draft, node), Ok(answer)) => {
                let context = draft.state.connection.context.get_or_insert_default();
                *context = ConnectionContext {
                    mtu: plan::mtu(context.mtu, answer.mtu),
                    ..answer
                };
                self.configure(purpose, draft, &node);
            }
            // A vwire keeps its endpoint while the other manager restarts. Only an expired lease
            // shows that it is gone.
            (State::Calling(Purpose::Refresh, draft, node), Err(error))
                if error.code() == Code::Unavailable =>
            {
                self.configure(Purpose::Refresh, draft, &node);
            }
            (State::Calling(purpose, ..), Err(error)) => self.abandon(purpose, error, now),
            (other, _) => self.state = other,
        }
    }

    pub(crate) fn handle_configured(&mut self, result: Result<()>, now: Instant) {
        match (mem::replace(&mut self.state, State::Done), result) {
            (State::Configuring(_), Ok(())) => self.finish(Outcome::Granted),
            (State::Configuring(purpose), Err(error)) => self.abandon(purpose, error, now),
            (other, _) => self.state = other,
        }
    }

    pub(crate) fn handle_wake(&mut self, now: Instant) {
        match mem::replace(&mut self.state, State::Done) {
            State::Pausing(search, _) => match search.failure(now) {
                Some(error) => self.finish(Outcome::Refused(error)),
                None => self.enter(State::Reading(Some(search)), Output::ReadDirectory),
            },
            other @ (State::Authorizing(_)
            | State::Reading(_)
            | State::Opening(..)
            | State::Calling(..)
            | State::Configuring(_)
            | State::Done) => self.state = other,
        }
    }

    pub(crate) fn poll_output(&mut self) -> Output {
        let deadline = if let State::Pausing(_, until) = self.state {
            Some(until)
        } else {
            None
        };
        self.outputs.pop_front().unwrap_or(Output::Wait(deadline))
    }

    fn refresh(&mut self, Draft { vwire, state }: Draft) {
        let node = Annotation::Node
            .get(&state.connection)
            .unwrap_or_default()
            .to_owned();
        let draft = Draft {
            state: self.request.state_after(&vwire.id, state),
            vwire,
        };
        if draft.vwire.role() == WireRole::Client {
            self.call(Purpose::Refresh, draft, node);
        } else {
            self.configure(Purpose::Refresh, draft, &node);
        }
    }

    fn start_new_end(&mut self) {
        if let Some(error) = self.environment.namespace_error.take() {
            return self.finish(Outcome::Refused(error));
        }
        if self.request.service() != MESH {
            return self.enter(State::Reading(None), Output::ReadDirectory);
        }
        let (id, _) = self.next_id_and_number();
        let state = self.request.initial_state(&id);
        let name = self.request.guest_name(&id);
        self.open(
            Purpose::Guest,
            Draft {
                vwire: new_vwire(id, WireRole::Guest, &name),
                state,
            },
        );
    }

    fn try_next(&mut self, mut search: Search, now: Instant) {
        let Some(Candidate { offer, is_ethernet }) = search.next(now) else {
            self.state = State::Pausing(search, now + RETRY);
            return;
        };
        let (id, number) = self.next_id_and_number();
        let state = self.request.state_for(&id, &offer);
        let vwire = new_vwire(id, WireRole::Client, self.request.service());
        let vwire = OpenWireRequest {
            peer_id: offer.node.clone(),
            number,
            is_ethernet,
            ..vwire
        };
        self.open(Purpose::Candidate(search, offer), Draft { vwire, state });
    }

    fn open(&mut self, purpose: Purpose, draft: Draft) {
        self.enter(
            State::Opening(purpose, draft.clone()),
            Output::Open(draft.into()),
        );
    }

    fn call(&mut self, purpose: Purpose, draft: Draft, node: String) {
        let excluded = self.request.excluded_prefixes(self.environment.excluded);
        let open = Open {
            number: draft.vwire.number,
            uid: self.request.owner.uid,
            connection: request::onward(&draft.vwire, &draft.state.connection, excluded),
            is_refresh: matches!(purpose, Purpose::Refresh),
        };
        let output = Output::Call(draft.vwire.peer_id.clone(), open.into());
        self.enter(State::Calling(purpose, draft, node), output);
    }

    fn configure(&mut self, purpose: Purpose, Draft { vwire, mut state }: Draft, node: &str) {
        describe_end(&mut state.connection, "client", node);
        state.connection.payload = payload(vwire.is_ethernet).into();
        let context = state.connection.context.get_or_insert_default();
        // NSM's client crashes without a DNS context.
        context.dns_context.get_or_insert_default();
        // That client repeats our answer in its next request, so the endpoint must not be able to
        // edit the exclusions.
        context.ip_context.get_or_insert_default().excluded_prefixes =
            self.request.excluded_prefixes(&[]);
        let is_guest = vwire.role() == WireRole::Guest;
        let excluded = if is_guest {
            vec![]
        } else {
            self.request.excluded_prefixes(self.environment.excluded)
        };
        let plan = plan::client(context, &excluded);
        self.enter(
            State::Configuring(purpose),
            Output::Configure(state.into(), plan.into()),
        );
    }

    /// Gives up an end that the node has opened.
    fn abandon(&mut self, purpose: Purpose, error: Status, now: Instant) {
        let is_known = matches!(purpose, Purpose::Refresh);
        self.outputs.push_back(if is_known {
            Output::CloseKnown
        } else {
            Output::Release
        });
        self.recover(purpose, error, now);
    }

    fn recover(&mut self, purpose: Purpose, error: Status, now: Instant) {
        match purpose {
            Purpose::Refresh => self.start_new_end(),
            Purpose::Guest => self.finish(Outcome::Refused(error)),
            Purpose::Candidate(mut search, offer) => {
                search.record_failure(offer, error);
                self.try_next(search, now);
            }
        }
    }

    fn finish(&mut self, outcome: Outcome) {
        self.enter(State::Done, Output::Finish(outcome));
    }

    fn enter(&mut self, state: State, output: Output) {
        self.state = state;
        self.outputs.push_back(output);
    }

    /// The number of a vwire has 31 bits.
    fn next_id_and_number(&mut self) -> (String, u32) {
        let seed = &mut self.environment.seed;
        let next = digest(&SHA256, seed);
        seed.copy_from_slice(next.as_ref());
        let [id @ .., a, b, c, d] = *seed;
        (
            id[..16].iter().map(|byte| format!("{byte:02x}")).collect(),
            u32::from_be_bytes([a, b, c, d]) >> 1,
        )
    }
}

#[cfg(test)]
mod tests;
