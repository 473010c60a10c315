// People with their devices, and the groups that the access policy can name.

import { html, Plus, useEffect } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { useParameter } from "../router.js";
import { act, useQuery } from "../server.js";
import { abridged, count, date, differences, matches, words } from "../text.js";
import { ask, reportFailure } from "../ui/dialog.js";
import { Badges, Card, Icon, Loaded, Page, Snippet, State } from "../ui/elements.js";
import { Field, Filter, NAME, useSecret } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";
import { loadExample, RULES } from "./policy.js";

// As with `hopmesh user add`.
const INVITE_LIFETIME_S = 86400;
const LIMIT = { type: "number", min: 0, max: 1000 };

const devicesOf = ({ machines, guests }) => [...machines, ...guests];

const BLOCKING_LOGINS = { ended: "logged out", disputed: "disputed" };
// Why the devices of a user are blocked, if they are.
const blockOf = (user) => (user.is_suspended ? "suspended" : BLOCKING_LOGINS[user.login]);

export function Users() {
  const { canAdminister } = useNetwork();
  const [invite, setInvite] = useSecret("user's invite");
  const inviteFor = async (user) => setInvite(await act("invite", { user, expires_s: INVITE_LIFETIME_S }));
  const add = html`<button class="primary" onClick=${() => addUser(setInvite).catch(reportFailure)}><${Icon} of=${Plus} />Add a user</button>`;
  const lists = ({ users }) => html`
    <${UserList} users=${users} inviteFor=${inviteFor} />
    ${users.length > 0 && html`<${Groups} users=${users} />`}`;
  return html`
    <${Page} title="Users" lead="People add and remove their own devices." actions=${canAdminister && add}>
      ${invite && html`<${Invite} key=${invite.id} invite=${invite} onDone=${() => setInvite()} />`}
      <${Loaded} from=${useQuery("users")}>${lists}<//>
    <//>`;
}

function Invite({ invite, onDone }) {
  const summary = useQuery("invites", { all: true }).data?.invites.find(({ id }) => id === invite.id);
  const isDead = Boolean(summary) && summary.state !== "open";
  useEffect(() => (isDead ? onDone() : undefined), [isDead]);
  const lead = `It is secret, is lost if you reload this page, and expires on ${date(invite.expires_unix)}.`;
  return html`
    <${Card} title="Invite for ${invite.user}" lead=${lead} takesFocus actions=${html`<button onClick=${onDone}>Done</button>`}>
      <p>On the new machine, run <code>sudo hopmesh join</code> and paste it.</p>
      <${Snippet} text=${invite.invite} what="the invite" />
    <//>`;
}

function UserList({ users, inviteFor }) {
  const { canAdminister } = useNetwork();
  const [search, setSearch] = useParameter("search");
  const name = (user) => html`<strong>${user.name}</strong>${user.address && html`<small>${user.address}</small>`}`;
  const state = (user) =>
    html`<${State} tone=${blockOf(user) ? "warning" : "good"} text=${blockOf(user) ?? "active"} />`;
  const devices = (user) => html`
    <a href="/machines?user=${user.name}">${abridged(devicesOf(user)) || "None"}</a>
    <small>${count(user.invited, "open invite")}, limit ${user.limit}</small>`;
  const buttons = (user) => html`
    ${!blockOf(user) && html`<button onClick=${() => inviteDevice(user, inviteFor)}>Invite</button>`}
    ${!user.is_approved && html`<button onClick=${() => approve(user)}>Approve</button>`}
    <button onClick=${() => edit(user)}>Edit</button>
    ${
      user.is_suspended
        ? html`<button onClick=${() => resume(user)}>Resume</button>`
        : html`<button onClick=${() => suspend(user)}>Suspend</button>`
    }
    <button class="destructive" onClick=${() => remove(user)}>Remove</button>`;
  const columns = [
    { title: "User", cell: name },
    { title: "State", cell: state },
    { title: "Groups", cell: (it) => it.groups.length > 0 && html`<${Badges} of=${it.groups} tone="good" />` },
    { title: "Devices", cell: devices },
    canAdminister && actionColumn(buttons),
  ];
  const rows = users.filter((it) => matches(search, [it.name, it.groups, devicesOf(it)]));
  const empty = search ? "No user matches." : "No users yet. A network needs none, unless several people share it.";
  return html`
    ${users.length > 0 && html`<div class="filters"><${Filter} label="Search by user, group or device" state=${[search, setSearch]} /></div>`}
    <${Card}><${Table} key=${search} columns=${columns} rows=${rows} id=${({ name }) => name} empty=${empty} /><//>`;
}

