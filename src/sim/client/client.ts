/**
 * A simulated execution client. It learns late of new blocks, sometimes fails to notify its subscribers, and
 * is restarted. A restart may lose its newest blocks until it learns of them again. Its other blocks survive
 * restarts.
 */
import type { Prng } from '#lib/prng.ts'
import type { End, Network } from '#sim/net/network.ts'
import type { Life, Program } from '#sim/world/life.ts'
import { ancestor, type ClientView, type Consensus, describe } from './consensus.ts'
import type { BuiltBlock } from './block-builder.ts'
import { answerCall, type Pool } from './answers.ts'

export interface ClientFaults {
  /** Milliseconds until the client learns of a new block, drawn each time. */
  newsMs: { min: number; max: number }
  answerMs: { min: number; max: number }
  /** Chance that subscribers are not notified of a new head. */
  forgets: number
  /** Chance that a restart loses blocks. */
  losesBlocks: number
}

export interface SimClient {
  readonly url: string
  readonly faults: ClientFaults
  readonly program: Program
  head(): BuiltBlock
  /** Tells whether the client ever received this transaction. */
  took(hash: string): boolean
  /** Runs `does` once, after the client has sent its next answer with a full block. */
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
    // Those of other branches too: no client has a block without its parent.
    for (const hash of known) if ((consensus.block(hash)?.number ?? 0) > back.number) known.delete(hash)
    view = { head: back, safe: finalized, finalized }
    life.log.warn('lost its newest blocks', { head: describe(back) })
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
      // The pool of this life: a restart empties it.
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
      // Consensus clients repeat their news. After a restart they need a while to reconnect.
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
