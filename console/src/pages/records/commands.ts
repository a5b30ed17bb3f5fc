// Builds commands for a POSIX shell. Records are untrusted, so every word is quoted.

import type { KafkaRecord, Payload } from "../../api/types";
import { path, withQuery, type Params } from "../../lib/url";

export interface Target {
  /** The URL of the API. */
  api: string;
  servers: string;
  /** The user who logs in, or null if the cluster needs no login. */
  user: string | null;
  topic: string;
}

export type Command = [title: string, text: string];

/** Quotes a word for POSIX shells and for fish, in which a backslash is special even between single quotes. */
const quote = (word: string) =>
  /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : `'${word.replace(/['\\]/g, "'\\$&'")}'`;
const shell = (...words: string[]) => words.map(quote).join(" ");

export function searchCommands(target: Target, params: Params): Command[] {
  return [["Run this search with curl", curl(target, params)]];
}

export function recordCommands(target: Target, record: KafkaRecord): Command[] {
  const { partition, offset, key, value, headers } = record;
  const encoded = (payload?: Payload | null) => payload && { encoding: payload.encoding, data: payload.data };
  const copy = {
    key: encoded(key),
    value: encoded(value),
    headers: headers.map((h) => ({ name: h.name, value: encoded(h.value) })),
  };
  // A terminal would interpret control characters when the command is pasted.
  const body = JSON.stringify({ records: [copy] }).replace(
    /[\x7f-\x9f]/g,
    (c) => `\\u00${c.charCodeAt(0).toString(16)}`,
  );
  const consume = [
    `--partition=${partition}`,
    `--from=${offset}`,
    "--count=1",
    "--isolation-level=read_uncommitted",
    "--json",
  ];
  const commands: Command[] = [
    ["Read with chronik", chronik(target, "consume", consume)],
    ["Read with curl", curl(target, { partition, offset, limit: 1, uncommitted: true })],
    ["Produce again with curl", curl(target, {}, "--header", "Content-Type: application/json", "--data-raw", body)],
  ];
  // `chronik produce` takes one line of text, and cannot express binary data or a null header.
  const isLine = (payload?: Payload | null) =>
    payload && payload.encoding !== "base64" && !/\p{Cc}/u.test(payload.data);
  const hasPlainHeaders = headers.every((header) => isLine(header.value) && /^[^=\p{Cc}]+$/u.test(header.name));
  if (value?.data && isLine(value) && (!key || isLine(key)) && hasPlainHeaders) {
    const flags = [...(key ? [`--key=${key.data}`] : []), ...headers.map((h) => `--header=${h.name}=${h.value?.data}`)];
    commands.push([
      "Produce again with chronik",
      `${shell("printf", "%s\\n", value.data)} | ${chronik(target, "produce", flags)}`,
    ]);
  }
  return commands;
}

function curl({ api, user, topic }: Target, params: Params, ...flags: string[]): string {
  return shell(
    "curl",
    ...(user ? ["--user", user] : []),
    ...flags,
    withQuery(api + path`/topics/${topic}/records`, params),
  );
}

function chronik({ servers, topic }: Target, command: string, flags: string[]): string {
  return shell("chronik", command, `--bootstrap=${servers}`, ...flags, ...(topic.startsWith("-") ? ["--"] : []), topic);
}
