/** Line diffs and three-way merges of texts. */

/** With more differences than this, the diff is one large replacement, because a minimal diff takes quadratic time. */
const DIFFERENCES_MAX = 1000;

/**
 * @typedef {{kind: "same" | "removed" | "added", text: string, old?: number, new?: number}} Line
 * @typedef {{start: number, end: number, lines: string[]}} Edit replaces the lines from start to end
 */

/** @param {string} text */
export const linesOf = (text) => text.split("\n");

/**
 * Returns the edits that turn one list of lines into another (Myers 1986).
 *
 * @param {string[]} a
 * @param {string[]} b
 * @returns {Edit[]}
 */
export function edits(a, b) {
  let head = 0;
  while (head < a.length && head < b.length && a[head] === b[head]) head++;
  let tail = 0;
  while (
    tail < a.length - head &&
    tail < b.length - head &&
    a[a.length - 1 - tail] === b[b.length - 1 - tail]
  ) {
    tail++;
  }
  const before = a.slice(head, a.length - tail);
  const after = b.slice(head, b.length - tail);
  if (!before.length && !after.length) return [];
  const pairs = common(before, after);
  const found = [];
  let x = 0;
  let y = 0;
  for (const [nextX, nextY] of [...pairs, [before.length, after.length]]) {
    if (nextX > x || nextY > y) {
      found.push({ start: head + x, end: head + nextX, lines: after.slice(y, nextY) });
    }
    x = nextX + 1;
    y = nextY + 1;
  }
  return found;
}

/** Returns the index pairs of a longest common subsequence, or an empty list if there are too many differences. */
function common(a, b) {
  const most = Math.min(a.length + b.length, DIFFERENCES_MAX);
  /** The furthest position in `a` on each diagonal, for each number of differences. */
  const trace = [];
  let furthest = new Int32Array(3);
  for (let count = 0; count <= most; count++) {
    const next = new Int32Array(2 * count + 5);
    for (let diagonal = -count; diagonal <= count; diagonal += 2) {
      const at = (k) => furthest[k + count];
      const down =
        diagonal === -count || (diagonal !== count && at(diagonal - 1) < at(diagonal + 1));
      let x = count === 0 ? 0 : down ? at(diagonal + 1) : at(diagonal - 1) + 1;
      while (x < a.length && x - diagonal < b.length && a[x] === b[x - diagonal]) x++;
      next[diagonal + count + 1] = x;
      if (x >= a.length && x - diagonal >= b.length) {
        trace.push(next);
        return retrace(trace, a.length, b.length);
      }
    }
    trace.push(next);
    furthest = next;
  }
  return [];
}

function retrace(trace, x, y) {
  const pairs = [];
  for (let count = trace.length - 1; count > 0; count--) {
    const at = (k) => trace[count - 1][k + count];
    const diagonal = x - y;
    const down = diagonal === -count || (diagonal !== count && at(diagonal - 1) < at(diagonal + 1));
    const previous = down ? diagonal + 1 : diagonal - 1;
    const startX = at(previous);
    const startY = startX - previous;
    while (x > startX && y > startY && x > (down ? startX : startX + 1)) pairs.push([--x, --y]);
    x = startX;
    y = startY;
  }
  while (x > 0 && y > 0) pairs.push([--x, --y]);
  return pairs.reverse();
}

/**
 * Returns the lines of both texts in order, each marked as same, removed or added.
 * @param {string} before
 * @param {string} after
 * @returns {Line[]}
 */
export function diff(before, after) {
  const a = linesOf(before);
  /** @type {Line[]} */
  const lines = [];
  let position = 0;
  let shift = 0;
  const same = (until) => {
    for (; position < until; position++) {
      lines.push({ kind: "same", text: a[position], old: position + 1, new: position + 1 + shift });
    }
  };
  for (const edit of edits(a, linesOf(after))) {
    same(edit.start);
    for (; position < edit.end; position++) {
      lines.push({ kind: "removed", text: a[position], old: position + 1 });
    }
    edit.lines.forEach((text, index) => {
      lines.push({ kind: "added", text, new: edit.start + index + 1 + shift });
    });
    shift += edit.lines.length - (edit.end - edit.start);
  }
  same(a.length);
  return lines;
}

/**
 * Merges two edited versions of `base`. Returns null if both changed the same line, or inserted lines at the same
 * place. Pass `split` and `separator` to merge by units other than lines.
 * @param {string} base
 * @param {string} one
 * @param {string} other
 */
export function merge(base, one, other, split = linesOf, separator = "\n") {
  const lines = split(base);
  const all = [...edits(lines, split(one)), ...edits(lines, split(other))];
  all.sort((a, b) => a.start - b.start || a.end - b.end);
  const merged = [];
  let position = 0;
  let previous = /** @type {Edit | null} */ (null);
  for (const edit of all) {
    if (previous && JSON.stringify(previous) === JSON.stringify(edit)) continue;
    if (previous && (edit.start < previous.end || edit.end === previous.start)) return null;
    merged.push(...lines.slice(position, edit.start), ...edit.lines);
    position = edit.end;
    previous = edit;
  }
  return [...merged, ...lines.slice(position)].join(separator);
}
