// Preact and htm as one module. index.html loads their UMD builds, because the module build of the hooks
// needs an inline import map, which the content policy forbids.

export const { h, render } = window.preact;
export const { useEffect, useErrorBoundary, useId, useLayoutEffect, useRef, useState } = window.preactHooks;

/** Builds elements from a template. Interpolated strings become text, never markup. */
export const html = window.htm.bind(h);
