// Published services, with one row for each instance.

import { html, Plus } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { useParameter } from "../router.js";
import { act, useView } from "../server.js";
import { matches } from "../text.js";
import { ask } from "../ui/dialog.js";
import { Card, Copy, Icon, Loaded, MachineLink, Notice, Page, State } from "../ui/elements.js";
import { Field, Filter, NAME, PORT } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";

const HTTPS_PORT = 443;
// Services do not state their application protocol. These ports are known not to speak HTTP, so they get no link.
const OTHER_PORTS = [21, 22, 25, 53, 139, 143, 445, 993, 1883, 2049, 3306, 3389, 5432, 5900, 6379, 25565, 27017];
const HEALTH = {
  healthy: { tone: "good", text: "Healthy" },
  unhealthy: { tone: "bad", text: "Unhealthy" },
  "not-checked": { text: "Not checked" },
  offline: { tone: "bad", text: "Machine offline" },
};

export function Services() {
  const { status, canChange } = useNetwork();
  const [search, setSearch] = useParameter("search");
  const button = html`
    <button class="primary" onClick=${() => publish(status.node.name)}><${Icon} of=${Plus} />Publish a service</button>`;
  const list = ({ services, shards }) => html`
    <${ServiceTable} key=${search} shards=${shards}
      rows=${instancesOf(services).filter((it) => matches(search, [it.name, it.node, it.port]))}
      empty=${search ? "No service matches." : "No services yet. Publish one to give a program a name of its own."} />`;
  return html`
    <${Page} title="Services" lead="A service's name leads to its healthy instances." actions=${canChange && button}>
      <div class="filters"><${Filter} label="Search by name, machine or port" state=${[search, setSearch]} /></div>
      <${Card}><${Loaded} from=${useView("services")}>${list}<//><//>
    <//>`;
}

export function instancesOf(services) {
  return services.flatMap(({ name, instances }) => instances.map((instance) => ({ ...instance, name })));
}

export function ServiceTable({ rows, shards, empty }) {
  const { status, domain, canChange } = useNetwork();
  // The agent of a workload publishes its replicas, and would do so again.
  const isOurs = (it) => it.id === status.node.id && !it.labels["hopmesh.guest"];
  const columns = [
    {
      title: "Service",
      cell: (it) => html`<strong>${it.name}</strong>${it.version && html`<small>Version ${it.version}</small>`}`,
    },
    { title: "Address", cell: (it) => address(it, domain) },
    { title: "Health", cell: (it) => html`<${State} ...${HEALTH[it.health]} detail=${it.problem} />` },
    {
      title: "Machine",
      cell: (it) => html`<${MachineLink} name=${it.node} />${it.to && html`<small>Proxied to ${it.to}</small>`}`,
    },
    { title: "Port", cell: (it) => `${it.protocol}/${it.port}` },
    canChange && actionColumn((it) => isOurs(it) && html`<button onClick=${() => remove(it)}>Remove</button>`),
  ];
  const id = (it) => [it.name, it.version, it.addresses].join();
  const part =
    shards === 0 ? "does not know the services yet" : `stores only 1/${shards} of this large network's services`;
  return html`
    ${shards !== 1 && html`<${Notice} tone="info" text="This machine ${part}." />`}
    <${Table} columns=${columns} rows=${rows} id=${id} empty=${shards === 1 ? empty : "None is known here."} />`;
}

function address({ name, port, protocol, labels }, domain) {
  const plain = `${name}.${domain}:${port}`;
  const url = `${labels["hopmesh.https"] === "true" || port === HTTPS_PORT ? "https" : "http"}://${plain}`;
  if (protocol !== "tcp" || OTHER_PORTS.includes(port) || !URL.canParse(url)) return html`<${Copy} text=${plain} />`;
  const { origin } = new URL(url);
  return html`
    <a href=${origin} target="_blank" rel="noreferrer">${origin}</a>
    <${Copy} text=${origin} what="the address of ${name}" />`;
}

function publish(machine) {
  const kinds = { tcp: "TCP", https: "HTTP, served as HTTPS", udp: "UDP" };
  ask({
    title: `Publish a service of ${machine}`,
    text: "Members can then reach the program, even if it listens only on this machine's loopback address.",
    content: html`
      <${Field} label="Name" name="name" placeholder="wiki" required ...${NAME} />
      <${Field} label="Port" name="port" placeholder="8080" required ...${PORT} />
      <${Field} label="Protocol" name="kind" options=${kinds} />
      <${Field} label="Target (optional)" name="to" placeholder="192.168.1.9:631"
        hint="For a device next to this machine, such as a printer." />`,
    verb: "Publish",
    submit: submitService,
    done: "Published the service",
  });
}

async function submitService({ kind, ...values }) {
  const request = { ...values, must_be_new: true };
  if (kind !== "https") return act("publish", { ...request, protocol: kind, proxy_loopback: true });
  const reply = await act("publish", { ...request, https_port: HTTPS_PORT });
  return { ...reply, warnings: ["On each machine that opens it, run `sudo hopmesh trust` once."] };
}

function remove({ name, version }) {
  const configured = "It is also in the configuration: remove it there, or the next start publishes it again.";
  ask({
    title: `Remove ${name}?`,
    text: `This machine stops publishing ${version ? `version ${version}` : "it, in all versions"}. The program keeps running.`,
    verb: "Remove",
    isDangerous: true,
    submit: async () => {
      const reply = await act("unpublish", { name, version });
      return { ...reply, problem: reply.is_configured && configured };
    },
    done: `Removed ${name}`,
  });
}
