// Adds a computer with an invite, and lists the open invites. phone.js has the other part of this page.

import { html, useEffect, useState } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, useActions, useQuery } from "../server.js";
import { abridged, count, date, duration, words } from "../text.js";
import { ask } from "../ui/dialog.js";
import { Badges, Card, Loaded, Message, Notice, Page, Snippet, Tabs, Waiting } from "../ui/elements.js";
import { Field, Form, NAME, useSecret } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";
import { Phone } from "./phone.js";

const TABS = [
  { name: "", title: "Computer", Component: Computer },
  { name: "phone", title: "Phone", Component: Phone },
];
// By their seconds.
const LIFETIMES = { 3600: "1 hour", 86400: "1 day", 604800: "7 days", 2592000: "30 days" };
// No command contains the invite, which keeps it out of the shell's history and the process list.
const SYSTEMS = {
  Linux: { setup: "Install the package `hopmesh`, and run:", command: "sudo hopmesh join" },
  macOS: { setup: "macOS is experimental. Install `hopmesh` and `hopmeshd`, and run:", command: "sudo hopmesh join" },
  Windows: {
    setup: "Windows is experimental. Install Hopmesh with `wintun.dll`, and run in an administrator's terminal:",
    command: "hopmesh join",
  },
  Container: {
    setup: "Load Hopmesh's image, and run in bash:",
    command:
      "read -rp 'Invite: ' invite && HOPMESH_INVITE=$invite podman run --detach --name hopmesh \\\n" +
      "  --volume hopmesh:/var/lib/hopmesh --env HOPMESH_INVITE localhost/hopmesh",
  },
  "Without root": { setup: "Copy `hopmesh` and `hopmeshd` there, and run:", command: "hopmesh join --userspace" },
};

// As in the log.
const shortId = (id) => id.slice(0, 8);

export function Add({ tab }) {
  return html`
    <${Page} title="Add a machine" lead="Computers run Hopmesh. Phones use the WireGuard app.">
      <${Tabs} base="/add" tabs=${TABS} current=${tab} />
    <//>`;
}

function Computer() {
  const { canAdminister, machines } = useNetwork();
  const action = useActions().invite;
  const [invite, setInvite] = useSecret("invite");
  const listed = useQuery("invites", { all: true });
  const summary = listed.data?.invites.find(({ id }) => id === invite?.id);
  const admins = abridged(machines.filter(({ roles }) => roles.includes("admin")).map(({ name }) => name));
  return html`
    ${action?.obstacle && html`<${Notice} tone="info" text="This machine cannot invite a computer: ${action.obstacle}. The admins are: ${admins}." />`}
    ${action && !action.obstacle && !invite && html`<${canAdminister ? InviteForm : OwnInviteForm} onCreated=${setInvite} />`}
    ${invite && html`<${Instructions} invite=${invite} summary=${summary} onDone=${() => setInvite()} />`}
    <${Card} title="Open invites">
      <${Loaded} from=${listed}>${({ invites }) => html`<${Invites} invites=${invites} />`}<//>
    <//>`;
}

function InviteForm({ onCreated }) {
  const { hasRootKey } = useNetwork();
  const [admits, setAdmits] = useState("one");
  const submit = ({ tags = "", services = "", lifetime, ...values }) => {
    const lists = { tags: words(tags), services: words(services) };
    const request = { ...values, ...lists, expires_s: Number(lifetime), is_reusable: admits === "any" };
    askToInvite(request, onCreated);
  };
  const numbers = { one: "One machine", some: "Several machines", any: "Any number of machines" };
  const roles = { member: "Member", ...(hasRootKey && { admin: "Admin" }) };
  return html`
    <${Card} title="Create an invite" lead="All settings are optional.">
      <${Form} verb="Create invite" submit=${submit}>
        <div class="fields">
          <${Field} label="Admits" options=${numbers} onInput=${(event) => setAdmits(event.target.value)} />
          <${Field} label="Expires after" name="lifetime" options=${LIFETIMES} />
          ${admits === "one" && html`<${Field} label="Name" name="node_name" hint="By default, its host name." ...${NAME} />`}
          ${admits === "some" && html`<${Field} label="Number" name="uses" type="number" min="2" max="1000" required />`}
          <${Field} label="Tags" name="tags" hint="For the access policy, separated by commas." />
        </div>
        <details>
          <summary>More options</summary>
          <div class="fields">
            ${
              admits === "one" &&
              html`
              <${Field} label="Role" name="role" options=${roles} hint="Inviting an admin needs the root key." />
              <${Field} label="IPv4 address" name="address" hint="By default, any free one." />
              <${Field} label="Replaces" name="replaces" hint="That machine is revoked, and the new one takes its place." />`
            }
            <${Field} label="Reserved services" name="services" hint="Names that only this machine may publish." />
            <${Field} label="Ephemeral" name="is_ephemeral" type="checkbox" hint="Removed soon after it goes offline, as for CI jobs." />
          </div>
        </details>
      <//>
    <//>`;
}

