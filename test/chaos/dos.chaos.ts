/**
 * Chaos scenario: denial-of-service attacks on a gateway with API keys. A paying caller reads balances while
 * another process attacks, and none of its requests may fail.
 *
 * Its p99 under each attack is divided by its p99 in the quiet periods before and after. A single pause of a
 * virtual machine can dominate that ratio, so the attacks run in several rounds. In a full run the median
 * ratio of each attack must be at most 2, which requires an otherwise idle machine.
 */
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { median } from '#test/bench/load.ts'
import { cpuSeconds, stopProcess, nextMessage, spawnNode } from '#test/bench/pinned-process.ts'
import { startTokenChain } from '#test/e2e/clients/token-chain.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { integerFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'
import { anonymousBytes } from './rig.ts'
import { ATTACKS, CALL, CONNECTIONS_PER_SECOND, FREE_KEY, postHead } from './dos/attacks.ts'

const PAID_KEY = 'the-key-of-the-paid-plan'
const KEYS = {
  paid: { key: PAID_KEY, rate: 100_000 },
  free: { key: FREE_KEY, rate: 100 },
  anonymous: { rate: 100 },
}
const REQUEST = postHead(PAID_KEY, CALL.length) + CALL
/**
 * The paying caller reconnects after this many requests, so it must also be able to connect during an attack.
 */
const REQUESTS_PER_CONNECTION = 200
const RESPONSE_TIMEOUT_MS = scaled(10_000)
const SETTLE_MS = 1_000
const RATIO_MAX = 2
/** The quiet periods before and after an attack together last as long as the attack. */
const QUIET_SHARE = 0.5

export const scenario: ChaosScenario = {
  name: 'dos',
  summary:
    'attacks on the public port of a gateway while a paying caller uses it (--rounds N, --seconds N each, --connections N in total, --only TEXT)',
  flags: ['rounds', 'seconds', 'connections', 'only'],
  checkFlags: parseFlags,
  missing: () => needs('geth').skip,
  async run({ quick, flags, log }) {
    const { rounds, seconds, connections } = parseFlags({ quick, flags })
    using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-dos-'))
    const keys = join(dir.path, 'keys.json')
    writeFileSync(keys, JSON.stringify(KEYS))
    await using chain = await startTokenChain({
      isFromGenesis: true,
      replicas: 1,
      gatewayOptions: ['--keys', keys, ...UNCACHED.gatewayOptions],
    })
    const {
      url,
      process: { pid = 0 },
    } = chain.cluster.gateway
    const port = Number(new URL(url).port)
    await using stack = new AsyncDisposableStack()
    const attacker = stack.adopt(
      spawnNode(join(import.meta.dirname, 'dos', 'attacker-process.ts'), [String(port)], 1),
      stopProcess,
    )
    // A real attacker has its own machine, and takes no CPU from the gateway or the paying caller.
    spawnSync('chrt', ['--all-tasks', '--idle', '--pid', '0', String(attacker.pid)])
    const turnTo = (name: string) => {
      attacker.send(name)
      return nextMessage<Record<string, number>>(attacker)
    }
    const violations: string[] = []
    const counts: Record<string, number> = {}
    const attacks = Object.entries(ATTACKS).filter(([name]) => name.includes(flags['only'] ?? ''))
    const ratiosOf = new Map(attacks.map(([name]) => [name, [] as number[]]))
    await runPayingCaller(port, seconds, violations) // warms up the JIT compiler
    let before = await runPayingCaller(port, seconds * QUIET_SHARE, violations)
    for (let round = 0; round < rounds; round++)
      for (const [name, { expectedStatus }] of attacks) {
        const lasts = name === 'connections' ? connections / rounds / CONNECTIONS_PER_SECOND : seconds
        await turnTo(name)
        const cpuBefore = cpuSeconds(pid)
        const under = await runPayingCaller(port, lasts, violations)
        const use = `${Math.round((100 * (cpuSeconds(pid) - cpuBefore)) / lasts)} % of a core, ${anonymousBytes(pid) >> 20} MiB`
        const met = await turnTo('none')
        if (met[expectedStatus ?? 'connections'] === undefined)
          violations.push(`${name} did not reach the gateway: ${JSON.stringify(met)}`)
        await sleep(SETTLE_MS)
        const after = await runPayingCaller(port, seconds * QUIET_SHARE, violations)
        const [attackedMs, quietMs] = [p99Of(under), p99Of([...before, ...after])]
        ratiosOf.get(name)?.push(attackedMs / quietMs)
        log(
          `${name}: p99 ${attackedMs.toFixed(2)} ms of ${under.length}, quiet ${quietMs.toFixed(2)} ms; ${use}; ${JSON.stringify(met)}`,
        )
        before = after
      }
    for (const [name, ratios] of ratiosOf) {
      counts[name] = Number(median(ratios).toFixed(2))
      log(`${name}, round by round: ${ratios.map((ratio) => ratio.toFixed(1)).join(', ')}`)
      if (!quick && median(ratios) > RATIO_MAX)
        violations.push(`${name} raised the p99 by a factor of ${counts[name]}`)
    }
    const ratios = Object.entries(counts).map(
      ([name, ratio]) => `${name} ${ratio} ×${ratio > RATIO_MAX ? ` (OVER ${RATIO_MAX})` : ''}`,
    )
    return { verdict: `p99 of the paying caller: ${ratios.join(', ')}`, violations, counts }
  },
}

/**
 * Sends one request per millisecond without waiting for responses (open loop), so a stall of the gateway
 * counts in full.
 *
 * @returns the latencies in milliseconds
 */
async function runPayingCaller(port: number, seconds: number, violations: string[]): Promise<number[]> {
  const latenciesMs: number[] = []
  const conversations: Promise<unknown>[] = []
  for (const endMs = performance.now() + seconds * 1_000; performance.now() < endMs; ) {
    const socket = connect({ host: '127.0.0.1', port, noDelay: true }).setEncoding('latin1')
    const sentMs: number[] = []
    let [responded, rest] = [0, '']
    socket.setTimeout(RESPONSE_TIMEOUT_MS, () => socket.destroy())
    socket.on('data', (text: string) => {
      const responses = (rest + text).split('"result"')
      rest = responses.pop() as string
      for (const _ of responses) latenciesMs.push(performance.now() - (sentMs[responded++] as number))
      if (responded === REQUESTS_PER_CONNECTION) socket.destroy()
    })
    const judge = (): void => {
      if (responded < REQUESTS_PER_CONNECTION)
        violations.push(`${REQUESTS_PER_CONNECTION - responded} paid requests failed: ${rest.slice(-200)}`)
    }
    conversations.push(once(socket, 'close').then(judge, judge))
    for (; sentMs.length < REQUESTS_PER_CONNECTION; await sleep(1)) {
      sentMs.push(performance.now())
      socket.write(REQUEST)
    }
  }
  await Promise.all(conversations)
  return latenciesMs
}

function p99Of(latenciesMs: readonly number[]): number {
  return Float64Array.from(latenciesMs).sort()[Math.floor(latenciesMs.length * 0.99)] ?? Number.NaN
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    rounds: integerFlag(flags, 'rounds', quick ? 1 : 5),
    seconds: integerFlag(flags, 'seconds', quick ? 2 : 12),
    connections: integerFlag(flags, 'connections', quick ? 4_000 : 100_000),
  } as const
}
