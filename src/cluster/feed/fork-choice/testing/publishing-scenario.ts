/**
 * Runs text scenarios that test the publishing of one master, `self`. Other masters' records are written as
 * commands of history.ts, and the master reads them back immediately. Additional commands:
 * - `self ID`: names the master under test
 * - `grace MS`: sets how long it waits for each master that is ahead of it in the publishing order
 * - `untrusted ID…`: lists the masters without trusted rules
 * - `proving BLOCK`: the master begins to prove the node's head
 * - `at MS`: advances the time
 * - `proven BLOCK PARENT [delta=D] [level=L] [without-rules] [passed]`: the block also becomes the node's
 *   head, unless `passed` is given
 * - `client-head BLOCK` and `finality SAFE FINALIZED`: set the node's head, safe and finalized blocks
 * - `unread RECORD`: the record is on the feed, but is not read back until the master catches up
 * - `lose append N`: the first N records are written, but the connection is lost before the response
 * - `feed lost` and `feed restored`
 */
import { assert } from '#base/lib/assert.ts'
import type { Level } from '#ethereum/chain/block/frame.ts'
import { Claims } from '#cluster/feed/fork-choice/claims.ts'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import {
  type QueueItem,
  PublishQueue,
  type ProvenFrame,
  type PublishContext,
} from '#cluster/feed/fork-choice/publish-queue.ts'
import { GRACE_MS_MIN } from '#cluster/feed/fork-choice/grace.ts'
import { CompleteFrames } from '#cluster/feed/records/complete-frames.ts'
import type { HeadEvent } from '#cluster/feed/records/records.ts'
import { hashOf, History, nameOf, option, refNamed } from './history.ts'

interface NamedFrame extends ProvenFrame {
  readonly parent: string
  readonly delta: string
}

/**
 * Limit on the steps after one command. It is more than any scenario needs, so reaching it means an endless
 * loop.
 */
const STEPS_MAX = 100

export class PublishingScenario {
  readonly output: string[] = []
  readonly #history = new History()
  readonly #machine = createFeedMachine()
  readonly #completeFrames = new CompleteFrames()
  readonly #queue = new PublishQueue<NamedFrame>()

  #self = 'm2'
  #untrusted: readonly string[] = []
  #claims: Claims | undefined

  #nowMs = 0
  #graceMs = GRACE_MS_MIN
  /** The time until which the master is waiting. */
  #waitMs = Number.POSITIVE_INFINITY

  #openSinceMs = 0
  #isLost = false
  /** How many records of the next append are written before the feed is lost. */
  #written: number | undefined
  #readPosition = 0

  #command = ''
  /** The last message, which is not printed twice in a row. */
  #printed = ''

  /** Runs one command, and then lets the master act on it. */
  run(command: string): void {
    this.#command = command
    const [verb = '', ...args] = command.split(/\s+/)
    const own = this.#commands[verb]
    if (own === undefined) {
      this.#history.command(command)
      this.#readBack()
    } else {
      own(args)
    }
    this.#act()
  }

  readonly #commands: Record<string, (args: readonly string[]) => void> = {
    self: ([id = '']) => {
      this.#self = id
    },
    untrusted: (ids) => {
      this.#untrusted = ids
    },
    proving: ([name = '']) => this.#queue.expectFrame(refNamed(name), this.#nowMs),
    grace: ([ms]) => {
      this.#graceMs = Number(ms)
    },
    at: ([ms]) => {
      while (this.#waitMs <= Number(ms)) {
        this.#nowMs = this.#waitMs
        this.#act()
      }
      this.#nowMs = Number(ms)
    },
    proven: ([name = '', parent = '', ...more]) => {
      const delta = option(more, 'delta') ?? 'd'
      const block = refNamed(name)
      const level = (option(more, 'level') ?? 'receipts') as Level
      const withoutRules = more.includes('without-rules')
      const rest = { deltaHash: hashOf(delta), level, withoutRules, bytes: new Uint8Array() }
      this.#queue.addFrame({ block, parent, delta, ...rest }, this.#nowMs)
      if (!more.includes('passed')) this.#queue.addHead(block)
    },
    'client-head': ([block = '']) => this.#queue.addHead(refNamed(block)),
    finality: ([safe = '', finalized = '']) => this.#queue.setFinality(refNamed(safe), refNamed(finalized)),
    unread: (args) => {
      this.#history.command(args.join(' '))
    },
    lose: ([, records]) => {
      this.#written = Number(records)
    },
    feed: ([state]) => {
      this.#isLost = state === 'lost'
      if (this.#isLost) return
      this.#readBack()
      this.#openSinceMs = this.#nowMs
      this.#queue.lost()
    },
  }

