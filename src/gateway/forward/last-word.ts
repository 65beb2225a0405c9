/**
 * Dev-node override: lets a dev node such as anvil correct the state reads of replicas.
 *
 * A dev node can change its state without a block (`anvil_setBalance`), and replicas never see such a change.
 * So each state read goes both to a replica and to the dev node at the same block, and the dev node's
 * response wins if they differ. While no dev node is reachable, the replica's response is used.
 *
 * Such a change is visible only at the dev node's newest block, so a read first waits until that block is
 * served.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Link, Status } from '#link/client.ts'
import type { Asker } from '#link/requests.ts'
import type { Clock } from '#io/clock.ts'
import { CODE } from '#rpc/errors.ts'
import { METHODS } from '#rpc/method-table.ts'
import { FOR_DEVELOPMENT } from '#link/codec/hello.ts'
import type { Head } from '#gateway/head/head.ts'
import type { GatewayConditions } from '#gateway/metrics.ts'
import type { Forwarded } from './ask-master.ts'
import { type Call, success } from './calls.ts'
import type { CallLimits } from './endpoint.ts'
import type { Forward } from './forward.ts'

/** Timeout for a dev node to report its head or confirm a state read; then the replica's result is used. */
const DEV_NODE_TIMEOUT_MS = 1_000
/** How long a state read waits for a dev node's newest block to be served. */
const CATCH_UP_TIMEOUT_MS = 3_000
/** Remembered reads for which a dev node and a replica returned different results. */
const DIFFERENCES_MAX = 1_024
const REVERTED = 3
const NEWEST = { method: 'eth_getBlockByNumber', params: ['latest', false] }

/** Proofs are excluded: they are valid for the header's state root, which the dev node does not change. */
const VALUES = ['eth_getBalance', 'eth_getTransactionCount', 'eth_getCode', 'eth_getStorageAt'] as const
const READS: ReadonlySet<string> = new Set([
  ...VALUES,
  'eth_getStorageValues',
  'eth_call',
  'eth_estimateGas',
] satisfies readonly (keyof typeof METHODS)[])

export interface LastWord {
  /** Tracks from each master status whether a dev node is reachable. */
  heard(link: Link, status: Status): void
  lost(link: Link): void
  /** Returns whether a call must be checked against a dev node. Always false on a real chain. */
  isWanted(call?: Pick<Call, 'method'>): boolean
  /**
   * If a call reads `latest`, waits for a limited time until the dev node's current head is served.
   *
   * @returns the number of that block if it is now served, otherwise 0
   */
  caughtUp(calls: readonly Call[], limits: CallLimits): Promise<number>
  /** Returns the dev node's response if it differs from `own`, the replica's response at this head. */
  against(
    own: string,
    call: Call,
    at: { readonly head: HeadContext; readonly untilMs: number; readonly asker: Asker },
  ): Promise<Forwarded | undefined>
}

