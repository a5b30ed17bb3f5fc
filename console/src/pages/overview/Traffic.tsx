import { useLive } from "../../api/live";
import type { Schemas } from "../../api/types";
import { Chart, RangePicker } from "../../components/Chart";
import { Card } from "../../components/Layout";
import { Loaded } from "../../components/States";
import { byteRate, milliseconds, rate } from "../../lib/format";

const STEP_MS = 5_000;

export function Traffic() {
  const live = useLive<Schemas["ClusterHistory"]>("/cluster/history");
  const missing = live.data?.missing_nodes ?? [];
  const description = missing.length > 0 && `Incomplete: no figures from node ${missing.join(", ")}.`;
  return (
    <Card title="Traffic" description={description} actions={<RangePicker />}>
      <Loaded live={live}>
        {(history) => {
          const axis = { timesMs: history.time_ms, stepMs: STEP_MS };
          const throughput = [
            { label: "in", values: history.bytes_in },
            { label: "out", values: history.bytes_out },
          ];
          const latency = [
            { label: "median", values: history.produce_p50_ms },
            { label: "p99", values: history.produce_p99_ms },
          ];
          return (
            <div class="charts">
              <Chart {...axis} title="Records" format={rate} series={[{ label: "in", values: history.records_in }]} />
              <Chart {...axis} title="Throughput" format={byteRate} series={throughput} />
              <Chart {...axis} title="Produce latency" format={milliseconds} series={latency} />
            </div>
          );
        }}
      </Loaded>
    </Card>
  );
}