// A user's machine invites further machines of that user.
function OwnInviteForm({ onCreated }) {
  const submit = ({ lifetime, ...values }) => askToInvite({ ...values, expires_s: Number(lifetime) }, onCreated);
  return html`
    <${Card} title="Create an invite" lead="The new machine belongs to you, and gets your access.">
      <${Form} verb="Create invite" submit=${submit}>
        <div class="fields">
          <${Field} label="Expires after" name="lifetime" options=${LIFETIMES} />
          <${Field} label="Name" name="node_name" hint="By default, its host name." ...${NAME} />
        </div>
      <//>
    <//>`;
}

function askToInvite(request, onCreated) {
  ask({
    title: "Create this invite?",
    text: describeTerms(request),
    verb: "Create invite",
    submit: async () => onCreated(await act("invite", request)),
    done: "Created the invite",
  });
}

function describeTerms({ is_reusable, uses = 1, role, replaces, tags = [], services = [], expires_s }) {
  const number = is_reusable ? "any number of machines" : count(uses, "machine");
  const sentences = [
    `For ${LIFETIMES[expires_s]}, anyone who has it can add ${number}.`,
    role === "admin" && "That machine becomes an admin.",
    replaces && `That machine takes the place and the role of ${replaces}, which is then revoked.`,
    tags.length > 0 && `It grants the tags ${tags.join(", ")}.`,
    services.length > 0 && `It reserves the services ${services.join(", ")}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}

function Instructions({ invite, summary, onDone }) {
  const [system, setSystem] = useState("Linux");
  const { setup, command } = SYSTEMS[system];
  const { state = "open", used = 0, machines = [] } = summary ?? {};
  // Once the invite no longer works, leaving this page forgets it.
  useEffect(() => (state === "open" ? undefined : onDone), [state === "open"]);
  const choice = (name) =>
    html`<button aria-pressed=${name === system} onClick=${() => setSystem(name)}>${name}</button>`;
  return html`
    <${Card} title="On the new machine" lead="Invite ${shortId(invite.id)}" takesFocus actions=${html`<button onClick=${onDone}>Create another invite</button>`}>
      ${
        state === "open" &&
        html`
        <div class="actions" role="group" aria-label="System">${Object.keys(SYSTEMS).map(choice)}</div>
        <ol class="steps">
          <li><${Message} text=${setup} /><${Snippet} text=${command} what="the command" /></li>
          <li>
            Paste this invite. It is secret, is lost if you reload this page, and expires on ${date(invite.expires_unix)}.
            <${Snippet} text=${invite.invite} what="the invite" />
          </li>
        </ol>`
      }
      <div class="stack" role="status">
        ${
          used > 0 &&
          html`
          <${Notice} tone="good" title="${abridged(machines) || count(used, "machine")} ${used > 1 ? "have" : "has"} joined">
            <a class="button" href=${machines.length === 1 ? `/machines/${machines[0]}` : "/machines"}>Show</a>
          <//>`
        }
        ${state === "open" && html`<${Waiting} text="Waiting for a machine to join" />`}
        ${state !== "open" && state !== "used" && html`<${Notice} tone="warning" text="This invite is ${state}." />`}
      </div>
    <//>`;
}

function Invites({ invites }) {
  const { canAdminister } = useNetwork();
  const terms = (invite) => [
    invite.is_admin ? "admin" : "member",
    invite.is_ephemeral && "ephemeral",
    invite.replaces && `replaces ${invite.replaces}`,
    invite.address,
    invite.user && `user:${invite.user}`,
    ...invite.tags.map((tag) => `tag:${tag}`),
    ...invite.services.map((service) => `service:${service}`),
  ];
  const columns = [
    {
      title: "For",
      cell: (it) => html`<strong>${it.node_name ?? "Any name"}</strong><small>${shortId(it.id)}</small>`,
    },
    { title: "Terms", cell: (it) => html`<${Badges} of=${terms(it).filter(Boolean)} />` },
    { title: "Used", cell: (it) => `${it.used} of ${it.uses ?? "any number"}` },
    { title: "Expires", cell: (it) => `in ${duration(it.left_s)}` },
    { title: "Created by", cell: (it) => it.created_by },
    canAdminister && actionColumn((it) => html`<button onClick=${() => cancel(it)}>Remove</button>`),
  ];
  const open = invites.filter(({ state }) => state === "open");
  return html`<${Table} columns=${columns} rows=${open} id=${({ id }) => id} empty="There are no open invites." />`;
}

function cancel({ id }) {
  const alone = "No other machine is connected. They accept the invite until this machine has reached one of them.";
  ask({
    title: `Remove the invite ${shortId(id)}?`,
    text: "No further machine can join with it. Machines that an admin has admitted or confirmed stay.",
    verb: "Remove",
    isDangerous: true,
    submit: async () => ({ warning: (await act("cancel_invite", { invite: id })).is_only_here && alone }),
    done: "Removed the invite",
  });
}
