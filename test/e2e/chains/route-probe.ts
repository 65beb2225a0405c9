/** A caller that checks the results of a gateway at its head, and records whether a replica or the node gave them. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import { type JsonRpcResponse, post } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
const PAUSE_MS = 50
/** Returns NUMBER, and ignores the bytes after it. */
const READ_NUMBER = '0x435f5260205ff3'

export interface Routed {
  readonly result: unknown
  readonly by: 'replica' | 'node'
  readonly number: number
  readonly hash: Hex
  readonly condition: string | null
}

/**
 * Sends one request.
 *
 * @throws if the response is an error
 */
export async function routed(url: string, method: string, params: readonly unknown[]): Promise<Routed> {
  const response = await post(url, { jsonrpc: '2.0', id: 1, method, params })
  const { result, error } = (await response.json()) as JsonRpcResponse
  const header = (name: string) => response.headers.get(name)
  assert.equal(error, undefined, `${method} at block ${header('x-block-number')}: ${JSON.stringify(error)}`)
  return {
    result,
    by: header('x-drover-forwarded') === null ? 'replica' : 'node',
    number: Number(header('x-block-number')),
    hash: header('x-block-hash') as Hex,
    condition: header('x-drover-condition'),
  }
}

let calls = 0

/**
 * Sends an `eth_call` that no cache has seen, and checks that it ran at the served block. Its block override keeps it from being
 * a portable call, so a replica serves it only under trusted rules.
 */
export async function routedCall(url: string): Promise<Routed> {
  const data = READ_NUMBER + (calls++).toString(16).padStart(8, '0')
  const call = await routed(url, 'eth_call', [{ data }, 'latest', {}, { gasLimit: '0x1c9c380' }])
  assert.equal(Number(call.result), call.number)
  return call
}

/** Waits until calls run at a block from `number` on, at the given place and under the given condition. */
export function untilCallsRun(
  url: string,
  { number = 0, ...wanted }: Pick<Routed, 'by'> & Partial<Pick<Routed, 'number' | 'condition'>>,
): Promise<Routed> {
  return waitFor(`calls at the ${wanted.by}`, WAIT_MS, async () => {
    const call = await routedCall(url)
    assert.partialDeepStrictEqual(call, wanted)
    assert.ok(call.number >= number, `the head is still at block ${call.number}`)
    return call
  })
}

/** Repeats `round` during `work`. The first failure of either is thrown once both have ended. */
export async function repeatDuring(
  round: () => Promise<unknown>,
  work: () => Promise<unknown>,
): Promise<void> {
  let isOver = false
  const repeat = async (): Promise<void> => {
    do await round().then(() => sleep(PAUSE_MS))
    while (!isOver)
  }
  for (const outcome of await Promise.allSettled([repeat(), work().finally(() => (isOver = true))]))
    if (outcome.status === 'rejected') throw outcome.reason
}
