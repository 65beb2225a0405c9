/** Sends the model's requests through a cluster, counts those that stay off the node, and checks their responses. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { ServerResponse } from '#test/bench/workload/compare.ts'
import { sendAll, sendEvenly } from '#test/bench/workload/cpu.ts'
import type { JsonRpcResponse } from '#test/support/json-rpc.ts'
import type { Bed, ModelNode } from './bed.ts'
import { type Kind, KINDS } from './model.ts'
import { bodyAt, type Request } from './requests.ts'

/** For a node that has no rhythm of its own. */
const BLOCK_MS = 2_000
/** geth and reth both end their search within 1.5 % of the lowest gas limit. */
const ESTIMATE_TOLERANCE = 0.016
const COMPARISON = { connections: 4, shownMax: 5, shownCharactersMax: 400 }

/** Clients word their errors differently, so only the data of a revert is kept. */
type Outcome =
  | { readonly kind: 'result' | 'revert'; readonly data: string }
  | { readonly kind: 'error'; readonly code: number; readonly message: string }

/** A request with the gateway's response. */
export interface Exchange {
  readonly request: Request
  readonly outcome: Outcome
  readonly isForwarded: boolean
  /** The hash of the block that the response names. */
  readonly block: string | undefined
}

/** Spreads requests evenly over `seconds`, and mines at the node's rhythm meanwhile. */
export async function sendTraffic(
  { node, cluster }: Bed,
  requests: readonly Request[],
  seconds: number,
): Promise<Exchange[]> {
  const bodies = requests.map((request) => bodyAt(request, 'latest'))
  const startMs = performance.now()
  const endMs = startMs + 1_000 * seconds
  const mineEvenly = async (): Promise<void> => {
    for (let dueMs = startMs; dueMs < endMs - 1; dueMs += node.blockMs ?? BLOCK_MS) {
      await sleep(Math.max(0, dueMs - performance.now()))
      await node.mine()
    }
  }
  const gateway = { server: 'gateway', url: cluster.gateway.url }
  const [responses] = await Promise.all([sendEvenly([gateway], bodies, endMs), mineEvenly()])

  return responses.flat().map((response, i) => exchangeOf(requests[i] as Request, response))
}

/** Reduces a response to what the counts and the comparison need. */
export function exchangeOf(request: Request, response: ServerResponse): Exchange {
  const { headers } = response
  const block = headers['x-block-hash'] as string | undefined
  return { request, outcome: outcomeOf(response), isForwarded: 'x-drover-forwarded' in headers, block }
}

function outcomeOf({ body }: ServerResponse): Outcome {
  const { result, error }: JsonRpcResponse = JSON.parse(body.toString())
  if (error === undefined) return { kind: 'result', data: String(result) }
  if (error.message.startsWith('execution reverted'))
    return { kind: 'revert', data: String(error.data ?? '0x') }
  return { kind: 'error', code: error.code, message: error.message }
}

/** Returns the share of requests that got a result or a revert without the node. A rejected request is not local. */
export function localShare(exchanges: readonly Exchange[]): number {
  const local = exchanges.filter(({ isForwarded, outcome }) => !isForwarded && outcome.kind !== 'error')
  return local.length / exchanges.length
}

/** Returns the number of requests and the local share for each kind. The share is NaN if there were none. */
export function sharesByKind(exchanges: readonly Exchange[]): { kind: Kind; count: number; share: number }[] {
  return KINDS.map((kind) => {
    const ofKind = exchanges.filter(({ request }) => request.kind === kind)
    return { kind, count: ofKind.length, share: localShare(ofKind) }
  })
}

/**
 * Repeats at the node every request that was not forwarded, at the block of its response, and returns their number.
 * It skips those whose caller was told to retry.
 *
 * @throws if a response differs from the node's
 */
export async function compareWithNode(node: ModelNode, exchanges: readonly Exchange[]): Promise<number> {
  const served = exchanges.filter(({ isForwarded, outcome }) => !isForwarded && !isRetry(outcome))
  // An error may name no block. Whether a request of the model fails does not depend on the block.
  const bodies = served.map(({ request, block = 'latest' }) => bodyAt(request, block))
  const responses = await sendAll({ server: 'node', url: node.http }, bodies, COMPARISON.connections)

  const differences = served.flatMap(({ request, outcome }, i) => {
    const expected = outcomeOf(responses[i] as ServerResponse)
    if (agrees(request, outcome, expected)) return []
    return `${request.kind} ${excerpt(request.call)}\n  served: ${excerpt(outcome)}\n  node: ${excerpt(expected)}`
  })
  const shown = differences.slice(0, COMPARISON.shownMax).join('\n')
  assert.equal(differences.length, 0, `${differences.length} of ${served.length} responses differ:\n${shown}`)
  return served.length
}

function isRetry(outcome: Outcome): boolean {
  return outcome.kind === 'error' && outcome.code === CODE.limit
}

function agrees({ method }: Request, actual: Outcome, expected: Outcome): boolean {
  if (actual.kind !== expected.kind) return false
  if (actual.kind === 'error' || expected.kind === 'error') return true
  if (method === 'eth_estimateGas' && actual.kind === 'result')
    return Math.abs(Number(actual.data) / Number(expected.data) - 1) <= ESTIMATE_TOLERANCE
  return actual.data === expected.data
}

function excerpt(value: object): string {
  return JSON.stringify(value).slice(0, COMPARISON.shownCharactersMax)
}
