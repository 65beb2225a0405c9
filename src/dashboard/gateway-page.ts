/** What the dashboard reads of a gateway's `/status`. `drover status` hands its answer to the same functions, so the types must fit. */
import type { Fill } from '#link/codec/link.ts'
import type { DisputeReport } from '#link/codec/master-status.ts'
import type { ClientPhase, ReplicaPhase } from './states.ts'

export interface GatewayPage {
  readonly upSeconds: number
  readonly chainId: number | null
  readonly head: { readonly number: number } | null
  /** Newest first. */
  readonly heads: readonly { readonly number: number; readonly hash: string; readonly ageMs: number }[]
  readonly safe: number | null
  readonly finalized: number | null
  readonly replicas: readonly ReplicaLine[]
  readonly masters: readonly MasterLine[]
  readonly conditions: readonly string[]
  readonly requestsPerSecond: number
  readonly failedInLastMinute: number
  readonly leader: string | null
  readonly dispute?: DisputeReport | undefined
}

interface ReplicaLine {
  readonly address: string
  readonly id: string
  readonly phase: ReplicaPhase
  readonly phaseSeconds: number | null
  readonly head?: number | null
  readonly lag: number | null
  readonly routable: boolean
  readonly conditions: readonly string[]
  readonly hasHoles?: boolean
  readonly chainFrom?: number
  readonly fills?: readonly Fill[] | undefined
}

interface MasterLine {
  readonly address: string
  readonly id: string
  readonly client: ClientPhase
  readonly clientSeconds: number | null
  readonly head?: number | null
  readonly behind: number | null
  readonly conditions?: readonly string[]
}

/** Some state is only at the execution client. */
export function hasHoles({ replicas }: Pick<GatewayPage, 'replicas'>): boolean {
  return replicas.some(lacksState)
}

export function lacksState({ hasHoles: began, fills = [] }: ReplicaLine): boolean {
  return began === true && !fills.some(({ what, permille }) => what === 'state' && permille === 1_000)
}

export function isStalled({ replicas }: Pick<GatewayPage, 'replicas'>): boolean {
  return replicas.some(({ conditions }) => conditions.includes('chain/stalled'))
}

/** Mean time between the newest served heads. */
export function paceOf({ heads }: Pick<GatewayPage, 'heads'>): number | null {
  const [newest, oldest] = [heads[0], heads.at(-1)]
  if (newest === undefined || oldest === undefined || newest.number <= oldest.number) return null
  // A gateway that has just begun may have served many heads at once.
  return Math.round((oldest.ageMs - newest.ageMs) / (newest.number - oldest.number)) || null
}
