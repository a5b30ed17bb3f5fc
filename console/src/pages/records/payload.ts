// Makes the bytes of a key, a value or a header readable.

import type { Payload } from "../../api/types";

/** Deeper levels are not indented further, so that the output stays proportional to the input. */
const MAX_INDENT = 24;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;

export type Token = [text: string, kind?: "key" | "string" | "literal"];

/** Indents valid JSON. It never parses a value, because that would round 64-bit numbers and drop duplicate keys. */
export function prettyJson(json: string): Token[] {
  const tokens = json.match(JSON_TOKEN) ?? [];
  let depth = 0;
  const newline = () => "\n" + "  ".repeat(Math.min(depth, MAX_INDENT));
  return tokens.map((token, index): Token => {
    if (token === "{" || token === "[") return (depth++, [token + newline()]);
    if (token === "}" || token === "]") return (depth--, [newline() + token]);
    if (token === ",") return [token + newline()];
    if (token === ":") return [": "];
    if (token.startsWith('"')) return [token, tokens[index + 1] === ":" ? "key" : "string"];
    return /^[{[]/.test(token) ? [token.replace(/\s/g, "")] : [token, "literal"];
  });
}

/** Returns at most `limit` bytes from the start of a payload. */
export function bytesOf({ encoding, data }: Payload, limit: number): Uint8Array {
  if (encoding !== "base64") return new TextEncoder().encode(data.slice(0, limit)).slice(0, limit);
  const decoded = atob(data.slice(0, Math.ceil(limit / 3) * 4));
  return Uint8Array.from(decoded, (character) => character.charCodeAt(0)).slice(0, limit);
}

const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** Formats bytes in lines of 16, each with its offset and its ASCII characters. */
export function hexDump(bytes: Uint8Array): string {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const text = Array.from(line, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex(line).padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

/** Returns the start of a payload for one line of a table. */
export function excerpt(payload: Payload): string {
  const [text, isCut] =
    payload.encoding === "base64"
      ? [hex(bytesOf(payload, 64)), payload.bytes > 64]
      : [payload.data.slice(0, 300), payload.data.length > 300];
  return isCut ? `${text}…` : text;
}
