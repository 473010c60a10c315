// The first page: problems, the next step, the map and the traffic.

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, useView } from "../server.js";
import { abridged } from "../text.js";
import { TrafficChart } from "../ui/chart.js";
import { ask } from "../ui/dialog.js";
import { Card, Copy, Loaded, Notice, Page, State } from "../ui/elements.js";
import { MapLegend, PathMap } from "../ui/map.js";
import { isWaiting, routersOf } from "./routes.js";

// As many as the problem names.
const APPROVALS_SHOWN_MAX = 3;
const isHealthy = ({ instances }) => instances.some(({ health }) => health === "healthy");
const isDown = ({ instances }) => instances.every(({ health }) => health === "unhealthy" || health === "offline");

export function Overview() {
  const network = useNetwork();
  const { status, addOns } = network;
  const listed = useView("services").data;
  const services = listed?.services.filter(({ instances }) => instances.length > 0);
  const routes = useView("routes").data?.routes;
  const exits = useView("exits").data?.exits;
  const history = useView("history");
  const problems = [
    ...problemsOfNode(network),
    ...(addOns?.problems ?? []).map(({ add_on, text }) => ({ tone: "warning", title: `Problem of ${add_on}`, text })),
    ...findings(network, services ?? [], routes ?? [], exits ?? []),
  ];
  const step = services && nextStep(network, services);
  const notice = ({ url, action, buttons, ...content }) =>
    html`<${Notice} key=${content.title + content.text} ...${content}>${url ? html`<a class="button" href=${url}>${action}</a>` : buttons}<//>`;
  const isAllKnown = services && routes && exits && addOns && !network.error && !network.isPaused;
  const health =
    isAllKnown && problems.every(({ tone }) => tone === "info") && html`<${State} tone="good" text="No problems" />`;
  return html`
    <${Page} title="Overview" lead="The network ${status.network.name}, as ${status.node.name} sees it." actions=${health}>
      <div class="stack" aria-live="polite">${problems.map(notice)}${status.outside && notice(outside(network))}${step && notice({ tone: "info", ...step })}</div>
      <${Figures} services=${services} isPart=${listed?.shards > 1} />
      <${Card} title="Paths" actions=${html`<${MapLegend} />`}><${PathMap} /><//>
      <${Card} title="Traffic of ${status.node.name} in the last hour">
        <${Loaded} from=${history}>${({ samples }) => html`<${TrafficChart} samples=${samples} />`}<//>
      <//>
    <//>`;
}

// The verdict on reachability. It is no problem, because a network may be meant only for home.
function outside({ status, canChange }) {
  const { verdict, fields, summary, next_step } = status.outside;
  const tone = { reachable: "good", unreachable: "warning" }[verdict] ?? "info";
  const link = canChange && fields.port && { url: "/settings", action: "Set the address" };
  return { tone, title: summary, text: next_step, ...link };
}

function problemsOfNode({ status: { problem_details }, canAdminister }) {
  return problem_details.map(({ code, fields, severity, summary, remedy }) => ({
    tone: severity === "error" ? "bad" : "warning",
    title: summary,
    text: remedy,
    buttons: canAdminister ? settlements(code, fields, summary) : undefined,
  }));
}

// Buttons that settle a decision of the ledger that does not hold.
function settlements(code, fields, summary) {
  const button = (verb, title, request, done, isDangerous) => {
    const submit = () => act(verb.toLowerCase(), request);
    return html`<button onClick=${() => ask({ title: `${title}?`, text: summary, verb, isDangerous, submit, done })}>${title}</button>`;
  };
  const approve = (node) => button("Approve", `Approve ${node}`, { node }, `Approved ${node}`);
  const revoke = (node) => button("Revoke", `Revoke ${node}`, { node }, `Revoked ${node}`, true);
  const dismiss = (isDangerous) =>
    button("Dismiss", "Dismiss the decision", { entries: [fields.entry] }, "Dismissed the decision", isDangerous);
  switch (code) {
    case "machines-wait":
      return JSON.parse(fields.machines)
        .slice(0, APPROVALS_SHOWN_MAX)
        .flatMap((node) => [approve(node), revoke(node)]);
    case "name-changed":
    case "address-changed":
      return approve(fields.machine);
    case "removal-void":
      return dismiss(true);
    case "decision-void":
    case "decision-overruled":
      return dismiss(false);
    default:
      return undefined;
  }
}

