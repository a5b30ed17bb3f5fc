// `npm run types` generates schema.d.ts from docs/reference/openapi.json. It is outside `src`, because Cargo
// rebuilds the broker after a change there.

import type { components } from "../../schema";

export type Schemas = components["schemas"];
export type Cluster = Schemas["Cluster"];
export type ClusterNode = Schemas["Node"];
export type Topic = Schemas["TopicSummary"];
export type Group = Schemas["GroupSummary"];
export type GroupDetails = Schemas["GroupDetails"];
export type KafkaRecord = Schemas["Record"];
export type Payload = Schemas["Payload"];

export interface Page<T> {
  items: T[];
  total: number;
}
