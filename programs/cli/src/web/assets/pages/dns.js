// The network's domain, its records, and the name servers of other domains.

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, useQuery } from "../server.js";
import { words } from "../text.js";
import { ask } from "../ui/dialog.js";
import { Badges, Card, Copy, Facts, Loaded, Message, Notice, Page, State } from "../ui/elements.js";
import { Field, optionsOf } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";

const STATE_COLUMN = {
  title: "On this machine",
  cell: ({ obstacle }) =>
    html`<${State} tone=${obstacle ? "warning" : "good"} text=${obstacle ? "Not applied" : "Applied"} detail=${obstacle} />`,
};
const idOf = ({ name, kind, value }) => [name, kind, value].join();

export function Dns() {
  const { status, domain } = useNetwork();
  const line = (text) => html`<div><${Message} text=${text} /></div>`;
  const facts = {
    Domain: html`<${Copy} text=${domain} />`,
    "This machine": (status.dns?.host_resolver ?? "runs no DNS server").split("; ").map(line),
  };
  const lists = ({ entries }) => html`
    <${Records} rows=${entries.filter(({ kind }) => kind !== "forward")} />
    <${NameServers} rows=${entries.filter(({ kind }) => kind === "forward")} />`;
  return html`
    <${Page} title="DNS" lead="Every machine and every service has a name without any setup.">
      <${Card}><${Facts} of=${facts} /><//>
      <${Loaded} from=${useQuery("dns")}>${lists}<//>
    <//>`;
}

function Records({ rows }) {
  const { canAdminister, domain } = useNetwork();
  const columns = [
    { title: "Name", cell: (it) => html`<${Copy} text=${it.name} />` },
    { title: "Type", cell: (it) => html`<${Badges} of=${[it.kind]} />` },
    { title: "Value", cell: (it) => it.value },
    STATE_COLUMN,
    canAdminister && actionColumn((it) => html`<button onClick=${() => removeRecord(it)}>Remove</button>`),
  ];
  const add = canAdminister && html`<button onClick=${() => addRecord(domain)}>Add a record</button>`;
  return html`
    <${Card} title="Records" lead="Further names, for all members." actions=${add}>
      <${Table} columns=${columns} rows=${rows} id=${idOf} empty="No records yet." />
    <//>`;
}

function NameServers({ rows }) {
  const { canAdminister } = useNetwork();
  const buttons = (entry) => html`
    <button onClick=${() => forward(entry)}>Edit</button>
    <button onClick=${() => stopForwarding(entry)}>Remove</button>`;
  const columns = [
    { title: "Domain", cell: (it) => html`<strong>${it.name}</strong>` },
    { title: "Servers", cell: (it) => words(it.value).join(", ") },
    STATE_COLUMN,
    canAdminister && actionColumn(buttons),
  ];
  const add = canAdminister && html`<button onClick=${() => forward({})}>Add a name server</button>`;
  return html`
    <${Card} title="Name servers" lead="Send the queries for a domain, or all, to a server in the mesh." actions=${add}>
      <${Table} columns=${columns} rows=${rows} id=${idOf} empty="Each machine uses its usual name servers." />
    <//>`;
}

// Like `act`, and warns if the changed entry does not work here.
async function changeEntry(action, request) {
  const reply = await act(action, request);
  const obstacles = reply.entries.filter(({ obstacle }) => obstacle);
  return { ...reply, problems: obstacles.map(({ obstacle }) => `It does not apply on this machine: ${obstacle}.`) };
}

function addRecord(domain) {
  ask({
    title: "Add a DNS record",
    content: html`
      <${Field} label="Name" name="name" required hint="One word for a name in ${domain}, or a full name." />
      <${Field} label="Type" name="kind" options=${optionsOf(["A", "AAAA", "CNAME", "TXT"])} />
      <${Field} label="Value" name="value" required hint="An address, another name, or a text." />`,
    verb: "Add",
    submit: (values) => changeEntry("add_record", values),
    done: "Added the record",
  });
}

function removeRecord({ name, kind, value }) {
  ask({
    title: `Remove this record of ${name}?`,
    text: `${kind} ${value}`,
    verb: "Remove",
    isDangerous: true,
    submit: () => act("remove_record", { name, kind, value }),
    done: "Removed the record",
  });
}

function forward({ name, value }) {
  ask({
    title: "Name servers of a domain",
    content: html`
      <${Field} label="Domain" name="domain" defaultValue=${name} readonly=${Boolean(name)} required
        hint="Such as corp.example, or the word everything." />
      <${Field} label="Servers" name="servers" defaultValue=${value} required pattern=".*[^ ,].*"
        hint="Up to three machines, mesh addresses, or addresses in approved subnets." />`,
    verb: "Save",
    submit: ({ domain, servers }) =>
      changeEntry("forward_domain", { domain, servers: words(servers), seen: value ?? "" }),
    done: "Saved the name servers",
  });
}

function stopForwarding({ name, value }) {
  ask({
    title: `Remove the name servers of ${name}?`,
    text: "Machines then ask their usual name servers.",
    verb: "Remove",
    isDangerous: true,
    submit: () => act("forward_domain", { domain: name, servers: [], seen: value }),
    done: "Removed the name servers",
  });
}
