/**
 * The load of a soak test: the callers of the `hosts` scenario behind the load balancer, a mix of heavier calls, a
 * subscriber to logs, and blocks as fast as the whole cluster keeps up with them. Records are judged and dropped with each
 * sample, so memory does not grow with the length of the run.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { keccak256 } from 'viem'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { percentile } from '#test/bench/load.ts'
import { BLOCK_MS, type Chain, holder, HOLDERS, TOKEN, transactionsOf } from '#test/chaos/hosts/chain.ts'
import { checkSubscriber, counted, type Read } from '#test/chaos/hosts/judge.ts'
import { Traffic } from '#test/chaos/hosts/traffic.ts'
import type { Verdict } from '#test/consistency/checker.ts'
import { type BuiltBlock, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { waitFor } from '#test/support/wait.ts'
import type { ProductionCluster } from './cluster.ts'
import { type Log, LogChecker } from './log-checker.ts'
import type { Percentiles, Sample } from './samples.ts'

const CALLERS = ['caller 1', 'caller 2', 'caller 3'] as const
/** Bounds the length of the chain, and with it the disk, on a fast machine. */
const BLOCK_MS_MIN = 100
const CALL_EVERY_MS = 400
const POLL_EVERY_MS = 1_000
const CHECKER_MS = 60_000
/** No reorg is as deep. */
const SETTLED_BLOCKS = 8
/** Within the cluster's state history, and the 128 blocks whose state a node can supply after a restore. */
const STATE_BLOCKS = 32
/** Enough earlier heads to find the parent of any new one. */
const NOTIFICATIONS_KEPT = 32 * CALLERS.length
const END_MS = 60_000

export class Load {
  /** `cutOff` counts the requests on a WebSocket that crossed its closing by a gateway that was being stopped. */
  readonly counts = {
    reads: 0,
    failed: 0,
    cutOff: 0,
    transactions: 0,
    checkedResponses: 0,
    heads: 0,
    logs: 0,
  }
  /** Rejects if a block cannot be built. */
  readonly producing: Promise<void>
  readonly #cluster: ProductionCluster
  readonly #chain: Chain
  readonly #traffic: Traffic
  readonly #logs = new LogChecker()
  readonly #violations: string[] = []
  readonly #over = new AbortController()
  readonly #tasks: Promise<unknown>
  /** The first block after the start of the traffic. */
  readonly #first: number
  #onHead = (_hash: Hex): void => {}
  #servedHeight = 0
  #collectedMs = 0

  /** @param speed multiplies the rates of all requests */
  static async start(cluster: ProductionCluster, speed: number): Promise<Load> {
    await cluster.chain.network.quiet()
    return new Load(cluster, speed)
  }

