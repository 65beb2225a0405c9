/**
 * Simulated node. It imports new blocks with a delay, sometimes fails to notify its subscribers,
 * and can be restarted. A restart may lose the most recent blocks until the node imports them again; older
 * blocks survive.
 */
import { snapDialer } from '#ethereum/devp2p/testing/snap-node.ts'
import type { Clock } from '#base/io/clock.ts'
import type { PeerDialer } from '#base/io/net/peer.ts'
import { toHex } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { ConnectionEnd, Network } from '#sim/net/network.ts'
import type { Incarnation, Program } from '#sim/world/incarnation.ts'
import {
  ancestor,
  ancestorAt,
  type ClientView,
  commonAncestor,
  type Consensus,
  describe,
} from './consensus.ts'
import type { BuiltBlock } from './block-builder.ts'
import { type Offer, offers, withAlteredByte } from './offer.ts'
import { handleRpc, type TxPool } from './rpc-handler.ts'
import { isRetained } from './state-rpc.ts'

export interface ClientFaults {
  /** Range of the delay before the node imports a new block, in milliseconds. Sampled for each block. */
  importDelayMs: { min: number; max: number }
  responseDelayMs: { min: number; max: number }
  /** Probability that subscribers are not notified of a new head. */
  dropNotificationChance: number
  /** Probability that a restart loses the most recent blocks. */
  loseBlocksChance: number
  /** See `StateHistory`. */
  servesNoState: boolean
}

export interface SimClientDeps {
  readonly consensus: Consensus
  readonly network: Network
  readonly random: Prng
  readonly retainedStates: number
  /** See `StateHistory`. */
  readonly dropsBlocks: boolean
  readonly offer: Offer | undefined
}

const BLOCKS_LOST_MAX = 8
const UPDATE_INTERVAL_MS = 900
const RECONNECT_MS_MAX = 1_200
/** The first message code of snap/1, after those of devp2p and eth/69. */
const SNAP_CODES_FROM = 34

/** One node. It outlives the incarnations of its process, as a data directory does. */
export class SimClient {
  readonly url: string
  readonly offer: Offer | undefined
  readonly faults: ClientFaults = {
    importDelayMs: { min: 1, max: 30 },
    responseDelayMs: { min: 0.1, max: 1 },
    dropNotificationChance: 0,
    loseBlocksChance: 0.3,
    servesNoState: false,
  }
  readonly #index: number
  readonly #deps: SimClientDeps
  #isRewound = false
  readonly #known = new Set<string>()
  readonly #received = new Set<string>()
  readonly #unannounced = new Set<BuiltBlock>()
  #view: ClientView
  #onUpdate: (() => void) | undefined

  constructor(index: number, deps: SimClientDeps) {
    this.url = `ws://client-${index}:8546`
    this.offer = deps.offer
    this.#index = index
    this.#deps = deps
    this.#view = deps.consensus.view(index)
    deps.consensus.onUpdate((client) => {
      if (client === index) this.#onUpdate?.()
    })
    this.#import(this.#view)
  }

  head(): BuiltBlock {
    return this.#view.head
  }

  /** Reports whether the node has imported this block, and has not lost it in a crash. */
  has(block: BuiltBlock): boolean {
    return this.#known.has(block.hash)
  }

  /** Reports whether the node has ever added this block to its chain without announcing it as a head. */
  hasPassedOver(block: BuiltBlock): boolean {
    return this.#unannounced.has(block)
  }

  /** Reports whether the node has ever received this transaction. */
  hasReceived(hash: string): boolean {
    return this.#received.has(hash)
  }

