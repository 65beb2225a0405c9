/**
 * Runs the same callers at every setup at once, so that each fault meets all setups at the same moment. The next
 * fault begins when every node, proxy and gateway is back at the head.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { median } from '#test/bench/load.ts'
import type { Entry, Verdict } from '#test/consistency/checker.ts'
import { Clients } from '#test/consistency/clients.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { type Chain, headOf, recover, untilAt } from './chain.ts'
import { PROXYD_FAILURES } from './rivals.ts'
import type { Setup } from './setup.ts'

const CALLERS = { clients: 8, pauseMs: 40 }
/** The second node receives each block this much later than the first. */
const SKEW_MS = 200
const FAULT_MS = 5_000
/** Long enough for the health checks to admit a server again. */
const SETTLE_MS = 4_000

export interface FaultResult {
  readonly counts: Verdict['counts']
  readonly slowestMs: number
  /** The median time from a block at the first node that has it to the first response that shows it. */
  readonly headDelayMs: number
  /** The share of requests that failed while both nodes were down. */
  readonly failedWithoutNodes: number
}

interface Plan {
  readonly calmMs: number
  /** The machines that each fault is injected on, one after the other. */
  readonly machines: readonly number[]
  readonly log: (line: string) => void
}

type Fault = readonly [name: string, inject: () => Promise<unknown>]

/** Returns a result for each setup. The nodes are stopped afterwards. */
export async function runFaults(chain: Chain, setups: readonly Setup[], plan: Plan): Promise<FaultResult[]> {
  const { network } = chain
  const settle = async (): Promise<void> => {
    const head = await headOf(network.builder.http)
    await Promise.all(setups.flatMap(({ urls }) => urls.map((url) => untilAt(url, head + 1))))
    await sleep(SETTLE_MS)
  }
  ;(network.clients[1] as DrivenClient).delayMs = SKEW_MS
  network.begin()
  await settle()

  const watches = setups.map((setup) => new Watch(chain, setup))
  const faults: Fault[] = [
    ['no fault', () => sleep(plan.calmMs)],
    ['a reorg of two blocks', () => network.reorg(2)],
    ...plan.machines.flatMap((machine) => faultsOn(machine, chain, setups)),
  ]
  for (const [name, inject] of faults) {
    await inject()
    await settle()
    plan.log([`${name}:`, ...watches.map((watch) => watch.takeSummary())].join('\n  '))
  }
  const verdicts = await Promise.all(watches.map(({ clients }) => clients.stop()))

  await Promise.all(network.clients.map(({ node }) => node.stop()))
  const outage = setups.map((setup) => new Watch(chain, setup))
  await sleep(2 * FAULT_MS)
  const without = await Promise.all(outage.map(({ clients }) => clients.stop()))
  plan.log(['both nodes are down:', ...outage.map((watch) => watch.takeSummary())].join('\n  '))
  return watches.map((watch, i) => {
    const { failed, requests } = (without[i] as Verdict).counts
    return {
      counts: (verdicts[i] as Verdict).counts,
      slowestMs: watch.slowestMs,
      headDelayMs: watch.headDelayMs(),
      failedWithoutNodes: failed / (failed + requests),
    }
  })
}

function faultsOn(machine: number, chain: Chain, setups: readonly Setup[]): Fault[] {
  const client = chain.network.clients[machine] as DrivenClient
  const { node } = client
  const parts = setups.flatMap(({ machines }) => machines[machine] ?? [])
  const during = (begin: () => unknown, end: () => unknown) => async (): Promise<void> => {
    await begin()
    await sleep(FAULT_MS)
    await end()
  }
  const crash = (): Promise<unknown> =>
    Promise.all([node.stop('SIGKILL'), ...parts.map((part) => part.kill('SIGKILL'))])
  const reboot = (): Promise<unknown> =>
    Promise.all([recover(chain, client), ...parts.map((part) => part.start())])
  const n = machine + 1
  return [
    [
      `node ${n} gets no blocks`,
      during(
        () => client.hold(),
        () => client.release(),
      ),
    ],
    [
      `node ${n} freezes`,
      during(
        () => node.pause(),
        () => node.resume(),
      ),
    ],
    [`node ${n} restarts`, () => client.restart()],
    [`machine ${n} crashes`, during(crash, reboot)],
  ]
}

/** The callers of one setup, and the times of their responses. */
class Watch {
  readonly clients: Clients
  slowestMs = 0
  readonly #chain: Chain
  readonly #name: string
  readonly #sentAtMs = new Map<number, number>()
  readonly #shownAtMs = new Map<string, number>()
  #recentSlowestMs = 0
  #before: Clients['checker']['counts']

  constructor(chain: Chain, { name, balancer }: Setup) {
    this.#chain = chain
    this.#name = name
    this.clients = new Clients({
      ...CALLERS,
      urls: [balancer.url],
      webSocketUrls: [],
      reference: chain.network.builder.http,
      account: CHANGING_ACCOUNT,
      failureCodes: PROXYD_FAILURES,
      record: (entry) => this.#record(entry),
    })
    this.#before = { ...this.clients.checker.counts }
  }

  headDelayMs(): number {
    const delays = [...this.#shownAtMs].flatMap(([hash, shownAtMs]) => {
      const arrivals = this.#chain.network.clients.flatMap(({ headAtMs }) => headAtMs.get(hash as Hex) ?? [])
      return arrivals.length > 0 ? [shownAtMs - Math.min(...arrivals)] : []
    })
    return median(delays)
  }

  /** Describes what has happened since the last call. */
  takeSummary(): string {
    const { counts } = this.clients.checker
    const since = (name: keyof typeof counts): number => counts[name] - this.#before[name]
    const figures = [
      `${since('requests')} responses`,
      `${since('stepsBack')} steps back`,
      `${since('shownButUnknown')} blocks denied`,
      `slowest ${Math.round(this.#recentSlowestMs)} ms`,
      `${since('failed')} failed${since('failed') > 0 ? ` (${this.clients.failure})` : ''}`,
    ]
    this.#before = { ...counts }
    this.#recentSlowestMs = 0
    return `${this.#name}: ${figures.join(', ')}`
  }

  #record(entry: Entry): void {
    const nowMs = performance.now()
    if (entry.kind === 'sent') this.#sentAtMs.set(entry.client, nowMs)
    if (entry.kind !== 'answered') return
    const tookMs = nowMs - (this.#sentAtMs.get(entry.client) as number)
    this.#recentSlowestMs = Math.max(this.#recentSlowestMs, tookMs)
    this.slowestMs = Math.max(this.slowestMs, tookMs)
    for (const one of entry.observations)
      if (one.of === 'latest' && one.block && !this.#shownAtMs.has(one.block.hash))
        this.#shownAtMs.set(one.block.hash, nowMs)
  }
}
