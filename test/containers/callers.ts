/** Continuous reads, calls and a subscription that resumes by its cursor, with the checks of their results. */
import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#base/lib/fault.ts'
import { result } from '#test/support/json-rpc.ts'
import { type Subscriber, subscribe } from '#test/support/subscriber.ts'
import { waitFor } from '#test/support/wait.ts'
import { type Chain, SLOTS, TABLE, wordOf } from './chain.ts'

const PAUSE_MS = 200
const LOAD_TICK_MS = 10
const WAIT_MS = 60_000

export type Callers = Awaited<ReturnType<typeof startCallers>>

/** Starts the callers, which run until the trial ends. */
export async function startCallers(url: string, chain: Chain) {
  const violations: string[] = []
  const counts = { requests: 0, resumed: 0 }
  const attempt = (request: () => Promise<unknown>): Promise<unknown> =>
    request().catch((error) => violations.push(`${new Date().toISOString()} ${messageOf(error)}`))
  const repeat = async (request: () => Promise<void>): Promise<void> => {
    for (; ; await sleep(PAUSE_MS)) await attempt(request)
  }
  const ask = (method: string, ...params: readonly unknown[]) => (
    counts.requests++, result(url, method, params)
  )
  const expectSlot = (slot: number, value: unknown): void => {
    if (value !== wordOf(slot + 1)) throw new Error(`slot ${slot} was read as ${value}`)
  }
  let head = Number(await ask('eth_blockNumber'))
  let subscriber: Subscriber = await subscribe(url, 'cursors')
  void repeat(async () => {
    const before = head
    const slot = randomInt(SLOTS)
    head = Number(await ask('eth_blockNumber'))
    if (head < before) throw new Error(`the head went back from ${before} to ${head}`)
    expectSlot(slot, await ask('eth_getStorageAt', TABLE, wordOf(slot), 'latest'))
  })
  void repeat(async () => {
    const slot = randomInt(SLOTS)
    expectSlot(slot, await ask('eth_call', { to: TABLE, data: wordOf(slot) }, 'latest'))
  })
  void repeat(async () => {
    await subscriber.closed
    subscriber = await subscribe(url, subscriber)
    counts.resumed++
  })
  return {
    url,
    counts,
    ask,
    head: () => head,
    /** Sends requests at a constant rate, however slow the responses are. Disposing waits for the open ones. */
    load(perSecond: number, request: () => Promise<unknown>): AsyncDisposable {
      const open = new Set<Promise<unknown>>()
      const startMs = performance.now()
      let sent = 0
      const timer = setInterval(() => {
        for (; sent < (perSecond * (performance.now() - startMs)) / 1_000; sent++) {
          const done: Promise<unknown> = attempt(request).then(() => open.delete(done))
          open.add(done)
        }
      }, LOAD_TICK_MS)
      return {
        async [Symbol.asyncDispose]() {
          clearInterval(timer)
          await Promise.all(open)
        },
      }
    },
    /** Waits until the subscription has a new block, and returns what has gone wrong since the last call. */
    async check(): Promise<string[]> {
      const { newHeads, logs } = subscriber.events
      const wanted = head + 1
      const numbersOf = (events: readonly unknown[], key: string) =>
        events.map((event) => Number((event as Record<string, string>)[key]))
      for (const [events, key] of [
        [newHeads, 'number'],
        [logs, 'blockNumber'],
      ] as const) {
        await waitFor(`block ${wanted}`, WAIT_MS, () => numbersOf(events, key).includes(wanted) || undefined)
        const numbers = numbersOf(events.splice(0, events.length - 1).concat(events), key)
        const at = numbers.findIndex((number, i) => i > 0 && number !== (numbers[i - 1] ?? 0) + 1)
        if (at > 0) violations.push(`the subscription went from block ${numbers[at - 1]} to ${numbers[at]}`)
      }
      const asked = Map.groupBy(chain.stateRequests.splice(0), (method) => method)
      const ofNode = [...asked].map(
        ([method, all]) => `the node was asked for state: ${all.length} × ${method}`,
      )
      return [...ofNode, ...violations.splice(0)]
    },
  }
}
