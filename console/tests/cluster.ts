import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";

export const BINARY = resolve(process.env.CHRONIK_BIN ?? "../target/debug/chronik");

// A broker would read the tests' own variables as unknown settings.
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("CHRONIK_")));

export type Cluster = Awaited<ReturnType<typeof startCluster>>;

/** Runs `chronik up` on free ports. */
export async function startCluster(flags: string[]) {
  const dir = mkdtempSync(join(tmpdir(), "chronik-console-"));
  const args = ["up", "--port=0", "--ready-file=-", "--stop-with-parent", `--data-dir=${dir}`, ...flags];
  const child = spawn(BINARY, args, { env, stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  const [line] = await Promise.race([once(createInterface(child.stdout), "line"), exited]);
  if (typeof line !== "string") throw new Error(`chronik up exited with status ${line}`);
  const nodes: { pid: number; http: string; bootstrap_server: string }[] = JSON.parse(line).nodes;
  const [url, server] = [`http://${nodes[0]!.http}`, nodes[0]!.bootstrap_server];
  const password = flags.includes("--secure")
    ? /sasl.password=(.*)/.exec(readFileSync(join(dir, "secure/kcat.conf"), "utf8"))![1]!
    : "";
  const frozen = new Set<number>();
  return {
    url,
    server,
    password,
    signal(node: number, signal: NodeJS.Signals) {
      const { pid } = nodes[node - 1]!;
      frozen[signal === "SIGSTOP" ? "add" : "delete"](pid);
      process.kill(pid, signal);
    },
    /** Runs a command of `chronik` against a cluster without authentication. */
    cli(command: string) {
      execFileSync(BINARY, [...command.split(" "), `--bootstrap=${server}`], { env, stdio: "pipe" });
    },
    /** Calls the API as the administrator. */
    async api(method: string, path: string, body?: unknown) {
      const headers = {
        "Content-Type": "application/json",
        ...(password && { Authorization: `Basic ${btoa(`admin:${password}`)}` }),
      };
      const response = await fetch(`${url}/api/v1${path}`, { method, headers, body: JSON.stringify(body) });
      const text = await response.text();
      if (!response.ok) throw new Error(`${method} ${path}: ${text}`);
      return text && JSON.parse(text);
    },
    async stop() {
      // A frozen node would ignore the request to stop. `chronik up` exits after its nodes have.
      frozen.forEach((pid) => process.kill(pid, "SIGCONT"));
      child.kill("SIGTERM");
      await exited;
      rmSync(dir, { recursive: true, force: true });
    },
  };
}

/** Opens a transaction on partition 0 with Kafka's protocol, because no command leaves one open. */
export async function openTransaction({ server }: Cluster, id: string, topic: string) {
  const int = (bytes: number, value: number) => Buffer.from(value.toString(16).padStart(bytes * 2, "0"), "hex");
  const string = (text: string) => Buffer.concat([int(2, text.length), Buffer.from(text)]);
  const socket = connect(Number(server.split(":")[1]), "127.0.0.1");
  const call = async (apiKey: number, ...fields: Buffer[]): Promise<Buffer> => {
    const frame = Buffer.concat([int(2, apiKey), int(2, 0), int(4, 1), string("test"), ...fields]);
    socket.write(Buffer.concat([int(4, frame.length), frame]));
    return (await once(socket, "data"))[0];
  };
  const [INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN] = [22, 24];
  const producerIdAndEpoch = (await call(INIT_PRODUCER_ID, string(id), int(4, 600_000))).subarray(14);
  await call(ADD_PARTITIONS_TO_TXN, string(id), producerIdAndEpoch, int(4, 1), string(topic), int(4, 1), int(4, 0));
  socket.destroy();
}
