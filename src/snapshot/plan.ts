/**
 * The availability and cost of several independent clusters. A cluster is an execution client with its master
 * and its replicas.
 */
const YEAR_MS = 365.25 * 86_400_000
const GB = 1e9

export interface PlanInputs {
  readonly mtbfMs: number
  readonly mttrMs: number
  readonly clusters: number
  /** Per cluster. */
  readonly replicas: number
  readonly clientBytes: number
  readonly snapshotBytes: number
  readonly feedBytes: number
  /** Per month. */
  readonly machineCost: number
  readonly terabyteCost: number
}

export function planOf(inputs: PlanInputs) {
  const { mtbfMs, mttrMs, clusters, replicas, clientBytes, snapshotBytes, feedBytes } = inputs
  // Ether Cattle's formula, a = 1 − (1 − mtbf / (mttr + mtbf))^N. The complement keeps its precision.
  const down = (mttrMs / (mttrMs + mtbfMs)) ** clusters
  const machines = clusters * (1 + replicas)
  // Replicas and the repository hold two bases while a new one comes. The repository has a copy of one client too.
  const diskBytes =
    clusters * (clientBytes + feedBytes + replicas * 2 * snapshotBytes) + 2 * snapshotBytes + clientBytes
  const cost = machines * inputs.machineCost + (diskBytes / (1_000 * GB)) * inputs.terabyteCost
  return { clusters, availability: 1 - down, downMsAYear: down * YEAR_MS, machines, diskBytes, cost }
}
