//! The machines, for the pages. The browser gets a summary, one page of a search, or one machine,
//! so its work does not grow with the network.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::{Client, ExitState, PathKind, PeerState};
use serde::Serialize;
use serde_json::{Value, json};
use tonic::{Response, Status};

/// Rows on a page, as in `assets/ui/table.js`.
const ROWS_MAX: usize = 50;
/// Machines in the summary besides this one, the admins and the connected ones. The map chooses
/// among them.
const OTHERS_MAX: usize = 50;
/// Numbers in texts are compared with this many digits, so that `vm-9` comes before `vm-10`.
const DIGITS: usize = 20;

/// All machines, as the daemon has listed them.
pub(super) struct Listing {
    rows: Vec<Row>,
    domain: String,
    /// The IDs of subnet routers and exits.
    routers: BTreeSet<String>,
}

/// The roles `exit` and `router`, by the IDs of the machines that have any.
type RoutingRoles = BTreeMap<String, BTreeSet<&'static str>>;

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    machine: api::Machine,
    peer: Option<Box<api::Peer>>,
    /// How this machine reaches it: `self`, or a key of `REACHES` in `assets/network.js`.
    reach: &'static str,
}

/// The filters of the page `/machines`. An empty one matches all machines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Search {
    words: Vec<String>,
    role: String,
    tag: String,
    user: String,
    reach: String,
    /// The title of a column, after `-` if it descends.
    order: String,
    /// The first one is 0.
    page: usize,
}

impl Search {
    /// Parses the query of a URL. Unknown parameters are ignored.
    pub(super) fn parse(query: &str) -> Self {
        let mut search = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "search" => {
                    let words = value.split(|it: char| it == ',' || it.is_whitespace());
                    search.words = words
                        .filter(|it| !it.is_empty())
                        .map(str::to_lowercase)
                        .collect();
                }
                "role" => search.role = value.into_owned(),
                "tag" => search.tag = value.into_owned(),
                "user" => search.user = value.into_owned(),
                "path" => search.reach = value.into_owned(),
                "order" => search.order = value.into_owned(),
                "page" => search.page = value.parse().unwrap_or(0),
                _ => {}
            }
        }
        search
    }

    fn matches(&self, Row { machine, reach, .. }: &Row, domain: &str) -> bool {
        let has = |wanted: &String, all: &[String]| wanted.is_empty() || all.contains(wanted);
        let has_words = || {
            let lists = [&machine.addresses, &machine.tags, &machine.roles];
            let lists = lists.map(|it| it.join(" ")).join(" ");
            let (name, system, version) = (&machine.name, &machine.system, &machine.version);
            let user = machine.user();
            let text = format!("{name}.{domain} {lists} {user} {system} {version}").to_lowercase();
            self.words.iter().all(|word| text.contains(word))
        };
        has(&self.role, &machine.roles)
            && has(&self.tag, &machine.tags)
            && (self.user.is_empty() || self.user == machine.user())
            && (self.reach.is_empty() || self.reach == *reach)
            && (self.words.is_empty() || has_words())
    }
}

impl Listing {
    pub(super) async fn fetch(client: &Client) -> Result<Response<Self>, Status> {
        let status = client
            .diagnosis()
            .status(api::StatusRequest::default())
            .await?;
        let listed = client
            .machines()
            .list(api::ListMachinesRequest::default())
            .await?;
        let routes = client.routes().list(api::ListRoutesRequest {}).await?;

        let status = status.into_inner();
        let exits = client.exits().list(api::ListExitsRequest {}).await?;
        let routers = routing_roles(&status, routes.into_inner(), exits.into_inner());
        Ok(listed.map(|it| Self::new(status, it.machines, routers)))
    }