export function createLastWord(parts: {
  readonly forward: Pick<Forward, 'ask'>
  readonly head: Pick<Head, 'served' | 'wait'>
  readonly clock: Clock
  readonly conditions: GatewayConditions
}): LastWord {
  const { forward, clock, conditions } = parts
  /** Addresses of the masters whose dev node is connected. */
  const there = new Set<string>()
  /** The value reads whose last results differed. */
  const differences = new Set<string>()
  /** The last block whose wait timed out. Reads do not wait again while the cluster is behind it. */
  let missed = 0

  const served = (): number => parts.head.served()?.head.number ?? 0
  const within = (ms: number, untilMs: number): number => Math.min(untilMs, clock.nowMs() + ms)
  const note = (call: Call, differs: boolean): void => {
    if (!(VALUES as readonly string[]).includes(call.method)) return // other reads may differ legitimately, such as gas estimates
    const key = JSON.stringify([call.method, call.params])
    if (!differs) differences.delete(key)
    else if (differences.size < DIFFERENCES_MAX) differences.add(key)
    conditions.set('client/state-changed', differences.size > 0, { method: call.method })
  }
  return {
    heard(link, status) {
      if (status.kind !== 'masterStatus' || link.member.headOptions['client'] !== FOR_DEVELOPMENT.client)
        return
      if (status.phase === 'ready' && status.client.state === 'there') there.add(link.address)
      else there.delete(link.address)
    },
    lost: ({ address }) => void there.delete(address),
    isWanted: (call) => there.size > 0 && (call === undefined || READS.has(call.method)),
    async caughtUp(calls, { untilMs: endMs, asker }) {
      if (!calls.some(readsLatest)) return 0
      const untilMs = (clock.nowMs() + endMs) / 2 // the other half is for the read itself
      const said = await forward.ask(NEWEST, { untilMs: within(DEV_NODE_TIMEOUT_MS, untilMs), asker })
      if (said?.kind !== 'result') return 0
      const newest = Number((JSON.parse(said.json) as { readonly number?: unknown } | null)?.number)
      if (!Number.isSafeInteger(newest) || (served() < missed && missed <= newest)) return 0
      const isServed = () => served() >= newest || undefined
      const isInTime = await parts.head.wait(isServed, within(CATCH_UP_TIMEOUT_MS, untilMs), asker.signal)
      if (!asker.signal.aborted) missed = isInTime ? 0 : newest
      return isInTime ? newest : 0
    },
    async against(own, call, { head, untilMs, asker }) {
      const limits = { untilMs: within(DEV_NODE_TIMEOUT_MS, untilMs), asker }
      const { method, params } = call
      const pinned = pinnedTo(head, call)
      let said = await forward.ask({ method, params: pinned }, limits)
      // While anvil is mining, it may serve the next block's state for its newest block (see findings/).
      if (said !== undefined && isWord(said, own, call) && success(call, said).json !== own)
        said = await forward.ask({ method, params: pinned }, limits)
      // The dev node may have reverted to a block before this head (`evm_revert`).
      if (said?.isElsewhere && pinned !== params) said = await forward.ask({ method, params }, limits)
      if (said === undefined || !isWord(said, own, call)) return undefined
      const differs = success(call, said).json !== own
      note(call, differs)
      return differs ? said : undefined
    },
  }
}

/**
 * Returns whether the dev node's response may override the replica's. A differently worded error is no
 * evidence of different state, but a call that reverts only at the dev node is. Dev nodes also accept
 * parameters that geth rejects.
 */
function isWord({ kind, json }: Forwarded, own: string, { idText }: Call): boolean {
  const error = `{"jsonrpc":"2.0","id":${idText},"error":`
  if (kind === 'result') return !own.startsWith(`${error}{"code":${CODE.invalidParams},`)
  const failedHere = own.startsWith(error)
  return !failedHere && (JSON.parse(json) as { readonly code?: unknown }).code === REVERTED
}

function readsLatest({ method, params = [] }: Call): boolean {
  if (!READS.has(method) || !Array.isArray(params)) return false
  return (params[METHODS[method as (typeof VALUES)[number]].block.index] ?? 'latest') === 'latest'
}

/** Returns the call's parameters with the block tag replaced by that block's hash. */
function pinnedTo({ head, safe, finalized }: HeadContext, { method, params }: Call): unknown {
  if (params !== undefined && !Array.isArray(params)) return params
  const given = (params ?? []) as readonly unknown[]
  const { index } = METHODS[method as (typeof VALUES)[number]].block
  const tags = new Map<unknown, typeof safe>(Object.entries({ latest: head, safe, finalized }))
  const block = tags.get(given[index] ?? 'latest')
  if (block === undefined) return params
  return Array.from({ length: Math.max(given.length, index + 1) }, (_, i) =>
    i === index ? { blockHash: block.hash } : given[i],
  )
}
