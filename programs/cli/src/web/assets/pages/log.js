// The network's events. The daemon filters by machine and time, and the page by type and text.

import { html, useMemo, useState } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { useParameter } from "../router.js";
import { SLOW_INTERVAL_MS, useQuery } from "../server.js";
import { capitalised, clean, count, date, matches, shortId } from "../text.js";
import { Badges, Card, Loaded, Notice, Page } from "../ui/elements.js";
import { Filter, optionsOf } from "../ui/form.js";
import { Table } from "../ui/table.js";

// Events that the page loads at first, and with each click.
const EVENTS_STEP = 2000;
// By their seconds.
const PERIODS = { 3600: "Last hour", 86400: "Last day", 604800: "Last 7 days", 2592000: "Last 30 days" };
const COLUMNS = [
  { title: "Event", cell: describe },
  { title: "By", cell: (event) => event.by },
  { title: "Asked by", cell: askerOf },
  { title: "Type", cell: (event) => html`<${Badges} of=${[clean(event.action ?? "unknown")]} />` },
  { title: "Entry", cell: (event) => shortId(event.entry_id ?? "") },
  { title: "Time", cell: (event) => html`<time>${date(event.time_unix)}</time>` },
];

export function Log() {
  const { machines, summary } = useNetwork();
  const [search, setSearch] = useParameter("search");
  const [machine, setMachine] = useParameter("machine");
  const [type, setType] = useParameter("type");
  const [period, setPeriod] = useParameter("period");
  const [loaded, setLoaded] = useState(EVENTS_STEP);
  const since = useMemo(() => (Object.hasOwn(PERIODS, period) ? Math.floor(Date.now() / 1000) - period : 0), [period]);
  const log = useQuery("log", { machine: machine || null, since_unix: since, count: loaded }, SLOW_INTERVAL_MS);
  // A large network has too many machines for a list.
  const names = machines.length === summary.total ? optionsOf(machines.map(({ name }) => name)) : undefined;
  const types = optionsOf(log.data?.events.map(({ action }) => action).sort() ?? []);
  const isShown = (event) =>
    (!type || event.action === type) && matches(search, [event.by, askerOf(event), event.text, event.entry_id]);
  const list = ({ events, earlier }) => html`
    <${Card}>
      <${Table} key=${[search, type].join()} columns=${COLUMNS} rows=${events.filter(isShown).reverse()}
        empty="No event matches." isCompact />
    <//>
    ${
      earlier > 0 &&
      html`
      <${Notice} tone="info" text="Not loaded, and not searched: ${count(earlier, "earlier event")}.">
        <button onClick=${() => setLoaded(loaded + EVENTS_STEP)}>Load more</button>
      <//>`
    }`;
  return html`
    <${Page} title="Log" lead="Who admitted, revoked or changed what, from the network's ledger.">
      <div class="filters">
        <${Filter} label="Search events" state=${[search, setSearch]} />
        <${Filter} label="Machine" all="All machines" options=${names} state=${[machine, setMachine]} waitsForEnter />
        <${Filter} label="Type" all="All types" options=${types} state=${[type, setType]} />
        <${Filter} label="Period" all="All time" options=${PERIODS} state=${[period, setPeriod]} />
      </div>
      <${Loaded} from=${log}>${list}<//>
    <//>`;
}

// An account on the machine that signed, another machine, or a user of the network.
function askerOf({ asked_by_user, asked_by_machine, asked_by_owner }) {
  if (asked_by_owner) return clean(`user:${asked_by_owner} on ${asked_by_machine}`);
  return clean(asked_by_machine ? `node:${asked_by_machine}` : (asked_by_user ?? ""));
}

function describe({ text, is_void }) {
  return html`
    ${capitalised(clean(text ?? ""))}
    ${is_void && html`<small>Void: this decision does not count.</small>`}`;
}
