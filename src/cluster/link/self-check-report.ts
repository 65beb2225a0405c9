/**
 * The report on its self-check that a gateway includes in its status. The self-check compares some of the
 * replicas' responses with a node's (docs/production/move-traffic.md#when-drover-differs-from-the-node).
 */

export interface SelfCheckReport {
  /** The number of responses that have been compared with a node's since the gateway started. */
  readonly checked: number
  readonly differences: readonly DifferenceReport[]
}

/** A confirmed difference. Requests and values are JSON, and are cut short if they are long. */
export interface DifferenceReport {
  /** The method and its tracer, as in `debug_traceCall:callTracer`. */
  readonly name: string
  /**
   * The names of further calls that differ, and for which the advice to the operator (`remedy`) is the same.
   */
  readonly others?: readonly string[]
  readonly request: string
  /** The first field that differs, as in `result.logs[2].data`. */
  readonly field: string
  /** The name of the master, and the version of its node. */
  readonly node: string
  readonly nodeValue: string
  readonly replicaValue: string
  /**
   * The replicas that differ from the node, if other replicas agree with it. It is empty if no replica
   * agrees.
   */
  readonly replicas: readonly string[]
  readonly remedy: string
}

/** Adds up the reports of several gateways, or of one gateway's workers. */
export function sumSelfChecks(
  statuses: readonly { readonly selfCheck?: SelfCheckReport }[],
): SelfCheckReport {
  const reports = statuses.flatMap(({ selfCheck }) => selfCheck ?? [])

  // Keep one difference for each remedy. Several gateways may report the same one: only the coordinator runs
  // the self-check, but a former coordinator keeps its findings for a while.
  const all = reports.flatMap(({ differences }) => differences)
  const byRemedy = new Map(all.map((difference) => [difference.remedy, difference]))

  return {
    checked: reports.reduce((sum, { checked }) => sum + checked, 0),
    differences: [...byRemedy.values()].sort((a, b) => b.replicas.length - a.replicas.length),
  }
}
