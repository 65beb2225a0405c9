/**
 * Keeps what a master knows of its node's settings current, such as its gas cap, its limits on log filters
 * and its dialect. The master publishes them on the feed in its heartbeats.
 *
 * The node is probed after each reconnect, because it may have been restarted with other flags, and every ten
 * minutes. Its suggested priority fee is fetched once for each head, while the master executes that block.
 * The dialect of its transactions can only be observed in a block with transactions, so new heads are sampled
 * until one has some.
 *
 * The transaction pool's minimum priority fee is not probed, because that would take a transaction. It is
 * read from the first rejection that states it, and matters only for a node that suggests less than it
 * accepts.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { ClientSettings } from '#ethereum/chain/client-settings.ts'
import { GETH_DIALECT, type ObservedTraits, withAbsentTraits, withTraits } from '#ethereum/chain/dialect.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { retryingClient } from '#master/client/retrying-client.ts'
import { createNotify } from '#base/lib/notify.ts'
import type { ProfileTracker } from './tracker.ts'
import { probeCalls, probeTransactions } from './probe-dialect.ts'
import { probeCallMany, probeParityCalls } from './probe-parity.ts'
import { fetchSuggestedTip, probeSettings } from './probe-settings.ts'

const CHECK_INTERVAL_MS = 500
const ROUTINE_MS = 600_000
/** Delays after failed probes. A reconnect does not shorten them, because the probe may have caused it. */
const RETRY = { minMs: 2_000, maxMs: ROUTINE_MS }
/** Delays between the samples of a chain whose blocks have been empty. */
const SAMPLING = { minMs: 2_000, maxMs: 60_000 }
/**
 * How many suggested fees are kept. A fee is published with its head, which may happen several heads later.
 */
const TIPS_MAX = blocksLasting(60_000)
/**
 * Matches the messages with which geth and reth reject a transaction whose priority fee is below their
 * minimum, and captures that minimum.
 */
const BELOW_MINIMUM =
  /^transaction (?:gas price below minimum: gas tip cap \d+, minimum needed|priority fee below minimum required priority fee) (\d{1,15})$/

interface SettingsDeps {
  readonly clock: Clock
  readonly log: Logger
  /** Without it, the dialect of the trace_* methods is not observed. */
  readonly profile?: Pick<ProfileTracker, 'now'>
}

/** Holds the settings and recent fee suggestions of one node. */
export class SettingsTracker {
  readonly #client: ExecutionClient
  readonly #deps: SettingsDeps

  readonly #headChanged = createNotify()
  #head: BlockRef | undefined
  /** The suggested fees by block hash, oldest first. */
  readonly #tips = new Map<string, number>()
  #lastTip: number | undefined

  #settings: ClientSettings = {}
  /** The ID of the last connection on which a probe has completed. */
  #connection: number | undefined
  /** Whether the last probe has failed, and when the next one is due. */
  #hasFailed = false
  #dueMs = 0
  readonly #retry = new Backoff(RETRY)

