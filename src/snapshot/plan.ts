/**
 * Capacity planning for `drover plan`: the availability and cost of several independent clusters. A cluster
 * is one execution client with its master and replicas.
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

/**
 * Computes the availability (0 to 1), downtime per year in milliseconds, machine count, disk bytes and
 * monthly cost of a deployment. Clusters are assumed to fail independently.
 */
export function planCapacity(inputs: PlanInputs) {
  const { mtbfMs, mttrMs, clusters, replicas, clientBytes, snapshotBytes, feedBytes } = inputs
  // Ether Cattle's formula, a = 1 − (1 − mtbf / (mttr + mtbf))^N. Computing the complement preserves
  // precision.
  const down = (mttrMs / (mttrMs + mtbfMs)) ** clusters
  const machines = clusters * (1 + replicas)
  // Replicas and the repository hold two bases while a new one is written. The repository also holds one
  // client backup.
  const diskBytes =
    clusters * (clientBytes + feedBytes + replicas * 2 * snapshotBytes) + 2 * snapshotBytes + clientBytes
  const cost = machines * inputs.machineCost + (diskBytes / (1_000 * GB)) * inputs.terabyteCost
  return { clusters, availability: 1 - down, downMsAYear: down * YEAR_MS, machines, diskBytes, cost }
}
