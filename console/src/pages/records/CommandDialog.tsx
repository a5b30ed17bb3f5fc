import { API_BASE } from "../../api/http";
import { useUser } from "../../api/session";
import { CopyButton } from "../../components/Button";
import { Dialog } from "../../components/Dialog";
import type { Command, Target } from "./commands";

export function CommandDialog({ topic, build }: { topic: string; build: (target: Target) => Command[] }) {
  const { principal, csrf_token, bootstrap_servers } = useUser();
  const user = csrf_token ? principal.replace(/^User:/, "") : null;
  const commands = build({
    api: location.origin + API_BASE,
    servers: bootstrap_servers.slice(0, 3).join(","),
    user,
    topic,
  });
  return (
    <Dialog title="Copy as a command" isWide>
      {commands.map(([title, text]) => (
        <div key={title}>
          <div class="block-header">
            <h3>{title}</h3>
            <CopyButton text={text} what={`command “${title}”`} />
          </div>
          <pre class="code" tabIndex={0}>
            {text}
          </pre>
        </div>
      ))}
      {user && (
        <p class="muted">
          <code>curl</code> asks for your password. <code>chronik</code> reads its credentials from the profile that{" "}
          <code>CHRONIK_PROFILE</code> names.
        </p>
      )}
    </Dialog>
  );
}
