/** What a gateway's status says about its self-check (docs/production/move-traffic.md#when-drover-differs-from-the-node). */

export interface SelfCheckReport {
  /** Answers that were compared with a node's since the gateway started. */
  readonly checked: number
  readonly differences: readonly DifferenceReport[]
}

/** A confirmed difference. Requests and values are JSON, and are cut short if they are long. */
export interface DifferenceReport {
  /** The method and its tracer, as in `debug_traceCall:callTracer`. */
  readonly name: string
  /** The names of further calls that differ, and have the same remedy. */
  readonly others?: readonly string[]
  readonly request: string
  /** The first field that differs, as in `result.logs[2].data`. */
  readonly field: string
  /** The name of the master, and the version of its node. */
  readonly node: string
  readonly nodeValue: string
  readonly replicaValue: string
  /** The replicas that differ, if others agree with the node. Empty if none agrees. */
  readonly replicas: readonly string[]
  readonly remedy: string
}

/** Adds up the reports of several gateways or workers. */
export function sumSelfChecks(
  statuses: readonly { readonly selfCheck?: SelfCheckReport }[],
): SelfCheckReport {
  const reports = statuses.flatMap(({ selfCheck }) => selfCheck ?? [])
  // A former coordinator keeps its findings for a while.
  const byRemedy = new Map(reports.flatMap(({ differences }) => differences.map((one) => [one.remedy, one])))
  return {
    checked: reports.reduce((sum, { checked }) => sum + checked, 0),
    differences: [...byRemedy.values()].sort((a, b) => b.replicas.length - a.replicas.length),
  }
}