  readonly #sampling = new Backoff(SAMPLING)
  /** The head of the last sample and the time of the next. Undefined once a sampled block has had transactions. */
  #sample: { readonly head: BlockRef | undefined; readonly dueMs: number } | undefined = {
    head: undefined,
    dueMs: 0,
  }

  constructor(client: ExecutionClient, deps: SettingsDeps) {
    this.#client = retryingClient(client, deps.clock)
    this.#deps = deps
  }

  now(): ClientSettings {
    return this.#settings
  }

  /** Returns the fee that the node suggested at a block, or else its latest suggestion. */
  suggestedTip({ hash }: BlockRef): number | undefined {
    return this.#tips.get(hash) ?? this.#lastTip
  }

  /**
   * Schedules a request for the fee that the node suggests at its new head, unless the last probe has found
   * no suggestion.
   */
  onHead(head: BlockRef): void {
    if (head.hash === this.#head?.hash) return
    this.#head = head
    if (this.#lastTip !== undefined) this.#headChanged.notify()
  }

  /** Learns the pool's minimum fee if the node's rejection of a transaction states it. */
  onRejection(message: string): void {
    const minimum = BELOW_MINIMUM.exec(message)?.[1]
    if (minimum !== undefined) this.#set('minPriorityFee', Number(minimum))
  }

  /** Probes the node. A failure keeps what is known, and schedules another attempt. */
  async probe(): Promise<void> {
    const { clock, log } = this.#deps
    const connection = this.#client.connection?.().id
    const before = JSON.stringify(this.#settings)

    try {
      if (connection !== this.#connection) this.#set('minPriorityFee', undefined)
      this.#keepTip(this.#head, await fetchSuggestedTip(this.#client))
      await probeSettings(this.#client, (name, value) => this.#set(name, value))
      await this.#probeTransactions()
      this.#observe(await probeCalls(this.#client))
      this.#observe(await probeCallMany(this.#client))
      if (this.#deps.profile?.now().traceFormat === 'reth')
        this.#observe(await probeParityCalls(this.#client))

      this.#connection = connection
      this.#hasFailed = false
      this.#retry.reset()
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#hasFailed = true
      log.debug('cannot probe settings of node', { reason: messageOf(error) })
    }

    this.#dueMs = clock.nowMs() + (this.#hasFailed ? this.#retry.nextMs() : ROUTINE_MS)
    if (JSON.stringify(this.#settings) !== before) log.info('learned settings of node', { ...this.#settings })
  }

  /** Probes the node whenever that is due, until the signal is aborted. */
  async followSettings(signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    while (!signal.aborted) {
      await waitForTick(clock, CHECK_INTERVAL_MS, signal)
      const isReconnected = !this.#hasFailed && this.#client.connection?.().id !== this.#connection
      if (!this.#client.connected()) continue

      const sample = this.#sample
      if (isReconnected || clock.nowMs() >= this.#dueMs) {
        await this.probe()
      } else if (sample && sample.head !== this.#head && clock.nowMs() >= sample.dueMs) {
        await this.#probeTransactions().catch((error: unknown) => {
          if (!(error instanceof Fault)) throw error // the next sample tries again
        })
      }
    }
  }

  /** Fetches the suggestion for each new head, until the signal is aborted. */
  async followTips(signal: AbortSignal): Promise<void> {
    for (;;) {
      await this.#headChanged.wait(signal)
      if (signal.aborted) return

      try {
        this.#keepTip(this.#head, (await fetchSuggestedTip(this.#client)) ?? this.#lastTip)
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        this.#deps.log.debug('cannot fetch suggested fee', { reason: messageOf(error) })
      }
    }
  }

  /** Samples the latest block for the dialect of transactions, and ends the sampling if it has any. */
  async #probeTransactions(): Promise<void> {
    this.#sample &&= { head: this.#head, dueMs: this.#deps.clock.nowMs() + this.#sampling.nextMs() }
    const observed = await probeTransactions(this.#client, this.#deps.profile?.now().traceFormat)
    if (observed === undefined) return

    this.#sample = undefined
    this.#observe(observed)
  }

  /** Records which *traits*, the single differences from geth that make up a dialect, the node has or lacks. */
  #observe(observed: ObservedTraits): void {
    this.#set('dialect', withTraits(this.#settings.dialect ?? GETH_DIALECT, observed))
    this.#set('absentTraits', withAbsentTraits(this.#settings.absentTraits ?? 0, observed))
  }

  /** Records the fee that the node suggests at a head. If it suggests none, the earlier fees are dropped too. */
  #keepTip(head: BlockRef | undefined, tip: number | undefined): void {
    this.#lastTip = tip
    if (tip === undefined) this.#tips.clear()
    else if (head !== undefined) this.#tips.set(head.hash, tip)
    if (this.#tips.size > TIPS_MAX) this.#tips.delete(this.#tips.keys().next().value as string)
  }

  /** Replaces the settings with a copy in which one is changed, or removed if `value` is undefined. */
  #set(name: keyof ClientSettings, value: number | undefined): void {
    const entries = Object.entries({ ...this.#settings, [name]: value })
    this.#settings = Object.fromEntries(entries.filter(([, one]) => one !== undefined))
  }
}
