import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../api/http";
import { logIn, refreshSession, session } from "../api/session";
import type { Schemas } from "../api/types";
import { Button } from "../components/Button";
import { Choices, fieldsOf, Input } from "../components/Fields";
import { useTitle } from "../components/Layout";
import { ErrorNotice, Notice } from "../components/States";
import { useStore } from "../lib/store";
import { Logo } from "../shell/Sidebar";

const METHODS = [
  ["password", "Password"],
  ["token", "OAuth token"],
] as const;

/** Replaces any page while there is no session. The URL is unchanged, so the login leads to the requested page. */
export function LoginPage() {
  const { info, error, hasEnded } = useStore(session);
  const title = info ? "Log in to Chronik" : "The console is not available";
  useTitle(info ? "Log in" : "Not available");
  return (
    <main class="login">
      <div class="card">
        <Logo />
        <h1>{title}</h1>
        {hasEnded && (
          <Notice tone="accent" title="Your session has ended">
            A session ends after 12 hours, when its credential changes, or when the node restarts.
          </Notice>
        )}
        {error && <ErrorNotice error={error} />}
        {info ? <LoginForm info={info} /> : <Button onClick={refreshSession}>Try again</Button>}
      </div>
    </main>
  );
}

function LoginForm({ info }: { info: Schemas["SessionInfo"] }) {
  const form = useRef<HTMLFormElement>(null);
  const [method, setMethod] = useState(info.accepts_password ? "password" : "token");
  const [{ isBusy, error }, setState] = useState<{ isBusy?: boolean; error?: Error }>({});
  useEffect(() => form.current?.querySelector<HTMLElement>("[required]")?.focus(), []);
  if (!info.accepts_password && !info.accepts_token) {
    return <p>This node accepts neither passwords nor tokens. Install a client certificate in your browser.</p>;
  }
  const submit = (field: (name: string) => string) => {
    setState({ isBusy: true });
    logIn({ user: field("user") || undefined, password: field("password") }).catch((caught) =>
      setState({ error: ApiError.from(caught) }),
    );
  };
  return (
    <form
      ref={form}
      class="stack"
      onSubmit={(event) => (event.preventDefault(), submit(fieldsOf(event.currentTarget)))}
    >
      <p class="muted">Use the credentials of a Kafka user. The console shows what that user’s ACLs allow.</p>
      {info.accepts_password && info.accepts_token && (
        <Choices label="Method" options={METHODS} value={method} onChange={setMethod} />
      )}
      {method === "password" && <Input label="User" name="user" autocomplete="username" required />}
      <Input
        label={method === "password" ? "Password" : "Token"}
        name="password"
        type="password"
        autocomplete="current-password"
        required
      />
      {error && <ErrorNotice error={error} />}
      <Button type="submit" kind="primary" aria-busy={isBusy}>
        Log in
      </Button>
    </form>
  );
}
