// A text in pieces for display: JSON with its colours and indentation, and the matches of a search.
//
// Only white space and escapes change. Printing the parsed value would round large numbers, and reorder or drop keys.

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|[[{]\s*[\]}]|[[\]{},:]|\s+|[^\s"[\]{},:]+/g;
const STRING_PART = /\\ud[89ab]\w\w\\ud[c-f]\w\w|\\u\w{4}|\\.?|[^\\]+/gi;
const COLON = /\s*:/y;
/** Without a limit, the output would grow with the square of the nesting. */
const INDENT_MAX = 20;

/**
 * `text` stands for `source`, which begins at `start` in the original. `kind` is a CSS class.
 * @typedef {{text: string, source: string, start: number, kind?: string, isMatch?: boolean}} Piece
 */

/**
 * Whether a text is JSON, or looks like its start if it is cut.
 * @param {string} text
 * @param {boolean} [isCut]
 */
export function isJson(text, isCut) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return Boolean(isCut) && /^\s*[[{]/.test(text);
  }
}

/**
 * @param {string} text
 * @returns {Piece[]}
 */
export const plainPieces = (text) => [{ text, source: text, start: 0 }];

/**
 * @param {string} json
 * @param {boolean} isIndented Otherwise it stays on one line.
 * @returns {Generator<Piece>}
 */
export function* jsonPieces(json, isIndented) {
  let depth = 0;
  const newLine = (step = 0) => {
    depth = Math.max(0, depth + step);
    return isIndented ? `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}` : step ? "" : " ";
  };
  /** @param {string} token */
  function spaced(token) {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine();
    return token === ":" ? ": " : token.replace(/\s/g, "");
  }
  for (const { 0: source, index: start } of json.matchAll(JSON_TOKEN)) {
    if (!source.startsWith('"')) {
      yield { text: spaced(source), source, start, kind: /^[\w-]/.test(source) ? "json-word" : undefined };
      continue;
    }
    COLON.lastIndex = start + source.length;
    const kind = COLON.test(json) ? "json-name" : "json-text";
    for (const part of source.matchAll(STRING_PART)) {
      yield { text: unescaped(part[0]), source: part[0], start: start + part.index, kind };
    }
  }
}

/**
 * Replaces an escape, unless JSON needs it or its character is invisible.
 * @param {string} part
 */
function unescaped(part) {
  if (!/^(\\\/|(\\u[\da-f]{4})+)$/i.test(part)) return part;
  const letter = JSON.parse(`"${part}"`);
  return /[\p{C}"\\]/u.test(letter) ? part : letter;
}

/**
 * Splits the pieces of a text where matches begin and end.
 * @param {Iterable<Piece>} pieces
 * @param {string} text
 * @param {Matches} matches
 * @returns {Generator<Piece>}
 */
export function* withMatches(pieces, text, matches) {
  const bytes = new TextEncoder().encode(matches.length ? text : "");
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
  let position = 0;
  // The broker counts bytes, and JavaScript counts UTF-16.
  const edges = matches.flat().map((edge, at, all) => {
    position += decoder.decode(bytes.subarray(all[at - 1] ?? 0, edge), { stream: true }).length;
    return position;
  });
  let passed = 0;
  for (const piece of pieces) {
    const end = piece.start + piece.source.length;
    for (let start = piece.start; start < end;) {
      while ((edges[passed] ?? Infinity) <= start) passed++;
      const isWhole = piece.text !== piece.source;
      const next = isWhole ? end : Math.min(end, edges[passed] ?? end);
      yield { ...piece, start, text: isWhole ? piece.text : text.slice(start, next), isMatch: passed % 2 === 1 };
      start = next;
    }
  }
}

/**
 * About `length` characters. They begin shortly before the first match, if that would end after the `visible` ones.
 * @param {Iterable<Piece>} pieces
 * @param {number} length
 * @param {number} visible
 * @param {boolean} hasMatch
 */
export function excerpt(pieces, length, visible, hasMatch) {
  const context = Math.floor(visible / 3);
  /** @type {Piece[]} */
  let shown = [];
  let [taken, isSought] = [0, hasMatch];
  for (const piece of pieces) {
    if (isSought && piece.isMatch) {
      isSought = false;
      if (taken > context && taken + piece.text.length > visible) {
        shown = [...plainPieces("…"), ...slice(shown, taken - context, taken)];
        taken = context + 1;
      }
    }
    shown.push(piece);
    taken += piece.text.length;
    if (!isSought && taken >= length) break;
  }
  return slice(shown, 0, length);
}

/**
 * The pieces between two positions in their joined texts.
 * @param {Piece[]} pieces
 * @param {number} from
 * @param {number} to
 */
function slice(pieces, from, to) {
  let end = 0;
  return pieces.flatMap((piece) => {
    const start = end;
    end += piece.text.length;
    return end > from && start < to ? { ...piece, text: piece.text.slice(Math.max(0, from - start), to - start) } : [];
  });
}
