/**
 * The fields of a gateway's `/status` response that the dashboard and `drover status` read. A gateway
 * includes that whole response in its report for the cluster's status, so `GatewayStatus`
 * (gateway/status/status.ts) must stay assignable to `GatewayReport`.
 */
import type { JsonInteger } from '#base/lib/json-integer.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { SyncProgress } from '#cluster/link/codec/link.ts'
import type {
  ClientSummary,
  PortableSummary,
  StopReport,
  UntrustedRules,
} from '#cluster/link/codec/master-status.ts'
import type { Service } from './contract.ts'
import type { ClientPhase, ReplicaPhase } from './states.ts'
import type { SelfCheckReport } from '#cluster/link/self-check-report.ts'
import { lacksState } from '#cluster/link/partial-state.ts'
import { DEV_CHAIN_IDS } from '#ethereum/chain/fork/public-chains.ts'
import { medianMs } from '#ethereum/chain/header/timestamps.ts'

/** The next block is overdue once the head is older than both this many block times and `minMs`. */
const OVERDUE = { blockTimes: 5, minMs: 30_000 }

export interface GatewayReport {
  readonly id: string
  readonly service: Service
  readonly notReadyReason?: string | undefined
  readonly isDraining?: boolean | undefined
  readonly recent: { readonly requests: number; readonly failed: number }
  readonly failingMethods?: readonly string[]
  readonly group?: { readonly isCoordinator: boolean; readonly noLeaseReason?: string | null } | undefined
  readonly upSeconds: number
  readonly cluster: string | null
  readonly chainId: JsonInteger | null
  readonly head: { readonly number: number; readonly hash: string; readonly ageSeconds: number } | null
  readonly syncing?: { readonly currentBlock: number; readonly highestBlock: number } | undefined
  /** The recently served heads, newest first. */
  readonly heads: readonly { readonly number: number; readonly hash: string; readonly ageMs: number }[]
  readonly applied?: readonly { readonly hash: string; readonly agesMs: Readonly<Record<string, number>> }[]
  readonly safe: number | null
  readonly finalized: number | null
  readonly verified: number | null
  readonly replicas: readonly ReplicaReport[]
  readonly masters: readonly MasterReport[]
  readonly conditions: readonly ConditionCode[]
  readonly requestsPerSecond: number
  readonly failedInLastMinute: number
  readonly readsInLastMinute?: {
    readonly bySource: Readonly<Record<string, number>>
    readonly compared?: number
    readonly calls?: number
    readonly forwardedCalls?: number
    readonly forwarded: readonly {
      readonly method: string
      readonly reason?: string
      readonly text: string
      readonly count: number
    }[]
  }
  readonly selfCheck?: SelfCheckReport
  readonly leader: string | null
  readonly mismatch?: string | undefined
  readonly stopped?: StopReport | undefined
  /** The error of the replica in the gateway's process, while that is down. */
  readonly replicaError?: string | undefined
  readonly rules?: RulesReport | undefined
  readonly portable?: PortableReport | undefined
}

export interface PortableReport extends PortableSummary {
  /** Set on a public port in place of `difference`. */
  readonly hasDiffered?: true
}

export interface RulesReport extends UntrustedRules {
  readonly source?: string | undefined
}

export interface ReplicaReport {
  readonly address: string
  readonly id: string
  readonly phase: ReplicaPhase
  readonly phaseSeconds: number | null
  readonly head?: number | null
  readonly lag: number | null
  readonly routable: boolean
  readonly conditions: readonly ConditionCode[]
  readonly feedFirst?: number | null
  readonly feedCoverSeconds?: number | null
  readonly feedSilentSeconds?: number | null
  readonly hasPartialState?: boolean
  readonly holds?: string
  readonly isOnDemand?: boolean
  readonly stateFrom?: number
  readonly chainFrom?: number
  readonly syncProgress?: readonly SyncProgress[] | undefined
}

export interface MasterReport {
  readonly address: string
  readonly id: string
  readonly client: ClientPhase
  readonly clientSeconds: number | null
  readonly head?: number | null
  readonly behind: number | null
  readonly conditions?: readonly ConditionCode[]
  readonly profile?: ClientSummary
}

/** Checks that parsed JSON has the outline of a gateway's status. */
export function isGatewayReport(value: unknown): value is GatewayReport {
  const { id, service, heads, replicas, masters, conditions } = (value ?? {}) as Partial<GatewayReport>
  return (
    [id, service].every((field) => typeof field === 'string') &&
    [heads, replicas, masters, conditions].every((list) => Array.isArray(list))
  )
}

/** Returns true if some replica lacks part of the state, and only the node has it. */
export function hasPartialState({ replicas }: Pick<GatewayReport, 'replicas'>): boolean {
  return replicas.some(lacksState) && !replicas.some(isComplete)
}

/** Returns true for a replica that a gateway reaches, and that has the full state. */
export function isComplete(replica: ReplicaReport): boolean {
  // A replica that has not reported `hasPartialState` is not known to be complete. One that holds only the
  // `index` (transactions, receipts and logs) has no state at all.
  const isKnown = replica.phase !== 'unreachable' && replica.hasPartialState !== undefined
  return isKnown && replica.holds !== 'index' && !lacksState(replica)
}

/**
 * Returns true if the chain has stalled: the next block is overdue, and no node has a block after the served
 * head.
 */
export function isStalled(report: GatewayReport): boolean {
  const { number = 0, ageSeconds = 0 } = report.head ?? {}
  if (report.masters.some(({ head }) => (head ?? 0) > number)) return false

  // Normally, a replica that has the served head reports the stall as a condition.
  if (!report.conditions.includes('gateway/following-node'))
    return report.replicas.some(
      ({ conditions, head = number }) => conditions.includes('chain/stalled') && (head ?? -1) >= number,
    )

  // The gateway follows the node, so no replica has the served head or can report its stall. Check the head's
  // age here instead. A dev chain may be idle for any time.
  const limitMs = Math.max(OVERDUE.minMs, OVERDUE.blockTimes * (servedBlockTimeMs(report) ?? Infinity))
  return !DEV_CHAIN_IDS.includes(BigInt(report.chainId ?? 0)) && 1_000 * ageSeconds > limitMs
}

/** Returns the median interval between the latest served heads in milliseconds, or null if it is unknown. */
export function servedBlockTimeMs({ heads }: Pick<GatewayReport, 'heads'>): number | null {
  const intervalsMs = heads.flatMap((newer, i) => {
    const older = heads[i + 1]
    if (older === undefined || newer.number <= older.number) return []
    return (older.ageMs - newer.ageMs) / (newer.number - older.number)
  })

  // Skip intervals of 0, because a gateway that has just started may advance through many heads at once.
  return medianMs(intervalsMs.filter((ms) => ms >= 1))
}
