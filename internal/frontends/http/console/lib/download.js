// Saves the matches of a search as a file. A plain link would hide the broker's errors from the page.

import { file, sentence } from "./api.js";

/** The last line of a file that lacks records, in JSON Lines or in CSV. */
const INCOMPLETE = /(?:^|\n)(?:\{"error":)?"(the file is incomplete: .*)"\}?\r?\n$/;
const LAST_LINE_BYTES_MAX = 16_384;
/** The browser needs a moment to start reading the file's URL. */
const URL_LIFETIME_MS = 60_000;

/**
 * Saves nothing if the request fails or breaks off. An incomplete file is saved, and is an error too.
 * @param {string} url
 * @param {string} name
 */
export async function download(url, name) {
  const contents = await file(url);
  const href = URL.createObjectURL(contents);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_LIFETIME_MS);
  const [, fault] = (await contents.slice(-LAST_LINE_BYTES_MAX).text()).match(INCOMPLETE) ?? [];
  if (fault) throw new Error(sentence(fault));
}
