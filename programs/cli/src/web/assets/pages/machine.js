// One node or guest: its details, its path, its charts, and what it offers.

import { html, useEffect, useRef } from "/vendor/libraries.js";
import { describePath, useMachine, useNetwork } from "../network.js";
import { navigate } from "../router.js";
import { act, refresh, useActions, useView } from "../server.js";
import { count, date, delay, duration, shortId } from "../text.js";
import { DelayChart, TrafficChart } from "../ui/chart.js";
import { report, reportFailure } from "../ui/dialog.js";
import {
  ActionButton,
  Badges,
  Card,
  Copy,
  Facts,
  Loaded,
  MachineLink,
  Message,
  Notice,
  Page,
  Waiting,
} from "../ui/elements.js";
import { MachineActions } from "./machine-actions.js";
import { Presence, Roles } from "./machines.js";
import { RouteTable, routersOf } from "./routes.js";
import { instancesOf, ServiceTable } from "./services.js";

const PING_TIMEOUT_MS = 5000;
// Why packets leave the most direct path.
const CHOICES = {
  loss: "The usual path loses more packets.",
  delay: "The usual path has a longer round trip.",
  stall: "The usual path has stopped answering.",
  combined: "Several uplinks are combined.",
};

export function Machine({ name }) {
  const machine = useFollowedMachine(name);
  const { canChange, error } = useNetwork();
  if (machine === undefined) return !error && html`<${Waiting} text="Loading" />`;
  if (!machine) {
    return html`
      <${Page} title="There is no machine called ${name}" lead="It may have left, or been renamed or revoked.">
        <p><a href="/log?machine=${name}">Look for it in the log</a></p>
      <//>`;
  }
  const actions = canChange && html`<${MachineActions} machine=${machine} />`;
  return html`
    <${Page} title=${machine.name} lead=${html`<${Presence} of=${machine} />`} actions=${actions}>
      <div class="columns">
        <${Details} machine=${machine} />
        <${machine.isGuest ? GuestPath : NodePath} machine=${machine} />
      </div>
      <${Charts} machine=${machine} />
      ${!machine.isGuest && html`<${Offers} machine=${machine} />`}
    <//>`;
}

// The page stays with its machine when that is renamed, and the URL follows.
function useFollowedMachine(name) {
  const ipv6 = useRef();
  const machine = useMachine(ipv6.current ?? name);
  ipv6.current ??= machine?.ipv6;
  useEffect(() => {
    if (machine && machine.uniqueName !== name) navigate(machine.url, { replace: true });
  }, [machine?.uniqueName]);
  return machine;
}

function Details({ machine }) {
  const { domain } = useNetwork();
  const guest = (name) => html`<a href="/machines/${name}.${machine.name}">${name}</a>`;
  const facts = {
    "DNS name": html`<${Copy} text="${machine.name}.${domain}" />`,
    "Former name": machine.former_name,
    Addresses: machine.addresses.map((address) => html`<div><${Copy} text=${address} /></div>`),
    Role: html`<${Roles} of=${machine} />${machine.has_root_key && " holds the root key"}`,
    User: machine.user && html`<a href="/users?search=${machine.user}">${machine.user}</a>`,
    Tags: machine.tags.length > 0 && html`<${Badges} of=${machine.tags} tone="good" />`,
    System: machine.system,
    Version: machine.version,
    Joined: machine.joined_unix && date(machine.joined_unix),
    "Signed by": machine.signed_by,
    Guests: machine.guests.length > 0 && html`<span class="links">${machine.guests.map(guest)}</span>`,
    "Reserved names": machine.services.join(", "),
    "Node ID": machine.id && html`<code>${shortId(machine.id)}</code><${Copy} text=${machine.id} what="the node ID" />`,
  };
  const events = html`<a class="button" href="/log?machine=${machine.name}">Events</a>`;
  return html`<${Card} title="Details" actions=${events}><${Facts} of=${facts} /><//>`;
}

function GuestPath({ machine }) {
  const guest = useNetwork().status.guests.find(({ addresses }) => addresses.includes(machine.ipv6));
  const handshake = guest?.last_handshake_s ?? null;
  const facts = {
    Host: html`<${MachineLink} name=${machine.host} />`,
    Why: "A guest, such as a phone or a container, runs no node. All its packets pass through its host.",
    "Connects from": guest?.remote,
    "Last handshake": handshake !== null && `${duration(handshake)} ago`,
  };
  return html`<${Card} title="Path"><${Facts} of=${facts} /><//>`;
}

