/**
 * An RPC thread's side of the channel to the applier. It passes each commit on to the thread's listeners,
 * retains the recent moves of the head for gateways, and queries the end position of the feed.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { type HeadMove, RETAINED_MOVES_MAX } from '#ethereum/chain/block/head-move.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ApplierMethods, RpcThreadMethods } from '#store/progress/shared-status.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'

export class ApplierClient {
  readonly #channel: Channel<RpcThreadMethods, ApplierMethods>
  readonly #opened = Promise.withResolvers<void>()

  readonly #listeners = new Set<(moves: readonly HeadMove[]) => void>()

  #decided: readonly HeadContext[] = []
  #moves: readonly HeadMove[] = []

  constructor(mailbox: ChannelMailbox) {
    this.#channel = new Channel(mailbox)
    this.#channel.serve({
      update: (update) => {
        if (update.kind === 'opened') this.#opened.resolve()
        else this.#onCommit(update.decided ?? [], update.moves ?? [])
      },
    })
  }

  /** Resolves once the applier reports that the store exists. */
  get opened(): Promise<void> {
    return this.#opened.promise
  }

  /** Calls `listener` after each commit, with its head moves. Returns a function that removes it. */
  onChange(listener: (moves: readonly HeadMove[]) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /**
   * Returns the heads that fork choice has selected, in order, during the records of the current commit.
   * Empty outside a listener of `onChange`.
   */
  decided(): readonly HeadContext[] {
    return this.#decided
  }

  /** Returns the most recent moves of the head, oldest first. */
  moves(): readonly HeadMove[] {
    return this.#moves
  }

  /**
   * Queries the position after the feed's last record.
   *
   * @throws Fault feed/lost, or the error of the feed
   */
  async feedEnd(): Promise<number> {
    const next = await this.#channel.request('feedEnd', undefined)
    if (next === undefined) throw new Fault('feed/lost', 'cannot query the end position of the feed')
    return next
  }

  #onCommit(decided: readonly HeadContext[], moves: readonly HeadMove[]): void {
    this.#decided = decided
    this.#moves = [...this.#moves, ...moves].slice(-RETAINED_MOVES_MAX)
    for (const listener of this.#listeners) listener(moves)
    this.#decided = []
  }
}
