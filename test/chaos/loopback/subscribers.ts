/**
 * Thousands of WebSockets subscribe to `newHeads` and `logs` at one gateway while the chain
 * grows and reorgs. Each subscriber must receive exactly the events that geth sends, none before its block is
 * served, and the gateway's memory must stay bounded. The delay from the served head to the subscriber is
 * reported, but does not affect the result.
 */
import { readFileSync } from 'node:fs'
import { pad } from 'viem'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { HOLDERS, TOKEN, type TokenChain } from '#test/e2e/clients/token-chain.ts'
import { waitFor } from '#test/support/wait.ts'
import { sized } from '#test/support/size.ts'
import { type Client, RawSubscribers } from './raw-subscribers.ts'
import type { LoopbackFault } from './rig.ts'

const LEVELS = [1_000, 10_000]
const RESIDENT_BYTES_MAX = 400e6
/**
 * The events of these blocks are checked and their delays printed, but they are excluded from the
 * percentiles.
 */
const WARM_UP_BLOCKS = 3
const CONNECT_CONCURRENCY = 100
const LISTEN_MS = 500
const WAIT_MS = 60_000

interface Rig {
  readonly chain: TokenChain
  readonly sockets: RawSubscribers
  readonly subscribers: readonly Client[]
  /** One subscriber at geth for each token holder. */
  readonly atGeth: readonly Client[]
  readonly violations: string[]
}

export const manySubscribers: LoopbackFault = {
  setup: {},
  async inject({ chain, log }) {
    const blocks = sized(10, 60)
    const { gateway } = chain.cluster
    const sockets = new RawSubscribers()
    const join = (url: string, index: number) => sockets.join(url, subscriptionsOf(index))
    const atGeth = await Promise.all(HOLDERS.map((_, index) => join(chain.geth.webSocket, index)))
    const subscribers: Client[] = []
    const violations: string[] = []
    const rig = { chain, sockets, subscribers, atGeth, violations }
    for (const clients of LEVELS) {
      while (subscribers.length < clients)
        subscribers.push(
          ...(await Promise.all(Array.from({ length: CONNECT_CONCURRENCY }, (_, i) => join(gateway.url, i)))),
        )
      const delays: number[][] = []
      for (let i = 0; i < WARM_UP_BLOCKS + blocks; i++) delays.push(await moveHead(0, rig))
      await moveHead(2, rig)
      log(
        `${clients} subscribers, first and last delivery of each block: ${delays.map((ms) => `${Math.round(Math.min(...ms))}–${Math.round(Math.max(...ms))}`)} ms`,
      )
      const sorted = Float64Array.from(delays.slice(WARM_UP_BLOCKS).flat()).sort()
      const [p50 = 0, p99 = 0] = [0.5, 0.99].map((part) =>
        Math.round(sorted[Math.floor(sorted.length * part)] ?? 0),
      )
      const bytes = peakResidentBytes(gateway.process.pid)
      if (bytes > RESIDENT_BYTES_MAX)
        violations.push(`the gateway used ${bytes} bytes for ${clients} subscribers`)
      log(`${clients} subscribers: ${Math.round(bytes / 1e6)} MB, p50 ${p50} ms, p99 ${p99} ms`)
    }
    for (const { socket } of [...subscribers, ...atGeth]) socket.destroy()
    return violations
  },
}

/**
 * Adds a block, or a reorg of this depth, and checks what each subscriber receives.
 *
 * @returns the delay of each notification in milliseconds
 */
async function moveHead(
  depth: number,
  { chain, sockets, subscribers, atGeth, violations }: Rig,
): Promise<number[]> {
  await sockets.record(depth === 0 ? chain.grow() : chain.reorg(depth), LISTEN_MS)
  const expected = 2 + 2 * depth
  await waitFor(`${expected} events at each subscriber`, WAIT_MS, () =>
    [...subscribers, ...atGeth].every(({ inbox }) => inbox.length >= expected) ? true : undefined,
  )
  const servedMs = await servedSinceMs(chain.cluster.gateway.url)
  const wanted = atGeth.map(({ inbox }) => eventsIn(inbox.splice(0)))
  return subscribers.flatMap(({ inbox }, index) => {
    const received = inbox.splice(0)
    if (eventsIn(received) !== wanted[index % wanted.length])
      violations.push(`subscriber ${index} received ${eventsIn(received)}`)
    if (received.some(({ atMs }) => atMs < servedMs))
      violations.push(`subscriber ${index} was notified of a block before it was served`)
    return received.map(({ atMs }) => atMs - servedMs)
  })
}

/**
 * Returns the earliest time at which the gateway can have started to serve its head, so that no delay is
 * understated.
 */
async function servedSinceMs(url: string): Promise<number> {
  const request = async (): Promise<number> => {
    const requestedMs = performance.now()
    const { heads } = (await (await fetch(`${url}/status`)).json()) as GatewayStatus
    return requestedMs - (heads[0]?.ageMs ?? 0) - 1 // the age is rounded
  }
  return Math.max(await request(), await request(), await request())
}

/** Renders the events with heads first, because the order between two subscriptions is undefined. */
function eventsIn(inbox: Client['inbox']): string {
  const results = inbox.map(({ text }) => JSON.parse(text).params.result)
  const heads = results.flatMap(({ hash }) => hash ?? [])
  const logs = results.flatMap(({ blockHash, logIndex, removed }) =>
    blockHash ? [blockHash, logIndex, removed] : [],
  )
  return [...heads, ...logs].join()
}

/**
 * Returns the subscriptions of one subscriber: new heads, and the transfers to one holder (one log per
 * block).
 */
function subscriptionsOf(index: number): readonly unknown[] {
  return [
    ['newHeads'],
    ['logs', { address: TOKEN, topics: [null, null, pad(HOLDERS[index % HOLDERS.length] ?? '0x')] }],
  ]
}

function peakResidentBytes(pid: number | undefined): number {
  return Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) * 1_024
}
