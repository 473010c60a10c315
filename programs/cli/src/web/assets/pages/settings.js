// The common settings of this machine. web/settings.rs lists their keys too.

import { html } from "/vendor/libraries.js";
import { useNetwork } from "../network.js";
import { act, SLOW_INTERVAL_MS, useQuery } from "../server.js";
import { ask } from "../ui/dialog.js";
import { Card, Loaded, Message, Page } from "../ui/elements.js";
import { Field, optionsOf } from "../ui/form.js";
import { actionColumn, Table } from "../ui/table.js";

const SETTINGS = {
  "addresses.advertise": {
    title: "Public address",
    text: "The dynamic DNS name or address, with the port that your router forwards to this machine.",
    placeholder: "home.example.org:41820",
  },
  "port_mapping.enabled": { title: "Port mapping", text: "Ask the router to open a port, with UPnP, PCP or NAT-PMP." },
  "dht.enabled": { title: "Public DHT", text: "Find machines whose addresses have changed through BitTorrent's DHT." },
  "lan.enabled": { title: "Local discovery", text: "Find machines on the same local network." },
  "hop.enabled": { title: "Relay", text: "Carry the encrypted packets of machines that have no direct path." },
  "dns.short_names": { title: "Short names", text: "Resolve `nas` as well as its full name." },
  "https.certificates": {
    title: "Own certificates",
    text: "The files of certbot or lego, for HTTPS in your own domain.",
    placeholder: "/etc/letsencrypt/live/example.com/fullchain.pem",
  },
  "desktop.users": {
    title: "Desktop users",
    text: "Local users who may choose an exit and open this console, without sudo.",
    placeholder: "ada",
  },
  "log.level": {
    title: "Log level",
    text: "The least severe messages in this machine's log.",
    options: optionsOf(["error", "warn", "info", "debug", "trace"]),
  },
};

export function Settings() {
  const { status } = useNetwork();
  const columns = [
    { title: "Setting", cell: (it) => html`${it.title}<small><${Message} text=${it.text} /></small>` },
    { title: "Value", cell: (it) => describe(it.value) },
    actionColumn((it) => html`<button aria-label="Change ${it.title}" onClick=${() => change(it)}>Change</button>`),
  ];
  const table = ({ settings }) => {
    const row = ([key, words]) => ({ ...words, ...settings.find((it) => it.key === key) });
    return html`<${Table} columns=${columns} rows=${Object.entries(SETTINGS).map(row)} id=${({ key }) => key} />`;
  };
  return html`
    <${Page} title="Settings" lead="These apply only to ${status.node.name}.">
      <${Card}><${Loaded} from=${useQuery("settings", {}, SLOW_INTERVAL_MS)}>${table}<//><//>
      <p><${Message} text="${"`hopmesh get`"} lists all other settings." /></p>
    <//>`;
}

// A path may contain spaces.
const items = (text) =>
  text
    .split(",")
    .map((item) => item.trim())
    .filter(Boolean);

function describe(value) {
  if (typeof value === "boolean") return value ? "On" : "Off";
  return Array.isArray(value) ? value.join(", ") || "None" : value;
}

function change({ key, title, text, value, options, placeholder }) {
  const isList = Array.isArray(value);
  const kinds = {
    boolean: { type: "checkbox", defaultChecked: value },
    string: { options, ref: (select) => select && (select.value = value) },
    object: { placeholder, defaultValue: isList && value.join(", "), hint: "Separated by commas." },
  };
  ask({
    title: `Change ${title}`,
    text,
    content: html`<${Field} label=${title} name="value" ...${kinds[typeof value]} />`,
    verb: "Save",
    submit: async ({ value = "" }) => {
      const { applied, problems } = await act("set", { key, value: isList ? items(value) : value });
      return { problems, warning: applied === "at-next-start" && "It takes effect when the node starts again." };
    },
    done: `Saved ${title}`,
  });
}
