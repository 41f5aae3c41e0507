/**
 * Lays out a directed graph in columns, so that edges run from left to right. Cycles are broken, a long edge gets a
 * dummy node in each column that it crosses, and the nodes of a column are ordered by their neighbours' positions.
 */

export const BOX = { width: 164, height: 34 };
const GAP = { x: 68, y: 14 };
const LANE_HEIGHT = 2;
const MARGIN = 16;
const SWEEPS = 6;

/**
 * @typedef {{from: string, to: string, guessed: boolean}} Edge
 * @typedef {{id: string | null, column: number, y: number, left: Spot[], right: Spot[]}} Spot A position in a column.
 *   `id` is null for the dummy node of a long edge.
 */

/**
 * Returns the nodes in an order in which only edges that close a cycle lead backwards.
 *
 * @param {Edge[]} edges
 */
function ordered(edges) {
  const targets = Map.groupBy(edges, ({ from }) => from);
  const called = new Set(edges.map(({ to }) => to));
  const [seen, finished] = [new Set(), /** @type {string[]} */ ([])];
  const visit = (id) => {
    if (seen.has(id)) return;
    seen.add(id);
    for (const { to } of targets.get(id) ?? []) visit(to);
    finished.push(id);
  };
  const callers = [...targets.keys()];
  [...callers.filter((id) => !called.has(id)), ...callers].forEach(visit);
  return finished.reverse();
}

/** @param {Spot} spot */
const heightOf = ({ id }) => (id === null ? LANE_HEIGHT : BOX.height);

/**
 * Moves each spot of a column towards the mean `y` of its neighbours, without letting spots overlap.
 * @param {Spot[]} column
 * @param {(spot: Spot) => Spot[]} neighbours
 */
function align(column, neighbours) {
  const mean = (values) => values.reduce((sum, each) => sum + each, 0) / values.length;
  for (const spot of column) {
    if (neighbours(spot).length) spot.y = mean(neighbours(spot).map(({ y }) => y));
  }
  column.sort((one, other) => one.y - other.y);
  const wanted = mean(column.map(({ y }) => y));
  column.forEach((spot, at) => {
    const above = column[at - 1];
    if (above) spot.y = Math.max(spot.y, above.y + (heightOf(above) + heightOf(spot)) / 2 + GAP.y);
  });
  const excess = mean(column.map(({ y }) => y)) - wanted;
  for (const spot of column) spot.y -= excess;
}

/**
 * Returns the connected components of a graph, the largest first.
 * @param {Spot[]} spots
 */
function connectedParts(spots) {
  const [left, parts] = [new Set(spots), /** @type {Spot[][]} */ ([])];
  for (const first of left) {
    const part = new Set([first]);
    for (const spot of part) {
      left.delete(spot);
      for (const neighbour of [...spot.left, ...spot.right]) part.add(neighbour);
    }
    parts.push([...part]);
  }
  return parts.sort((one, other) => other.length - one.length);
}

/**
 * Sets the `y` of all spots in a connected component, starting at `top`. Returns the component's bottom edge.
 * @param {Spot[]} spots
 * @param {number} top
 */
function arrange(spots, top) {
  spots.sort((one, other) => one.column - other.column);
  const columns = [...Map.groupBy(spots, ({ column }) => column).values()];
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const column of columns) align(column, ({ left }) => left);
    for (const column of columns.toReversed()) align(column, ({ right }) => right);
  }
  for (const column of columns) align(column, ({ left, right }) => [...left, ...right]);
  const shift = top + BOX.height / 2 - Math.min(...spots.map(({ y }) => y));
  for (const spot of spots) spot.y = Math.round(spot.y + shift);
  return Math.max(...spots.map(({ y }) => y)) + BOX.height / 2;
}

/**
 * Returns the top left corner of each node, and an SVG path for each edge. No edge may lead from a node to itself.
 * @param {Edge[]} edges
 */
export function layOut(edges) {
  const order = ordered(edges);
  const rank = new Map(order.map((id, at) => [id, at]));
  /** @type {(id: string | null, column: number) => Spot} */
  const spotAt = (id, column) => ({ id, column, y: 0, left: [], right: [] });
  const spots = order.map((id) => spotAt(id, 0));
  const lines = edges.map((edge) => {
    const [from, to] = [rank.get(edge.from) ?? 0, rank.get(edge.to) ?? 0];
    const [first, last] = [spots[Math.min(from, to)], spots[Math.max(from, to)]];
    return { edge, backwards: from > to, first, last, chain: [first] };
  });
  const leaving = Map.groupBy(lines, ({ first }) => first);
  for (const spot of spots) {
    for (const { last } of leaving.get(spot) ?? []) {
      last.column = Math.max(last.column, spot.column + 1);
    }
  }
  const all = [...spots];
  for (const { first, last, chain } of lines) {
    for (let column = first.column + 1; column <= last.column; column++) {
      const [before, spot] = [
        chain[chain.length - 1],
        column < last.column ? spotAt(null, column) : last,
      ];
      if (spot !== last) all.push(spot);
      before.right.push(spot);
      spot.left.push(before);
      chain.push(spot);
    }
  }
  let bottom = 0;
  for (const part of connectedParts(all)) bottom = arrange(part, bottom + MARGIN);
  const xOf = ({ column }) => MARGIN + column * (BOX.width + GAP.x);

  function pathOf({ chain, backwards }) {
    // Shift backward edges, so that two edges between the same nodes don't overlap.
    const shift = backwards ? 8 : 0;
    const ends = (spot) => [xOf(spot), xOf(spot) + BOX.width].map((x) => [x, spot.y + shift]);
    const points = chain.flatMap(ends).slice(1, -1);
    if (backwards) points.reverse();
    const curves = points.slice(1).map(([x, y], at) => {
      const middle = (points[at][0] + x) / 2;
      return `C${middle} ${points[at][1]} ${middle} ${y} ${x} ${y}`;
    });
    return `M${points[0].join(" ")}${curves.join("")}`;
  }

  return {
    width: Math.max(...spots.map(xOf)) + BOX.width + MARGIN,
    height: bottom + MARGIN,
    nodes: spots.map((spot) => ({ id: spot.id ?? "", x: xOf(spot), y: spot.y - BOX.height / 2 })),
    lines: lines.map((line) => ({ edge: line.edge, path: pathOf(line) })),
  };
}