// Things that need attention, although this machine works.
function findings({ status, isAdmin, offline }, services, routes, exits) {
  const down = services.filter(isDown).map(({ name }) => name);
  const waiting = [
    ...routersOf(routes)
      .filter(isWaiting)
      .map(({ route, node }) => `${route.prefix} via ${node}`),
    ...exits.filter(({ state }) => state === "not-approved").map(({ node }) => `the exit ${node}`),
  ];
  const cutOff = routes.filter(({ routers }) => {
    const approved = routers.filter((router) => router.is_approved);
    return approved.length > 0 && approved.every(({ id }) => offline.has(id));
  });
  const newer = status.newer_version;
  return [
    down.length > 0 && {
      tone: "warning",
      title: `No healthy instance of ${abridged(down)}`,
      text: "If it should run, start the program behind the service.",
      url: "/services",
      action: "Show services",
    },
    cutOff.length > 0 && {
      tone: "warning",
      title: `No router is online for ${abridged(cutOff.map(({ prefix }) => prefix))}`,
      text: "Start the router, or advertise the subnet on a second machine.",
      url: "/routes",
      action: "Show routes",
    },
    isAdmin &&
      waiting.length > 0 && {
        tone: "info",
        title: `Waiting for approval: ${abridged(waiting)}`,
        text: "Members use a route or an exit only after an admin has approved it.",
        url: "/routes",
        action: "Review routes",
      },
    status.is_root_key_only_here && {
      tone: "info",
      title: "The network's root key exists only on this machine",
      text: "Print a copy with `sudo hopmesh recovery create`. The key never passes through a browser.",
    },
    newer && {
      tone: "info",
      title: `The newer version ${newer.version} runs on ${abridged(newer.machines)}`,
      text: `This machine runs ${status.version}. Upgrade it in the way that you installed it.`,
    },
  ].filter(Boolean);
}

function nextStep({ machines, canAdminister }, services) {
  if (!canAdminister) return undefined;
  const others = machines.filter((machine) => !machine.is_self);
  if (others.length === 0) {
    const text = "One invite adds a computer, and a QR code adds a phone.";
    return { title: "Next step: add a second machine", text, url: "/add", action: "Add a machine" };
  }
  if (others.length > 1 || services.length > 0) return undefined;
  const text = `Try \`ping ${others[0].name}\`. A program on this machine can have a name of its own too.`;
  return { title: "Next step: use names", text, url: "/services", action: "Publish a service" };
}

function Figures({ services, isPart }) {
  const { summary, status } = useNetwork();
  const reached = (kind) => summary.reaches[kind] ?? 0;
  const figure = (url, title, part, total) => html`
    <a class="card" href=${url}>
      <small>${title}</small>
      <p><b>${part?.toLocaleString("en") ?? "–"}</b>${total > 0 && ` of ${total.toLocaleString("en")}`}</p>
    </a>`;
  return html`
    <div class="figures">
      ${figure("/machines", "Machines online", summary.online, summary.total)}
      ${figure("/machines?path=direct", "Direct paths", reached("direct"), reached("direct") + reached("relayed"))}
      ${figure("/services", isPart ? "Healthy services known here" : "Healthy services", services?.filter(isHealthy).length, services?.length)}
      <div class="card">
        <small>This machine</small>
        <${Copy} text=${status.node.addresses[0]} />
      </div>
    </div>`;
}
