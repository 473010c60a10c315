//! The enrolments of a [login](wire::login). The component `logins` decides about them.
//!
//! An admin passes each call on to it, and answers or admits as it says. A member that renews the
//! login of its user calls like a joiner, because a blocked machine may reach no admin by a session.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use ledger::{Admission, Cause, Decision, Invite, InviteEnd, Keys};
use nat::Remote;
use wire::datagram::Datagram;
use wire::enrolment::{Answer, EnrolmentRefusal, Request};
use wire::invite::{InviteProof, InviteRole};
use wire::login::{LoginCall, LoginReply, Page};
use wire::open::LINK_ID;
use wire::{Chain, InviteId, Name, NodeId};

use super::{Context, Membership, MembershipOutput};
use crate::enrolment_relay::JoinerPath;
use crate::issuer::Requester;
use crate::joiner::{JoinError, JoinOutput, Joiner, LoginMethod, LoginPrompt};
use crate::limits::WORKLOAD_INVITE_LIFE;
use crate::redemption::Applicant;
use crate::request::InviteRequest;
use component::CommandError;

/// Stands for this node in a renewal that it serves itself. No datagram is sent there.
const ITSELF: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

/// A machine that has proved its keys and its address, and waits for the answer to a call.
pub struct LoginApplicant {
    requester: Requester,
    request: Request,
    /// Its public keys.
    pub keys: Keys,
    /// Where its call has come from.
    pub origin: Origin,
    /// Whether it is a member already.
    pub is_renewal: bool,
}

/// Where a call comes from.
#[derive(Clone, Copy)]
pub struct Origin {
    /// The member that has relayed it. That one can claim any prefix.
    pub relay: Option<NodeId>,
    /// See [`fastpath::Prefix::wide`].
    pub prefix: u64,
}

impl Origin {
    fn of(way: JoinerPath) -> Self {
        let relay = match way {
            JoinerPath::Through { member, .. } => Some(member),
            JoinerPath::Direct(_) | JoinerPath::Own => None,
        };
        let prefix = way.prefix().wide();
        Self { relay, prefix }
    }
}

/// The state of the renewal of this machine's login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Renewal {
    /// It is under way. This is the latest thing that a person must do for it.
    Running(Option<LoginPrompt>),
    /// The login of this user is renewed.
    Done(Name),
    /// It has failed.
    Failed(JoinError),
}

/// The renewal of this machine's login.
pub(super) struct OwnLogin {
    pub(super) joiner: Joiner,
    pub(super) state: Renewal,
    /// When to poll the joiner; `None` after its end.
    pub(super) next: Option<Instant>,
    /// Our answers to it, if this node is an admin.
    pub(super) answers: Vec<Vec<u8>>,
}

/// An admin's part.
impl Membership {
    /// Notes whether the policy has an identity provider or a workload.
    pub fn handle_login_setting(&mut self, accepts_logins: bool) {
        if std::mem::replace(&mut self.accepts_logins, accepts_logins) != accepts_logins {
            self.push(MembershipOutput::InvitesChanged);
        }
    }

    /// Whether this node answers logins itself.
    pub fn serves_logins(&self) -> bool {
        self.accepts_logins && self.is_admin()
    }

    /// The link for logins, with the addresses of this node and of members that relay for it.
    pub fn login_link(&self, page: Option<Page>, context: &Context<'_>) -> wire::Invite {
        let link = wire::open::link(
            self.members.id(),
            self.members.common_name.clone(),
            context.identity.node(),
            self.invite_addresses(context),
        );
        wire::Invite {
            role: InviteRole::Member,
            login_page: page.as_ref().map(Page::digest),
            former_admins: self.former_admins_for_link(),
            ..link
        }
    }

    pub(super) fn former_admins_for_link(&self) -> Option<Vec<u32>> {
        let nodes = self.members.ledger.former_admins();
        let starts = Vec::from_iter(nodes.map(|node| wire::Invite::id_start(&node)));
        (!starts.is_empty()).then_some(starts)
    }

    /// Passes a call on, if it proves the joiner's keys.
    pub(super) fn take_login(
        &mut self,
        requester: Requester,
        request: Request,
        call: LoginCall,
        is_renewal: bool,
    ) -> Option<()> {
        let keys = Keys {
            node: request.node,
            noise_key: requester.noise_key,
            binding: request.binding,
        };
        let network = self.members.id();
        let proved = keys.binding.verify(&network, &keys.node, &keys.noise_key);
        proved.ok()?;

        let applicant = Box::new(LoginApplicant {
            origin: Origin::of(requester.way),
            requester,
            request,
            keys,
            is_renewal,
        });
        self.push(MembershipOutput::Login(applicant, call));
        Some(())
    }

