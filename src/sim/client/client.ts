/**
 * Simulated execution client. It imports new blocks with a delay, sometimes fails to notify its subscribers,
 * and can be restarted. A restart may lose the most recent blocks until the client imports them again; older
 * blocks survive.
 */
import type { Prng } from '#lib/prng.ts'
import type { End, Network } from '#sim/net/network.ts'
import type { Life, Program } from '#sim/world/life.ts'
import { ancestor, type ClientView, type Consensus, describe } from './consensus.ts'
import type { BuiltBlock } from './block-builder.ts'
import { answerCall, type Pool } from './answers.ts'

export interface ClientFaults {
  /** Range of the delay before the client imports a new block, in milliseconds. Sampled for each block. */
  newsMs: { min: number; max: number }
  answerMs: { min: number; max: number }
  /** Probability that subscribers are not notified of a new head. */
  forgets: number
  /** Probability that a restart loses the most recent blocks. */
  losesBlocks: number
}

export interface SimClient {
  readonly url: string
  readonly faults: ClientFaults
  readonly program: Program
  head(): BuiltBlock
  /** Reports whether the client has ever received this transaction. */
  took(hash: string): boolean
  /** Runs `callback` once, after the client sends its next response that contains a full block. */
  onceAnswered(does: () => void): void
}

const BLOCKS_LOST_MAX = 8
const NEWS_AGAIN_MS = 900
const FIRST_NEWS_MS_MAX = 1_200

export function createSimClient(
  index: number,
  parts: {
    readonly consensus: Consensus
    readonly network: Network
    readonly random: Prng
    readonly keptStates: number
  },
): SimClient {
  const { consensus, network, random, keptStates } = parts
  const url = `ws://client-${index}:8546`
  const faults: ClientFaults = {
    newsMs: { min: 1, max: 30 },
    answerMs: { min: 0.1, max: 1 },
    forgets: 0,
    losesBlocks: 0.3,
  }
  let view = consensus.view(index)
  const known = new Set<string>()
  const taken = new Set<string>()
  let answered: (() => void) | undefined
  let hear: (() => void) | undefined
  consensus.onNews((client) => {
    if (client === index) hear?.()
  })
  const learn = (next: ClientView): void => {
    view = next
    for (let at: BuiltBlock | undefined = next.head; at !== undefined && !known.has(at.hash); at = at.parent)
      known.add(at.hash)
  }
  learn(view)
  const loseBlocks = (life: Life): void => {
    const { head, finalized } = view
    const lost = Math.min(random.between(1, BLOCKS_LOST_MAX), head.number - finalized.number)
    const back = ancestor(head, lost)
    // Drop blocks on other branches too, because a client never has a block without its parent.
    for (const hash of known) if ((consensus.block(hash)?.number ?? 0) > back.number) known.delete(hash)
    view = { head: back, safe: finalized, finalized }
    life.log.warn('lost recent blocks on restart', { head: describe(back) })
  }

  return {
    url,
    faults,
    head: () => view.head,
    took: (hash) => taken.has(hash),
    onceAnswered(does) {
      answered = does
    },
    program(life) {
      if (life.number > 1 && random.chance(faults.losesBlocks)) loseBlocks(life)
      const subscribers = new Set<End<string>>()
      // The transaction pool belongs to this incarnation, so a restart empties it.
      const waiting = new Set<string>()
      const pool: Pool = {
        has: (hash) => waiting.has(hash),
        add(hash) {
          waiting.add(hash)
          taken.add(hash)
        },
      }
      const heard = (): void => {
        const before = view.head
        learn(consensus.view(index))
        if (view.head !== before && !random.chance(faults.forgets)) tell(subscribers, view.head)
      }
      const hearSoon = (): void =>
        void life.after(between(faults.newsMs, random), () => {
          const { head, safe, finalized } = consensus.view(index)
          if (head !== view.head || safe !== view.safe || finalized !== view.finalized) heard()
        })
      life.onEnd(() => {
        if (hear === hearSoon) hear = undefined
      })
      // A consensus client repeats its fork choice updates. After a restart it takes a while to reconnect.
      const again = (): void => {
        hear = hearSoon
        hearSoon()
        life.after(NEWS_AGAIN_MS, again)
      }
      if (life.number === 1) again()
      else life.after(random.between(0, FIRST_NEWS_MS_MAX), again)
      network.listen<string>(life, url, (end) => {
        end.onLost(() => subscribers.delete(end))
        end.onMessage((text) => {
          life.after(between(faults.answerMs, random), () => {
            const ofHash = (hash: string): BuiltBlock | undefined =>
              known.has(hash) ? consensus.block(hash) : undefined
            const { answer, subscribes } = answerCall(text, {
              ...{ view, keptStates, pool },
              known: ofHash,
            })
            if (subscribes) subscribers.add(end)
            end.send(answer, answer.length)
            if (answered === undefined || !asksForBlock(text)) return
            answered()
            answered = undefined
          })
        })
      })
      const { promise, resolve } = Promise.withResolvers<void>()
      life.signal.addEventListener('abort', () => resolve(), { once: true })
      return promise
    },
  }
}

function asksForBlock(text: string): boolean {
  return text.includes('"eth_getBlockByHash"') && text.includes(',true]')
}

function tell(subscribers: ReadonlySet<End<string>>, { json }: BuiltBlock): void {
  const text = `{"jsonrpc":"2.0","method":"eth_subscription","params":{"subscription":"0x1","result":${json.hashes}}}`
  for (const end of subscribers) end.send(text, text.length)
}

function between({ min, max }: { readonly min: number; readonly max: number }, random: Prng): number {
  return min + random.unit() * (max - min)
}
