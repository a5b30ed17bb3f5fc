import { useEffect, useRef } from "preact/hooks";
import type { ApiError } from "../api/http";
import { connection, useCluster } from "../api/live";
import { session, useUser } from "../api/session";
import { DialogHost } from "../components/Dialog";
import { Empty, Notice } from "../components/States";
import { ToastHost } from "../components/Toast";
import { capitalize } from "../lib/format";
import { currentUrl } from "../lib/router";
import { useStore } from "../lib/store";
import { LoginPage } from "../pages/Login";
import { Routes } from "./Routes";
import { Sidebar } from "./Sidebar";

export function App() {
  const user = useStore(session).info?.user;
  return (
    <>
      {user ? <Console key={user.principal} /> : <LoginPage />}
      <ToastHost />
    </>
  );
}

function Console() {
  const link = useStore(connection);
  const mayBeStale = useCluster().data?.health.may_be_stale;
  const main = useFocusOnNavigation();
  useSearchShortcut();
  return (
    <div class="shell">
      <a class="skip-link button" href="#main" onClick={(event) => (event.preventDefault(), main.current?.focus())}>
        Skip to content
      </a>
      <Sidebar />
      <main id="main" class="content" ref={main} tabIndex={-1}>
        {link.state === "lost" && <ConnectionLost error={link.error} />}
        {/* The page stays mounted while it is hidden, so that it keeps its state. */}
        <div class="page" hidden={link.state === "lost"} aria-busy={link.state === "connecting"}>
          {mayBeStale && (
            <Notice tone="warning" title="This page may be outdated" isAlert>
              The node that serves it has no contact with an active controller, so it may lack recent metadata.
            </Notice>
          )}
          <Routes />
        </div>
      </main>
      <DialogHost />
    </div>
  );
}

function ConnectionLost({ error }: { error: ApiError }) {
  const { node_id } = useUser();
  return (
    <div class="card lost" role="alert">
      <h1 class="visually-hidden">Disconnected</h1>
      <Empty icon="warning" title={`Node ${node_id} ${error.status ? "cannot send updates" : "is unreachable"}`}>
        <p>{capitalize(error.message)}</p>
        <p>
          This node serves the console, so the figures are hidden until it is back. The console reconnects
          automatically. The HTTP port of any other broker shows the same cluster.
        </p>
      </Empty>
    </div>
  );
}

/** Moves the focus to the content of a new page, as a page load would. A tab keeps the focus. */
function useFocusOnNavigation() {
  const main = useRef<HTMLElement>(null);
  const { pathname } = useStore(currentUrl);
  const shownPath = useRef(pathname);
  useEffect(() => {
    const keepsFocus = shownPath.current === pathname || document.activeElement?.closest("main, dialog");
    if (!keepsFocus) main.current?.focus({ preventScroll: true });
    shownPath.current = pathname;
  }, [pathname]);
  return main;
}

/** Makes the slash key move the focus to the page's first search field. */
function useSearchShortcut() {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent) => {
      if (event.key !== "/" || document.activeElement?.closest("input, textarea, select, dialog")) return;
      const field = document.querySelector<HTMLElement>("main input[type=search], main [role=search] input");
      if (field) event.preventDefault();
      field?.focus();
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
}
