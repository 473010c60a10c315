// Runs in the page, for map.rs.

// Draws the worst case: a line between every two nodes, and the larger circles of anchors.
function drawFullMesh(count, letters) {
  const node = (id) => ({ id, name: "w".repeat(letters), is_own: id === 0, is_anchor: true, state: "this node" });
  const nodes = [...Array(count).keys()].map(node);
  const link = (from, to) => ({ from_id: from.id, to_id: to.id, kind: "direct", hops: [] });
  drawMap({ nodes, reach: nodes.flatMap((from) => nodes.slice(from.id + 1).map((to) => link(from, to))) });
}

// Describes each label that touches something or is cut off.
function overlaps() {
  const all = (name) => [...document.querySelectorAll(`#map ${name}`)];
  const [labels, circles] = ["text", "circle"].map((name) => all(name).map((shape) => edges(shape.getBBox())));
  const lines = all("polyline").map((line) => [...line.points].map(({ x, y }) => ({ x, y })));
  const segments = lines.flatMap((points) => points.slice(1).map((end, at) => [points[at], end]));
  const map = edges(document.getElementById("map").viewBox.baseVal);
  return labels.flatMap((box, at) => [
    segments.some(([start, end]) => crosses(box, start, end)) && "touches a line",
    [...labels, ...circles].some((other) => other !== box && intersect(box, other)) && "touches a label or node",
    (box.left < map.left || box.right > map.right || box.top < map.top || box.bottom > map.bottom) && "is cut off",
  ].filter(Boolean).map((problem) => `label ${at} ${problem}`));
}

// The edges of a box, moved out by half the width of a line.
function edges({ x, y, width, height }) {
  return { left: x - 1, right: x + width + 1, top: y - 1, bottom: y + height + 1 };
}

function intersect(a, b) {
  return a.left <= b.right && b.left <= a.right && a.top <= b.bottom && b.top <= a.bottom;
}

// A segment crosses a box if their bounds intersect and the corners of the box are not all on one side of it.
function crosses(box, a, b) {
  const bounds = { left: Math.min(a.x, b.x), right: Math.max(a.x, b.x), top: Math.min(a.y, b.y), bottom: Math.max(a.y, b.y) };
  if (!intersect(box, bounds)) return false;
  const side = (x, y) => Math.sign((b.x - a.x) * (y - a.y) - (b.y - a.y) * (x - a.x));
  return new Set([box.left, box.right].flatMap((x) => [side(x, box.top), side(x, box.bottom)])).size > 1;
}
