// Requests to the broker. A failure is an Error with a sentence for people, the status as its cause, and the `answer`.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

export const UNREACHABLE = "The broker does not answer.";
/** The document gets this event when the broker asks for a user. Its `detail` is the reason. */
export const SIGNED_OUT = "signedout";

/**
 * A template tag that percent-encodes the interpolated names.
 * @param {TemplateStringsArray} text
 * @param {(string | number)[]} names
 */
export const path = (text, ...names) => String.raw(text, ...names.map(encodeURIComponent));

/**
 * Appends the parameters that have a value.
 * @param {string} base
 * @param {Query} query
 */
export function withQuery(base, query) {
  const given = Object.entries(query).filter(([, value]) => value || value === 0);
  const pairs = given.map(([name, value]) => path`${name}=${String(value)}`);
  return pairs.length ? base + (base.includes("?") ? "&" : "?") + pairs.join("&") : base;
}

/**
 * The text to show for a caught value.
 * @param {unknown} error
 */
export const explain = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Sends and receives JSON.
 * @template T
 * @param {string} method
 * @param {string} url
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export async function call(method, url, body, signal) {
  const headers = { "Content-Type": "application/json" };
  const response = await send(url, { method, headers, body: JSON.stringify(body), signal });
  return JSON.parse((await response.text().catch(unreachable)) || "null");
}

/**
 * Gets a whole file. Browsers keep a large one on disk.
 * @param {string} url
 */
export async function file(url) {
  const response = await send(url, {});
  return response.blob().catch(() => {
    throw new Error("The download broke off, so nothing was saved.");
  });
}

/**
 * Yields the lines of a search, as many at a time as have arrived.
 * @param {string} url
 * @param {Query} query
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<SearchLine[]>}
 */
export async function* search(url, query, signal) {
  const response = await send(withQuery(url, query), { signal });
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  while (reader) {
    const { done, value } = await reader.read().catch(unreachable);
    if (done) return;
    const lines = (unfinished + value).split("\n");
    unfinished = lines.pop() ?? "";
    yield lines.filter(Boolean).map((line) => JSON.parse(line));
  }
}

/**
 * Reads one message in full. Open and aborted transactions are hidden unless `uncommitted` is set.
 * @param {string} topic
 * @param {Query & {partition: number, offset: number, uncommitted: boolean}} place
 */
export async function readMessage(topic, place) {
  const { partition, offset, uncommitted } = place;
  const query = { ...place, order: "oldest", limit: 1, full: true };
  for await (const lines of search(path`topics/${topic}/records`, query)) {
    for (const line of lines) {
      if (line.type === "record" && line.offset === offset) return line;
      if (line.type === "end" && line.error) throw new Error(sentence(line.error));
    }
  }
  throw new Error(`Partition ${partition} has no ${uncommitted ? "" : "committed "}message at offset ${offset}.`);
}

/**
 * Starts a text of the broker with a capital, unless it starts with a setting's name.
 * @param {string} text
 */
export const sentence = (text) => text.replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());

/**
 * @param {string} url
 * @param {RequestInit} options
 */
async function send(url, options) {
  // Browsers resolve these names even if they are encoded, so the request would reach another endpoint.
  if (/\/\.{0,2}(\/|\?|$)/.test(url)) {
    throw new Error("A browser cannot put this name into a URL. Use the command line.");
  }
  // The page's own URL may contain a password, which fetch refuses.
  const address = new URL(`api/v1/${url}`, location.origin + location.pathname);
  // With this header, status 401 does not make the browser ask for a password itself.
  const headers = { ...options.headers, "Ottla-Console": "1" };
  const response = await fetch(address, { ...options, headers }).catch(unreachable);
  if (response.ok) return response;
  const answer = await response.json().catch(() => null);
  const text = sentence(answer?.error ?? answer?.message ?? `the request failed with status ${response.status}`);
  if (response.status === 401) document.dispatchEvent(new CustomEvent(SIGNED_OUT, { detail: text }));
  throw Object.assign(new Error(text, { cause: response.status }), { answer });
}

/** @returns {never} */
function unreachable() {
  throw new Error(UNREACHABLE);
}
