// Routes to subnets, and exits to the internet.

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, useView, view } from "../server.js";
import { ask } from "../ui/dialog.js";
import { Badges, Card, Copy, Loaded, MachineLink, Page, State } from "../ui/elements.js";
import { Field } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";

export function Routes() {
  const { status, canOffer } = useNetwork();
  const button = canOffer && html`<button onClick=${() => advertise(status.node)}>Advertise a subnet</button>`;
  return html`
    <${Page} title="Routes" lead="Reach devices that do not run Hopmesh, and the internet, through a member.">
      <${Card} title="Subnets" lead="A machine advertises its subnet, and an admin approves it." actions=${button}>
        <${Loaded} from=${useView("routes")}>
          ${({ routes }) => html`<${RouteTable} rows=${routersOf(routes)} empty="No machine advertises a subnet." />`}
        <//>
      <//>
      <${Loaded} from=${useView("exits")}>${(reply) => html`<${Exits} ...${reply} />`}<//>
    <//>`;
}

export function routersOf(routes) {
  return routes.flatMap((route) => route.routers.map((router) => ({ ...router, route })));
}

export const isWaiting = (router) => !router.is_approved && !router.is_declined;

export function RouteTable({ rows, empty }) {
  const network = useNetwork();
  const { canAdminister, canChange, status } = network;
  const buttons = (it) => html`
    ${canAdminister && !it.is_approved && html`<button class="primary" onClick=${() => approve(it)}>Approve</button>`}
    ${canAdminister && isWaiting(it) && html`<button onClick=${() => decline(it)}>Decline</button>`}
    ${canAdminister && it.is_approved && html`<button onClick=${() => reject(it)}>Remove approval</button>`}
    ${it.id === status.node.id && it.is_advertised && html`<button onClick=${() => withdraw(it)}>Remove</button>`}`;
  const columns = [
    {
      title: "Subnet",
      cell: (it) =>
        html`<${Copy} text=${it.route.prefix} />${it.behind && html`<small>Translated to ${it.behind}</small>`}`,
    },
    { title: "Router", cell: (it) => html`<${MachineLink} name=${it.node} />` },
    { title: "State", cell: (it) => html`<${State} ...${routerState(it, network)} />` },
    canChange && actionColumn(buttons),
  ];
  return html`<${Table} columns=${columns} rows=${rows} id=${(it) => it.route.prefix + it.id} empty=${empty} />`;
}

function routerState({ id, node, route, is_approved, is_declined, is_advertised, problem }, { status, offline }) {
  if (is_declined) return { text: "Declined" };
  if (!is_approved) return { tone: "warning", text: "Needs approval" };
  if (offline.has(id)) return { tone: "bad", text: "Offline" };
  if (!is_advertised) return { text: "Approved, but not advertised", detail: route.reason };
  if (problem) return { tone: "bad", text: "Cannot forward", detail: problem };
  if (route.state === "rejected") return { tone: "warning", text: "Not used by this machine", detail: route.reason };
  if (id === status.node.id || route.via === node) return { tone: "good", text: "Active" };
  return { text: "Standby", detail: route.reason };
}

function Exits({ exits, is_exit, allow_lan }) {
  const { status, canOffer, offline } = useNetwork();
  const own = status.node.name;
  const selected = exits.find((exit) => exit.is_selected);
  const choice = (exit) => {
    if (exit.is_selected) return html`<button onClick=${stopUsingExit}>Stop using</button>`;
    return exit.id !== status.node.id && html`<button onClick=${() => selectExit(exit, status)}>Use</button>`;
  };
  const columns = [
    { title: "Exit", cell: (it) => html`<${MachineLink} name=${it.node} />` },
    {
      title: "Forwards",
      cell: (it) => html`<${Badges} of=${[it.ipv4 && "IPv4", it.ipv6 && "IPv6"].filter(Boolean)} />`,
    },
    { title: "State", cell: (it) => html`<${State} ...${exitState(it, offline)} />` },
    actionColumn(choice),
  ];
  const sender = status.is_userspace ? `The proxy of ${own}` : own;
  const way = selected ? `through ${selected.node}${allow_lan ? ", and its local network directly" : ""}` : "directly";
  const offer = is_exit
    ? html`<button onClick=${() => withdrawExit(own)}>Stop being an exit</button>`
    : html`<button onClick=${() => offerExit(own)}>Offer this machine</button>`;
  return html`
    <${Card} title="Exits" lead="${sender} reaches the internet ${way}." actions=${canOffer && offer}>
      <${Table} columns=${columns} rows=${exits} id=${({ id }) => id} empty="No other machine is an exit." />
    <//>`;
}

