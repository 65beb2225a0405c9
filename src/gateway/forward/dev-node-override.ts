/**
 * Dev-node override: lets a *dev node*, a local test node such as anvil, correct the state reads of replicas.
 *
 * A dev node can change its state without a block (`anvil_setBalance`), and replicas never see such a change.
 * So each state read goes both to a replica and to the dev node at the same block, and the dev node's
 * response wins if they differ. While no dev node is reachable, the replica's response is used.
 *
 * Such a change is visible only at the dev node's newest block, so a read first waits until that block is
 * served.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Head } from '#gateway/head/head.ts'
import type { GatewayConditions } from '#gateway/metrics.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link, Status } from '#cluster/link/client.ts'
import type { Caller } from '#cluster/link/requests.ts'
import { isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { errorCodeIn } from '#ethereum/rpc/server/response-error.ts'
import type { Call } from '#gateway/calls/calls.ts'
import { success } from './success.ts'
import type { Forwarder } from './forward.ts'
import type { ForwardResponse } from './master-request.ts'
import { pin } from './pin.ts'

/** Timeout for a dev node to report its head or confirm a state read; then the replica's result is used. */
const DEV_NODE_TIMEOUT_MS = 1_000
/** How long a state read waits for a dev node's newest block to be served. */
const CATCH_UP_TIMEOUT_MS = 3_000
/** The most reads that are remembered as having different results at a dev node and at a replica. */
const DIFFERENCES_MAX = 1_024
const NEWEST = { method: 'eth_getBlockByNumber', params: ['latest', false] }

/**
 * The reads of a single value. Proofs are excluded: they are valid for the header's state root, which the dev
 * node does not change.
 */
const VALUES = [
  'eth_getBalance',
  'eth_getTransactionCount',
  'eth_getCode',
  'eth_getAccountInfo',
  'eth_getStorageAt',
] as const
/** All methods whose responses are compared with the dev node's. */
const READS: ReadonlySet<string> = new Set([
  ...VALUES,
  'eth_getStorageValues',
  'eth_call',
  'eth_estimateGas',
] satisfies readonly (keyof typeof METHODS)[])

export interface DevNodeOverride {
  /** Tracks from each master status whether a dev node is reachable. */
  onStatus(link: Link, status: Status): void
  lost(link: Link): void

  /** Returns whether a call must be checked against a dev node. Always false on a real chain. */
  isActive(call?: Pick<Call, 'method'>): boolean

  /**
   * If a call reads `latest`, waits for a limited time until the dev node's current head is served.
   *
   * @returns the number of that block if it is now served, otherwise 0
   */
  waitForDevNodeHead(calls: readonly Call[], limits: CallLimits): Promise<number>

  /** Returns the dev node's response if it differs from `own`, the replica's response at this head. */
  compare(
    own: string,
    call: Call,
    at: { readonly head: HeadContext; readonly untilMs: number; readonly caller: Caller },
  ): Promise<ForwardResponse | undefined>
}

export function createDevNodeOverride(deps: {
  readonly forward: Pick<Forwarder, 'request'>
  readonly head: Pick<Head, 'served' | 'wait'>
  readonly clock: Clock
  readonly conditions: GatewayConditions
}): DevNodeOverride {
  const { forward, clock, conditions } = deps
  /** Addresses of the masters whose dev node is connected. */
  const connected = new Set<string>()
  /** The value reads whose last results differed. */
  const differences = new Set<string>()
  /** The last block whose wait timed out. Reads do not wait again while the cluster is behind it. */
  let missed = 0

  const served = (): number => deps.head.served()?.head.number ?? 0
  const within = (ms: number, untilMs: number): number => Math.min(untilMs, clock.nowMs() + ms)

  /** Records the outcome of a comparison, and raises a condition while any value differs. */
  const note = (call: Call, differs: boolean): void => {
    // Track only reads of values, because other reads, such as gas estimates, may differ legitimately.
    if (!(VALUES as readonly string[]).includes(call.method)) return

    const key = JSON.stringify([call.method, call.params])
    if (!differs) differences.delete(key)
    else if (differences.size < DIFFERENCES_MAX) differences.add(key)
    conditions.set('client/state-changed', differences.size > 0, { method: call.method })
  }

  return {
    onStatus(link, status) {
      if (status.kind !== 'masterStatus' || !link.member.isDevNode) return
      if (status.phase === 'ready' && status.client.state === 'connected') connected.add(link.address)
      else connected.delete(link.address)
    },
    lost({ address }) {
      connected.delete(address)
    },
    isActive: (call) => connected.size > 0 && (call === undefined || READS.has(call.method)),
    async waitForDevNodeHead(calls, { untilMs: endMs, caller }) {
      if (!calls.some(readsLatest)) return 0

      // Use only half of the remaining time, and leave the other half for the read itself.
      const untilMs = (clock.nowMs() + endMs) / 2

      const response = await forward.request(NEWEST, {
        untilMs: within(DEV_NODE_TIMEOUT_MS, untilMs),
        caller,
      })
      if (response?.kind !== 'result') return 0

      const newest = Number((JSON.parse(response.json) as { readonly number?: unknown } | null)?.number)
      const isStillBehind = served() < missed && missed <= newest
      if (!Number.isSafeInteger(newest) || isStillBehind) return 0

      const isServed = () => served() >= newest || undefined
      const isInTime = await deps.head.wait(isServed, within(CATCH_UP_TIMEOUT_MS, untilMs), caller.signal)
      if (!caller.signal.aborted) missed = isInTime ? 0 : newest
      return isInTime ? newest : 0
    },
    async compare(own, call, { head, untilMs, caller }) {
      const limits = { untilMs: within(DEV_NODE_TIMEOUT_MS, untilMs), caller }
      const { method, params } = call
      const pinned = pinnedTo(head, call)
      let response = await forward.request({ method, params: pinned }, limits)

      // Ask again if the responses differ, because anvil may serve the next block's state while it is mining.
      // `success` encodes any response, even an error, with the caller's id, so that it is comparable with
      // `own`.
      if (response !== undefined && mayOverride(response, own) && success(call, response).json !== own)
        response = await forward.request({ method, params: pinned }, limits)

      // Ask without the pinned block if the dev node lacks it, because it may have reverted to an earlier one
      // (`evm_revert`).
      if (isMissingData(response?.errorKind) && pinned !== params)
        response = await forward.request({ method, params }, limits)
      if (response === undefined || !mayOverride(response, own)) return undefined

      const differs = success(call, response).json !== own
      note(call, differs)
      return differs ? response : undefined
    },
  }
}

/**
 * Returns whether the dev node's response may override `own`, the replica's. A result may, unless the replica
 * has found the parameters invalid, because dev nodes accept some that geth rejects. An error may only if it
 * is a revert and the replica had a result, because a differently worded error is no evidence of different
 * state.
 */
function mayOverride({ kind, errorKind }: ForwardResponse, own: string): boolean {
  const code = errorCodeIn(own)
  return kind === 'result' ? code !== CODE.invalidParams : code === undefined && errorKind === 'reverted'
}

function readsLatest(call: Call): boolean {
  return READS.has(call.method) && needOf(call).blocks[0]?.value === 'latest'
}

/** Returns the call's parameters with the block tag replaced by that block's hash. */
function pinnedTo(head: HeadContext, call: Call): unknown {
  const { isTag, number } = needOf(call, { head }).blocks[0] ?? {}
  const block = [head.head, head.safe, head.finalized].find((one) => one.number === number)
  return isTag ? pin(call, { head, chainFrom: 0 }, [block]).params : call.params
}
