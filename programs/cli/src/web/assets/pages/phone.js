// Adds a phone or another WireGuard client as a guest of this machine.

import { html, useEffect } from "/vendor/libraries.js";
import { useMachine, useNetwork } from "../network.js";
import { act, useActions, useQuery } from "../server.js";
import { ask } from "../ui/dialog.js";
import { Card, Notice, Snippet, Waiting } from "../ui/elements.js";
import { Field, Form, NAME, useSecret } from "../ui/form.js";

export function Phone() {
  const { status } = useNetwork();
  const action = useActions()["add-guest"];
  const [added, setAdded] = useSecret("phone");
  if (added) return html`<${Instructions} ...${added} onDone=${() => setAdded()} />`;
  const submit = (values) =>
    ask({
      title: `Add ${values.name}?`,
      text: "Any device that scans the code reaches the network, as far as the access policy allows.",
      verb: "Add",
      submit: async () => setAdded(await act("add_guest", values)),
      done: `Added ${values.name}`,
    });
  const lead = `It connects through ${status.node.name}, which must be running and reachable from the phone.`;
  return html`
    <${Card} title="Add a phone" lead=${lead}>
      ${action?.obstacle && html`<${Notice} tone="info" text="This machine cannot add a phone: ${action.obstacle}." />`}
      ${
        action &&
        !action.obstacle &&
        html`
        <${Form} verb="Show QR code" submit=${submit}>
          <div class="fields"><${Field} label="Name" name="name" placeholder="ana-phone" required ...${NAME} /></div>
          <${Field} label="Send all its internet traffic through the tunnel" name="full_tunnel" type="checkbox"
            hint="This machine must be an exit, or use one." />
        <//>`
      }
    <//>`;
}

function Instructions({ guest, configuration, qr, home_qr, home_remark, dns_remark, warning, endpoints, onDone }) {
  const { status } = useNetwork();
  const machine = useMachine(guest.addresses.at(-1));
  // Once the phone has its key, leaving this page forgets it.
  useEffect(() => (machine?.is_online ? onDone : undefined), [machine?.is_online]);
  const isHosted = useQuery("guests").data?.guests.some(({ public_key }) => public_key === guest.public_key);
  useEffect(() => (isHosted === false ? onDone() : undefined), [isHosted]);
  const hasCode = qr.length > 0;
  const file = `data:application/octet-stream,${encodeURIComponent(configuration)}`;
  return html`
    <${Card} title="Set up ${guest.name}" takesFocus actions=${html`<button onClick=${onDone}>Add another phone</button>`}
      lead="This is the only copy of its private key. Reloading the page loses it.">
      ${warning && html`<${Notice} tone="warning" text=${warning} />`}
      <div class="phone">
        ${hasCode && html`<${QrCode} rows=${qr} />`}
        <div class="stack">
          <ol class="steps">
            <li>Install the WireGuard app.</li>
            <li>${hasCode ? "Tap +, and scan this code." : "Check the Endpoint in the configuration below, and import it."}</li>
            <li>Switch the tunnel on.</li>
          </ol>
          ${dns_remark && html`<p>${dns_remark}</p>`}
          <div role="status">
            ${
              machine?.is_online
                ? html`<${Notice} tone="good" title="${guest.name} has connected"><a class="button" href=${machine.url}>Show</a><//>`
                : html`<${Waiting} text="Waiting for ${guest.name} to connect" />`
            }
          </div>
        </div>
      </div>
      ${
        home_qr.length > 0 &&
        html`
        <details>
          <summary>A second code, for home</summary>
          <div class="phone"><${QrCode} rows=${home_qr} /><p>${home_remark}</p></div>
        </details>`
      }
      <details open=${!hasCode}>
        <summary>Configuration as text</summary>
        <div class="stack">
          <${Snippet} text=${configuration} what="the configuration" />
          ${endpoints.length > 1 && html`<p>Other addresses that may work as Endpoint: ${endpoints.slice(1).join(", ")}</p>`}
          <p><a class="button" href=${file} download="${status.network.name}.conf">Download</a></p>
        </div>
      </details>
    <//>`;
}

// Each row has `#` for a dark module.
function QrCode({ rows }) {
  const modules = rows.flatMap((row, y) => [...row].map((module, x) => (module === "#" ? `M${x} ${y}h1v1h-1z` : "")));
  return html`
    <svg class="qr" viewBox="0 0 ${rows.length} ${rows.length}" role="img" aria-label="QR code for the WireGuard app">
      <path d=${modules.join("")} />
    </svg>`;
}
