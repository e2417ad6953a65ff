// Links to the pages of the schema registry.

import { path, withQuery } from "../../lib/api.js";
import { usePoll } from "../../lib/poll.js";
import { html } from "../../lib/preact.js";

/** Schemas change rarely, and can be large. */
export const POLL_MS = 10_000;

/**
 * @param {string} subject
 * @param {number} [version]
 * @param {Children} [text]
 */
export const subjectLink = (subject, version, text = subject) =>
  html`<a href=${withQuery(path`#/schemas/${subject}`, { version })}>${text}</a>`;

/**
 * The schema of a key or value. Another registry's schema has no page.
 * @param {NonNullable<Data["schema"]>} schema
 */
export function schemaLink({ id, guid, own }) {
  const text = `schema ${id ?? guid}`;
  return own ? html`<a href=${withQuery("#/schemas", { id })}>${text}</a>` : text;
}

/**
 * Which of "key" and "value" have a subject that is named after the topic.
 * @param {string} topic
 */
export function usePartsWithSchema(topic) {
  /** @type {import("../../lib/poll.js").Polled<string[]>} */
  const { data } = usePoll(path`registry/subjects?subjectPrefix=${topic}-`, POLL_MS);
  return ["key", "value"].filter((it) => data?.includes(`${topic}-${it}`));
}

/**
 * Links to the subjects of a topic's keys and values.
 * @param {string} topic
 * @param {string[]} parts
 */
export function partLinks(topic, parts) {
  return parts.map((it, at) => html`${at > 0 && ", "}${subjectLink(`${topic}-${it}`, undefined, it)}`);
}
