/** The Kubernetes manifests of the example web service, parsed. */
import { readFileSync } from "node:fs";
import { parseAllDocuments } from "yaml";

export const EXAMPLE_MANIFESTS = ["kubernetes.yaml", "statefulset.yaml"] as const;
export type ExampleManifest = (typeof EXAMPLE_MANIFESTS)[number];

export interface PodTemplate {
  readonly metadata: { readonly labels: Readonly<Record<string, string>> };
  readonly spec: {
    readonly affinity?: object;
    readonly topologySpreadConstraints?: readonly object[];
  };
}

interface ScaleDown {
  readonly policies: readonly { readonly value: number; readonly periodSeconds: number }[];
}

/** The template of the workload's pods, and the autoscaler's rules for removing them. */
export function readManifest(file: ExampleManifest): { template: PodTemplate; scaleDown: ScaleDown } {
  const documents = parseAllDocuments(readFileSync(`examples/web-service/${file}`, "utf8"));
  const specs = documents.map((document) => document.toJS().spec);
  return {
    template: specs.find((spec) => "template" in spec).template,
    scaleDown: specs.find((spec) => "scaleTargetRef" in spec).behavior?.scaleDown,
  };
}
