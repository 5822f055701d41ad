import { STANDALONE } from "./standalone.ts";
import type { Suite } from "./suite.ts";
import { DEPLOYMENT, STATEFULSET } from "./web-service.ts";

export const SUITES: Readonly<Record<string, Suite>> = {
  deployment: DEPLOYMENT,
  statefulset: STATEFULSET,
  standalone: STANDALONE,
};
