/**
 * Sends hostile requests over HTTP and WebSockets to a replica and a gateway. They
 * include malformed bodies, extreme parameters for every method, resource-exhaustion calls ("bombs"),
 * subscription floods and mutated HTTP request heads. No process or thread may die, memory must stay bounded,
 * every response must be valid JSON-RPC, and another caller's light reads must keep working.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Hex, keccak256 } from 'viem'
import { messageOf } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { HOLDERS, type TokenChain } from '#test/e2e/clients/token-chain.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { post } from '#test/support/json-rpc.ts'
import { anonymousBytes } from '#test/chaos/processes.ts'
import { sized } from '#test/support/size.ts'
import {
  bombs,
  mutatedHeads,
  overHttp,
  overSockets,
  type AttackContext,
  subscriptions,
} from './hostile-attacks.ts'
import { createHostileCalls } from './hostile-calls.ts'
import type { LoopbackFault } from './rig.ts'

/**
 * Each attack's share of the requests. The attacks run concurrently; one bomb costs as much as thousands of
 * other requests.
 */
const SHARES = [
  [overHttp, 0.45],
  [overSockets, 0.45],
  [subscriptions, 0.1],
  [bombs, 0.0003],
] as const
const ROUNDS = 8
/** Maximum number of violations printed after a round. */
const LOGGED_MAX = 5
const MIB = 1024 * 1024
const PEAK_BYTES_MAX = 1_024 * MIB
/**
 * Allowed growth of each category of memory, from the first half of the rounds to the last two. Objects
 * include filters, which are kept for ten minutes. A thread lets its EVMs grow by 128 MiB before it drops
 * them (base/io/node/memory/idle-release.ts). The total is not checked, because V8's spare pages fluctuate by 110
 * MiB per thread.
 */
const GROWTH_BYTES_MAX = { objects: 64 * MIB, EVMs: 128 * MIB, malloc: 64 * MIB }
type MemoryCategory = keyof typeof GROWTH_BYTES_MAX
const MEMORY_CATEGORIES = Object.keys(GROWTH_BYTES_MAX) as MemoryCategory[]
const ARENA_BYTES = 64 * MIB
const SETTLE_MS = 1_000
/** A process returns freed pages every five seconds (base/io/node/memory/allocator.ts). */
const TRIMMED_MS = 6_000
const READ_EVERY_MS = 250
/** Client libraries retry about this many times. */
const READ_ATTEMPTS_MAX = 4

interface Target {
  readonly name: string
  readonly url: string
  readonly process: DroverProcess
  peakBytes: number
  /** Memory in bytes after each round, measured after a garbage collection. */
  readonly settled: Record<MemoryCategory | 'all', number>[]
}

export const hostile: LoopbackFault = {
  setup: {
    // Each bomb runs until its gas ends, also on a busy machine.
    replicaOptions: ['--rpc-evm-timeout', '60s'],
    env: () => ({
      NODE_OPTIONS: `--expose-gc --import=${join(import.meta.dirname, 'collect-on-signal.ts')}`,
    }),
  },
  blockMs: 6_000,
  async inject({ chain, seed, log }) {
    const requests = sized(10_000, 1_000_000)
    const heads = sized(600, 50_000)
    const violations: string[] = []
    const counts: Record<string, number> = {}
    const count = (name: string): void => void (counts[name] = (counts[name] ?? 0) + 1)
    const { gateway, replicas } = chain.cluster
    const targets = Object.entries({ gateway, replica: replicas[0] ?? gateway }).map(
      ([name, target]): Target => ({ ...target, name, peakBytes: 0, settled: [] }),
    )
    const watch = setInterval(() => {
      for (const target of targets.filter(({ process }) => process.isRunning))
        target.peakBytes = Math.max(target.peakBytes, anonymousBytes(target.process.pid))
    }, READ_EVERY_MS)
    try {
      const prng = createPrng(seed)
      const part = (all: number): number => Math.ceil(all / ROUNDS / targets.length)
      for (let round = 1; round <= ROUNDS; round++)
        for (const { name, url, process, settled } of targets) {
          const known = violations.length
          const context = { url, prng, violations, count, calls: createHostileCalls(prng, hashesOf(chain)) }
          const attacks = SHARES.map(([attack, share]) => attack(part(requests * share), context))
          await runBackgroundLoad(Promise.all([...attacks, mutatedHeads(part(heads), context)]), context)
          const bytes = await collect(process, round)
          settled.push(bytes)
          const parts = MEMORY_CATEGORIES.map((part) => `${part} ${mib(bytes[part])}`).join(', ')
          log(
            `${name}, round ${round} of ${ROUNDS}: ${mib(bytes.all)} (${parts}), ${violations.length} violations`,
          )
          violations.slice(known, known + LOGGED_MAX).forEach(log)
        }
    } catch (error) {
      violations.unshift(`the run was aborted: ${messageOf(error)}`)
    }
    clearInterval(watch)
    violations.unshift(...targets.flatMap(excessOf))
    const peaks = targets.map(({ name, peakBytes }) => `the ${name} peaked at ${mib(peakBytes)}`)
    const sent = ['http', 'sockets', 'subscriptions', 'bombs'].reduce(
      (sum, name) => sum + (counts[name] ?? 0),
      0,
    )
    log(
      `${sent} requests and ${counts['heads']} request heads alongside ${counts['light_reads']} light reads; ${peaks.join(', ')}`,
    )
    return violations
  },
}