function NodePath({ machine }) {
  const { status } = useNetwork();
  const mesh = useView("mesh").data;
  const node = mesh?.nodes.find(({ id }) => id === machine.id);
  const omitted = mesh?.nodes_omitted > 0 && `Unknown: the console has those of only ${mesh.nodes.length} machines.`;
  const link = ({ node, rtt_ms }) => html`<span><${MachineLink} name=${node} /> ${delay(rtt_ms)}</span>`;
  const links = node?.links.length > 0 && html`<span class="links">${node.links.map(link)}</span>`;
  const facts = {
    Anchor: node?.is_anchor && "Others can reach it from anywhere.",
    "Its direct links": node ? links : omitted,
  };
  if (machine.is_self) {
    const own = {
      "Up for": duration(status.uptime_s),
      "Listens on": status.listen.join(", "),
      Interface: status.interface?.name,
      Proxy: status.proxy,
      NAT: node?.nat?.summary,
    };
    return html`<${Card} title="Connectivity"><${Facts} of=${{ ...own, ...facts }} /><//>`;
  }
  const button = html`<${Ping} machine=${machine} />`;
  return html`<${Card} title="Path" actions=${button}><${Why} machine=${machine} moreFacts=${facts} /><//>`;
}

function Why({ machine, moreFacts }) {
  const attempt = ({ strategy, result, probes, age_s }) =>
    `${strategy}: ${result} (${count(probes, "probe")}, ${duration(age_s)} ago)`;
  const explain = ({ path, reason, shaping, local_nat, remote_nat, attempts, advice }) => {
    const facts = {
      Path: describePath(machine),
      Why: html`<${Message} text=${reason ?? ""} /> ${CHOICES[shaping?.choice]}`,
      Endpoint: path?.remote,
      Loss: path?.loss_per_mille > 0 && `${path.loss_per_mille / 10} %`,
      MTU: path?.mtu,
      "Last attempt": attempts.length > 0 && attempt(attempts[0]),
      "Our NAT": local_nat?.summary,
      "Its NAT": remote_nat?.summary,
      ...moreFacts,
    };
    return html`<${Facts} of=${facts} />${advice.map((text) => html`<${Notice} tone="info" text=${text} />`)}`;
  };
  return html`<${Loaded} from=${useView(`why/${machine.ipv6}`)}>${explain}<//>`;
}

function Ping({ machine }) {
  const action = useActions(machine.ipv6).ping;
  return html`<${ActionButton} action=${action} text="Ping" onClick=${() => ping(machine).catch(reportFailure)} />`;
}

async function ping(machine) {
  report("info", `Waiting for ${machine.name} …`);
  const reply = await act("ping", { node: machine.id, timeout_ms: PING_TIMEOUT_MS });
  report("good", `${machine.name} answered in ${delay(reply.rtt_ms)}`);
  refresh();
}

function Charts({ machine }) {
  const own = useNetwork().status.node.name;
  const history = useView(machine.is_self ? "history" : `history/${machine.ipv6}`);
  // The traffic with the guest of another node counts as traffic with that node.
  if (machine.isGuest && machine.host !== own) return null;
  const card = (title, Chart) => html`
    <${Card} title=${title} lead="In the last hour, measured on ${own}.">
      <${Loaded} from=${history}>${({ samples }) => html`<${Chart} samples=${samples} />`}<//>
    <//>`;
  return html`<div class="columns">${machine.peer && card("Delay", DelayChart)}${card("Traffic", TrafficChart)}</div>`;
}

function Offers({ machine }) {
  const isIts = ({ id }) => id === machine.id;
  const { exits = [], is_exit } = useView("exits").data ?? {};
  const isExit = machine.is_self ? is_exit : exits.some((exit) => isIts(exit) && exit.state !== "not-an-exit");
  return html`
    <${Card} title="Services">
      <${Loaded} from=${useView("services")}>
        ${({ services, shards }) => html`
          <${ServiceTable} shards=${shards} rows=${instancesOf(services).filter(isIts)} empty="It publishes no services." />`}
      <//>
    <//>
    <${Card} title="Routes" lead=${isExit && "It is an exit to the internet."}>
      <${Loaded} from=${useView("routes")}>
        ${({ routes }) => html`<${RouteTable} rows=${routersOf(routes).filter(isIts)} empty="It routes no subnets." />`}
      <//>
    <//>`;
}
