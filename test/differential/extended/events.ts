/**
 * Opens the same random subscriptions and filters on geth and on a gateway, moves the head (including
 * reorgs), and compares all their events. A reader of `drover_getLogs` must receive the same logs as a geth
 * subscriber to all logs.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { createPrng } from '#base/lib/prng.ts'
import { result } from '#test/support/json-rpc.ts'
import { scaled } from '#test/support/wait.ts'
import { firstDifference } from '#test/conformance/runner/compare.ts'
import { deviationOf } from '#test/differential/deviations.ts'
import * as draw from '#test/differential/draw.ts'
import { readFacts } from '#test/differential/facts.ts'
import { fields } from '#test/differential/json-text.ts'
import { type Request, requestText } from '#test/differential/requests.ts'
import { corruptParams } from '#test/differential/corrupt.ts'
import type { Judged } from './storage.ts'
import { startMovingChain } from './moving-chain.ts'
import { openSocket, type Socket } from './socket.ts'

const OPENINGS_A_MOVE = 12
const WAIT_MS = scaled(20_000)

/** A subscription or filter, with its id on each side. */
interface Opened {
  readonly request: Request
  readonly ids: readonly [geth: unknown, ours: unknown]
}

export async function compareEvents(
  seed: number | string,
  moves: number,
): Promise<Judged & { readonly events: number }> {
  await using stops = new AsyncDisposableStack()
  const chain = await startMovingChain(seed, stops)
  const geth = await openSocket(chain.geth.webSocket)
  const ours = await openSocket(chain.gateway)
  for (const socket of [geth, ours]) stops.defer(socket.close)
  const both = new Both(geth, ours)
  const prng = createPrng(`${seed}/events`)
  const first = await readFacts(chain.geth.http, chain.blocks.length, { addresses: [], sides: [] })
  const allLogs = (await geth.request({ method: 'eth_subscribe', params: ['logs', {}] })).result
  const pager = createPager(chain.gateway)
  await pager(1)
  const open = new Set<Opened>()
  for (let move = 0; move < moves; move++) {
    const facts = { ...first, blocks: [...first.blocks.slice(0, 1), ...chain.blocks.map(({ hash }) => hash)] }
    for (let i = 0; i < OPENINGS_A_MOVE; i++) {
      const opened = await both.open(opening({ prng, facts }))
      if (opened !== undefined) open.add(opened)
    }
    await chain.move(prng)
    await both.sameEvents('drover_getLogs', geth.notifications(allLogs), await pager(prng.between(1, 4)))
    await both.traceChain(
      chain.blocks.length - prng.between(1, 3),
      chain.blocks.length,
      draw.traceConfig({ prng, facts }),
    )
    for (const opened of open) {
      const isFilter = opened.request.method !== 'eth_subscribe'
      if (!isFilter) await both.sameNotifications(opened)
      if (isFilter && prng.chance(0.6)) await both.about('eth_getFilterChanges', opened)
      if (prng.chance(0.1)) await both.about('eth_getFilterLogs', opened)
      if (!prng.chance(0.1)) continue
      open.delete(opened)
      for (let twice = 0; twice < 2; twice++)
        await both.about(isFilter ? 'eth_uninstallFilter' : 'eth_unsubscribe', opened)
    }
  }
  return both
}

function opening(hand: draw.DrawContext): Request {
  const { prng, facts } = hand
  // Most random filters match nothing new.
  const criteria = prng.pick([
    draw.logFilter(hand),
    fields({}),
    fields({ topics: [prng.pick(facts.topics)] }),
  ])
  const [method, ...params] = prng.pick<readonly [string, ...unknown[]]>([
    ['eth_subscribe', 'logs', criteria],
    ['eth_subscribe', prng.pick(['newHeads', 'transactionReceipts', 'syncing'])],
    ['eth_newFilter', criteria],
    ['eth_newBlockFilter'],
  ])
  return { method, params: prng.chance(0.25) ? corruptParams(params, prng) : params }
}

/** @returns a function that reads all pages since its last call */
function createPager(url: string): (limit: number) => Promise<unknown[]> {
  let page = { logs: [], cursor: null, more: true }
  return async (limit) => {
    const logs: unknown[] = []
    do {
      page = (await result(url, 'drover_getLogs', [{}, page.cursor, draw.quantity(limit)])) as typeof page
      logs.push(...page.logs)
    } while (page.more)
    return logs
  }
}

class Both {
  readonly differences: string[] = []
  requested = 0
  events = 0
  readonly #geth: Socket
  readonly #ours: Socket

  constructor(geth: Socket, ours: Socket) {
    this.#geth = geth
    this.#ours = ours
  }

  async open(request: Request): Promise<Opened | undefined> {
    this.requested++
    const [geth, ours] = await Promise.all([this.#geth.request(request), this.#ours.request(request)])
    if (deviationOf({ request, geth, ours, by: 'gateway', sides: [] }) !== undefined) return undefined
    if (geth.error === undefined && ours.error === undefined)
      return { request, ids: [geth.result, ours.result] }
    this.#judge(requestText(request), geth, ours)
    return undefined
  }

  async about(method: string, { request, ids }: Opened): Promise<void> {
    this.requested++
    const geth = await this.#geth.request({ method, params: [ids[0]] })
    if (method === 'eth_getFilterChanges' && Array.isArray(geth.result)) this.events += geth.result.length
    this.#judge(
      `${method} of ${requestText(request)}`,
      geth,
      await this.#ours.request({ method, params: [ids[1]] }),
    )
  }

  async traceChain(start: number, end: number, config: unknown): Promise<void> {
    const params = ['traceChain', draw.quantity(start), draw.quantity(end), config]
    const opened = await this.open({ method: 'debug_subscribe', params })
    if (opened === undefined) return
    const notifications = this.#geth.notifications(opened.ids[0]) as { readonly block: string }[]
    await until(() => Number(notifications.at(-1)?.block) === end)
    await this.sameNotifications(opened)
    await this.about('debug_unsubscribe', opened)
  }

  sameNotifications({ request, ids }: Opened): Promise<void> {
    return this.sameEvents(
      requestText(request),
      this.#geth.notifications(ids[0]),
      this.#ours.notifications(ids[1]),
    )
  }

  /** Compares two lists of events that may still be growing, and then empties them. */
  async sameEvents(what: string, geth: unknown[], ours: unknown[]): Promise<void> {
    await until(() => geth.length === ours.length)
    this.events += geth.length
    this.#judge(`events of ${what}`, geth.splice(0), ours.splice(0))
  }

  #judge(what: string, geth: unknown, ours: unknown): void {
    const difference = firstDifference(geth, ours, { words: 'count' })
    if (difference !== undefined) this.differences.push(`${what}: ${difference}`)
  }
}

/** Waits for a condition, and gives up silently: the comparison that follows gives a better error message. */
async function until(isSo: () => boolean): Promise<void> {
  for (const endMs = performance.now() + WAIT_MS; !isSo() && performance.now() < endMs;) await sleep(10)
}
