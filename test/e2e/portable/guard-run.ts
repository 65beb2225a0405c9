/**
 * Runs calls under the guard beside a node that is at its genesis, without a cluster. Each runs as a call and as an
 * estimate, and whatever the guard serves is compared with the node's response.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { CallProfile } from '#ethereum/chain/call-profile.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { environmentOf, originOf } from '#ethereum/evm/portable/profile.ts'
import { runProgram } from '#ethereum/evm/portable/program.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import type { Clock } from '#base/io/clock.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { complete } from '#base/lib/steps.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { probeBlock } from '#master/forwarding/portable/node-checks.ts'
import type { Alloc } from '#test/e2e/geth/devnet.ts'
import type { Call } from './bed.ts'
import { type Served, startMembers, type Thread } from './members.ts'

const METHODS = { call: 'eth_call', estimate: 'eth_estimateGas' } as const
const ESTIMATE_TOLERANCE = 0.016
const TRIES_MAX = 20
const RETRY_MS = 100
/** A confirmation of no facts, for which a master makes no call. */
const EMPTY_CHECK = { kind: 'confirmation', facts: [] }

type Method = keyof typeof METHODS

export type Request = (method: string, params: readonly unknown[]) => Promise<RpcOutcome>

export interface GuardedNode {
  readonly request: Request
  /** The whole state of its genesis. */
  readonly alloc: Alloc
  readonly refusedAccounts: readonly Hex[]
  /** True if it responds at once, so that the run can use virtual time. */
  readonly isRecorded?: boolean
}

export interface GuardRun {
  readonly profile: CallProfile
  /**
   * The requests by the method that served them, or by the reason for which they were forwarded. `prevented` counts
   * the forwarded calls whose result would have been wrong.
   */
  readonly counts: Record<string, { calls: number; prevented: number }>
  readonly differences: readonly object[]
}

/** A clock, and the way to wait for what depends on it. */
interface Time {
  readonly clock: Clock
  until<T>(promise: Promise<T>): Promise<T>
  sleep(ms: number): Promise<void>
}

export async function runGuard(node: GuardedNode, calls: readonly Call[]): Promise<GuardRun> {
  const { request } = node
  const time = node.isRecorded ? virtualTime() : realTime()
  const { header, view } = await genesisOf(node)

  // Leave out the samples, which would hide a wrong result by refuting it.
  await using members = startMembers({ headers: [header], view, call: (one) => request(...one) }, time.clock)
  members.entry.refusedAccounts = [...node.refusedAccounts]
  members.node.onLink = (message) => (isSample(message) ? { ...message, check: EMPTY_CHECK } : message)

  const profile = await probeBlock(request, header)
  const counts: GuardRun['counts'] = {}
  const differences: object[] = []
  for (const json of calls)
    for (const method of ['call', 'estimate'] as const) {
      const served = await sendUntilChecked(members.replicas[0], { json, method }, time)
      const truth = servedBy(await request(METHODS[method], [json, '0x0']))

      const isLocal = !served.startsWith('call_')
      const count = (counts[isLocal ? method : served] ??= { calls: 0, prevented: 0 })
      count.calls++
      if (!isLocal && method === 'call' && (unguarded(json, profile, view) ?? truth) !== truth)
        count.prevented++

      if (isLocal && !isSame(served, truth, method)) differences.push({ method, json, served, truth })
    }
  return { profile, counts, differences }
}

/** Reduces a response to its result or its revert data, because clients word their errors differently. */
export function servedBy(outcome: RpcOutcome): string {
  if ('result' in outcome) return String(outcome.result)
  const { message, data = '0x' } = outcome.error
  return message.startsWith('execution reverted') ? `revert ${data as Hex}` : 'error'
}

/** Returns the node's first block, and its state. */
async function genesisOf({ request, alloc }: GuardedNode): Promise<{ header: Header; view: MapState }> {
  const response = await request('eth_getBlockByNumber', ['0x0', false])
  const { hash, gasLimit, baseFeePerGas } = (response as { result: Record<string, Hex> }).result

  const genesis = parseGenesis(JSON.stringify({ config: { chainId: 1 }, gasLimit, difficulty: '0x1', alloc }))
  const header = { ...genesis.header, hash, baseFeePerGas: BigInt(baseFeePerGas ?? 0) } as Header
  return { header, view: MapState.fromGenesis(genesis) }
}

function isSample({ check }: { readonly check?: { readonly kind: string } }): boolean {
  return check?.kind === 'sample'
}

/** Repeats a call while the node's budget keeps it from being checked. */
async function sendUntilChecked(
  thread: Thread,
  { json, method }: { readonly json: Call; readonly method: Method },
  time: Time,
): Promise<Served> {
  for (let tries = 1; ; tries++) {
    const served = await time.until(thread.send(json, { method }))
    if (tries === TRIES_MAX || !/no_profile|unconfirmed/.test(served)) return served
    await time.sleep(RETRY_MS)
  }
}

/** Returns what a replica would serve without the guard, or undefined if the call halts. */
function unguarded(call: Call, profile: CallProfile, view: MapState): string | undefined {
  const context = {
    view,
    environment: environmentOf(profile),
    gas: BigInt(profile.gasCap),
    origin: originOf(profile),
    pace: unpaced,
  }
  const outcome = complete(runProgram({ call }, context))
  if (!('output' in outcome)) return undefined
  return (outcome.kind === 'reverted' ? 'revert ' : '') + toHex(outcome.output)
}

function isSame(served: string, truth: string, method: Method): boolean {
  if (served === truth) return true
  return method === 'estimate' && Math.abs(Number(served) / Number(truth) - 1) <= ESTIMATE_TOLERANCE
}

function realTime(): Time {
  return { clock: createClock(), until: (promise) => promise, sleep }
}

function virtualTime(): Time {
  const clock = createVirtualClock()
  return {
    clock,
    async until(promise) {
      let isSettled = false
      const settling = promise.finally(() => (isSettled = true))
      for (await clock.advance(0); !isSettled;) await clock.advance(10)
      return settling
    },
    sleep: (ms) => clock.advance(ms),
  }
}
