/**
 * Simulated execution client. It imports new blocks with a delay, sometimes fails to notify its subscribers,
 * and can be restarted. A restart may lose the most recent blocks until the client imports them again; older
 * blocks survive.
 */
import type { Prng } from '#lib/prng.ts'
import type { ConnectionEnd, Network } from '#sim/net/network.ts'
import type { Incarnation, Program } from '#sim/world/incarnation.ts'
import { ancestor, type ClientView, type Consensus, describe } from './consensus.ts'
import type { BuiltBlock } from './block-builder.ts'
import { handleRpc, type TxPool } from './rpc-handler.ts'

export interface ClientFaults {
  /** Range of the delay before the client imports a new block, in milliseconds. Sampled for each block. */
  importDelayMs: { min: number; max: number }
  responseDelayMs: { min: number; max: number }
  /** Probability that subscribers are not notified of a new head. */
  dropNotificationChance: number
  /** Probability that a restart loses the most recent blocks. */
  loseBlocksChance: number
}

export interface SimClient {
  readonly url: string
  readonly faults: ClientFaults
  readonly program: Program
  head(): BuiltBlock
  /** Reports whether the client has ever received this transaction. */
  hasReceived(hash: string): boolean
  /** Runs `callback` once, after the client sends its next response that contains a full block. */
  afterNextBlockResponse(callback: () => void): void
}

const BLOCKS_LOST_MAX = 8
const UPDATE_INTERVAL_MS = 900
const RECONNECT_MS_MAX = 1_200

export function createSimClient(
  index: number,
  deps: {
    readonly consensus: Consensus
    readonly network: Network
    readonly random: Prng
    readonly retainedStates: number
  },
): SimClient {
  const { consensus, network, random, retainedStates } = deps
  const url = `ws://client-${index}:8546`
  const faults: ClientFaults = {
    importDelayMs: { min: 1, max: 30 },
    responseDelayMs: { min: 0.1, max: 1 },
    dropNotificationChance: 0,
    loseBlocksChance: 0.3,
  }
  let view = consensus.view(index)
  const known = new Set<string>()
  const received = new Set<string>()
  let onBlockResponse: (() => void) | undefined
  let onUpdate: (() => void) | undefined
  consensus.onUpdate((client) => {
    if (client === index) onUpdate?.()
  })
  const importView = (next: ClientView): void => {
    view = next
    for (let at: BuiltBlock | undefined = next.head; at !== undefined && !known.has(at.hash); at = at.parent)
      known.add(at.hash)
  }
  importView(view)
  const loseBlocks = (incarnation: Incarnation): void => {
    const { head, finalized } = view
    const lost = Math.min(random.between(1, BLOCKS_LOST_MAX), head.number - finalized.number)
    const back = ancestor(head, lost)
    // Drop blocks on other branches too, because a client never has a block without its parent.
    for (const hash of known) if ((consensus.block(hash)?.number ?? 0) > back.number) known.delete(hash)
    view = { head: back, safe: finalized, finalized }
    incarnation.log.warn('lost recent blocks on restart', { head: describe(back) })
  }

  return {
    url,
    faults,
    head: () => view.head,
    hasReceived: (hash) => received.has(hash),
    afterNextBlockResponse(callback) {
      onBlockResponse = callback
    },
    program(incarnation) {
      if (incarnation.number > 1 && random.chance(faults.loseBlocksChance)) loseBlocks(incarnation)
      const subscribers = new Set<ConnectionEnd<string>>()
      // The transaction pool belongs to this incarnation, so a restart empties it.
      const pending = new Set<string>()
      const pool: TxPool = {
        has: (hash) => pending.has(hash),
        add(hash) {
          pending.add(hash)
          received.add(hash)
        },
      }
      const applyUpdate = (): void => {
        const before = view.head
        importView(consensus.view(index))
        if (view.head !== before && !random.chance(faults.dropNotificationChance))
          notifySubscribers(subscribers, view.head)
      }
      const scheduleUpdate = (): void =>
        void incarnation.after(between(faults.importDelayMs, random), () => {
          const { head, safe, finalized } = consensus.view(index)
          if (head !== view.head || safe !== view.safe || finalized !== view.finalized) applyUpdate()
        })
      incarnation.onEnd(() => {
        if (onUpdate === scheduleUpdate) onUpdate = undefined
      })
      // A consensus client repeats its fork choice updates. After a restart it takes a while to reconnect.
      const repeatUpdate = (): void => {
        onUpdate = scheduleUpdate
        scheduleUpdate()
        incarnation.after(UPDATE_INTERVAL_MS, repeatUpdate)
      }
      if (incarnation.number === 1) repeatUpdate()
      else incarnation.after(random.between(0, RECONNECT_MS_MAX), repeatUpdate)
      network.listen<string>(incarnation, url, (end) => {
        end.onLost(() => subscribers.delete(end))
        end.onMessage((text) => {
          incarnation.after(between(faults.responseDelayMs, random), () => {
            const ofHash = (hash: string): BuiltBlock | undefined =>
              known.has(hash) ? consensus.block(hash) : undefined
            const { response, subscribes } = handleRpc(text, {
              ...{ view, retainedStates, pool },
              known: ofHash,
            })
            if (subscribes) subscribers.add(end)
            end.send(response, response.length)
            if (onBlockResponse === undefined || !isFullBlockRequest(text)) return
            onBlockResponse()
            onBlockResponse = undefined
          })
        })
      })
      const { promise, resolve } = Promise.withResolvers<void>()
      incarnation.signal.addEventListener('abort', () => resolve(), { once: true })
      return promise
    },
  }
}

function isFullBlockRequest(text: string): boolean {
  return text.includes('"eth_getBlockByHash"') && text.includes(',true]')
}

function notifySubscribers(subscribers: ReadonlySet<ConnectionEnd<string>>, { json }: BuiltBlock): void {
  const text = `{"jsonrpc":"2.0","method":"eth_subscription","params":{"subscription":"0x1","result":${json.hashes}}}`
  for (const end of subscribers) end.send(text, text.length)
}

function between({ min, max }: { readonly min: number; readonly max: number }, random: Prng): number {
  return min + random.unit() * (max - min)
}