    fn new(status: api::StatusReply, machines: Vec<api::Machine>, routers: RoutingRoles) -> Self {
        let peers = status.peers.into_iter().map(|it| (it.id.clone(), it));
        let mut peers: BTreeMap<String, api::Peer> = peers.collect();
        let is_cut_off = machines.iter().any(|it| it.is_self && it.is_suspended);
        let row = |mut machine: api::Machine| {
            let roles = routers.get(&machine.id).into_iter().flatten();
            machine.roles.extend(roles.map(ToString::to_string));
            let peer = peers.remove(&machine.id).map(Box::new);
            Row {
                reach: reach(&machine, peer.as_deref(), is_cut_off),
                machine,
                peer,
            }
        };

        let usual = || format!("{}.internal", status.network.unwrap_or_default().name);
        Self {
            rows: machines.into_iter().map(row).collect(),
            domain: status.dns.map_or_else(usual, |dns| dns.domain),
            routers: routers.into_keys().collect(),
        }
    }

    /// The figures about all machines, and the few machines that every page may need.
    pub(super) fn summary(&self) -> Value {
        let (mut machines, mut others): (Vec<&Row>, Vec<&Row>) =
            self.rows.iter().partition(|it| it.is_notable());
        let online = self.rows.iter().filter(|it| it.machine.is_online()).count();
        others.sort_by_key(|it| !it.machine.is_online());
        machines.extend(others.into_iter().take(OTHERS_MAX));
        machines.sort_by_key(|it| &it.machine.name);

        let mut reaches = BTreeMap::<&str, usize>::new();
        let has_users = self.rows.iter().any(|row| row.machine.user.is_some());
        let mut tags = BTreeSet::new();
        let mut offline_routers = vec![];
        for Row { machine, reach, .. } in &self.rows {
            *reaches.entry(reach).or_default() += 1;
            tags.extend(&machine.tags);
            if *reach == "offline" && self.routers.contains(&machine.id) {
                offline_routers.push(&machine.id);
            }
        }
        json!({
            "machines": machines, "total": self.rows.len(), "online": online, "reaches": reaches,
            "has_users": has_users, "tags": tags, "offline_routers": offline_routers,
        })
    }

    /// One page of the machines that match, or the last page if there are fewer.
    pub(super) fn page(&self, search: &Search) -> Value {
        let found = self
            .rows
            .iter()
            .filter(|it| search.matches(it, &self.domain));
        let mut rows: Vec<&Row> = found.collect();
        match search.order.strip_prefix('-') {
            Some(column) => rows.sort_by_cached_key(|it| Reverse(it.sort_key(column))),
            None => rows.sort_by_cached_key(|it| it.sort_key(&search.order)),
        }

        let page = search.page.min(rows.len().saturating_sub(1) / ROWS_MAX);
        let shown = rows.chunks(ROWS_MAX).nth(page).unwrap_or_default();
        json!({ "machines": shown, "total": rows.len(), "page": page })
    }

    /// The machine with this IPv6 address, or name, or former name. A guest is `NAME.HOST`.
    pub(super) fn machine(&self, text: &str) -> Value {
        let (name, host) = text.split_once('.').unwrap_or((text, ""));
        let find = |is_wanted: &dyn Fn(&api::Machine) -> bool| {
            self.rows.iter().find(|it| is_wanted(&it.machine))
        };
        let found = find(&|it| it.addresses.last().is_some_and(|it| it == text))
            .or_else(|| find(&|it| it.name == name && it.host == host))
            .or_else(|| find(&|it| it.former_name == text))
            .or_else(|| find(&|it| it.name == text));
        json!({ "machine": found })
    }
}

/// A machine has a role only while members can use it.
fn routing_roles(
    status: &api::StatusReply,
    routes: api::ListRoutesReply,
    exits: api::ListExitsReply,
) -> RoutingRoles {
    let mut roles = RoutingRoles::new();
    for router in routes.routes.into_iter().flat_map(|it| it.routers) {
        let is_active = router.is_approved && router.is_advertised;
        roles
            .entry(router.id)
            .or_default()
            .extend(is_active.then_some("router"));
    }
    for exit in exits.exits {
        let is_usable = matches!(
            exit.state(),
            ExitState::Reachable | ExitState::Idle | ExitState::Unreachable
        );
        roles
            .entry(exit.id)
            .or_default()
            .extend(is_usable.then_some("exit"));
    }
    if let Some(own) = status.node.as_ref().filter(|_| exits.is_exit) {
        roles.entry(own.id.clone()).or_default().insert("exit");
    }
    roles
}

