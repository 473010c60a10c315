//! Every kind of problem.

use crate::Limit;
use serde::Serialize;

use crate::{
    CertificateError, ExitAbsence, ForwardingObstacle, HostPart, ListenObstacle, Loss, Traffic,
    VoidCause,
};

/// A condition that the owner of a machine should know about. It lasts until its cause ends.
///
/// The name of a variant is its [code](Problem::code), and scripts rely on it and on its fields:
/// never rename either. A field that ends in `_s` is in seconds, and `reason` is a message of the
/// system. Its `Display` has the words for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Problem {
    // Membership.
    /// An admin has revoked this machine.
    Revoked,
    /// These machines refuse this one as revoked.
    ReportedAsRevoked { machines: Vec<String> },
    /// These machines consider our credentials outdated. `ahead_s` is how far their clock is ahead,
    /// if it differs.
    CredentialsRejected {
        machines: Vec<String>,
        ahead_s: Option<i64>,
    },
    /// Another machine runs with the keys of this one.
    OwnKeysDuplicated,
    /// Two machines run with the keys of this peer.
    PeerKeysDuplicated { machine: String },
    /// No peer has sent the network key of this epoch.
    NetworkKeyMissing { epoch: u32 },
    /// Another machine has got the name or the address of this ephemeral one.
    EphemeralDisplaced { name: String, address: String },
    /// No admin has confirmed this provisional member yet, and little time is left.
    ProvisionalEndsSoon { left_s: u64 },
    /// No admin has confirmed this provisional member in time.
    ProvisionalExpired,
    /// Other machines have used up the invite of this provisional member.
    ProvisionalInviteUsedUp,
    /// An admin has closed the invite of this provisional member.
    ProvisionalInviteClosed,
    /// The network no longer has provisional members.
    ProvisionalSwitchedOff,
    /// The name or the address of this provisional member is taken.
    ProvisionalDisplaced,
    /// An admin of an open network refuses to renew this membership.
    RenewalRefused { reason: String },
    /// The renewed membership of an open network is not valid now.
    RenewalInvalid,
    /// No admin of an open network answers.
    RenewalUnanswered,
    /// An open network has no room for another member that publishes.
    TooManyPublishers,

    // The ledger. `decision` is the sentence of the log, and `entry` is the short ID of its entry.
    /// This machine has not received the ledger yet, so it denies all traffic.
    LedgerMissing,
    /// Entries of the ledger were lost on this machine's disk, so it denies all traffic.
    LedgerDamaged { is_admin: bool },
    /// The admission of this machine is void, so it waits for an admin's approval.
    AdmissionVoid { cause: VoidCause },
    /// The admissions of these machines are void. If a former admin has signed them, `entry` is
    /// the latest one.
    MachinesWait {
        machines: Vec<String>,
        cause: VoidCause,
        entry: Option<String>,
    },
    /// A decision that takes something away is void. `machine` is present for a revocation. If
    /// `is_held`, this machine still enforces the decision.
    RemovalVoid {
        decision: String,
        signer: String,
        entry: String,
        machine: Option<String>,
        cause: VoidCause,
        is_held: bool,
    },
    /// Any other decision is void.
    DecisionVoid {
        decision: String,
        signer: String,
        entry: String,
        cause: VoidCause,
    },
    /// A concurrent decision has won against this one.
    DecisionOverruled {
        decision: String,
        signer: String,
        entry: String,
    },
    /// Another machine has got the name `wanted`, so this one has a derived name.
    NameChanged { machine: String, wanted: String },
    /// Another machine has got the address `wanted`, so this one has a derived address.
    AddressChanged {
        machine: String,
        address: String,
        wanted: String,
    },
    /// This many further decisions do not hold.
    MoreDecisionsVoid { count: usize },
    /// An admin has left, and the root key has not confirmed that yet.
    AdminLeft { admin: String },
    /// The network has no admin any more.
    NoAdmin,
    /// The root key is on no machine, and HTTPS needs it within this many days.
    RootKeyNeeded { days: u32 },

    // Users.
    /// The user of this machine is suspended, so it exchanges no packets.
    UserSuspended { user: String },
    /// The user of this machine was removed, so it exchanges no packets.
    UserRemoved { user: String },
    /// An admin belongs to a user who is suspended, logged out or removed. It is still an admin.
    AdminOfInactiveUser { admin: String, user: String },
    /// These machines and guests are blocked, because their user was removed.
    DevicesOfRemovedUser { user: String, machines: Vec<String> },
    /// The login of this machine's user has ended, so the user's devices exchange no packets.
    LoginEnded { user: String },
    /// An admin may end the login of this machine's user after this many seconds.
    LoginEndsSoon { user: String, left_s: u64 },
    /// Different accounts have logged in as this user, whose devices are blocked.
    UserDisputed { user: String },
    /// No admin may notice if the identity provider disables these users.
    LoginsUnchecked { users: Vec<String> },
    /// This admin gets no valid answer from the identity provider.
    ProviderFails { issuer: String, reason: String },

    // Clocks and versions.
    /// This machine's clock is earlier than its own credentials.
    ClockBeforeCredentials { early_s: u64 },
    /// The clocks of these machines are this far ahead of ours, or behind it.
    ClocksDiffer { machines: Vec<String>, ahead_s: i64 },
    /// These machines have no protocol revision in common with this one. Each range has its lowest
    /// and its highest.
    NoCommonRevision {
        machines: Vec<String>,
        theirs: [u16; 2],
        ours: [u16; 2],
    },

    // Connections.
    /// These peers do not answer, and no other does. A server that waits for them has no problem.
    NoPeerAnswers { machines: Vec<String> },
    /// These machines answer through the DHT, but the NATs on both sides use random ports.
    HardNats { machines: Vec<String> },
    /// The ML-KEM exchange with these machines fails, so they get no packets.
    PostQuantumBlocked { machines: Vec<String> },
    /// The DHT does not answer, and no peer is connected.
    DhtSilentWhileAlone,
    /// This machine is cut off, and cannot open a stream over TCP either.
    StreamFailed { reason: String },
    /// A member that has joined with a link has a `stream.url`.
    StreamUrlNeedsInvite,
    /// The port for `stream.url` cannot be opened.
    StreamPortUnavailable {
        url: String,
        port: u16,
        reason: String,
    },
    /// A web server has the port of `stream.url`.
    StreamPortInUse {
        url: String,
        path: String,
        port: u16,
        free_port: u16,
    },
    /// An interface in `shaping.combine` does not exist.
    UplinkMissing { interface: String },
    /// The only route to the internet leads through an interface in `uplinks.exclude`.
    UplinkExcluded { interface: String },
    /// The configurations of these guests have an endpoint that is no longer this machine's.
    GuestEndpointStale {
        guests: Vec<String>,
        endpoint: String,
    },

    // Findings of netcheck.
    /// UDP reaches no peer, and TCP does.
    UdpBlocked,
    /// This machine has no address that others could dial.
    NoAddress,
    /// The NAT uses a different port for every peer, and a peer is relayed.
    HardNat,
    /// The DHT does not answer.
    DhtSilent,

    // The access policy.
    /// This machine has no policy yet, so it denies all traffic.
    PolicyMissing,
    /// A later policy exists than the one that this machine applies.
    PolicyOutdated,
    /// This machine cannot parse the policy, so it denies all traffic.
    PolicyUnreadable { file: String, reason: String },
    /// Two admins changed this file of the policy at the same time.
    PolicyConflict { file: String, edits: String },
    /// An expectation of the policy does not hold.
    ExpectationFails { failure: String },
    /// Rules call a machine by its former name.
    PolicyUsesFormerName { former: String, current: String },
    /// A Rego document has failed for these machines, so it allows them nothing.
    RegoFailed {
        document: String,
        from: String,
        to: String,
        reason: String,
    },

    // Routes and exits.
    /// The chosen exit is unavailable, so internet traffic is blocked.
    ExitUnavailable { exit: String, cause: ExitAbsence },
    /// An exit cannot forward one address family.
    ExitCannotForward {
        exit: String,
        is_ipv6: bool,
        cause: ForwardingObstacle,
        is_chosen: bool,
    },
    /// The access policy allows this machine nothing through an exit.
    ExitDenied { exit: String },
    /// The file with the chosen exit is damaged, so the kill switch is closed.
    ExitChoiceLost,
    /// This machine uses the fastest exit, but there is none, so the kill switch is closed.
    NoExit,
    /// The domains of a split tunnel have no effect, because programs do not use the node's DNS server.
    SplitDomainsUnseen,
    /// This machine offers itself as an exit, but lacks an admin's approval.
    ExitNotApproved { name: String },
    /// This machine is an exit, but has no route to the internet.
    ExitWithoutRoute,
    /// The router of a subnet cannot forward to it.
    RouterCannotForward {
        router: String,
        prefix: String,
        cause: ForwardingObstacle,
    },
    /// This machine advertises a subnet as `prefix`, but has no route to it.
    RouterWithoutRoute { subnet: String, prefix: String },
    /// A route without masquerading cannot work in userspace.
    RouteNeedsTun { prefix: String },
    /// An approved subnet overlaps with the mesh or with this machine's own network.
    RouteRejected { prefix: String, reason: String },
    /// An approved subnet contains public addresses.
    PublicRouteRejected { prefix: String, accept: Vec<String> },
    /// A subnet around this machine is routed through the mesh, and no router answers.
    LocalSubnetUnreachable { prefix: String, direct: Vec<String> },
    /// This machine uses a part of the network's range otherwise. `uses` has words for each use.
    RangeInOtherUse {
        range: String,
        part: String,
        uses: Vec<String>,
        is_blocked: bool,
        accept: Vec<String>,
    },
    /// The network's range overlaps with a local network.
    RangeOverlapsLocalNetwork { range: String, local: String },

    // Services and names.
    /// This machine publishes under names that belong to another one.
    ServiceNameTaken { names: Vec<String>, holder: String },
    /// This machine publishes under the names of other machines.
    ServiceNamedLikeMachine { names: Vec<String> },
    /// A service in the configuration was refused.
    ServiceNotPublished { service: String, reason: String },
    /// The proxy of a service cannot listen.
    ServiceNotProxied {
        service: String,
        target: String,
        reason: String,
    },
    /// A service fails its health check.
    ServiceUnhealthy {
        service: String,
        version: Option<String>,
        server: String,
        reason: String,
    },
    /// The machines cannot store all published services.
    RegistryFull,
    /// Nine tenths of a limit are used.
    LimitNear {
        limit: Limit,
        used: usize,
        max: usize,
    },
    /// A name has never had a certificate.
    CertificateMissing {
        name: String,
        cause: CertificateError,
    },
    /// The certificate of a name has expired, or this machine's clock is wrong.
    CertificateInvalid {
        name: String,
        cause: CertificateError,
    },
    /// The certificate of a name is not being renewed.
    CertificateExpiresSoon {
        name: String,
        days: u32,
        cause: CertificateError,
    },
    /// A file in `https.certificates`, or its key, cannot be used.
    CertificateFileUnusable { path: String, reason: String },
    /// A file in `https.certificates` has not been renewed. It has expired if `days` is 0.
    CertificateFileExpires { path: String, days: u64 },
    /// More than half of this admin's intermediate certificate has passed.
    IntermediateExpiresSoon { days: u32 },
    /// Another user than its owner listens at a service's port, and gets no clients.
    ServicePortTaken {
        service: String,
        port: u16,
        user: String,
    },
    /// Another user has the usual port of the proxy, and receives the programs that are set to it.
    ProxyPortTaken { port: u16, user: String },
    /// An earlier version has put the network's CA into the system's store, without a true warning.
    CaInSystemStore,
    /// This machine trusts a CA that the network no longer uses.
    CaReplaced,
    /// The DNS server could not start.
    DnsServerFailed { reason: String },
    /// The DNS server cannot listen at one of its addresses.
    DnsCannotListen {
        address: String,
        cause: ListenObstacle,
    },
    /// The DNS server does not listen on port 53, so the machine's resolver cannot use it.
    DnsNotOnPort53,
    /// The machine's resolver cannot be changed.
    ResolverNotConfigured { reason: String },

    // This machine.
    /// A firewall drops traffic of a port or an interface. `commands` allow it, for good if
    /// `is_permanent`. If `is_optional`, a stricter rule is enough. If `is_tcp_only`, other
    /// machines still reach the node over UDP.
    FirewallDrops {
        traffic: Traffic,
        target: String,
        culprit: String,
        commands: Vec<String>,
        is_permanent: bool,
        is_optional: bool,
        is_tcp_only: bool,
    },
    /// A setting of this machine cannot be changed.
    HostNotConfigured { part: HostPart, reason: String },
    /// Another program keeps undoing a setting of this node.
    HostSettingContested { part: HostPart },
    /// nftables is missing, or rejects all rules.
    NftablesFailed { reason: String },
    /// nftables rejects the rules of one feature.
    NftablesRejectsRule {
        loss: Loss,
        modules: String,
        reason: String,
    },
    /// A setting of the kernel cannot be changed.
    KernelSettingRefused { loss: Loss, reason: String },
    /// The interface did not get its new addresses.
    AddressesNotAssigned { reason: String },
    /// The machine refuses to mark packets.
    MarksRefused,
    /// On Windows or macOS, another interface has a route for addresses of the mesh.
    RouteBypassesMesh { prefix: String, others: usize },
    /// The system keeps its own route for multicast.
    MulticastRouteKept { prefix: String },
    /// An exit is chosen, but this system has no kill switch.
    KillSwitchUnsupported,
    /// Routes are advertised, but this system cannot forward.
    ForwardingUnsupported,
    /// State files cannot be written.
    StateNotSaved { files: Vec<String>, reason: String },
    /// State files were damaged, and have been restored or rebuilt. `files` are the damaged ones,
    /// which were set aside in `directory`.
    StateDamaged {
        directory: String,
        files: Vec<String>,
    },
    /// The same for files that had no intact copy, and cannot be rebuilt.
    StateLost {
        directory: String,
        files: Vec<String>,
    },
    /// Changed settings take effect only at a start.
    RestartNeeded { keys: Vec<String> },
    /// `hopmesh debug on` has raised the level of the log.
    DebugLogOn,
    /// The SOCKS5 and HTTP proxy cannot listen.
    ProxyCannotListen { address: String, reason: String },
    /// The endpoint of the metrics cannot listen.
    MetricsCannotListen { address: String, reason: String },
    /// A file with the permissions of a program has an error.
    CallerFileInvalid { path: String, reason: String },
}
