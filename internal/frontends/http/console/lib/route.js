// The place in the console is the URL's fragment, such as `#/topics/orders/messages?text=tea`.

import { useLayoutEffect, useState } from "./preact.js";

/** @typedef {Record<string, string | undefined>} RouteQuery */

/** `replaceState` fires no event, so `useQueryState` fires the second one. */
const EVENTS = ["hashchange", "querychange"];

/**
 * Opens a page.
 * @param {string} fragment
 */
export function go(fragment) {
  location.hash = fragment;
}

/**
 * The current place.
 * @returns {{parts: string[], query: RouteQuery}}
 */
export function useRoute() {
  const [, redraw] = useState({});
  useLayoutEffect(() => {
    const update = () => redraw({});
    for (const event of EVENTS) addEventListener(event, update);
    return () => {
      for (const event of EVENTS) removeEventListener(event, update);
    };
  }, []);
  const { place, query } = current();
  return { parts: place.slice(2).split("/").map(decode), query: Object.fromEntries(query) };
}

/**
 * Like `useState`, but the value is a parameter of the URL, so that links, reloads and Back keep it.
 * A change replaces the entry in the browser's history. The URL leaves out a value that equals `fallback`.
 * @param {string} name
 * @param {string} fallback
 * @returns {[string, (value: string) => void]}
 */
export function useQueryState(name, fallback) {
  const route = useRoute();
  /** @param {string} value */
  function setValue(value) {
    const { place, query } = current();
    if (value === fallback) query.delete(name);
    else query.set(name, value);
    const fragment = `${place || "#/"}${query.size ? `?${query}` : ""}`;
    if (fragment === location.hash) return;
    try {
      history.replaceState(null, "", fragment);
    } catch {
      // Some browsers limit the calls per second, which a held key can exceed.
      location.replace(fragment);
    }
    dispatchEvent(new Event("querychange"));
  }
  return [route.query[name] ?? fallback, setValue];
}

/**
 * A `useQueryState` for one of some words. The first is the default, also for an unknown word in the URL.
 * @param {string} name
 * @param {string[]} choices
 * @returns {[string, (value: string) => void]}
 */
export function useQueryChoice(name, choices) {
  const [first = ""] = choices;
  const [value, setValue] = useQueryState(name, first);
  return [choices.includes(value) ? value : first, setValue];
}

function current() {
  const [place = "", query] = location.hash.split(/\?(.*)/);
  return { place, query: new URLSearchParams(query) };
}

/** @param {string} part */
function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