  /** Returns a dialer that reaches this node's P2P port. Its connections bypass the simulated network. */
  dialer(clock: Clock): PeerDialer {
    const { consensus, random, retainedStates, offer } = this.#deps
    const served = (): BuiltBlock[] =>
      [...(offer && offers(offer, 'snap') ? this.#known : [])]
        .flatMap((hash) => consensus.block(hash) ?? [])
        .filter((block) => isRetained(block, { view: this.#view, retainedStates }))
    return snapDialer(
      {
        genesisHash: ancestor(this.head(), this.head().number).hash,
        capabilities: ['eth/69', 'snap/1'],
        stateOf: (root) =>
          served()
            .find(({ header }) => toHex(header.stateRoot) === root)
            ?.tries()
            .served(),
        codeOf: (hash) =>
          served()
            .map(({ model }) => model.code)
            .find((code) => code && toHex(keccak256(code)) === hash),
        pageSize: () => random.between(2, 12),
        delayMs: () => between(this.faults.responseDelayMs, random),
        tamper: ({ code, data }) => ({
          code,
          data: offer?.lie === 'nodes' && code >= SNAP_CODES_FROM ? withAlteredByte(data) : data,
        }),
      },
      clock,
    )
  }

  /** Moves the head back and imports no blocks, like a node that lost data in a crash, until the result is called. */
  rewind(blocks: number): () => void {
    const { head, finalized } = this.#view
    const back = ancestor(head, Math.min(blocks, head.number))
    const settled = finalized.number < back.number ? finalized : back
    for (const hash of this.#known)
      if ((this.#deps.consensus.block(hash)?.number ?? 0) > back.number) this.#known.delete(hash)
    this.#view = { head: back, safe: settled, finalized: settled }
    this.#isRewound = true
    return () => void (this.#isRewound = false)
  }

  readonly program: Program = (incarnation) => {
    if (incarnation.number > 1 && this.#deps.random.chance(this.faults.loseBlocksChance))
      this.#loseBlocks(incarnation)
    const subscribers = new Set<ConnectionEnd<string>>()
    this.#followConsensus(incarnation, subscribers)
    this.#serve(incarnation, subscribers)
    const { promise, resolve } = Promise.withResolvers<void>()
    incarnation.signal.addEventListener('abort', () => resolve(), { once: true })
    return promise
  }

  #followConsensus(incarnation: Incarnation, subscribers: ReadonlySet<ConnectionEnd<string>>): void {
    const { consensus, random } = this.#deps
    const update = (): void => {
      if (this.#isRewound) return
      const before = this.#view
      const next = consensus.view(this.#index)
      if (next.head === before.head && next.safe === before.safe && next.finalized === before.finalized)
        return
      this.#import(next)
      if (next.head === before.head) return
      const isAnnounced = !random.chance(this.faults.dropNotificationChance)
      if (isAnnounced) notifySubscribers(subscribers, next.head)
      const join = commonAncestor(before.head, next.head)
      for (let at = next.head; at !== join; at = at.parent as BuiltBlock)
        if (at !== next.head || !isAnnounced) this.#unannounced.add(at)
    }
    const scheduleUpdate = (): void =>
      void incarnation.after(between(this.faults.importDelayMs, random), update)
    incarnation.onEnd(() => {
      if (this.#onUpdate === scheduleUpdate) this.#onUpdate = undefined
    })
    // A consensus client repeats its fork choice updates. After a restart it takes a while to reconnect.
    const repeatUpdate = (): void => {
      this.#onUpdate = scheduleUpdate
      scheduleUpdate()
      incarnation.after(UPDATE_INTERVAL_MS, repeatUpdate)
    }
    if (incarnation.number === 1) repeatUpdate()
    else incarnation.after(random.between(0, RECONNECT_MS_MAX), repeatUpdate)
  }

  #serve(incarnation: Incarnation, subscribers: Set<ConnectionEnd<string>>): void {
    const { consensus, network, random, retainedStates, dropsBlocks } = this.#deps
    // The transaction pool belongs to this incarnation, so a restart empties it.
    const pending = new Set<string>()
    const pool: TxPool = {
      has: (hash) => pending.has(hash),
      add: (hash) => {
        pending.add(hash)
        this.#received.add(hash)
      },
    }
    const known = (hash: string): BuiltBlock | undefined => {
      const block = this.#known.has(hash) ? consensus.block(hash) : undefined
      return dropsBlocks && block && ancestorAt(this.#view.head, block.number) !== block ? undefined : block
    }
    const respond = (end: ConnectionEnd<string>, text: string): void => {
      const { response, subscribes } = handleRpc(text, {
        view: this.#view,
        retainedStates,
        dropsBlocks,
        servesNoState: this.faults.servesNoState,
        offer: this.offer,
        pool,
        known,
      })
      if (subscribes) subscribers.add(end)
      end.send(response, response.length)
    }
    network.listen<string>(incarnation, this.url, (end) => {
      end.onLost(() => subscribers.delete(end))
      end.onMessage((text) => {
        incarnation.after(between(this.faults.responseDelayMs, random), () => respond(end, text))
      })
    })
  }

  #import(view: ClientView): void {
    this.#view = view
    for (let at: BuiltBlock | undefined = view.head; at && !this.#known.has(at.hash); at = at.parent)
      this.#known.add(at.hash)
  }

  #loseBlocks(incarnation: Incarnation): void {
    const { consensus, random } = this.#deps
    const { head, finalized } = this.#view
    const lost = Math.min(random.between(1, BLOCKS_LOST_MAX), head.number - finalized.number)
    const back = ancestor(head, lost)
    // Drop blocks on other branches too, because a node never has a block without its parent.
    for (const hash of this.#known)
      if ((consensus.block(hash)?.number ?? 0) > back.number) this.#known.delete(hash)
    this.#view = { head: back, safe: finalized, finalized }
    incarnation.log.warn('lost recent blocks on restart', { head: describe(back) })
  }
}

function notifySubscribers(subscribers: ReadonlySet<ConnectionEnd<string>>, { json }: BuiltBlock): void {
  const text = `{"jsonrpc":"2.0","method":"eth_subscription","params":{"subscription":"0x1","result":${json.hashes}}}`
  for (const end of subscribers) end.send(text, text.length)
}

function between({ min, max }: { readonly min: number; readonly max: number }, random: Prng): number {
  return min + random.unit() * (max - min)
}
