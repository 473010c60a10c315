// The map of paths, as a tree: this machine, the machines that it reaches directly, and those that it reaches through
// them. Each box has a cell of its own in a grid, so none can cover another.

import { html, Layers, useRef } from "/vendor/libraries.js";
import { describePath, describePresence, REACHES, useNetwork } from "../network.js";
import { compareText, count } from "../text.js";
import { Icon, useWidth } from "./elements.js";

// Machines with a box of their own. The others share one box for each kind of path.
const MACHINES_MAX = 12;
// Those of them that are behind another machine. They may all end up in one column.
const INDIRECT_MAX = 6;
const ROW_PX = 62;
const BOX_HEIGHT_PX = 50;
const BOX_WIDTH_MAX_PX = 184;
const GAP_MIN_PX = 36;
const INDENT_PX = 28;
// A narrower map has no room for columns on both sides.
const SPREAD_WIDTH_MIN_PX = 900;

export function PathMap() {
  const { machines, summary, status } = useNetwork();
  const element = useRef();
  const width = useWidth(element);
  const root = tree(status.node.name, machines, summary.reaches);
  const isSpread = width >= SPREAD_WIDTH_MIN_PX;
  const boxes = isSpread ? spread(root, width) : indented(root, width);
  const height = Math.max(...boxes.map((box) => box.y)) + BOX_HEIGHT_PX;
  const line = (box) => html`<path class=${box.reach} d=${isSpread ? curve(box) : elbow(box)} />`;
  const link = (box) => html`
    <a key=${box.url} href=${box.url} class=${box.reach} title="${box.name}: ${box.text}"
      style=${{ left: `${box.x}px`, top: `${box.y}px`, width: `${box.width}px`, height: `${BOX_HEIGHT_PX}px` }}>
      <${Icon} of=${box.icon} /><span><strong>${box.name}</strong><small>${box.text}</small></span>
    </a>`;
  return html`
    <div class="map" ref=${element} style=${{ height: `${height}px` }}>
      <svg aria-hidden="true">${boxes.slice(1).reverse().map(line)}</svg>
      ${boxes.map(link)}
    </div>`;
}

export function MapLegend() {
  const entry = (reach) => html`<span><i class=${reach} />${REACHES[reach]}</span>`;
  return html`<div class="legend">${["direct", "relayed", "guest", "offline"].map(entry)}</div>`;
}

function tree(ownName, machines, reaches) {
  const ranked = byImportance(machines.filter((machine) => !machine.is_self));
  const surplus = new Set(ranked.filter(firstHop).slice(INDIRECT_MAX));
  const shown = ranked
    .filter((machine) => !surplus.has(machine))
    .slice(0, MACHINES_MAX)
    .sort((one, other) => compareText(one.name, other.name));
  const branches = shown.map(branch);
  const own = machines.find((machine) => machine.is_self);
  // A revoked machine is not in its own list.
  const root = branch(own ?? { name: ownName, url: "/machines", icon: Layers, reach: "self" });
  for (const child of branches) {
    const parent = branches.find(({ name, reach }) => reach === "direct" && name === firstHop(child));
    (parent ?? root).children.push(child);
  }
  root.children.push(...groups(reaches, shown));
  return root;
}

// Connected machines first, and among them the relays, then those with the most traffic.
function byImportance(machines) {
  const relays = new Set(machines.map((machine) => machine.peer?.path?.hops[0]));
  const isConnected = ({ reach }) => reach === "direct" || reach === "relayed";
  // Only the order of magnitude counts, so that the map does not change with every update.
  const traffic = ({ peer }) => Math.floor(Math.log10(1 + (peer ? peer.rx_bytes + peer.tx_bytes : 0)));
  const criteria = [isConnected, ({ name }) => relays.has(name), ({ is_online }) => is_online, traffic];
  return machines.toSorted((one, other) => criteria.reduce((order, of) => order || of(other) - of(one), 0));
}

function firstHop({ host, peer, reach }) {
  return reach === "relayed" ? peer.path.hops[0] : host;
}

function branch(machine) {
  const text = machine.reach === "offline" ? describePresence(machine) : describePath(machine);
  return { ...machine, text, children: [] };
}

// One box for the machines of each reach that have none of their own.
function groups(reaches, shown) {
  return Object.entries(REACHES).flatMap(([reach, text]) => {
    const number = (reaches[reach] ?? 0) - shown.filter((machine) => machine.reach === reach).length;
    const group = { name: count(number, "other"), text, reach, icon: Layers, url: `/machines?path=${reach}` };
    return number > 0 ? [{ ...group, children: [] }] : [];
  });
}

// The root in the middle, and its branches on both sides.
function spread(root, mapWidth) {
  const rowsOf = (branches) => branches.reduce((rows, { children }) => rows + Math.max(1, children.length), 0);
  const depthOf = (branches) => Math.max(0, ...branches.map(({ children }) => 1 + depthOf(children)));
  const left = [];
  const right = [];
  for (const child of root.children.toSorted((one, other) => other.children.length - one.children.length)) {
    (rowsOf(left) < rowsOf(right) ? left : right).push(child);
  }
  const columnWidth = (mapWidth + GAP_MIN_PX) / (depthOf(left) + 1 + depthOf(right));
  const width = Math.min(BOX_WIDTH_MAX_PX, columnWidth - GAP_MIN_PX);
  const place = (branches, parent, direction) => {
    let y = parent.y - ((rowsOf(branches) - 1) * ROW_PX) / 2;
    return branches.flatMap((child) => {
      const rows = rowsOf([child]);
      const box = { ...child, parent, width, x: parent.x + direction * columnWidth, y: y + ((rows - 1) * ROW_PX) / 2 };
      y += rows * ROW_PX;
      return [box, ...place(child.children, box, direction)];
    });
  };
  const x = depthOf(left) * columnWidth + (columnWidth - GAP_MIN_PX - width) / 2;
  const centre = { ...root, width, x, y: ((Math.max(1, rowsOf(left), rowsOf(right)) - 1) * ROW_PX) / 2 };
  return [centre, ...place(left, centre, -1), ...place(right, centre, 1)];
}

// One box in each row, indented below its parent.
function indented(root, mapWidth) {
  const boxes = [];
  const place = (child, parent) => {
    const x = parent ? parent.x + INDENT_PX : 0;
    const box = { ...child, parent, x, y: boxes.length * ROW_PX, width: mapWidth - x };
    boxes.push(box);
    child.children.forEach((next) => place(next, box));
  };
  place(root);
  return boxes;
}

function curve(box) {
  const [left, right] = box.x < box.parent.x ? [box, box.parent] : [box.parent, box];
  const start = left.x + left.width;
  const middle = (start + right.x) / 2;
  const [from, to] = [left, right].map(({ y }) => y + BOX_HEIGHT_PX / 2);
  return `M${start} ${from}C${middle} ${from} ${middle} ${to} ${right.x} ${to}`;
}

function elbow({ x, y, parent }) {
  const radius = INDENT_PX / 2;
  return `M${x - radius} ${parent.y + BOX_HEIGHT_PX}V${y + BOX_HEIGHT_PX / 2 - radius}q0 ${radius} ${radius} ${radius}`;
}
