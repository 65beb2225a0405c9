/**
 * Denial-of-service attacks on a gateway with API keys. A paying caller reads balances while
 * another process attacks, and none of its requests may fail.
 *
 * Its p99 under each attack is divided by its p99 in the quiet periods before and after. A single pause of a
 * virtual machine can dominate that ratio, so the attacks run in several rounds. In a full run the median
 * ratio of each attack must be at most 2, which requires an otherwise idle machine.
 */
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { median } from '#test/bench/load.ts'
import { cpuSeconds, stopProcess, nextMessage, spawnNode } from '#test/bench/pinned-process.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import { scaled } from '#test/support/wait.ts'
import type { LoopbackFault, Scene, Setup } from '#test/chaos/loopback/rig.ts'
import { anonymousBytes } from '#test/chaos/processes.ts'
import { sized } from '#test/support/size.ts'
import { ATTACKS, CALL, FREE_KEY, postHead } from './attacks.ts'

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
const RATIO_MAX = sized(Number.POSITIVE_INFINITY, 2)
const ROUNDS = sized(1, 5)
const ROUND_SECONDS = sized(2, 12)
/** The quiet periods before and after an attack together last as long as the attack. */
const QUIET_SHARE = 0.5

const WITH_KEYS: Setup = {
  ...UNCACHED,
  env(dir) {
    writeFileSync(join(dir, 'keys.json'), JSON.stringify(KEYS))
    return { DROVER_KEYS: join(dir, 'keys.json') }
  },
}

export const DOS_FAULTS: Readonly<Record<string, LoopbackFault>> = Object.fromEntries(
  Object.keys(ATTACKS).map((name) => [name, { setup: WITH_KEYS, inject: (scene) => attack(name, scene) }]),
)

async function attack(name: string, { chain, log }: Scene): Promise<string[]> {
  const { gateway } = chain.cluster
  const port = Number(new URL(gateway.url).port)
  const pid = gateway.process.pid ?? 0
  await using stack = new AsyncDisposableStack()
  const attacker = stack.adopt(
    spawnNode(join(import.meta.dirname, 'attacker-process.ts'), [String(port)], 1),
    stopProcess,
  )
  // A real attacker has its own machine, and takes no CPU from the gateway or the paying caller.
  spawnSync('chrt', ['--all-tasks', '--idle', '--pid', '0', String(attacker.pid)])
  const turnTo = (next: string) => {
    attacker.send(next)
    return nextMessage<Record<string, number>>(attacker)
  }
  const violations: string[] = []
  const ratios: number[] = []
  await runPayingCaller(port, ROUND_SECONDS, violations) // warms up the JIT compiler
  let before = await runPayingCaller(port, ROUND_SECONDS * QUIET_SHARE, violations)
  for (let round = 0; round < ROUNDS; round++) {
    await turnTo(name)
    const cpuBefore = cpuSeconds(pid)
    const under = await runPayingCaller(port, ROUND_SECONDS, violations)
    const use = `${Math.round((100 * (cpuSeconds(pid) - cpuBefore)) / ROUND_SECONDS)} % of a core, ${anonymousBytes(pid) >> 20} MiB`
    const met = await turnTo('none')
    if (met[ATTACKS[name]?.expectedStatus ?? 'connections'] === undefined)
      violations.push(`the attack did not reach the gateway: ${JSON.stringify(met)}`)
    await sleep(SETTLE_MS)
    const after = await runPayingCaller(port, ROUND_SECONDS * QUIET_SHARE, violations)
    const attackedMs = p99Of(under)
    const quietMs = p99Of([...before, ...after])
    ratios.push(attackedMs / quietMs)
    log(
      `p99 ${attackedMs.toFixed(2)} ms of ${under.length}, quiet ${quietMs.toFixed(2)} ms; ${use}; ${JSON.stringify(met)}`,
    )
    before = after
  }
  const summary = `${name} raised the p99 by a factor of ${median(ratios).toFixed(2)}`
  log(summary)
  return median(ratios) > RATIO_MAX ? [...violations, summary] : violations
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
  for (const endMs = performance.now() + seconds * 1_000; performance.now() < endMs;) {
    const socket = connect({ host: '127.0.0.1', port, noDelay: true }).setEncoding('latin1')
    const sentMs: number[] = []
    let responded = 0
    let rest = ''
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