    /// Answers a step of a login.
    pub fn reply_to_login(
        &mut self,
        applicant: &LoginApplicant,
        reply: LoginReply,
        context: &mut Context<'_>,
    ) {
        self.send_answer(&applicant.requester, &Answer::Login(reply), context);
    }

    /// Admits the machine of a user who has logged in, or repeats its credential.
    pub fn admit_for_user(
        &mut self,
        applicant: LoginApplicant,
        user: &Name,
        context: &mut Context<'_>,
    ) {
        let chain = self.credential_for_user(&applicant, user, context);
        self.conclude(applicant, chain.map(|chain| (LINK_ID, chain)), context);
    }

    fn credential_for_user(
        &mut self,
        applicant: &LoginApplicant,
        user: &Name,
        context: &mut Context<'_>,
    ) -> Result<Chain, EnrolmentRefusal> {
        let keys = applicant.keys;
        let unable = |_: CommandError| EnrolmentRefusal::Unable;
        if self.members.is_removed(&keys.node) {
            return Err(EnrolmentRefusal::Revoked);
        }
        if let Some(machine) = self.members.ledger.machine_of(&keys.node) {
            if machine.keys != keys || self.members.is_admin(&keys.node) {
                return Err(EnrolmentRefusal::Used);
            }
            let claims = self.claims_for(&machine, context);
            return self
                .sign_claims(claims, keys.binding, context)
                .map_err(unable);
        }

        let name = self.name_for(None, &applicant.request, context)?;
        let address = self.any_free_address(false, context);
        let address = address.map_err(|_| EnrolmentRefusal::AddressTaken)?;
        let claims = self.new_claims(keys, name, address, context);
        let chain = self.sign_claims(claims, keys.binding, context);
        let chain = chain.map_err(unable)?;

        let admission = Admission {
            owner: Some(user.clone()),
            ..Admission::of(chain.claims(), keys.binding)
        };
        let cause = Cause::User {
            user: user.clone(),
            node: keys.node,
        };
        let decided = self.decide(Decision::Admit(Box::new(admission)), cause, context);
        decided.map(|_| chain).map_err(unable)
    }

    /// Admits a machine of a workload, as if it held an ephemeral invite with these tags.
    pub fn admit_for_workload(
        &mut self,
        applicant: LoginApplicant,
        workload: &Name,
        tags: Vec<Name>,
        context: &mut Context<'_>,
    ) {
        let keys = applicant.keys;
        let before = self.replace_cause(Cause::Request(keys.node));
        let found = self.invite_for(workload, tags, context);
        self.replace_cause(before);

        let network = self.members.id();
        let admitted = found.ok_or(EnrolmentRefusal::Unable);
        let admitted = admitted.and_then(|(invite, secret)| {
            let holder = Applicant {
                request: applicant.request.clone(),
                keys,
                proof: InviteProof::of_secret(&secret, &network, &keys.node, &keys.noise_key),
                shown: None,
            };
            Ok((invite.terms().id, self.redeem(&invite, &holder, context)?))
        });
        self.conclude(applicant, admitted, context);
    }

    /// Our open invite for a workload, and its secret. Makes one if there is none.
    fn invite_for(
        &mut self,
        workload: &Name,
        tags: Vec<Name>,
        context: &mut Context<'_>,
    ) -> Option<(Invite, [u8; 16])> {
        let open = self.invites.iter().find(|issued| {
            issued.workload.as_ref() == Some(workload)
                && issued.tags.as_ref() == Some(&tags)
                && self.is_open(issued, context.system_s)
        });
        let (id, secret) = match open {
            Some(issued) => (issued.id, issued.secret),
            None => {
                let invite = self.invite(&workload_terms(workload, tags), context).ok()?;
                (invite.id, invite.secret)
            }
        };
        Some((self.members.invite(&id)?.clone(), *secret))
    }

    fn conclude(
        &mut self,
        applicant: LoginApplicant,
        admitted: Result<(InviteId, Chain), EnrolmentRefusal>,
        context: &mut Context<'_>,
    ) {
        match admitted {
            Ok((invite, chain)) => {
                self.admit(applicant.requester, invite, Box::new(chain), context);
            }
            Err(refusal) => {
                self.send_answer(&applicant.requester, &Answer::Refused { refusal }, context);
            }
        }
    }

    /// Checks that the machines of a workload can get these tags.
    pub fn check_workload_tags(
        &self,
        workload: &Name,
        tags: Vec<Name>,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        self.check_tags(&workload_terms(workload, tags), context)
    }

