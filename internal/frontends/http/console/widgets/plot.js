// Plots of the history of the broker, a topic or a group.

import { withQuery } from "../lib/api.js";
import { dateTime } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { html, useState } from "../lib/preact.js";
import { useQueryChoice } from "../lib/route.js";
import { gapNotice, loaded, switcher } from "./page.js";

/**
 * `lines` maps at most two series to their labels. `binary` ends the axis at a power of two.
 * @typedef {{title: string, lines: Record<string, string>, format: (value?: number | null) => string,
 *   binary?: boolean}} PlotLayout
 */

/** @type {Record<string, string>} */
const RANGES = { "10m": "10 minutes", "24h": "24 hours" };

/**
 * Plots with one choice of range. Without a `subject`, they show all brokers, or the one in `prefix`.
 * @param {{plots: PlotLayout[], subject?: {topic: string} | {group: string}, prefix?: string}} props
 */
export function Plots({ plots, subject, prefix = "" }) {
  const [range, setRange] = useQueryChoice("range", Object.keys(RANGES));
  /** @type {import("../lib/poll.js").Polled<MetricHistory & Gaps & {incomplete?: boolean, lag_incomplete?: true, broker_left?: number}>} */
  const history = usePoll(withQuery(`${prefix}history`, { ...subject, range }), range === "24h" ? 30_000 : 2000);
  const left = history.data?.broker_left;
  const gaps = html`
    <p class="notice">These plots have gaps, because the broker cannot keep the history of all topics and groups.
      It prefers those that are active or on display.</p>`;
  const lowerBound = html`
    <p class="muted">The real lag can be higher. The plot leaves out partitions without a commit, and unknown figures.</p>`;
  return html`
    <div class="heading">
      <h2>History</h2>
      ${switcher("Range", Object.keys(RANGES), range, setRange, RANGES)}
    </div>
    ${history.data?.incomplete && gaps}
    ${history.data?.lag_incomplete && lowerBound}
    ${gapNotice(history.data, "These plots need all brokers.")}
    ${left && html`<p class="notice">A broker left at ${dateTime(left).slice(0, 19)}. Earlier values may lack its part.</p>`}
    <div class="columns">
      ${loaded(history, (data) => plots.map((plot) => html`<${Plot} ...${plot} history=${data} />`))}
    </div>`;
}

/**
 * The legend has the newest values, or those under the pointer.
 * @param {PlotLayout & {history: MetricHistory}} props
 */
function Plot({ title, lines, format, binary, history: { time, series, step_ms } }) {
  const [pointer, setPointer] = useState(/** @type {number | null} */ (null));
  const shown = Object.entries(lines).map(([name, label]) => ({ label, values: series[name] ?? [] }));
  const peak = Math.max(0, ...shown.flatMap(({ values }) => values.map(Number)));
  const top = axisEnd(Math.max(peak, 2), binary);
  const last = time.length - 1;
  const at = Math.round((pointer ?? 1) * last);
  /** @param {number} index */
  const clock = (index) => dateTime(time[index] ?? -1).slice(...(step_ms < 60_000 ? [11, 19] : [0, 16]));
  /** @param {PointerEvent & {currentTarget: Element}} event */
  const point = (event) => setPointer(event.offsetX / event.currentTarget.clientWidth);
  const legend = shown.map(
    ({ label, values }, i) => html`
      <span><i class="key line-${i}" />${label} <b>${format(values[at])}</b></span>`,
  );
  return html`
    <figure class="card plot">
      <figcaption><h3>${title}</h3>${legend}</figcaption>
      <div class="axis y">${[top, top / 2, 0].map((value) => html`<span>${format(value)}</span>`)}</div>
      <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img"
        aria-label="${title}: at most ${format(peak)}"
        onPointerMove=${point} onPointerLeave=${() => setPointer(null)}>
        <path class="grid" d="M0 0H100M0 50H100M0 100H100${pointer ? `M${pointer * 100} 0V100` : ""}" />
        ${shown.map(({ values }, i) => html`<path class="line-${i}" d=${outline(values, top)} />`)}
      </svg>
      <div class="axis x">
        <span>${last < 0 ? "No measurements yet" : clock(0)}</span>
        <b>${pointer !== null && clock(at)}</b>
        <span>${clock(last)}</span>
      </div>
    </figure>`;
}

/**
 * A round number that is at least `peak`.
 * @param {number} peak
 * @param {boolean} [binary]
 */
function axisEnd(peak, binary) {
  if (binary) return 2 ** Math.ceil(Math.log2(peak));
  const step = 2 * 10 ** Math.floor(Math.log10(peak));
  return Math.ceil(peak / step) * step;
}

/**
 * An SVG path with gaps for unknown values. A lone value is a dot.
 * @param {(number | null)[]} values
 * @param {number} top
 */
function outline(values, top) {
  const steps = values.map((value, i) => {
    if (value === null) return "";
    const point = `${((100 * i) / (values.length - 1 || 1)).toFixed(2)} ${(100 - (100 * value) / top).toFixed(1)}`;
    return values[i - 1] == null ? `M${point}h.1` : `L${point}`;
  });
  return steps.join("");
}