/** Triggers a garbage collection in the process, and returns the bytes that it holds afterwards. */
async function collect(target: DroverProcess, round: number): Promise<Target['settled'][number]> {
  await sleep(SETTLE_MS)
  process.kill(target.pid as number, 'SIGURG')
  await sleep(TRIMMED_MS)
  const lines = [...target.log.matchAll(new RegExp(`collection ${round} leaves (\\d+) (\\d+) bytes`, 'g'))]
  if (lines.length === 0) throw new Error(`the ${target.args[0]} did not report its memory`)
  const sum = (group: number): number => lines.reduce((all, line) => all + Number(line[group]), 0)
  return { all: anonymousBytes(target.pid), objects: sum(1), EVMs: sum(2), malloc: arenaBytes(target.pid) }
}

/**
 * Returns the bytes in use in glibc's malloc arenas. The first arena is the heap. Every other one is aligned
 * to its size, and its unused remainder is the next mapping. An EVM's memory can have the same alignment, but
 * it reserves 8 GiB.
 */
function arenaBytes(pid: number | undefined): number {
  const smaps = readFileSync(`/proc/${pid}/smaps`, 'utf8')
  const mappings = [...smaps.matchAll(/^(\w+)-(\w+) (.*)[^]*?^Anonymous: +(\d+)/gm)].map((found) => ({
    start: Number(`0x${found[1]}`),
    end: Number(`0x${found[2]}`),
    isHeap: found[3]?.endsWith('[heap]'),
    bytes: Number(found[4]) * 1_024,
  }))
  const ends = new Set(mappings.map(({ end }) => end))
  return mappings
    .filter(({ start, isHeap }) => isHeap || (start % ARENA_BYTES === 0 && ends.has(start + ARENA_BYTES)))
    .reduce((sum, { bytes }) => sum + bytes, 0)
}

/** Returns the hashes of the newest block and its transactions. */
function hashesOf({ blocks }: TokenChain): readonly string[] {
  return blocks
    .slice(-1)
    .flatMap(({ hash, payload }) => [
      hash,
      ...(payload['transactions'] as Hex[]).map((raw) => keccak256(raw)),
    ])
}

/** Keeps another caller reading a balance while the attacks run. */
async function runBackgroundLoad(
  attacks: Promise<unknown>,
  { url, violations, count }: AttackContext,
): Promise<void> {
  const body = { jsonrpc: '2.0', id: 1, method: 'eth_getBalance', params: [HOLDERS[0], 'latest'] }
  let isOver = false
  const read = async (): Promise<void> => {
    for (let failures = 0; !isOver; await sleep(READ_EVERY_MS)) {
      const pending = post(url, body, { 'x-forwarded-for': '192.0.2.1' })
      const response = await pending.then((response) => response.text()).catch(messageOf)
      failures = response.includes('"result":"0x') ? 0 : failures + 1
      count(failures === 0 ? 'light_reads' : 'light_reads_repeated')
      if (failures === READ_ATTEMPTS_MAX)
        violations.push(`a light read failed ${failures} times: ${response}`)
    }
  }
  await Promise.all([attacks.finally(() => (isOver = true)), read()])
}

function excessOf({ name, peakBytes, settled }: Target): readonly string[] {
  if (peakBytes > PEAK_BYTES_MAX) return [`the ${name} used ${mib(peakBytes)}`]
  return MEMORY_CATEGORIES.flatMap((part) => {
    const bytes = settled.map((round) => round[part])
    const growthBytes = Math.min(...bytes.slice(-2)) - Math.max(...bytes.slice(0, ROUNDS / 2))
    return growthBytes > GROWTH_BYTES_MAX[part]
      ? [`the ${name} grew (${part}): ${bytes.map(mib).join(', ')}`]
      : []
  })
}

function mib(bytes = 0): string {
  return `${Math.round(bytes / MIB)} MiB`
}
