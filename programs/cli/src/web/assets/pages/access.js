// The access policy: who reaches what, its history, and the machines that apply it. policy.js has the editor.

import { html, useState } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { useParameter } from "../router.js";
import { act, SLOW_INTERVAL_MS, useQuery } from "../server.js";
import { clean, date, matches, pairsOf, shortId } from "../text.js";
import { reportFailure } from "../ui/dialog.js";
import { Card, Loaded, MachineLink, Notice, Page, State, Tabs } from "../ui/elements.js";
import { Field, Filter, Form } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";
import { loadExample, Policy, review, RULES } from "./policy.js";

const TABS = [
  { name: "", title: "Policy", Component: Policy },
  { name: "table", title: "Who reaches what", Component: Reach },
  { name: "history", title: "History", Component: History },
  { name: "machines", title: "Applied by", Component: AppliedBy },
];
const STATES = {
  current: { tone: "good", text: "Up to date" },
  different: { tone: "warning", text: "Differs", detail: "It catches up when it connects." },
  held: { tone: "warning", text: "Keeps a void removal", detail: "See its status." },
  closed: { tone: "bad", text: "Denies all traffic", detail: "See its status." },
  unknown: { text: "No report", detail: "It is offline." },
};
// Names in a cell, until the user asks for all.
const NAMES_MAX = 8;
// Versions that the history loads at first, and with each click.
const VERSIONS_STEP = 20;

export function Access({ tab }) {
  return html`
    <${Page} title="Access" lead="An admin signs the policy, and each machine enforces it on the packets that it receives.">
      <${Tabs} base="/access" tabs=${TABS} current=${tab} />
    <//>`;
}

function Reach() {
  const [search, setSearch] = useParameter("search");
  const columns = [
    { title: "From", cell: (it) => html`<${Names} of=${it.sources} search=${search} />` },
    { title: "To", cell: (it) => html`<${Names} of=${it.destinations} search=${search} />` },
    { title: "Traffic", cell: (it) => html`${it.ports ?? "use of these resources"}<small>${pairsOf(it)}</small>` },
  ];
  const table = ({ entries, is_partial }) => html`
    ${is_partial && html`<${Notice} tone="warning" text="The network is too large for a complete table. Check single pairs below." />`}
    <${Table} key=${search} columns=${columns} rows=${entries.filter((it) => matches(search, [it.sources, it.destinations, it.ports]))}
      empty=${search ? "Nothing matches." : "No machine reaches another."} />`;
  const lead = "Besides this, guests may always use their host's DNS server.";
  return html`
    <div class="filters"><${Filter} label="Search by machine, subnet or port" state=${[search, setSearch]} /></div>
    <${Card} title="Allowed connections" lead=${lead}>
      <${Loaded} from=${useQuery("access", {}, SLOW_INTERVAL_MS)}>${table}<//>
    <//>
    <${Question} />`;
}

// Names that match the search come first.
function Names({ of: names, search }) {
  const [isComplete, setComplete] = useState(false);
  const ordered = names.toSorted((one, other) => matches(search, [other]) - matches(search, [one]));
  const more = names.length - NAMES_MAX;
  return html`
    <span class="badges">
      ${(isComplete ? ordered : ordered.slice(0, NAMES_MAX)).map((name) => html`<span class="badge">${clean(name)}</span>`)}
      ${more > 0 && html`<button onClick=${() => setComplete(!isComplete)}>${isComplete ? "Fewer" : `${more} more`}</button>`}
    </span>`;
}

function Question() {
  const [question, submit] = useState();
  return html`
    <${Card} title="Check one connection">
      <${Form} verb="Check" submit=${submit}>
        <div class="fields three">
          <${Field} label="From" name="source" placeholder="A machine" required />
          <${Field} label="To" name="destination" placeholder="A machine, service or address" required />
          <${Field} label="Port (optional)" name="port" placeholder="443, udp/53 or ping" />
        </div>
      <//>
      <div class="stack" role="status">${question && html`<${Answer} key=${JSON.stringify(question)} question=${question} />`}</div>
    <//>`;
}

