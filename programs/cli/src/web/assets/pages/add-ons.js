// The lists of installed add-ons, from their `list --json`. The console changes nothing in them.

import { Boxes, Cable, html, Radio, Share2 } from "/vendor/libraries.js";
import { SLOW_INTERVAL_MS, useQuery } from "../server.js";
import { bytes, date } from "../text.js";
import { Card, Loaded, Message, Notice, Page, State } from "../ui/elements.js";
import { Table } from "../ui/table.js";

const column = (title, cell) => ({ title, cell });
const state = (text, good) => html`<${State} tone=${text === good ? "good" : ""} text=${text} />`;

// By the name of the list, which is also its field in the reply.
export const ADD_ONS = {
  shares: {
    title: "Shares",
    icon: Share2,
    lead: "Services that this machine opens to people outside the network. Manage them with `hopmesh share`.",
    columns: [
      column("Share", (it) => it.name),
      column("State", (it) => state(it.state, "open")),
      column("Protocol", (it) => it.protocol),
      column("Visits", (it) => it.visits.length),
      column("Expires", (it) => (it.expires_unix ? date(it.expires_unix) : "Never")),
    ],
  },
  topics: {
    title: "Topics",
    icon: Radio,
    lead: "MQTT topics with a retained message or a subscriber. Use them with `hopmesh topic`.",
    columns: [
      column("Topic", (it) => it.name),
      column("Subscribers", (it) => it.subscribers),
      column("Retained", (it) => it.retained_bytes !== null && bytes(it.retained_bytes)),
    ],
  },
  wires: {
    title: "Wires",
    icon: Cable,
    lead: "The ends of virtual wires on this machine. Manage them with `hopmesh wire`.",
    columns: [
      column("Service", (it) => it.service),
      column("State", (it) => state(it.state, "up")),
      column("Role", (it) => it.role),
      column("Other end", (it) => it.node),
      column("Interface", (it) => it.interface),
      column("Addresses", (it) => it.addresses.join(", ")),
    ],
  },
  workloads: {
    title: "Workloads",
    icon: Boxes,
    lead: "Programs that run on the network's machines. Manage them with `hopmesh work`.",
    columns: [
      column("Workload", (it) => it.name),
      column("Ready", (it) => it.progress),
      column("Author", (it) => it.author),
    ],
  },
};

export function AddOn({ list }) {
  const { title, lead, columns } = ADD_ONS[list];
  const content = (reply) => html`
    ${Object.entries(reply.problems ?? {}).map(([name, text]) => html`<${Notice} tone="warning" title=${name} text=${text} />`)}
    <${Card}><${Table} columns=${columns} rows=${reply[list]} empty="There are no ${list}." /><//>`;
  return html`
    <${Page} title=${title} lead=${html`<${Message} text=${lead} />`}>
      <${Loaded} from=${useQuery("add_on", { list }, SLOW_INTERVAL_MS)}>${content}<//>
    <//>`;
}