function Groups({ users }) {
  const { canAdminister } = useNetwork();
  const names = [...new Set(users.flatMap(({ groups }) => groups))].sort();
  const usersOf = (group) => users.filter(({ groups }) => groups.includes(group)).map(({ name }) => name);
  const rows = names.map((name) => ({ name, users: usersOf(name) }));
  const columns = [
    { title: "Group", cell: (it) => html`<strong>${it.name}</strong>` },
    { title: "Users", cell: (it) => abridged(it.users, 10) },
    canAdminister && actionColumn((it) => html`<button onClick=${() => editGroup(it)}>Edit</button>`),
  ];
  const add = canAdminister && html`<button onClick=${() => editGroup({ users: [] })}>Add a group</button>`;
  return html`
    <${Card} title="Groups" lead="Rules name them as group:NAME. A group exists while it has users." actions=${add}>
      <${Table} columns=${columns} rows=${rows} id=${({ name }) => name} empty="No groups yet." />
    <//>`;
}

async function addUser(setInvite) {
  const [{ users }, policy] = await Promise.all([act("users"), act("policy")]);
  if (users.length === 0 && !policy.is_set) return askForPolicy(policy);
  ask({
    title: "Add a user",
    text: "You then get the invite for the user's first machine.",
    content: html`
      <${Field} label="Name" name="name" required ...${NAME} />
      <${Field} label="Groups" name="groups" hint="Separated by commas." />`,
    verb: "Add",
    submit: async ({ name, groups = "" }) => {
      const reply = await act("add_user", { name, groups: words(groups), invite_expires_s: INVITE_LIFETIME_S });
      if (!reply.invite) throw new Error(`${name} is a user already. The button Invite adds a machine.`);
      setInvite(reply.invite);
      return reply;
    },
    done: "Added the user",
  });
}

// The daemon refuses the first user of a network without a policy.
function askForPolicy({ documents }) {
  ask({
    title: "Decide what users may reach",
    text: "This network has no access policy, so every user would reach every machine. Sign rules on the page Access, or allow that.",
    verb: "Allow everything",
    isDangerous: true,
    submit: async () => act("set_policy", { document: RULES, base: documents[RULES], text: await loadExample("open") }),
    done: "Signed the policy: you can add users now",
  });
}

function approve({ name, address }) {
  ask({
    title: `Approve ${name}?`,
    text: `A login has chosen this name. Rules with ssh:{user} will grant ${address ?? name} the account ${name} on servers.`,
    verb: "Approve",
    submit: () => act("approve_user", { name }),
    done: `Approved ${name}`,
  });
}

function inviteDevice({ name }, inviteFor) {
  ask({
    title: `Invite a machine for ${name}?`,
    text: `For one day, anyone who has the invite can add one machine, with the access of ${name}.`,
    verb: "Create invite",
    submit: () => inviteFor(name),
    done: "Created the invite",
  });
}

function edit(user) {
  ask({
    title: `Edit ${user.name}`,
    text: "The access policy uses groups, so this can change what the user reaches.",
    content: html`
      <${Field} label="Groups" name="groups" defaultValue=${user.groups.join(", ")} hint="Separated by commas." />
      <${Field} label="Limit" name="limit" defaultValue=${user.limit} required ...${LIMIT}
        hint="Devices that the user may have without asking an admin." />`,
    verb: "Save",
    submit: ({ groups = "", limit }) => {
      const { add, remove } = differences(user.groups, groups);
      const changes = { add_groups: add, remove_groups: remove, limit: limit === user.limit ? null : limit };
      return act("edit_user", { name: user.name, ...changes });
    },
    done: `Saved ${user.name}`,
  });
}

function editGroup({ name, users }) {
  ask({
    title: name ? `Users of ${name}` : "Add a group",
    content: html`
      <${Field} label="Group" name="group" defaultValue=${name} readonly=${Boolean(name)} required ...${NAME} />
      <${Field} label="Users" name="users" defaultValue=${users.join(", ")} required=${!name} hint="Separated by commas." />`,
    verb: "Save",
    submit: ({ group, users: typed = "" }) => act("change_group", { group, ...differences(users, typed) }),
    done: "Saved the group",
  });
}

function suspend(user) {
  ask({
    title: `Suspend ${user.name}?`,
    text: `This blocks ${count(devicesOf(user).length, "device")} and all invites at once, until you resume the user.`,
    verb: "Suspend",
    isDangerous: true,
    submit: () => act("suspend_user", { name: user.name }),
    done: `Suspended ${user.name}`,
  });
}

function resume({ name }) {
  ask({
    title: `Resume ${name}?`,
    text: "The user's devices and invites work again.",
    verb: "Resume",
    submit: () => act("resume_user", { name }),
    done: `Resumed ${name}`,
  });
}

function remove(user) {
  const devices = devicesOf(user).join(", ");
  ask({
    title: `Remove ${user.name}?`,
    text: `${devices && `This revokes ${devices}. `}The user's invites are cancelled. This cannot be undone.`,
    verb: "Remove",
    isDangerous: true,
    submit: () => act("remove_user", { name: user.name }),
    done: `Removed ${user.name}`,
  });
}
