/**
 * The rules of the availability rig, as pure functions: which failures of callers count against Drover, which are
 * exceptions to P9, and when `drover status` contradicts the truth.
 */
import type { ClusterStatus } from '#cluster/status/contract.ts'
import type { Stack } from '#test/chaos/chaos.ts'

export const MACHINES = ['node1', 'node2', 'node3'] as const
/** The machines that have a node, a master and a replica besides their gateway. */
export const NODE_MACHINES = ['node1', 'node2'] as const
export type Machine = (typeof MACHINES)[number]

/** Times are those of `performance.now()`. */
export interface Period {
  readonly fromMs: number
  readonly toMs: number
}

export interface Failure extends Period {
  /** `wrong` is a wrong value, a step back or a skipped notification. */
  readonly kind: 'timeout' | 'error' | 'wrong'
  readonly text: string
}

/**
 * What the rig has done to the cluster. A gateway is `down` whenever it does not run, and also `dead` if it has crashed
 * and is kept from returning. A master or a node is `down` whenever it cannot serve the head.
 */
export type Impairment =
  | `${Machine} ${'gateway' | 'master' | 'node' | 'replica' | 'feed'} down`
  | `${Machine} gateway ${'dead' | 'cut off'}`
  | 'control store down'

export type Exception =
  | 'no reachable gateway has a master with the head'
  | 'a gateway is cut off from its group'
  | 'a voter stays dead while the control store is down'

/** Lists the exceptions that apply. They follow from what the rig did, never from what Drover reports. */
export function exceptionsOf(impairments: readonly Impairment[], stack: Stack): Exception[] {
  const has = (one: Impairment): boolean => impairments.includes(one)
  const absent = MACHINES.filter((name) => has(`${name} gateway down`) || has(`${name} gateway cut off`))
  const isStoreDown = has('control store down') || (stack === 'built-in' && absent.length > 1)
  const applies: Record<Exception, boolean> = {
    'no reachable gateway has a master with the head':
      MACHINES.every((name) => has(`${name} gateway down`)) ||
      NODE_MACHINES.every((name) => has(`${name} master down`) || has(`${name} node down`)),
    'a voter stays dead while the control store is down':
      isStoreDown && MACHINES.some((name) => has(`${name} gateway dead`) || has(`${name} gateway cut off`)),
    'a gateway is cut off from its group': MACHINES.some((name) => has(`${name} gateway cut off`)),
  }
  return (Object.keys(applies) as Exception[]).filter((exception) => applies[exception])
}

export interface Observations {
  readonly drover: readonly Failure[]
  readonly nodes: readonly Failure[]
  /** The failures at a gateway that was not cut off while another one was. */
  readonly bystander: readonly Failure[]
  readonly exceptions: readonly (Period & { readonly exception: Exception })[]
}

export interface Judgement {
  /** `both failed` is not worse than the nodes, but it breaks P9 and so fails the run too. */
  readonly outcome: 'served' | 'exception' | 'both failed' | 'worse'
  /** Drover's failures that no exception covers. */
  readonly counted: readonly Failure[]
  /** The exceptions that covered a failure. */
  readonly exceptions: readonly Exception[]
}

export function judge({ drover, nodes, bystander, exceptions }: Observations): Judgement {
  const used = new Set<Exception>()
  const counted = [...drover, ...bystander].filter((failure) => {
    if (failure.kind === 'wrong') return true
    const cover = exceptions.find(
      ({ exception, fromMs, toMs }) =>
        failure.fromMs <= toMs &&
        failure.toMs >= fromMs &&
        !(exception === 'a gateway is cut off from its group' && bystander.includes(failure)),
    )
    if (cover !== undefined) used.add(cover.exception)
    return cover === undefined
  })
  const rest = { counted, exceptions: [...used] }
  if (counted.length === 0) return { outcome: used.size > 0 ? 'exception' : 'served', ...rest }
  // Two nodes step back even without a fault, which is no excuse for an outage.
  const isEqual = nodes.some(({ kind }) => kind !== 'wrong') && counted.every(({ kind }) => kind !== 'wrong')
  return { outcome: isEqual ? 'both failed' : 'worse', ...rest }
}

/** What the rig saw both before and after it ran `drover status`. */
export interface Truth {
  readonly callers: 'served' | 'failing' | 'unknown'
  /** The members whose `/ready` failed. */
  readonly unready: readonly string[]
}

const OUTAGE = /\bno gateway (responds|serves|is ready)|\b(requests|reads|nonces|receipts)( to \w+)? fail\b/i

/** Returns how a status contradicts the truth, or undefined. */
export function contradictionIn(
  { verdict, gateways }: Pick<ClusterStatus, 'verdict' | 'gateways'>,
  { callers, unready }: Truth,
): string | undefined {
  const text = `${verdict.title}. ${verdict.effect}`
  if (verdict.level === 'ok' && callers === 'failing') return `"${text}" while callers fail`
  if (verdict.level === 'ok' && unready.length > 0)
    return `"${text}" while ${unready.join(', ')} fails /ready`
  const claimsOutage =
    verdict.level === 'critical' ||
    OUTAGE.test(text) ||
    (gateways.length > 0 && gateways.every(({ service }) => /^(refusing|finalized)/.test(service)))
  return claimsOutage && callers === 'served' ? `"${text}" while callers are served` : undefined
}
