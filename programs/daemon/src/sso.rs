//! Carries out the Node's tasks for single sign-on: asks identity providers, and verifies tokens.
//!
//! The crate `openidconnect` speaks the protocols and checks the signatures. `people` has the flows
//! for a person, `workloads` the token of a job or a pod, `issuers` the keys, and `https` the
//! connections. The Node decides who may join.
//!
//! Must never: log a token, or follow a redirect.

mod claims;
mod https;
mod issuers;
mod people;
mod workloads;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hopmesh::engine::Driver;
use node::{LoginOutcome, LoginTask, LoginWork};
use platform::clock;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use wire::login::LoginRefusal;

pub(crate) use self::issuers::{Issuer, Issuers, Source, check_keys};
use self::people::Flows;

/// Outcomes that can wait for the control thread. Further tasks wait for a place.
const OUTCOMES_MAX: usize = 64;
/// How long a node that stops waits for its checks.
const FINISH_TIMEOUT: Duration = Duration::from_secs(8);
/// Characters of a reason that are kept. Parts of it come from the network.
const DETAIL_LENGTH_MAX: usize = 300;

/// The result of the task with a ticket.
pub(crate) type Outcome = (u64, LoginOutcome);

/// The running tasks. The Node limits their number.
pub(crate) struct Sso {
    pub(crate) issuers: Arc<Issuers>,
    tasks: BTreeMap<u64, Running>,
    next_review: Option<Instant>,
    sender: mpsc::Sender<Outcome>,
    outcomes: mpsc::Receiver<Outcome>,
}

struct Running {
    handle: AbortHandle,
    is_check: bool,
}

/// Why a task has failed.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    refusal: LoginRefusal,
    /// The reason for an admin.
    pub(crate) detail: String,
}

impl Sso {
    pub(crate) fn new(driver: &mut Driver) -> Self {
        driver.users_mut().handle_login_support();
        let (sender, outcomes) = mpsc::channel(OUTCOMES_MAX);
        Self {
            issuers: Arc::default(),
            tasks: BTreeMap::new(),
            next_review: None,
            sender,
            outcomes,
        }
    }

    /// Starts the Node's new tasks, and stops those that it no longer waits for.
    pub(crate) fn review(&mut self, driver: &mut Driver) {
        let mut has_new = false;
        while let Some(LoginTask { ticket, work }) = driver.users_mut().poll_task() {
            let source = Source::new(self.issuers.clone(), driver.web_connector());
            let is_check = is_check(&work);
            let task = tokio::spawn(run(ticket, work, source, self.sender.clone()));
            let handle = task.abort_handle();
            self.tasks.insert(ticket, Running { handle, is_check });
            has_new = true;
        }

        // The Node forgets idle logins at its regular review.
        let next_review = Some(driver.next_review());
        if has_new | (std::mem::replace(&mut self.next_review, next_review) != next_review) {
            self.stop_unwanted(driver);
        }
    }

    /// Waits for the next outcome. Cancel-safe.
    pub(crate) async fn next_outcome(&mut self) -> Outcome {
        let outcome = self.outcomes.recv().await;
        outcome.expect("this holds a sender")
    }

    pub(crate) fn handle_outcome(&mut self, (ticket, outcome): Outcome, driver: &mut Driver) {
        driver.handle_login_outcome(ticket, outcome, clock::now());
        self.stop_unwanted(driver);
    }

    /// Waits for the running checks. The provider may have replaced their refresh tokens, and the
    /// loss of a new one would end its user's login.
    pub(crate) async fn finish_checks(mut self, driver: &mut Driver) {
        let finish = async {
            while self.tasks.values().any(|task| task.is_check) {
                let outcome = self.next_outcome().await;
                self.handle_outcome(outcome, driver);
            }
        };
        let _too_slow = timeout(FINISH_TIMEOUT, finish).await;
    }

    fn stop_unwanted(&mut self, driver: &Driver) {
        let is_unwanted = |ticket: &u64, _: &mut Running| !driver.users().waits_for(*ticket);
        for (_, task) in self.tasks.extract_if(.., is_unwanted) {
            task.handle.abort();
        }
    }
}

/// Passes the outcomes of one task to the control thread.
struct Reporter {
    ticket: u64,
    outcomes: mpsc::Sender<Outcome>,
}

impl Reporter {
    async fn send(&self, outcome: LoginOutcome) {
        let _stopping = self.outcomes.send((self.ticket, outcome)).await;
    }
}

async fn run(ticket: u64, work: LoginWork, source: Source, outcomes: mpsc::Sender<Outcome>) {
    let is_check = is_check(&work);
    let reporter = Reporter { ticket, outcomes };

    let outcome = carry_out(work, &source, &reporter).await;
    let outcome = outcome.unwrap_or_else(|Failure { refusal, detail }| {
        // Any stranger can make a login fail, so those are for debugging.
        if is_check || refusal == LoginRefusal::ProviderUnreachable {
            tracing::info!(detail, "a request to an identity provider has failed");
        } else {
            tracing::debug!(detail, "a login has failed");
        }
        LoginOutcome::Failed { refusal, detail }
    });
    reporter.send(outcome).await;
}

/// Whether this is the regular check of an account, for which no person waits.
fn is_check(work: &LoginWork) -> bool {
    matches!(work, LoginWork::Refresh { .. })
}

async fn carry_out(
    work: LoginWork,
    source: &Source,
    reporter: &Reporter,
) -> Result<LoginOutcome, Failure> {
    let tokens = match work {
        LoginWork::Redeem {
            provider,
            code,
            verifier,
            nonce,
        } => {
            let flows = Flows::new(&provider, source).await?;
            flows.redeem(code, verifier, nonce).await?
        }
        LoginWork::Code(provider) => {
            let flows = Flows::new(&provider, source).await?;
            let request = flows.request_code().await?;
            reporter.send(people::prompt_for(&request)).await;
            flows.await_code(&request).await?
        }
        LoginWork::Refresh {
            provider,
            token,
            subject,
        } => {
            let flows = Flows::new(&provider, source).await?;
            flows.refresh(&token, &subject).await?
        }
        LoginWork::Probe(provider) => {
            let ca = provider.ca.as_deref();
            source.discover_again(&provider.issuer, ca).await?;
            return Ok(LoginOutcome::Reachable);
        }
        LoginWork::Verify {
            workloads,
            token,
            audience,
            bound_audience,
        } => {
            let audiences = [bound_audience, audience];
            let verified = workloads::verify(&token, &workloads, &audiences, source).await?;
            return Ok(LoginOutcome::Verified(verified));
        }
    };
    Ok(LoginOutcome::Tokens(tokens))
}

impl Failure {
    fn new(refusal: LoginRefusal, detail: impl ToString) -> Self {
        let detail = sdk::clean(&detail.to_string());
        Self {
            refusal,
            detail: detail.chars().take(DETAIL_LENGTH_MAX).collect(),
        }
    }

    /// A failure whose reason is an error with all its causes.
    fn of(refusal: LoginRefusal, error: &(dyn std::error::Error + 'static)) -> Self {
        let causes = anyhow::Chain::new(error).map(ToString::to_string);
        Self::new(refusal, Vec::from_iter(causes).join(": "))
    }

    fn unreachable(detail: impl ToString) -> Self {
        Self::new(LoginRefusal::ProviderUnreachable, detail)
    }
}
