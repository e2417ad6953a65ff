// The place in the console is the URL's fragment, such as `#/topics/orders/messages?text=tea`.

import { useLayoutEffect, useState } from "./preact.js";

/** @typedef {Record<string, string | undefined>} RouteQuery */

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
  const [fragment, setFragment] = useState(location.hash);
  useLayoutEffect(() => {
    const update = () => setFragment(location.hash);
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  const [place = "", query] = fragment.slice(2).split(/\?(.*)/);
  return { parts: place.split("/").map(decode), query: Object.fromEntries(new URLSearchParams(query)) };
}

/** @param {string} part */
function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
