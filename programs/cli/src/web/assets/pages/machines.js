// The list of all nodes and guests. web/machines.rs searches, sorts and pages it.

import { html, Plus, useState } from "/vendor/libraries.js";
import { describeMachine, describePath, describePresence, REACHES, useNetwork } from "../network.js";
import { useParameter } from "../router.js";
import { useView } from "../server.js";
import { count } from "../text.js";
import { Badges, Card, Copy, Icon, Loaded, Page, State } from "../ui/elements.js";
import { Filter, optionsOf } from "../ui/form.js";
import { Table } from "../ui/table.js";
import { SelectionActions } from "./selection.js";

const ROLES = {
  admin: "Admins",
  member: "Members",
  guest: "Phones and other guests",
  router: "Subnet routers",
  exit: "Exits",
};

export function Machines() {
  const { summary, domain, canAdminister } = useNetwork();
  const [search, setSearch] = useParameter("search");
  const [role, setRole] = useParameter("role");
  const [tag, setTag] = useParameter("tag");
  const [user, setUser] = useParameter("user");
  const [path, setPath] = useParameter("path");
  const [order, setOrder] = useParameter("order");
  // Another search starts at its first page.
  const filters = new URLSearchParams({ search, role, tag, user, path, order }).toString();
  const [wanted, setWanted] = useState({});
  const listed = useView(`machine-list?${filters}&page=${wanted.filters === filters ? wanted.page : 0}`);
  const setPage = (page) => setWanted({ filters, page });
  const [selected, setSelected] = useState(new Map());
  const selection = canAdminister && { selected, setSelected };
  const table = ({ machines, total, page }) => html`
    <${Table} columns=${columns(domain, selection, summary.has_users)} rows=${machines.map(describeMachine)} id=${({ ipv6 }) => ipv6}
      remote=${{ total, page, setPage }} order=${[order || "Name", setOrder]} empty="No machine matches." isCompact />`;
  const tags = optionsOf(summary.tags);
  const add = canAdminister && html`<a class="button primary" href="/add"><${Icon} of=${Plus} />Add a machine</a>`;
  return html`
    <${Page} title="Machines" lead="${count(summary.total, "machine")}, ${summary.online} online." actions=${add}>
      <div class="filters">
        <${Filter} label="Search by name, address, tag or system" state=${[search, setSearch]} />
        <${Filter} label="Role" all="All roles" options=${ROLES} state=${[role, setRole]} />
        <${Filter} label="Tag" all="All tags" options=${tags} state=${[tag, setTag]} />
        ${user && html`<${Filter} label="User" all="All users" options=${{}} state=${[user, setUser]} />`}
        <${Filter} label="Path" all="All paths" options=${REACHES} state=${[path, setPath]} />
      </div>
      ${selected.size > 0 && html`<${SelectionActions} ...${selection} />`}
      <${Card}><${Loaded} from=${listed}>${table}<//><//>
    <//>`;
}

// Nearly every node may relay, so that role is left out.
export function Roles({ of: { roles } }) {
  return html`<${Badges} of=${roles.filter((role) => role !== "hop")} tone=${roles[0] === "admin" ? "info" : ""} />`;
}

export function Presence({ of: machine }) {
  if (machine.is_suspended) return html`<${State} tone="warning" text=${describePresence(machine)} />`;
  const detail = (machine.isGuest || machine.reach !== "offline") && describePath(machine);
  return html`<${State} tone=${machine.is_online ? "good" : ""} text=${describePresence(machine)} detail=${detail} />`;
}

function Checkbox({ machine, selected, setSelected }) {
  const toggle = (old) => {
    const changed = new Map(old);
    if (!changed.delete(machine.ipv6)) changed.set(machine.ipv6, machine);
    return changed;
  };
  return html`
    <input type="checkbox" aria-label="Select ${machine.label}" checked=${selected.has(machine.ipv6)}
      onChange=${() => setSelected(toggle)} />`;
}

function columns(domain, selection, hasUsers) {
  const name = (machine) => html`
    <span class="machine">
      ${selection && html`<${Checkbox} machine=${machine} ...${selection} />`}
      <${Icon} of=${machine.icon} />
      <a href=${machine.url}>${machine.name}</a>
      <${Copy} text="${machine.name}.${domain}" what="the name of ${machine.name}" />
    </span>`;
  return [
    { title: "Name", cell: name },
    { title: "Address", cell: (it) => html`<${Copy} text=${it.addresses[0]} />` },
    { title: "Status", cell: (it) => html`<${Presence} of=${it} />` },
    { title: "Role", cell: (it) => html`<${Roles} of=${it} />` },
    ...(hasUsers ? [{ title: "User", cell: (it) => it.user }] : []),
    { title: "Tags", cell: (it) => it.tags.length > 0 && html`<${Badges} of=${it.tags} tone="good" />` },
    { title: "System", cell: (it) => it.system },
    { title: "Version", cell: (it) => it.version },
  ].map((column) => ({ ...column, sortBy: true }));
}