    /// Cancels the invites of all admins for a workload. Its running machines stay, and the others
    /// cannot return. Returns whether there were any.
    pub fn cancel_workload_invites(
        &mut self,
        workload: &Name,
        context: &Context<'_>,
    ) -> Result<bool, CommandError> {
        let invites = self.members.ledger.verdict().invites.values();
        let invites = invites.filter(|it| it.terms().workload.as_ref() == Some(workload));
        let uncancelled = invites.filter(|it| it.end != Some(InviteEnd::Cancelled));
        let entries = Vec::from_iter(uncancelled.map(|it| it.entry));

        for entry in &entries {
            self.cancel_entry(*entry, context)?;
        }
        Ok(!entries.is_empty())
    }
}

fn workload_terms(workload: &Name, tags: Vec<Name>) -> InviteRequest {
    InviteRequest {
        tags,
        is_ephemeral: true,
        uses: None,
        workload: Some(workload.clone()),
        ..InviteRequest::for_one_machine(WORKLOAD_INVITE_LIFE)
    }
}

/// A member's part.
impl Membership {
    /// Begins to renew the login of this machine's user, in place of an earlier attempt.
    pub fn begin_login(&mut self, page: Page, method: LoginMethod, context: &mut Context<'_>) {
        let link = wire::Invite {
            addresses: vec![],
            ..self.login_link(Some(page), context)
        };
        let mut joiner = Joiner::new(
            link,
            context.identity.clone(),
            self.members.own().name.clone(),
            false,
            context.random.bytes(),
            context.now,
        );
        joiner.handle_login_of_member(method, context.now);

        // The last are asked first. In a large network, most others are behind NATs.
        let mut entry_nodes = self.entry_nodes(None, context);
        let anchors = context.peers.anchors(context.topology);
        let preferred = anchors.into_iter().chain(self.members.admins());
        entry_nodes.extend(preferred.filter_map(|node| context.peers.direct_remote(&node)));
        entry_nodes.extend(self.is_admin().then_some(Remote::udp(ITSELF)));
        joiner.handle_entry_nodes(entry_nodes.into_iter());

        self.own_login = Some(Box::new(OwnLogin {
            joiner,
            state: Renewal::Running(None),
            next: Some(context.now),
            answers: vec![],
        }));
        self.push(MembershipOutput::InvitesChanged);
    }

    /// The state of the latest renewal, unless it was forgotten.
    pub fn own_login(&self) -> Option<&Renewal> {
        self.own_login.as_ref().map(|login| &login.state)
    }

    /// Continues our own login with the code that the browser has returned.
    pub fn handle_own_grant(&mut self, code: String, now: Instant) {
        if let Some(login) = &mut self.own_login {
            login.joiner.handle_grant(code, now);
        }
    }

    /// Stops our own login, or forgets its result.
    pub fn forget_own_login(&mut self) {
        self.own_login = None;
        self.push(MembershipOutput::InvitesChanged);
    }

    pub(super) fn run_own_login(&mut self, context: &mut Context<'_>, now: Instant) {
        while let Some(login) = self.own_login.as_mut().filter(|it| it.next.is_some()) {
            for answer in std::mem::take(&mut login.answers) {
                login.joiner.handle_datagram(&answer, ITSELF.into(), now);
            }

            let end = match login.joiner.poll_output(now) {
                JoinOutput::Transmit { remote, bytes } => {
                    self.send_own_call(remote, bytes, context, now);
                    continue;
                }
                JoinOutput::Prompt(prompt) => {
                    login.state = Renewal::Running(Some(prompt));
                    continue;
                }
                JoinOutput::Group(_)
                | JoinOutput::Knock { .. }
                | JoinOutput::OpenSockets { .. }
                | JoinOutput::CloseSockets { .. }
                | JoinOutput::Dht(_) => continue,
                JoinOutput::Wait(until) => return login.next = Some(until),
                JoinOutput::Renewed(user) => Renewal::Done(user),
                JoinOutput::Failed(error) => Renewal::Failed(error),
                JoinOutput::Done(..) => Renewal::Failed(JoinError::Unusable),
            };
            login.state = end;
            login.next = None;
        }
    }

    fn send_own_call(
        &mut self,
        remote: Remote,
        bytes: Vec<u8>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if remote != Remote::udp(ITSELF) {
            self.push(MembershipOutput::Transmit { remote, bytes });
        } else if let Some(Datagram::Enrolment(message)) = Datagram::parse(&bytes) {
            self.take_application(&message, JoinerPath::Own, context, now);
        }
    }
}
