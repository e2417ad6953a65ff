// Keeps the answer of an endpoint up to date while the tab is visible.

import { call, explain } from "./api.js";
import { useEffect, useState } from "./preact.js";

const TIMEOUT_MS = 10_000;
/** Each refused request writes a line to the audit log. */
const FORBIDDEN_PAUSE_MS = 60_000;

/**
 * @template T
 * @typedef {{data?: T, error?: string}} Polled
 */

/** Makes every poll ask again now. */
export const refresh = () => document.dispatchEvent(new Event("refresh"));

/**
 * The last data stays during an error and while a new URL loads, so that forms keep their input.
 * @template T
 * @param {string} url
 * @returns {Polled<T>}
 */
export function usePoll(url, intervalMs = 2000) {
  const [polled, setPolled] = useState(/** @type {Polled<T>} */ ({}));
  useEffect(() => {
    let request = new AbortController();
    let timer = 0;
    function cancel() {
      request.abort();
      clearTimeout(timer);
    }
    async function poll() {
      cancel();
      if (document.hidden) return;
      request = new AbortController();
      const { signal } = request;
      const limited = AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]);
      const { pauseMs, ...outcome } = await call("GET", url, undefined, limited).then(
        (data) => ({ data, error: undefined, pauseMs: intervalMs }),
        (error) => ({ error: explain(error), pauseMs: error.cause === 403 ? FORBIDDEN_PAUSE_MS : intervalMs }),
      );
      if (signal.aborted) return;
      setPolled((last) => ({ ...last, ...outcome }));
      timer = window.setTimeout(poll, pauseMs);
    }
    const events = ["visibilitychange", "refresh"];
    for (const event of events) document.addEventListener(event, poll);
    poll();
    return () => {
      for (const event of events) document.removeEventListener(event, poll);
      cancel();
    };
  }, [url, intervalMs]);
  return polled;
}
