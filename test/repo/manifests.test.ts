/** The rules that the example's manifests must keep. `npm run test:kubernetes` tries them on a real Kubernetes, but only at night. */
import { describe, expect, test } from "vitest";
import { EXAMPLE_MANIFESTS, readManifest } from "../support/manifests.ts";

const NODE = "kubernetes.io/hostname";
const ZONE = "topology.kubernetes.io/zone";

const avoids = (term: object) => ({
  podAntiAffinity: {
    preferredDuringSchedulingIgnoredDuringExecution: expect.arrayContaining([
      { weight: expect.any(Number), podAffinityTerm: term },
    ]),
  },
});

describe.for(EXAMPLE_MANIFESTS)("%s", (file) => {
  const { template, scaleDown } = readManifest(file);

  test("its pods meet the Pod Security level restricted", () => {
    expect(template.spec).toMatchObject({
      securityContext: { runAsNonRoot: true, seccompProfile: { type: "RuntimeDefault" } },
      containers: [{ securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } } }],
    });
  });

  test("its autoscaler keeps the voters for half an hour of an outage, and then removes one pod at a time", () => {
    expect(scaleDown).toEqual({
      stabilizationWindowSeconds: 1_800,
      policies: [{ type: "Pods", value: 1, periodSeconds: 15 }],
    });
  });

  test("its spread constraint needs no label that a node may lack", () => {
    expect(template.spec.topologySpreadConstraints).toMatchObject([{ topologyKey: NODE }]);
  });
});

describe.for([NODE, ZONE])("by %s", (topologyKey) => {
  const matchLabels = { app: "web" };

  test("the pods of one release of the Deployment avoid each other", () => {
    const term = { topologyKey, labelSelector: { matchLabels }, matchLabelKeys: ["pod-template-hash"] };
    expect(readManifest("kubernetes.yaml").template.spec.affinity).toEqual(avoids(term));
  });

  test("the first three pods of the StatefulSet avoid each other", () => {
    const matchExpressions = [{ key: "apps.kubernetes.io/pod-index", operator: "In", values: ["0", "1", "2"] }];
    const term = { topologyKey, labelSelector: { matchLabels, matchExpressions } };
    expect(readManifest("statefulset.yaml").template.spec.affinity).toEqual(avoids(term));
  });
});
