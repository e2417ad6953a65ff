// Preact and htm as one module.

import htm from "../vendor/htm/htm.js";
import { h, options, render } from "../vendor/preact/preact.js";
import { undisguised } from "./format.js";

/** The attributes that people read. Links and the values of fields keep their exact text, because they are sent back. */
const LABELS = ["title", "aria-label", "placeholder", "label", "alt", "data-title"];

export {
  useEffect,
  useErrorBoundary,
  useId,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
} from "../vendor/preact/hooks.js";
export { h, render };

/** Builds elements from a template. Interpolated strings become text, never markup. */
export const html = htm.bind(h);

// Preact calls this for every node that it creates, so no page can forget it.
options.vnode = (/** @type {{type: unknown, props: unknown}} */ node) => {
  // A text node has its text in place of properties.
  if (typeof node.props === "string") node.props = undisguised(node.props);
  if (typeof node.type !== "string") return;
  const attributes = /** @type {Record<string, unknown>} */ (node.props);
  for (const name of LABELS) {
    const text = attributes[name];
    if (typeof text === "string") attributes[name] = undisguised(text);
  }
};