function exitState({ id, state, problem, is_selected }, offline) {
  if (state === "idle" && offline.has(id)) return { tone: "bad", text: "Offline", detail: problem };
  if (state === "idle") return { text: "Not connected", detail: problem };
  const text = state.replaceAll("-", " ") + (is_selected ? ", in use" : "");
  return { tone: state === "reachable" && !problem ? "good" : "bad", text, detail: problem };
}

function advertise(own) {
  ask({
    title: `Advertise a subnet behind ${own.name}`,
    text: "When the route is approved, members reach the subnet's devices through this machine.",
    content: html`<${Field} label="Subnet" name="prefix" placeholder="192.168.1.0/24" required />`,
    verb: "Advertise",
    submit: async ({ prefix }) => {
      // The daemon would replace that route, and so drop the settings that this form lacks.
      const isSame = (it) => it.id === own.id && it.is_advertised && it.route.prefix === canonical(prefix);
      if (routersOf((await view("routes")).routes).some(isSame)) {
        throw new Error(`This machine already advertises ${prefix}. To change the route, remove it first.`);
      }
      return act("advertise_route", { prefix });
    },
    done: "Advertised the subnet",
  });
}

// Writes an IPv6 prefix as the daemon does (RFC 5952).
function canonical(prefix) {
  const [address, length] = prefix.split("/");
  const url = `http://[${address}]`;
  return URL.canParse(url) ? `${new URL(url).hostname.slice(1, -1)}/${length}` : prefix;
}

function approve({ id, node, route: { prefix } }) {
  ask({
    title: `Approve ${prefix} via ${node}?`,
    text: `Members then send their packets for this subnet to ${node}.`,
    verb: "Approve",
    submit: () => act("approve_route", { node: id, prefix }),
    done: "Approved the route",
  });
}

function decline({ id, node, route: { prefix } }) {
  ask({
    title: `Decline ${prefix} via ${node}?`,
    text: "The route then no longer waits for an admin. You can still approve it later.",
    verb: "Decline",
    submit: () => act("reject_route", { node: id, prefix }),
    done: "Declined the route",
  });
}

function reject({ id, node, route: { prefix } }) {
  ask({
    title: `Remove the approval of ${prefix} via ${node}?`,
    text: `Members then no longer reach this subnet through ${node}.`,
    verb: "Remove",
    isDangerous: true,
    submit: () => act("reject_route", { node: id, prefix }),
    done: "Removed the approval",
  });
}

function withdraw({ route: { prefix } }) {
  ask({
    title: `Remove ${prefix}?`,
    text: "Members then no longer reach this subnet through this machine.",
    verb: "Remove",
    isDangerous: true,
    submit: () => act("withdraw_route", { prefix }),
    done: "Removed the route",
  });
}

function selectExit({ id, node }, status) {
  const traffic = status.is_userspace
    ? "The internet traffic of the proxy"
    : `All internet traffic of ${status.node.name}`;
  ask({
    title: `Use ${node} as the exit?`,
    text: `${traffic} then goes through it. While it is unreachable, that traffic is blocked.`,
    content: html`
      <${Field} label="Keep the local network reachable" name="allow_lan" type="checkbox" defaultChecked=${status.allow_lan} />
      <${Field} label="Force" name="force" type="checkbox"
        hint="Even if that cuts connections from outside the mesh, such as an SSH tunnel to this console." />`,
    verb: "Use exit",
    submit: (values) => act("select_exit", { ...values, node: id }),
    done: `Using ${node} as the exit`,
  });
}

function stopUsingExit() {
  ask({
    title: "Stop using the exit?",
    text: "This machine then reaches the internet directly, with its own address.",
    verb: "Stop using",
    submit: () => act("select_exit"),
    done: "No exit is in use",
  });
}

function offerExit(own) {
  ask({
    title: `Make ${own} an exit?`,
    text: "Members can then use the internet with this machine's address, as far as the access policy allows.",
    verb: "Offer",
    submit: () => act("offer_exit"),
    done: `${own} is an exit`,
  });
}

function withdrawExit(own) {
  ask({
    title: "Stop being an exit?",
    text: `Machines that use ${own} have no internet access until they choose another exit, or none.`,
    verb: "Stop",
    isDangerous: true,
    submit: () => act("offer_exit", { withdraw: true }),
    done: `${own} is no longer an exit`,
  });
}