impl Row {
    fn is_notable(&self) -> bool {
        ["self", "direct", "relayed"].contains(&self.reach)
            || self.machine.roles.iter().any(|it| it == "admin")
    }

    fn sort_key(&self, column: &str) -> String {
        let machine = &self.machine;
        match column {
            "Address" => natural(machine.addresses.first().map_or("", String::as_str)),
            "Status" => {
                let age_s = machine.last_seen_s.map_or(u64::MAX, |it| it.ceil() as u64);
                natural(&age_s.to_string())
            }
            "Role" => machine.roles.join(" "),
            "Tags" => natural(&machine.tags.join(" ")),
            "User" => natural(machine.user()),
            "System" => natural(&machine.system.to_lowercase()),
            "Version" => natural(&machine.version),
            _ => natural(&machine.name),
        }
    }
}

/// A suspension keeps the sessions, but no packet passes. `is_cut_off` says that it is ours.
fn reach(machine: &api::Machine, peer: Option<&api::Peer>, is_cut_off: bool) -> &'static str {
    let connected = peer.filter(|it| it.state() == PeerState::Connected);
    match connected
        .and_then(|it| it.path.as_ref())
        .map(api::Path::kind)
    {
        _ if machine.is_self => "self",
        _ if machine.is_suspended || is_cut_off => "blocked",
        Some(PathKind::Direct | PathKind::Stream) => "direct",
        Some(PathKind::Via) => "relayed",
        _ if machine.is_online == Some(false) => "offline",
        _ if machine.host.is_empty() => "idle",
        _ => "guest",
    }
}

/// A text with zeros before each of its numbers.
fn natural(text: &str) -> String {
    let mut key = vec![];
    let runs = text
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    for run in runs {
        if run[0].is_ascii_digit() {
            key.resize(key.len() + DIGITS.saturating_sub(run.len()), b'0');
        }
        key.extend(run);
    }
    String::from_utf8(key).expect("only ASCII was added, and only before ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `vm-0` is this machine. The others are offline, and every thousandth has the tag `db`.
    fn listing(count: usize) -> Listing {
        let machine = |number: usize| api::Machine {
            name: format!("vm-{number}"),
            id: format!("id{number}"),
            addresses: vec![format!("fd00::{number}")],
            tags: Vec::from_iter(number.is_multiple_of(1000).then(|| "db".to_owned())),
            is_self: number == 0,
            is_online: Some(number == 0),
            ..api::Machine::default()
        };
        let mut machines: Vec<_> = (0..count).map(machine).collect();
        machines.sort_by(|a, b| a.name.cmp(&b.name));
        Listing::new(
            api::StatusReply::default(),
            machines,
            [("id7".to_owned(), ["exit"].into())].into(),
        )
    }

    fn names(reply: &Value) -> Vec<&str> {
        let machines = reply["machines"].as_array().unwrap();
        machines
            .iter()
            .map(|it| it["name"].as_str().unwrap())
            .collect()
    }

    #[test]
    fn a_summary_counts_all_machines_and_lists_few() {
        let summary = listing(5000).summary();
        assert_eq!(names(&summary).len(), 1 + OTHERS_MAX);
        assert_eq!(summary["reaches"], json!({ "self": 1, "offline": 4999 }));
        assert_eq!(summary["offline_routers"], json!(["id7"]));
        assert_eq!(summary["tags"], json!(["db"]));
    }

    #[test]
    fn a_search_is_filtered_sorted_and_paged() {
        let listing = listing(5000);
        let page = |query| listing.page(&Search::parse(query));
        assert_eq!(names(&page("page=1"))[..2], ["vm-50", "vm-51"]);
        assert_eq!(names(&page("page=999")).last(), Some(&"vm-4999"));
        assert_eq!(
            names(&page("tag=db&path=offline&order=-Name")),
            ["vm-4000", "vm-3000", "vm-2000", "vm-1000"]
        );
        assert_eq!(names(&page("search=DB%2C+vm-2")), ["vm-2000"]);
        assert_eq!(page("search=nothing")["total"], 0);

        assert_eq!(listing.machine("fd00::10")["machine"]["name"], "vm-10");
        assert_eq!(listing.machine("vm-10.host")["machine"], Value::Null);
    }
}
