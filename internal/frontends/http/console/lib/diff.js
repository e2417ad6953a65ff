// The lines that differ between two texts.

/** @typedef {{sign: " " | "-" | "+", text: string}} Line */

/** After this many edits the search ends, and the rest counts as replaced. Its memory grows with their square. */
const EDITS_MAX = 1500;

/**
 * A way through both texts, which has passed `x` old and `y` new lines. Equal lines follow its last edit.
 * @typedef {{x: number, y: number, edit?: Line, equal: number, before?: Way}} Way
 */

/**
 * All lines of both texts, with the fewest marks. This is the algorithm of Myers.
 * @param {string[]} old
 * @param {string[]} next
 * @returns {Line[]}
 */
export function differences(old, next) {
  /** @param {Omit<Way, "equal">} way */
  function slide({ x, y, edit, before }) {
    let equal = 0;
    while (x + equal < old.length && old[x + equal] === next[y + equal]) equal++;
    return { x: x + equal, y: y + equal, edit, equal, before };
  }
  /** @type {Way} */
  let best = slide({ x: 0, y: 0 });
  /** @type {(Way | undefined)[]} The longest way for each number of removals. */
  let ways = [best];
  while (best.x + best.y < old.length + next.length && ways.length <= EDITS_MAX) {
    ways = [...ways, undefined].map((same, removals) => {
      const fewer = ways[removals - 1];
      const [removed, added] = [fewer && old[fewer.x], same && next[same.y]];
      if (fewer && removed != null && (!same || added == null || fewer.x >= same.x)) {
        return slide({ x: fewer.x + 1, y: fewer.y, edit: { sign: "-", text: removed }, before: fewer });
      }
      if (!same || added == null) return undefined;
      return slide({ x: same.x, y: same.y + 1, edit: { sign: "+", text: added }, before: same });
    });
    for (const way of ways) if (way && way.x + way.y > best.x + best.y) best = way;
  }
  const parts = [marked("+", next.slice(best.y)), marked("-", old.slice(best.x))];
  for (let way = /** @type {Way | undefined} */ (best); way; way = way.before) {
    parts.push(marked(" ", old.slice(way.x - way.equal, way.x)), way.edit ? [way.edit] : []);
  }
  return parts.reverse().flat();
}

/**
 * @param {Line["sign"]} sign
 * @param {string[]} texts
 * @returns {Line[]}
 */
const marked = (sign, texts) => texts.map((text) => ({ sign, text }));
