import { useUser } from "../../api/session";
import type { Cluster } from "../../api/types";
import { Icon } from "../../components/Icon";
import { count, plural } from "../../lib/format";

const HEADLINES = {
  healthy: "The cluster is healthy",
  warning: "The cluster needs attention",
  critical: "Clients are affected, or data is at risk",
};

/** Says whether the cluster is healthy and, if not, what is wrong and what to do. */
export function Health({ cluster }: { cluster: Cluster }) {
  const { health, nodes, partitions } = cluster;
  const isComplete = useUser().can("DESCRIBE");
  const isHealthy = health.severity === "healthy";
  const unhealthy = partitions.offline + partitions.under_min_isr + partitions.under_replicated;
  const available = nodes.filter((node) => !node.is_fenced && node.unreachable_reason == null).length;
  const allWell = isComplete
    ? "Every node is ready, and every replica is in sync."
    : "This covers only the topics that you may describe. Node health needs DESCRIBE on the cluster.";
  const total = (label: string, href: string, value: string) => (
    <a href={href}>
      <span class="stat-value">{value}</span> <span class="muted small">{label}</span>
    </a>
  );
  return (
    <section class={`card health tone-${isHealthy ? "good" : health.severity}`}>
      <div class="health-summary">
        <div class="health-headline" role="status">
          <Icon name={isHealthy ? "check" : "warning"} />
          <div>
            <h2>{isHealthy && !isComplete ? "No problems are visible to you" : HEADLINES[health.severity]}</h2>
            <p class="muted">
              {isHealthy ? allWell : `${plural(health.problems.length, "problem")}, most severe first.`}
            </p>
          </div>
        </div>
        <div class="health-totals">
          {total("Nodes up", "/nodes", `${available}/${nodes.length}`)}
          {total(
            "Partitions in sync",
            unhealthy ? "/topics?unhealthy=true" : "/topics",
            `${count(partitions.total - unhealthy)}/${count(partitions.total)}`,
          )}
          {total("Topics", "/topics", count(cluster.topics))}
          {total("Groups", "/groups", count(cluster.groups))}
        </div>
      </div>
      {health.problems.map(({ severity, summary, advice }) => (
        <div key={summary} class={`problem tone-${severity}`}>
          <strong class="dot">{summary}</strong>
          <p class="muted">{advice}</p>
        </div>
      ))}
      <Redundancy redundancy={cluster.redundancy} />
      {health.repair_steps.length > 0 && (
        <details class="problem">
          <summary>How to restore the replicas</summary>
          <pre class="code">{health.repair_steps.join("\n")}</pre>
        </details>
      )}
    </section>
  );
}

/** Says whether the loss of a rack is survived, and why replicas are missing. */
function Redundancy({ redundancy }: Pick<Cluster, "redundancy">) {
  if (!redundancy) return null;
  const { survives_rack_loss: survives, rack_problems, missing_replicas } = redundancy;
  return (
    <>
      {survives != null && (
        <div class={`problem tone-${survives ? "good" : "warning"}`}>
          <strong class="dot">
            {survives ? "The cluster survives the loss of any one rack" : "The loss of one rack can cause an outage"}
          </strong>
          {!survives && <p class="muted">{rack_problems.join(" ")}</p>}
        </div>
      )}
      {missing_replicas.length > 0 && (
        <div class="problem tone-warning">
          <strong class="dot">Some partitions have less redundancy than intended</strong>
          <p class="muted">{missing_replicas.join(" ")}</p>
        </div>
      )}
    </>
  );
}