  #readBack(): void {
    const { records } = this.#history
    for (; this.#readPosition < records.length; this.#readPosition++) {
      const record = records[this.#readPosition] as (typeof records)[number]
      this.#machine.step(this.#readPosition, record)
      this.#completeFrames.step(record)
      this.#claims ??= new Claims(this.#self, (id) => !this.#untrusted.includes(id))
      this.#claims.step(record)
      const heads = this.#machine.heads()
      if (heads !== undefined) this.#completeFrames.setHeads(heads)
    }
  }

  /** Runs all steps that are possible now. */
  #act(): void {
    this.#waitMs = Number.POSITIVE_INFINITY
    for (let steps = 0; !this.#isLost; steps++) {
      assert(steps < STEPS_MAX, 'the master must finish in a bounded number of steps')
      const ranks: (number | string)[] = []
      const context: PublishContext = {
        nowMs: this.#nowMs,
        graceMs: this.#graceMs,
        openSinceMs: this.#openSinceMs,
        turn: (frame) => {
          const turn = this.#claims?.turn(frame, this.#machine)
          ranks.push(turn?.rank ?? 'unknown')
          return turn
        },
        needs: (block, delta) => this.#completeFrames.needs(block, delta),
      }

      const suppressed = this.#queue.dropPublished(context)
      if (suppressed > 0) this.#print(`suppressed ${suppressed}`)

      const next = this.#queue.next(context)
      if (next.kind === 'nothing') return
      if (next.kind === 'wait') {
        this.#waitMs = next.untilMs
        const waiter = ranks.length > 0 ? `rank ${ranks[0]}` : 'claim'
        this.#print(`${waiter} waits until ${next.untilMs}`)
        return
      }
      if (next.kind === 'catchUp') {
        this.#print('read feed')
        this.#readBack()
        this.#queue.caughtUp(this.#nowMs)
      } else {
        this.#append(next.items)
      }
    }
  }

  #append(items: readonly QueueItem<NamedFrame>[]): void {
    const records = items.map((item) =>
      item.kind === 'head'
        ? `head ${this.#self} ${describeHead(item.event)}`
        : `frame ${this.#self} ${nameOf(item.frame.block)} ${item.frame.parent} delta=${item.frame.delta}`,
    )
    const labels = items.map((item) =>
      item.kind === 'head' ? `head ${describeHead(item.event)}` : `frame ${nameOf(item.frame.block)}`,
    )

    this.#isLost = this.#written !== undefined
    for (const record of records.slice(0, this.#written)) this.#history.command(record)
    this.#print(`append ${labels.join(', ')}${this.#isLost ? ' LOST' : ''}`)
    this.#written = undefined

    if (this.#isLost) return
    this.#queue.appended()
    this.#readBack()
  }

  #print(what: string): void {
    if (what !== this.#printed) this.output.push(`${this.#command}: ${this.#nowMs} ms ${what}`)
    this.#printed = what
  }
}

function describeHead({ head, claims }: HeadEvent): string {
  const names = claims?.map((hash) => nameOf({ ...head, hash }))
  return `${nameOf(head)}${names ? ` claims=${names.join()}` : ''}`
}
