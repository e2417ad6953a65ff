// Keys and values as text and hex.

/**
 * The text, unless it has control characters: binary data is often valid UTF-8.
 * @param {Pick<Data, "text" | "base64">} data
 */
export const readable = ({ text }) => (/[^\P{Cc}\t\r\n]/u.test(text ?? "") ? undefined : text);

/** @param {Pick<Data, "text" | "base64">} data */
export function bytesOf({ text, base64 }) {
  if (base64 == null) return new TextEncoder().encode(text);
  return Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0));
}

/**
 * "00 ff"
 * @param {Uint8Array} bytes
 */
export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/**
 * Lines of position, hex and ASCII.
 * @param {Uint8Array} bytes
 */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.subarray(at, at + 16);
    const ascii = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${hex(row).padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}

/**
 * Throws unless the text is pairs of hex digits, with any spaces.
 * @param {string} text
 */
export function hexToBase64(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^\da-f]/i.test(digits)) {
    throw new Error("Hex needs two digits for each byte, such as 00 ff 7a.");
  }
  return btoa(digits.replace(/../g, (pair) => String.fromCharCode(Number.parseInt(pair, 16))));
}