  private constructor(cluster: ProductionCluster, speed: number) {
    this.#cluster = cluster
    this.#chain = cluster.chain
    this.#first = this.#chain.height + 1
    this.#traffic = new Traffic(new Map(CALLERS.map((name) => [name, cluster.url])), this.#chain, {
      speed,
      resumes: true,
      onDisconnect: (reason) => this.#violations.push(reason),
      onHead: (hash) => this.#onHead(hash),
    })
    this.#traffic.subscribe<Log>(cluster.url, ['logs', { address: TOKEN }], (log) => {
      this.counts.logs++
      this.#logs.take(log)
    })
    const prng = createPrng('soak')
    let filter: unknown
    this.producing = this.#produce()
    this.#tasks = Promise.all([
      this.#repeat(CALL_EVERY_MS / speed, async () => {
        const call = this.#drawCall(prng)
        if (call !== undefined) void this.#traffic.call(CALLERS[0], ...call)
      }),
      this.#repeat(POLL_EVERY_MS, async () => {
        filter ??= await this.#traffic.call(CALLERS[0], 'eth_newFilter', [{ address: TOKEN }])
        if (!(await this.#traffic.call(CALLERS[0], 'eth_getFilterChanges', [filter]))) filter = undefined
      }),
      this.#repeat(CHECKER_MS, async () => this.#judge(await this.#traffic.renewClients())),
    ])
  }

  /** Judges and drops the records of what has ended since the last call. */
  collect(): Pick<Sample, 'headDelayMs' | 'readMs'> & { readonly violations: readonly string[] } {
    const traffic = this.#traffic
    traffic.history.length = traffic.probes.length = 0
    const reads = extract(traffic.reads, ({ doneMs }) => doneMs !== undefined)
    const transactions = extract(traffic.transactions, ({ outcome }) => outcome !== 'pending')
    const unanswered = reads.filter(({ error }) => error !== undefined)
    const failed = unanswered.filter((read) => !this.#wasCutOff(read))
    const unsent = transactions.filter(({ outcome }) => outcome !== 'included')
    this.counts.reads += reads.length
    this.counts.transactions += transactions.length
    this.counts.failed += failed.length + unsent.length
    this.counts.cutOff += unanswered.length - failed.length
    const heads = this.#collectHeads()
    const violations = [
      ...this.#violations.splice(0),
      ...counted(failed, (read) => `a read failed after ${Math.round(durationOf(read))} ms: ${read.error}`),
      ...counted(
        reads.filter(({ uncached }) => uncached?.isRight === false),
        () => 'a balance was wrong',
      ),
      ...counted(unsent, ({ outcome, error }) => `a transaction was ${outcome}${error ? `: ${error}` : ''}`),
      ...heads.violations,
      ...counted(
        this.#logs.check(this.#chain.blocks, SETTLED_BLOCKS),
        (text) => `the subscriber to logs ${text}`,
      ),
    ]
    return {
      violations,
      headDelayMs: percentilesOf(heads.delaysMs),
      readMs: percentilesOf(reads.map(durationOf)),
    }
  }

  /** Stops once every subscriber has reached the current block, and returns the remaining violations. */
  async stop(): Promise<readonly string[]> {
    const { height } = this.#chain
    const { notifications, reads, transactions } = this.#traffic
    const sinceMs = performance.now()
    const awaited = {
      'a subscriber to heads has stalled': () =>
        CALLERS.every((name) =>
          notifications.some(({ gateway, number }) => gateway === name && number > height),
        ),
      'the subscriber to logs has stalled': () => this.#logs.height > height,
      'a request hangs': () =>
        !reads.some(({ sentMs, doneMs }) => sentMs < sinceMs && doneMs === undefined) &&
        !transactions.some(({ sentMs, outcome }) => sentMs < sinceMs && outcome === 'pending'),
    }
    for (const [problem, isMet] of Object.entries(awaited))
      await waitFor(problem, END_MS, () => isMet() || undefined).catch(() => this.#violations.push(problem))
    this.#over.abort()
    await this.#tasks
    this.#judge(await this.#traffic.clients.stop())
    const { violations } = this.collect()
    this.#traffic.stop()
    await this.producing.catch(() => {}) // the run has reported it
    return violations
  }

  /**
   * Waits for each head to be served, and then as long again, because snapshots and the masters' stores need CPU time for
   * it too. The wait ends after a block time, because a chain does not wait for its readers.
   */
  async #produce(): Promise<void> {
    while (!this.#over.signal.aborted) {
      const startMs = performance.now()
      await this.#chain.network.block()
      const head = this.#chain.blocks.at(-1) as BuiltBlock
      const served = new Promise<void>((resolve) => {
        this.#onHead = (hash) => {
          if (hash !== head.hash) return
          this.#servedHeight = head.number
          resolve()
        }
      })
      await Promise.race([served, sleep(BLOCK_MS)])
      const tookMs = performance.now() - startMs
      await sleep(Math.max(BLOCK_MS_MIN - tookMs, Math.min(tookMs, BLOCK_MS - tookMs), 0))
    }
  }

  async #repeat(everyMs: number, task: () => Promise<void>): Promise<void> {
    while (await sleep(everyMs, true, this.#over).catch(() => false))
      await task().catch((error: Error) => this.#violations.push(error.message))
  }

  /** Draws a call that has a result whichever head is served. */
  #drawCall(prng: Prng): readonly [method: string, params: readonly unknown[]] | undefined {
    const newest = this.#servedHeight - SETTLED_BLOCKS
    if (newest < this.#first) return undefined
    const within = (blocks: number): number => prng.between(Math.max(this.#first, newest - blocks), newest)
    const any = within(Infinity)
    const recent = within(STATE_BLOCKS)
    const [raw] = transactionsOf(this.#chain.blocks.findLast(({ number }) => number === recent) as BuiltBlock)
    const account = holder(prng.between(0, HOLDERS))
    const read = { to: TOKEN, data: callData('Token', 'balanceOf', [account]) }
    return prng.pick<readonly [string, readonly unknown[]]>([
      ['eth_call', [read, 'latest']],
      ['eth_call', [read, toHex(recent)]],
      ['eth_estimateGas', [{ to: TOKEN, data: callData('Token', 'mint', [account, 1n]) }]],
      ['eth_feeHistory', ['0x4', 'latest', [50]]],
      ['eth_getBlockByNumber', [toHex(any), true]],
      ['eth_getBlockReceipts', [toHex(any)]],
      [
        'eth_getLogs',
        [{ address: TOKEN, fromBlock: toHex(Math.max(this.#first, any - 20)), toBlock: toHex(any) }],
      ],
      raw === undefined ? ['eth_gasPrice', []] : ['eth_getTransactionReceipt', [keccak256(raw)]],
      ['debug_traceBlockByNumber', [toHex(recent), { tracer: 'callTracer' }]],
      // The node serves these two.
      ['eth_getTransactionCount', [prng.pick(this.#chain.senders).address, 'pending']],
      ['eth_getProof', [TOKEN, [], 'latest']],
    ])
  }

  #collectHeads(): { readonly delaysMs: readonly number[]; readonly violations: readonly string[] } {
    const { clients } = this.#chain.network
    const timesOf = (hash: string): number[] =>
      clients.flatMap(({ headAtMs }) => headAtMs.get(hash as Hex) ?? [])
    const notifications = this.#traffic.notifications.map((one) => ({
      ...one,
      mayLackParent: timesOf(one.parentHash).length < clients.length,
    }))
    const faultMs = this.#collectedMs
    this.#collectedMs = performance.now()
    this.#traffic.notifications.splice(0, notifications.length - NOTIFICATIONS_KEPT)
    const added = notifications.filter(({ atMs }) => atMs >= faultMs)
    this.counts.heads += added.length
    return {
      delaysMs: added.map(({ hash, atMs }) => atMs - Math.min(...timesOf(hash))).filter((ms) => ms >= 0),
      violations: CALLERS.flatMap((name) => checkSubscriber({ expected: {}, faultMs, notifications }, name)),
    }
  }

  /** A WebSocket has no way to close without a race, so a caller must send such a request again on its next connection. */
  #wasCutOff({ isOverWebSocket = false, doneMs = 0, error = '' }: Read): boolean {
    return (
      isOverWebSocket && this.#cluster.wasStopping(doneMs) && /connection failed|shutting down/.test(error)
    )
  }

  #judge({ counts, violations }: Verdict): void {
    this.counts.checkedResponses += counts.answers
    this.#violations.push(...violations.map((text) => `the history checker found ${text}`))
  }
}

/** Removes the items that match, and returns them. */
function extract<T>(items: T[], matches: (item: T) => boolean): T[] {
  const all = items.splice(0)
  for (const item of all) if (!matches(item)) items.push(item)
  return all.filter(matches)
}

function percentilesOf(values: readonly number[]): Percentiles | undefined {
  const at = (share: number): number => Number(percentile(values, share).toFixed(1))
  return values.length === 0 ? undefined : { p50: at(0.5), p99: at(0.99) }
}

const durationOf = ({ sentMs, doneMs = sentMs }: Read): number => doneMs - sentMs