// It follows changes of the policy and of the machines.
function Answer({ question }) {
  const { data, error } = useQuery("can", question);
  if (error) return html`<${Notice} tone="bad" text=${error} />`;
  if (!data) return null;
  const { is_allowed, reason, details } = data;
  return html`
    <${Notice} tone=${is_allowed ? "good" : "warning"} title=${is_allowed ? "Allowed" : "Denied"}
      text=${[reason, ...details].join("; ")} />`;
}

function History() {
  const { canAdminister, status } = useNetwork();
  // A private network allowed everything before its first version. An open one never did.
  const hasEarlierRules = ({ parents }) => parents.length > 0 || !status.network.admission;
  const [count, setCount] = useState(VERSIONS_STEP);
  const difference = (line) => html`<div class=${{ "+": "good", "-": "bad" }[line[0]]}>${clean(line)}</div>`;
  const changes = (version) => html`
    <div class="differences">${version.changes.map(difference)}</div>
    ${version.follows_gap && html`<small>The version before this one is missing.</small>`}`;
  const buttons = (version) => html`
    ${hasEarlierRules(version) && !version.follows_gap && html`<button onClick=${() => undo(version).catch(reportFailure)}>Undo</button>`}
    <button onClick=${() => restore(version).catch(reportFailure)}>Restore</button>`;
  const columns = [
    {
      title: "Version",
      cell: (it) => html`<time>${date(it.signed_unix)}</time><small>${shortId(it.id)} by ${it.author}</small>`,
    },
    { title: "Changes", cell: changes },
    canAdminister && actionColumn((it) => it.changes_rules && buttons(it)),
  ];
  const table = ({ versions }) => html`
    <${Table} columns=${columns} rows=${versions} id=${({ id }) => id} empty="No policy has been signed yet." />
    ${versions.length === count && html`<p><button onClick=${() => setCount(count + VERSIONS_STEP)}>Load earlier versions</button></p>`}`;
  const lead =
    canAdminister &&
    `Undo takes back one change, and keeps later ones. Restore returns to the ${RULES} of that version.`;
  return html`<${Card} title="Signed versions" lead=${lead}><${Loaded} from=${useQuery("policy_log", { count })}>${table}<//><//>`;
}

// Edits the text of this version back to that before it. The daemon merges that edit with all later changes.
async function undo({ id, parents }) {
  const { documents: after, is_set } = await act("policy", { version: id });
  const before =
    parents.length > 0
      ? (await act("policy", { version: id, before: true })).documents
      : { [RULES]: is_set ? await loadExample("open") : after[RULES] };
  const document = Object.keys({ ...before, ...after }).find((name) => before[name] !== after[name]);
  if (!document) throw new Error("This version changed no rule. Change DNS entries and tags on their own pages.");
  await review(`Undo version ${shortId(id)}?`, { document, base: after[document] ?? "", text: before[document] ?? "" });
}

async function restore({ id }) {
  const [current, earlier] = await Promise.all([act("policy"), act("policy", { version: id })]);
  const edit = { document: RULES, base: current.documents[RULES], text: earlier.documents[RULES] };
  await review(`Restore version ${shortId(id)}?`, edit);
}

function AppliedBy() {
  const isCurrent = ({ state }) => state === "current";
  const columns = [
    { title: "Machine", cell: (it) => html`<${MachineLink} name=${it.name} />` },
    { title: "State", cell: (it) => html`<${State} ...${STATES[it.state]} />` },
    {
      title: "Version",
      cell: (it) => it.versions.length > 0 && html`<code>${it.versions.map(shortId).join(" + ")}</code>`,
    },
  ];
  const card = ({ machines }) => html`
    <${Card} title="${machines.filter(isCurrent).length} of ${machines.length} machines apply the latest policy"
      lead="Each machine reports this itself. A host enforces the policy for its guests.">
      <${Table} columns=${columns} rows=${machines.toSorted((one, other) => isCurrent(one) - isCurrent(other))}
        id=${({ name }) => name} empty="No machine has reported." />
    <//>`;
  return html`<${Loaded} from=${useQuery("policy_machines")}>${card}<//>`;
}
