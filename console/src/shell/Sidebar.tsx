import { useEffect, useState } from "preact/hooks";
import { connection, useCluster } from "../api/live";
import { logOut, useUser } from "../api/session";
import { Badge } from "../components/Badge";
import { Button } from "../components/Button";
import { Icon, type IconName } from "../components/Icon";
import { notify } from "../components/Toast";
import { compact, plural } from "../lib/format";
import { currentUrl } from "../lib/router";
import { useStore } from "../lib/store";
import { isDark, toggleTheme } from "../lib/theme";
import logo from "../logo.svg";

export function Logo() {
  return <img src={logo} alt="" width={26} height={26} />;
}

export function Sidebar() {
  const url = useStore(currentUrl);
  const live = useCluster();
  const cluster = useStore(connection).state === "lost" ? undefined : live.data;
  // On a phone, the navigation is a menu.
  const [isOpen, setOpen] = useState(false);
  useEffect(() => setOpen(false), [url]);
  const item = (href: string, icon: IconName, label: string, total?: number) => (
    <a href={href} aria-current={`/${url.pathname.split("/")[1]}` === href ? "page" : undefined}>
      <Icon name={icon} />
      {label}
      {total !== undefined && <small aria-hidden="true">{compact(total)}</small>}
    </a>
  );
  const problems = cluster?.health.problems.length ?? 0;
  return (
    <header class={`sidebar ${isOpen ? "open" : ""}`}>
      <div class="sidebar-top">
        <a class="brand" href="/">
          <Logo />
          Chronik
        </a>
        {problems > 0 && (
          <a href="/">
            <Badge tone={cluster?.health.severity === "critical" ? "critical" : "warning"}>
              {plural(problems, "problem")}
            </Badge>
          </a>
        )}
        <Button
          kind="quiet"
          icon={isOpen ? "close" : "menu"}
          label="Menu"
          aria-expanded={isOpen}
          onClick={() => setOpen(!isOpen)}
        />
      </div>
      <nav aria-label="Main">
        {item("/", "overview", "Overview")}
        <span class="nav-heading">Data</span>
        {item("/topics", "topics", "Topics", cluster?.topics)}
        {item("/groups", "groups", "Consumer groups", cluster?.groups)}
        {item("/transactions", "transactions", "Transactions")}
        <span class="nav-heading">Cluster</span>
        {item("/nodes", "nodes", "Nodes", cluster?.nodes.length)}
        {item("/metadata", "metadata", "Metadata")}
        {item("/access", "access", "Users and ACLs")}
      </nav>
      <Footer />
    </header>
  );
}

function Footer() {
  const { principal, node_id, csrf_token } = useUser();
  const { state } = useStore(connection);
  const dark = useStore(isDark);
  const labels = { live: `Live from node ${node_id}`, connecting: "Connecting", lost: "Disconnected" };
  const tones = { live: "good", connecting: "neutral", lost: "critical" };
  return (
    <div class="sidebar-footer">
      <div>
        <strong title={principal}>
          {principal === "User:ANONYMOUS" ? "Anonymous" : principal.replace(/^User:/, "")}
        </strong>
        <span class={`dot small muted tone-${tones[state]}`}>{labels[state]}</span>
      </div>
      <Button
        kind="quiet"
        icon={dark ? "sun" : "moon"}
        label={`Use the ${dark ? "light" : "dark"} theme`}
        onClick={toggleTheme}
      />
      {csrf_token && (
        <Button
          kind="quiet"
          icon="logout"
          label="Log out"
          onClick={() => logOut().catch((error) => notify(error.message))}
        />
      )}
    </div>
  );
}
