// Draws the map. All nodes lie on an ellipse, so all lines are inside it. Labels are outside, where no line can cross them.

// Sizes in pixels. A row is higher than a label, and the gap keeps a label clear of the line to the next row.
const MAP = { radius: 220, heightMin: 330, row: 30, gap: 28, margin: 16 };

// Places this node at the top, and the others in rows of two below it.
function places(nodes) {
  const others = nodes.filter((node) => !node.is_own);
  const steps = Math.ceil(others.length / 2) + 1;
  const height = Math.max(MAP.heightMin, steps * MAP.row);
  const places = new Map(nodes.map((node) => [node.id, [0, 0]]));
  others.forEach((node, at) => {
    const depth = (Math.floor(at / 2) + 1) / steps;
    const x = MAP.radius * Math.sqrt(1 - (2 * depth - 1) ** 2);
    places.set(node.id, [at % 2 === 0 ? -x : x, depth * height]);
  });
  return places;
}

function drawNode(node, [x, y], kind) {
  const label = drawn("text", node.is_own
    ? { x, y: y - MAP.gap, "text-anchor": "middle" }
    : { x: x + Math.sign(x) * MAP.gap, y, "text-anchor": x < 0 ? "end" : "start" });
  const marks = [node.is_own || kind === "none" ? node.state : "", node.is_anchor ? "anchor" : ""].filter(Boolean);
  label.textContent = marks.length ? `${node.name} (${marks.join(", ")})` : node.name;
  const title = drawn("title", {});
  title.textContent = node.nat ? `NAT: ${node.nat}` : "Its NAT is not known yet.";
  const group = drawn("g", { class: `${kind}${node.is_own ? " own" : ""}` });
  group.append(drawn("circle", { cx: x, cy: y, r: node.is_anchor ? 12 : 8 }), label, title);
  return group;
}

// Resizes the map to its content, so that long names are not cut off.
function fit(map) {
  const box = map.getBBox();
  const [width, height] = [box.width + 2 * MAP.margin, box.height + 2 * MAP.margin];
  map.setAttribute("viewBox", `${box.x - MAP.margin} ${box.y - MAP.margin} ${width} ${height}`);
  map.setAttribute("width", width);
  map.setAttribute("height", height);
}

function drawMap(state) {
  const at = places(state.nodes);
  const byName = new Map(state.nodes.map((node) => [node.name, node.id]));
  const own = state.nodes.find((node) => node.is_own)?.id;
  const layers = { others: drawn("g", { class: "others" }), ours: drawn("g", {}), nodes: drawn("g", {}) };
  for (const reach of state.reach) {
    const isOurs = reach.from_id === own;
    // For relayed paths between other nodes, the lines to and from the hops are enough.
    if (["none", "unknown"].includes(reach.kind) || (reach.kind === "via" && !isOurs)) continue;
    const stops = [reach.from_id, ...reach.hops.map((hop) => byName.get(hop)), reach.to_id];
    const points = stops.map((id) => at.get(id)).filter(Boolean).map((point) => point.join(",")).join(" ");
    layers[isOurs ? "ours" : "others"].append(drawn("polyline", { points, class: reach.kind }));
  }
  for (const node of state.nodes) {
    const kind = state.reach.find((reach) => reach.from_id === own && reach.to_id === node.id)?.kind ?? "direct";
    layers.nodes.append(drawNode(node, at.get(node.id), kind));
  }
  byId("map").replaceChildren(layers.others, layers.ours, layers.nodes);
  fit(byId("map"));
}
